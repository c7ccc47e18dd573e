//! Callers that compete for one lock. Two of them must never hold it at once, and a write with the
//! fencing token of an earlier holder must be refused.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use testkit::http::Caller;
use tokio::time::sleep;

use super::workload::ask;

const KEY: &str = "lock";

/// How long a lease lasts, in seconds.
const TTL: u64 = 1;

/// Between two renewals.
const RENEWAL: Duration = Duration::from_millis(300);

/// Who has held the lock.
#[derive(Debug, Default)]
pub(crate) struct Lock {
    /// For each fencing token, when its holder could rely on the lock.
    held: Mutex<BTreeMap<u64, Range<Instant>>>,
    /// Writes with an old token that were refused.
    fenced: AtomicUsize,
}

impl Lock {
    /// Tries to take the lock, and holds it for a while. Nobody gives it back: its lease must end.
    pub(crate) async fn compete(&self, gateway: &Caller, rng: &mut ChaCha8Rng) -> Option<()> {
        let sent = Instant::now();
        let lease = ask(gateway, "/leases", &json!({ "ttl": TTL })).await?;
        let take = json!({
            "if": [{ "key": KEY, "exists": false }],
            "then": [{ "put": { "key": KEY, "value": "taken", "lease": lease["id"] } }],
        });
        let answer = ask(gateway, "/txn", &take).await.filter(|it| it["succeeded"] == true)?;
        let (token, since) = (answer["revision"].as_u64()?, Instant::now());
        let mut until = sent + ttl(&lease);
        self.hold(token, since..until);
        if let Some(old) = self.token_before(token) {
            assert!(!write(gateway, old).await?, "token {old} still writes after token {token}");
            self.fenced.fetch_add(1, Ordering::Relaxed);
        }
        for _ in 0..rng.random_range(0..4) {
            sleep(RENEWAL).await;
            let is_written = write(gateway, token).await?;
            assert!(is_written || Instant::now() >= until, "token {token} lost the lock too soon");
            let (sent, path) = (Instant::now(), format!("/leases/{}", lease["id"]));
            until = sent + ttl(&ask(gateway, &path, &json!({})).await?);
            self.hold(token, since..until);
        }
        Some(())
    }

    /// Checks that no two holders overlap. Returns how many writes with an old token were refused.
    pub(crate) fn judge(&self) -> usize {
        let held = self.held.lock().unwrap();
        for ((first, earlier), (second, later)) in held.iter().zip(held.iter().skip(1)) {
            assert!(earlier.end <= later.start, "tokens {first} and {second} overlap: {held:?}");
        }
        self.fenced.load(Ordering::Relaxed)
    }

    pub(crate) fn has_changed_hands(&self) -> bool {
        self.fenced.load(Ordering::Relaxed) > 0
    }

    fn hold(&self, token: u64, time: Range<Instant>) {
        self.held.lock().unwrap().insert(token, time);
    }

    fn token_before(&self, token: u64) -> Option<u64> {
        self.held.lock().unwrap().range(..token).next_back().map(|(token, _)| *token)
    }
}

fn ttl(lease: &Value) -> Duration {
    Duration::from_secs(lease["ttl"].as_u64().unwrap())
}

/// Whether a write with this fencing token is applied.
async fn write(gateway: &Caller, token: u64) -> Option<bool> {
    let txn = json!({
        "if": [{ "key": KEY, "created_revision": token }],
        "then": [{ "put": { "key": "guarded", "value": token.to_string() } }],
    });
    Some(ask(gateway, "/txn", &txn).await?["succeeded"] == true)
}

#[test]
#[should_panic(expected = "tokens 2 and 5 overlap")]
fn two_holders_at_once_are_noticed() {
    let (lock, now) = (Lock::default(), Instant::now());
    lock.hold(2, now..now + 2 * RENEWAL);
    lock.hold(5, now + RENEWAL..now + 3 * RENEWAL);
    lock.judge();
}
