//! Callers that move money between keys, each transfer with its event in the list. They retry
//! blindly at any gateway. Each transfer must apply once, and the list must lead to the balances.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use testkit::http::{Caller, HttpResponse};
use tokio::time::{sleep, timeout};

use super::record::Record;
use super::workload::{GIVE_UP, PAUSE, TIMEOUT_MS, ask};

const ACCOUNTS: usize = 4;

/// A caller sends a transfer this often, also after it has got an answer.
const ATTEMPTS: usize = 3;

type Balances = BTreeMap<String, i64>;

/// What the callers were told.
#[derive(Debug, Default)]
pub(crate) struct Bank {
    /// The index of each event, or `None` if the conditions of its transfer did not hold.
    answered: Mutex<BTreeMap<String, Option<u64>>>,
    repeated: AtomicUsize,
}

/// How many transfers were applied, and how many responses repeated one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Transfers {
    pub(crate) applied: usize,
    pub(crate) repeated: usize,
}

impl Bank {
    /// Makes one transfer under the idempotency key `name`.
    pub(crate) async fn transfer(
        &self,
        name: &str,
        (gateways, record): (&[Caller], &Record),
        rng: &mut ChaCha8Rng,
    ) {
        let first = rng.random_range(0..gateways.len());
        let Some(known) = balances(&gateways[first]).await else { return };
        let from = rng.random_range(0..ACCOUNTS);
        let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let (from, to, amount) =
            (format!("bank/{from}"), format!("bank/{to}"), rng.random_range(1..99));
        let event = format!("paid {name} {from} {to} {amount}");
        let (mut conditions, mut then) =
            (Vec::new(), vec![json!({ "append": { "value": event } })]);
        for (key, change) in [(&from, -amount), (&to, amount)] {
            conditions.push(match known.get(key) {
                Some(old) => json!({ "key": key, "value": old.to_string() }),
                None => json!({ "key": key, "exists": false }),
            });
            let new = known.get(key).unwrap_or(&0) + change;
            then.push(json!({ "put": { "key": key, "value": new.to_string() } }));
        }
        let (txn, path) =
            (json!({ "if": conditions, "then": then }), format!("/txn?timeout_ms={TIMEOUT_MS}"));
        for gateway in gateways.iter().cycle().skip(first).take(ATTEMPTS) {
            let id = record.write(Some(name), std::slice::from_ref(&event));
            let headers = [("idempotency-key", name)];
            match timeout(GIVE_UP, gateway.post_async(&path, &headers, &txn)).await {
                Ok(Ok(HttpResponse { status: 200, json, .. })) => {
                    match self.on_answer(&event, &json) {
                        Some(index) => record.applied(id, &json!({ "index": index })),
                        None => record.not_applied(id),
                    }
                    continue;
                }
                // A new cluster has not raised its format version yet.
                Ok(Ok(it)) if it.json["needs_format"] == 9 => {
                    record.not_applied(id);
                }
                Ok(Ok(HttpResponse { status: 429 | 503 | 504, .. }) | Err(_)) | Err(_) => {
                    record.unknown(id);
                }
                Ok(Ok(it)) => panic!("a transfer was answered {} {}", it.status, it.json),
            }
            sleep(PAUSE).await;
        }
    }

    /// Compares the answers and the `balances` with all `values` of the list.
    pub(crate) fn judge(&self, values: &[Value], balances: &Balances) -> Transfers {
        let (mut replayed, mut indices) = (Balances::new(), BTreeMap::new());
        for (index, event) in (1..).zip(values.iter().filter_map(Value::as_str)) {
            let ["paid", _, from, to, amount] = event.split(' ').collect::<Vec<_>>()[..] else {
                continue;
            };
            assert_eq!(indices.insert(event, index), None, "{event} is in the list twice");
            *replayed.entry(from.to_owned()).or_default() -= amount.parse::<i64>().unwrap();
            *replayed.entry(to.to_owned()).or_default() += amount.parse::<i64>().unwrap();
        }
        assert_eq!(&replayed, balances, "the list does not lead to the balances");
        for (event, index) in &*self.answered.lock().unwrap() {
            assert_eq!(indices.get(&**event), index.as_ref(), "the answer to {event} is wrong");
        }
        Transfers { applied: indices.len(), repeated: self.repeated.load(Ordering::Relaxed) }
    }

    fn on_answer(&self, event: &str, answer: &Value) -> Option<u64> {
        let index = answer["results"][0]["index"].as_u64();
        assert_eq!(answer["succeeded"], index.is_some(), "{answer}");
        let earlier = self.answered.lock().unwrap().insert(event.to_owned(), index);
        assert!(
            earlier.is_none_or(|it| it == index && answer["repeated"] == true),
            "{event}: {answer}"
        );
        self.repeated.fetch_add((answer["repeated"] == true).into(), Ordering::Relaxed);
        index
    }
}

/// The balances that the keys show. `None` if `gateway` does not answer.
pub(crate) async fn balances(gateway: &Caller) -> Option<Balances> {
    let found =
        ask(gateway, "/txn", &json!({ "then": [{ "get": { "prefix": "bank/" } }] })).await?;
    let text = |field: &Value| field.as_str().unwrap().to_owned();
    let keys = found["results"][0]["keys"].as_array().unwrap();
    Some(keys.iter().map(|it| (text(&it["key"]), text(&it["value"]).parse().unwrap())).collect())
}
