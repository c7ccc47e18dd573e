//! Callers that watch the keys of [`kv`](super::kv). Each must get every change once and in order,
//! and no progress may overtake a change.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use testkit::http::Caller;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const PATH: &str = "/watch/keys?prefix=register/&from=1&progress_ms=250&timeout_ms=1500";

/// A stream that says nothing for this long is opened again. It is long, so that most watches stay
/// open while their learner fails.
const SILENCE: Duration = Duration::from_secs(8);

const PAUSE: Duration = Duration::from_millis(200);

/// The data of each event that one caller got, with its revision.
type Told = Vec<(u64, Value)>;

/// One caller at each gateway.
pub(crate) struct Watchers(Vec<(Arc<Mutex<Told>>, JoinHandle<()>)>);

impl Watchers {
    pub(crate) fn start(gateways: &[Caller], runtime: &Handle) -> Self {
        let start = |gateway: &Caller| {
            let told = Arc::default();
            (Arc::clone(&told), runtime.spawn(follow(gateway.clone(), told)))
        };
        Self(gateways.iter().map(start).collect())
    }

    /// Whether all were told of `revision`.
    pub(crate) fn have_reached(&self, revision: u64) -> bool {
        self.0.iter().all(|(told, _)| last_revision(told) >= Some(revision))
    }

    /// Checks what they were told. `versions` has the last version of each key. Returns the number
    /// of changes and of notices of progress.
    pub(crate) fn judge(self, versions: &BTreeMap<String, u64>) -> (usize, usize) {
        let (mut all, mut progress) = (Vec::new(), 0);
        for (told, task) in self.0 {
            task.abort();
            let told = told.lock().unwrap();
            let changes = changes_in(&told, versions);
            progress += told.len() - changes.len();
            all.push(changes);
        }
        assert!(all.iter().all(|changes| *changes == all[0]), "the watchers got different changes");
        (all[0].len(), progress)
    }
}

async fn follow(gateway: Caller, told: Arc<Mutex<Told>>) {
    loop {
        if let Some(mut stream) = gateway.stream_async(PATH, last_revision(&told)).await {
            while let Ok(Some(event)) = timeout(SILENCE, stream.read_event()).await {
                told.lock().unwrap().push(event);
            }
        }
        sleep(PAUSE).await;
    }
}

fn last_revision(told: &Mutex<Told>) -> Option<u64> {
    told.lock().unwrap().last().map(|(revision, _)| *revision)
}

/// Checks the events of one caller, and returns those with changes.
fn changes_in(told: &Told, versions: &BTreeMap<String, u64>) -> Told {
    let (mut seen, mut through) = (BTreeMap::<String, u64>::new(), 0);
    for (revision, data) in told {
        assert!(*revision >= through, "progress falls from {through}: {data}");
        for change in data["changes"].as_array().into_iter().flatten() {
            assert!(*revision > through, "this comes after progress {through}: {data}");
            let version = seen.entry(change["key"].as_str().unwrap().to_owned()).or_default();
            *version += 1;
            assert_eq!(change["version"], *version, "a change is missing or repeated: {data}");
        }
        through = *revision;
    }
    assert_eq!(&seen, versions, "the last changes are missing");
    told.iter().filter(|(_, data)| data.get("changes").is_some()).cloned().collect()
}

#[test]
#[should_panic(expected = "this comes after progress 5")]
fn progress_that_overtakes_a_change_is_noticed() {
    let change = serde_json::json!({ "changes": [{ "key": "a", "version": 1 }] });
    changes_in(&vec![(5, Value::Null), (5, change)], &[("a".to_owned(), 1)].into());
}
