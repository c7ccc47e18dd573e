//! Clients that keep calling during a takeover, each in its own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::client::{
    Client, Event, Failure, decoded, number, prefix_range, put_request, revision_of,
};
use super::history::{COUNTER, Hold, Observations, PROTECTED, Write};
use crate::machines::group::Group;
use crate::security::permissions::base64;

/// The key whose event ends the watchers.
pub(super) const LAST_KEY: &str = "load/last";

/// The key of the lease that a client keeps alive.
pub(super) const RENEWED_KEY: &str = "load/renewed";

/// The prefix of the keys whose leases nobody renews.
pub(super) const EXPIRING: &str = "load/expiring/";

/// The time to live of leases that must not expire, in seconds. A busy computer can delay a client
/// for several seconds.
const LONG_TTL_S: u64 = 60;

/// The pause of the clients that do not call continuously.
const PAUSE: Duration = Duration::from_millis(50);

/// A set of running clients. Dropping it tells the clients to stop.
#[derive(Default)]
pub(super) struct Workload {
    is_stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Observations>>,
    /// The number of steps that each client has completed.
    steps: Vec<Arc<AtomicUsize>>,
}

/// One client, and what it has seen.
pub(super) struct Worker {
    pub(super) client: Client,
    seen: Observations,
    /// The number of this client in its workload.
    id: usize,
    /// The number of the current step. It also counts steps that have failed.
    pub(super) turn: u64,
}

impl Workload {
    /// Starts a client that repeats `step`. A step returns `None` if one of its calls has failed.
    pub(super) fn spawn(
        &mut self,
        mut client: Client,
        mut step: impl FnMut(&mut Worker) -> Option<()> + Send + 'static,
    ) {
        let id = self.threads.len();
        // The clients begin at different members.
        for _ in 0..id {
            client.move_on();
        }
        let is_stopping = self.is_stopping.clone();
        let steps = Arc::new(AtomicUsize::new(0));
        self.steps.push(steps.clone());
        self.threads.push(thread::spawn(move || {
            let mut worker = Worker { client, seen: Observations::default(), id, turn: 0 };
            while !is_stopping.load(Ordering::Relaxed) {
                worker.turn += 1;
                if step(&mut worker).is_some() {
                    steps.fetch_add(1, Ordering::Relaxed);
                }
            }
            Observations { terms: worker.client.terms, ..worker.seen }
        }));
    }

    /// Waits until each client has completed a step that began after this call.
    pub(super) fn wait_for_progress(&self, group: &Group) {
        let counts = || self.steps.iter().map(|steps| steps.load(Ordering::Relaxed));
        let before: Vec<usize> = counts().collect();
        group.site.wait("each client makes progress", || {
            assert!(!self.threads.iter().any(JoinHandle::is_finished), "{}", group.site.logs());
            counts().zip(&before).all(|(now, before)| now >= before + 2)
        });
    }

    /// Stops the clients after their current steps, and returns what they have seen.
    pub(super) fn finish(mut self) -> Observations {
        self.is_stopping.store(true, Ordering::Relaxed);
        let mut all = Observations::default();
        for thread in self.threads.drain(..) {
            all.merge(thread.join().unwrap());
        }
        all
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl Worker {
    /// Writes a new key, and deletes every third key again.
    pub(super) fn put_and_delete(&mut self) -> Option<()> {
        let key = format!("load/keys/{}/{}", self.id, self.turn);
        let response = self.call("kv/put", &put_request(&key, "x"))?;
        self.record(&response, &key, Some("x"));
        if self.turn.is_multiple_of(3) {
            let response = self.call("kv/deleterange", &json!({ "key": base64(&key) }))?;
            assert_eq!(number(&response["deleted"]), 1, "the confirmed key {key} is lost");
            self.record(&response, &key, None);
        }
        Some(())
    }

    /// Increments the counter and writes a second key, unless another client has been faster.
    pub(super) fn increment(&mut self) -> Option<()> {
        let found = self.call("kv/range", &json!({ "key": base64(COUNTER) }))?;
        let counter = &found["kvs"][0];
        let next = (decoded(&counter["value"]).parse().unwrap_or(0_u64) + 1).to_string();
        let revision = number(&counter["mod_revision"]);
        let compare = json!({ "key": base64(COUNTER), "target": "MOD", "mod_revision": revision });
        let own_key = format!("load/increments/{}", self.id);
        let put = |key, value| json!({ "request_put": put_request(key, value) });
        let request = json!({
            "compare": [compare],
            "success": [put(COUNTER, &next), put(&own_key, "won")],
            "failure": [put(&own_key, "lost")],
        });
        let response = self.call("kv/txn", &request)?;
        if response["succeeded"] == true {
            self.record(&response, COUNTER, Some(&next));
            self.record(&response, &own_key, Some("won"));
        } else {
            self.record(&response, &own_key, Some("lost"));
        }
        Some(())
    }

    /// Tries a put, a deletion or a transaction without the permission for it.
    pub(super) fn write_without_permission(&mut self) -> Option<()> {
        let put = put_request(&format!("{PROTECTED}{}", self.turn), "denied");
        let (path, request) = match self.turn % 3 {
            0 => ("kv/put", put),
            1 => ("kv/deleterange", prefix_range(PROTECTED)),
            _ => ("kv/txn", json!({ "success": [{ "request_put": put }] })),
        };
        match self.client.call(path, &request) {
            Ok(response) => panic!("{path} succeeds without the permission: {response}"),
            Err(Failure::Unknown(_)) => return None,
            Err(Failure::Refused(message)) => assert!(message.contains("denied"), "{message}"),
        }
        Some(())
    }

    /// Writes a key with a short lease. A lease of one second often expires in etcd, and a lease
    /// of three seconds outlasts a graceful stop of etcd.
    pub(super) fn put_expiring_key(&mut self) -> Option<()> {
        sleep(PAUSE);
        let ttl_s = if self.turn.is_multiple_of(2) { 1 } else { 3 };
        let lease = self.call("lease/grant", &json!({ "TTL": ttl_s }))?;
        let key = format!("{EXPIRING}{}", self.turn);
        let mut request = put_request(&key, "x");
        request["lease"] = lease["ID"].clone();
        // The lease may have expired already.
        let response = self.client.call("kv/put", &request).ok()?;
        self.record(&response, &key, Some("x"));
        Some(())
    }

    /// Renews the lease with the id `lease`.
    pub(super) fn renew(&mut self, lease: &Value) -> Option<()> {
        sleep(PAUSE);
        let response = self.call("lease/keepalive", &json!({ "ID": lease }))?;
        // An expired lease has a TTL of 0. paxosd may report less than the granted TTL otherwise.
        assert!(number(&response["TTL"]) > 0, "a renewed lease is lost: {response}");
        Some(())
    }

    /// Waits for the lock, writes while holding it, and releases it.
    ///
    /// Each attempt has its own lease. Otherwise a request of an earlier attempt, whose outcome is
    /// unknown, could release the lock of a later attempt.
    pub(super) fn hold_lock(&mut self) -> Option<()> {
        let lease = self.call("lease/grant", &json!({ "TTL": LONG_TTL_S }))?["ID"].take();
        let lock = self.call("lock/lock", &json!({ "name": base64("load/lock"), "lease": lease }));
        if let Some(lock) = &lock {
            let acquired = Instant::now();
            sleep(PAUSE);
            let key = &lock["key"];
            let is_held = json!({ "key": key, "target": "VERSION", "version": 1 });
            let put = json!({ "request_put": put_request("load/holder", &lease.to_string()) });
            // This request is repeated during an outage, so the lock is held across the outage.
            let write =
                self.client.must("kv/txn", &json!({ "compare": [is_held], "success": [put] }));
            let was_lost = write["succeeded"] != true;
            self.seen.holds.push(Hold { acquired, released: Instant::now(), was_lost });
        }
        if let Err(message) = self.client.retry("lease/revoke", &json!({ "ID": lease })) {
            assert!(message.contains("lease not found"), "{message}");
        }
        lock.map(drop)
    }

    /// Sends a request that the store must not refuse. Returns `None` if the outcome is unknown.
    pub(super) fn call(&mut self, path: &str, request: &Value) -> Option<Value> {
        match self.client.call(path, request) {
            Ok(response) => Some(response),
            Err(Failure::Unknown(_)) => None,
            Err(Failure::Refused(message)) => panic!("{path} {request}: {message}"),
        }
    }

    fn record(&mut self, response: &Value, key: &str, value: Option<&str>) {
        let (key, value) = (key.to_owned(), value.map(str::to_owned));
        let event = Event { revision: revision_of(response), key, value };
        self.seen.writes.push(Write { event, confirmed: Instant::now() });
    }
}

/// Writes [`RENEWED_KEY`] with a new lease, and returns the id of the lease.
pub(super) fn grant_renewed_lease(client: &mut Client) -> Value {
    let lease = client.must("lease/grant", &json!({ "TTL": LONG_TTL_S }))["ID"].take();
    client.must("kv/put", &json!({ "key": base64(RENEWED_KEY), "lease": lease }));
    lease
}

/// Returns the events below `load/`, from the revision `first` to the put of [`LAST_KEY`].
pub(super) fn watch_until_last_key(client: &mut Client, first: u64) -> Vec<Event> {
    let is_last = |event: &Value| event["kv"]["key"] == base64(LAST_KEY);
    let events = client.watch(&prefix_range("load/"), first, is_last);
    let events = events.unwrap_or_else(|revision| panic!("a watch is compacted at {revision}"));
    events.iter().map(Event::from_json).collect()
}
