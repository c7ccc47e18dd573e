//! The queue for a lock: each waiting process has a key under the name of the lock, and the oldest
//! key has the lock. Each waits only for the key before its own. The holder watches its own key.

use std::time::Duration;

use hyper::Method;
use percent_encoding::percent_encode;
use rustix::system::uname;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::call;
use crate::cli::ask::Failover;
use crate::cli::exit::{Exit, Failure};
use crate::cli::keys::watch::{ChangeKind, first_change};
use crate::cli::keys::{KeyFields, SPECIAL};
use crate::cli::output;

/// How long to wait before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// The answer to the transaction that creates the key.
#[derive(Deserialize)]
struct Taken {
    revision: u64,
    succeeded: bool,
    results: Vec<Listed>,
}

/// Some of the keys.
#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    revision: u64,
    #[serde(default)]
    has_more: bool,
    #[serde(default)]
    keys: Vec<KeyFields>,
}

/// An entry in the queue.
#[derive(Debug)]
pub(super) struct QueueEntry {
    pub(super) key: String,
    /// The revision that created the key. The lowest one has the lock.
    pub(super) created: u64,
    lease: i64,
}

impl QueueEntry {
    /// Adds an entry at the end of the queue for the lock `name`.
    pub(super) async fn take(
        nodes: &mut Failover,
        name: &str,
        lease: i64,
    ) -> Result<Self, Failure> {
        let key = format!("{name}/{lease:x}");
        let value = format!("{}:{}", uname().nodename().to_string_lossy(), std::process::id());
        // If the answer to the first attempt is lost, the second one finds the key.
        let txn = json!({
            "if": [{ "key": key, "exists": false }],
            "then": [{ "put": { "key": key, "value": value, "lease": lease } }],
            "else": [{ "get": { "key": key } }],
        });
        let taken: Taken = call(nodes, Method::POST, "/txn", Some(&txn)).await?;
        let found = taken.results.first().and_then(|read| read.keys.first());
        let created = match found {
            None if taken.succeeded => taken.revision,
            Some(found) => found.created_revision,
            None => return Err(Failure::new(Exit::Error, "the answer names no key")),
        };
        Ok(Self { key, created, lease })
    }

    /// Waits until no older key is left. Returns false if that is not so at `until`.
    pub(super) async fn comes_first(
        &self,
        nodes: &mut Failover,
        until: Option<Instant>,
    ) -> Result<bool, Failure> {
        let mut has_told = false;
        loop {
            let (before, revision) = match self.before(nodes).await {
                Ok((None, _)) => return Ok(true),
                Ok((Some(before), revision)) => (before, revision),
                // The lease lasts a while without an answer.
                Err(failure) if failure.exit == Exit::Unavailable => {
                    if until.is_some_and(|until| until <= Instant::now()) {
                        return Err(failure);
                    }
                    sleep(PAUSE).await;
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            if until.is_some_and(|until| until <= Instant::now()) {
                return Ok(false);
            }
            if !std::mem::replace(&mut has_told, true) {
                let holder = before.value.as_deref().filter(|name| !name.is_empty());
                let holder = holder.unwrap_or("another process");
                output::complain(&format!("waiting for {holder}"));
            }
            let key = before.bytes_of_key()?;
            let changed = changed(nodes, &key, revision + 1);
            match until {
                None => drop(changed.await),
                Some(until) => drop(timeout_at(until, changed).await),
            }
        }
    }

    /// Returns when the key is not in the queue any more, with the reason.
    pub(super) async fn until_removed(&self, mut nodes: Failover) -> String {
        // The key is the first one with this prefix, and only a list names the current revision.
        let key = percent_encode(self.key.as_bytes(), SPECIAL);
        let path = format!("/keys?prefix={key}&limit=1&values=false");
        loop {
            // While no node answers, the lease decides how long the command may run.
            let Ok(page) = call::<Listed>(&mut nodes, Method::GET, &path, None).await else {
                sleep(PAUSE).await;
                continue;
            };
            if !page.keys.iter().any(|found| self.is(found)) {
                return self.removal();
            }
            let change = changed(&mut nodes, self.key.as_bytes(), page.revision + 1).await;
            if change == Some(ChangeKind::Deleted) {
                return self.removal();
            }
        }
    }

    /// Whether `found` is this entry. The others pass a key that was written without its lease.
    fn is(&self, found: &KeyFields) -> bool {
        found.created_revision == self.created && found.lease == Some(self.lease)
    }

    fn removal(&self) -> String {
        format!("somebody deleted or replaced {}, or ended its lease", self.key)
    }

    /// The newest of the older keys, if there are any, and the revision at which it was there.
    async fn before(&self, nodes: &mut Failover) -> Result<(Option<KeyFields>, u64), Failure> {
        let prefix = self.key.rsplit_once('/').map_or("", |(name, _)| name);
        let prefix = percent_encode(prefix.as_bytes(), SPECIAL).to_string();
        let (mut after, mut before, mut is_there) = (Vec::new(), None::<KeyFields>, false);
        // Of the first page, or a key that is deleted before the last page is read is missed.
        let mut revision = None;
        loop {
            let passed = percent_encode(&after, SPECIAL);
            let path = format!("/keys?prefix={prefix}/&after={passed}");
            let page: Listed = call(nodes, Method::GET, &path, None).await?;
            let revision = *revision.get_or_insert(page.revision);
            for found in page.keys {
                after = found.bytes_of_key()?;
                is_there |= self.is(&found);
                // A key without a lease is not in the queue.
                let is_older = found.lease.is_some() && found.created_revision < self.created;
                let newest = before.as_ref().map_or(0, |it| it.created_revision);
                if is_older && found.created_revision > newest {
                    before = Some(found);
                }
            }
            if !page.has_more {
                let lost = || Failure::new(Exit::Error, self.removal());
                return is_there.then_some((before, revision)).ok_or_else(lost);
            }
        }
    }
}

/// Waits for the first change of the key from the revision `from` on. Returns `None` if its node
/// fails: then it is time to look again.
async fn changed(nodes: &mut Failover, key: &[u8], from: u64) -> Option<ChangeKind> {
    let key = percent_encode(key, SPECIAL);
    if let Ok(mut stream) = nodes.watch(&format!("key={key}&from={from}")).await {
        while let Some(events) = stream.next().await {
            if let Some(change) = events.iter().find_map(|event| first_change(event)) {
                return Some(change);
            }
        }
        nodes.skip_first();
    }
    sleep(PAUSE).await;
    None
}
