//! Callers that read, write and compare keys. The history of each key must be linearizable.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use sim::linearizable::recorded::register::{Content, Input, Output, Register};
use sim::linearizable::{End, Operation, OperationOf, contradiction};
use testkit::http::Caller;

use super::workload::ask;

/// After so many calls and answers, all callers move on to a new key. Each write with an unknown
/// outcome can double the work of the checker, so a key must not collect many.
const EVENTS_PER_KEY: usize = 60;

/// Values are below this number, so that comparisons often hold.
const VALUES: i64 = 5;

/// What was done with each key.
#[derive(Debug, Default)]
pub(crate) struct KvHistory {
    /// Counts calls and answers, in the order of time.
    events: AtomicUsize,
    histories: Mutex<BTreeMap<String, Vec<OperationOf<Register>>>>,
}

impl KvHistory {
    /// Makes one call, and records it.
    pub(crate) async fn call(&self, gateway: &Caller, rng: &mut ChaCha8Rng) {
        let (old, new) = (rng.random_range(0..VALUES), rng.random_range(0..VALUES));
        let input = match rng.random_range(0..4) {
            0 => Input::Write(new),
            1 => Input::CompareAndSet(old, new),
            _ => Input::Read,
        };
        let called_at = self.events.fetch_add(1, Ordering::SeqCst);
        let key = format!("register/{}", called_at / EVENTS_PER_KEY);
        let output = send(gateway, &key, input).await;
        let at = self.events.fetch_add(1, Ordering::SeqCst);
        let end = match output {
            Some(output) => End::Returned { at, output },
            None if input == Input::Read => return,
            None => End::Unknown,
        };
        let mut histories = self.histories.lock().unwrap();
        histories.entry(key).or_default().push(Operation { input, called_at, end });
    }

    /// Checks all histories. Returns how many calls were answered.
    pub(crate) fn judge(&self) -> usize {
        let mut histories = self.histories.lock().unwrap();
        for (key, history) in histories.iter_mut() {
            history.sort_by_key(|operation| operation.called_at);
            let found = contradiction::<Register>(history, usize::MAX);
            assert_eq!(found, None, "{key} is not linearizable: {history:#?}");
        }
        histories.values().flatten().filter_map(Operation::ended_at).count()
    }
}

/// Reads use the API of etcd, and writes that of paxosd. Returns `None` without a certain answer.
async fn send(gateway: &Caller, key: &str, input: Input) -> Option<Output> {
    let put = |value: i64| json!([{ "put": { "key": key, "value": value.to_string() } }]);
    Some(match input {
        Input::Read => {
            let range = json!({ "key": BASE64_STANDARD.encode(key) });
            Output::Read(content(&ask(gateway, "/v3/kv/range", &range).await?))
        }
        Input::Write(new) => {
            ask(gateway, "/txn", &json!({ "then": put(new) })).await?;
            Output::Written
        }
        Input::CompareAndSet(old, new) => {
            let txn = json!({ "if": [{ "key": key, "value": old.to_string() }], "then": put(new) });
            Output::Compared(ask(gateway, "/txn", &txn).await?["succeeded"] == true)
        }
    })
}

fn content(range: &Value) -> Content {
    let number = |value| serde_json::from_slice(&BASE64_STANDARD.decode(value).unwrap()).unwrap();
    Content(range["kvs"][0]["value"].as_str().map(number))
}

#[test]
#[should_panic(expected = "a is not linearizable")]
fn a_read_that_misses_an_answered_write_is_noticed() {
    let done = |called_at, input, output| Operation {
        input,
        called_at,
        end: End::Returned { at: called_at + 1, output },
    };
    let history = vec![
        done(0, Input::Write(1), Output::Written),
        done(2, Input::Read, Output::Read(Content(None))),
    ];
    KvHistory { histories: Mutex::new([("a".to_owned(), history)].into()), ..KvHistory::default() }
        .judge();
}
