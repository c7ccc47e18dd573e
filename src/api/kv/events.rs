//! `GET /watch/keys`: streams changes of keys as server-sent events, one for each revision.

use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::KvService;
use super::json::{decoded, describe};
use crate::api::problem::RETRY;
use crate::api::request::timeout_of;
use crate::api::response::HttpResult;
use crate::budget::{Budgets, hold};
use crate::http::body::BodySender;
use crate::http::{Body, Problem, Query, sse};
use crate::kv;
use crate::kv::{KeyRange, Watch};
use crate::node::client::{Watched, Watching};
use crate::types::Revision;

/// Events that wait for their reader. Each has one revision.
const CHUNKS_MAX: usize = 1;

/// The longest text that needs no permit of [`Budgets::event_texts`].
const SHORT_BYTES: usize = 16 << 10;

/// The least time between two events that only say how far the stream is, in milliseconds: the
/// lowest and the highest that a caller can ask for.
const PROGRESS_MS: (u64, u64) = (250, 15_000);

impl KvService {
    /// Streams the changes of one key, of all keys with a prefix, or of all keys.
    pub(in crate::api) async fn key_events(&self, request: &Request<Incoming>) -> HttpResult {
        let query = Query::of(request.uri());
        let option = |name| query.get(name).map(decoded);
        let keys = match (option("key"), option("prefix")) {
            (Some(key), None) if !key.is_empty() => KeyRange::One(key),
            (None, prefix) => KeyRange::prefix(prefix.unwrap_or_default()),
            (Some(_), _) => {
                return Err(Problem::bad_request("Bad query")
                    .detail("`key` is empty, or there is `prefix` beside it")
                    .hint("write key=KEY or prefix=TEXT, or neither to watch all keys"));
            }
        };
        let resumed = sse::last_event_id(request.headers()).map(|last| last.saturating_add(1));
        let from = resumed.or(query.parse("from")?).map(Revision::new);
        let timeout = timeout_of(&self.shared, query)?;
        let progress_ms = query.parse::<u64>("progress_ms")?;
        let progress_ms = progress_ms.map(|it| it.clamp(PROGRESS_MS.0, PROGRESS_MS.1));
        let quiet = progress_ms.map_or(sse::HEARTBEAT, Duration::from_millis);
        let mut watching = self.kv.watch(&Watch::of(keys), from);
        let first =
            tokio::time::timeout(timeout, self.shared.unless_cut_off(watching.next())).await;
        let first = first.ok().flatten().ok_or_else(|| {
            Problem::unavailable("No learners available", RETRY)
                .detail("no learner answered that reaches a quorum of acceptors")
        })?;
        let first = first.map_err(|it| compacted(from.unwrap_or_default(), it.oldest))?;
        let (mut to, gone, body) = Body::channel(CHUNKS_MAX);
        let stop = self.shared.closing.clone();
        self.shared.tracker.spawn(async move {
            let events = pass_on(first, watching, quiet, &mut to);
            gone.run_until_cancelled(stop.run_until_cancelled(events)).await;
        });
        let mut response = sse::stream(body);
        response.headers_mut().extend(progress_ms.map(|it| (sse::PROGRESS_MS, it.into())));
        Ok(response)
    }
}

/// Goes on until the reader has gone, or is so late that its next revision is compacted, or this
/// node is cut off. The reader gets the error when it connects again.
///
/// After `quiet` without an event it says how far it is, but only when a learner says so. So a
/// stream that gets no changes any more is silent.
async fn pass_on(first: Watched, mut watching: Watching, quiet: Duration, to: &mut BodySender) {
    let (mut next, mut sent_at) = (Some(Ok(first)), None);
    while let Some(Ok(watched)) = next {
        let through = watched.events.through;
        for changes in watched.events.events.chunk_by(|one, other| revision(one) == revision(other))
        {
            let bytes = 2 * changes.iter().map(kv::Event::bytes).sum::<usize>();
            let budget = &Budgets::of_process().event_texts;
            let permit = if bytes > SHORT_BYTES { Some(budget.take(bytes).await) } else { None };
            let text = hold(event(changes).to_text().into(), permit);
            if to.send_data(text).await.is_err() {
                return;
            }
            sent_at = Some(Instant::now());
        }
        drop(watched);
        if sent_at.is_none_or(|at: Instant| at.elapsed() >= quiet) {
            let text = through.map_or(sse::HEARTBEAT_TEXT, |it| progress(it).to_text().into());
            if to.send_data(text).await.is_err() {
                return;
            }
            sent_at = Some(Instant::now());
        }
        next = watching.next_unless_cut_off().await;
    }
}

fn revision(event: &kv::Event) -> Revision {
    event.entry.modified()
}

/// Says that everything through `revision` was sent. So a reader of keys that rarely change can
/// continue there.
fn progress(revision: Revision) -> sse::Event {
    let data = json!({ "revision": revision.get() }).to_string();
    sse::Event { id: Some(revision.get()), event: Some("progress"), data }
}

/// All changes of one revision.
#[derive(Serialize)]
struct Changes<'a> {
    revision: u64,
    #[serde(serialize_with = "write_changes")]
    changes: &'a [kv::Event],
}

fn event(changes: &[kv::Event]) -> sse::Event {
    let revision = changes.first().map_or(0, |it| revision(it).get());
    let data = serde_json::to_string(&Changes { revision, changes });
    let data = data.expect("changes are plain structures");
    sse::Event { id: Some(revision), event: Some("change"), data }
}

/// Writes one change after the other, because one deletion may have hundreds of thousands.
fn write_changes<S: Serializer>(changes: &[kv::Event], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(changes.iter().map(change))
}

fn change(event: &kv::Event) -> Value {
    let is_deletion = event.entry.is_deletion();
    let mut change = describe(&event.entry, !is_deletion);
    if let Some(fields) = change.as_object_mut() {
        fields.insert("type".to_owned(), if is_deletion { "delete" } else { "put" }.into());
        if is_deletion {
            fields.remove("created_revision");
            fields.remove("version");
        }
    }
    change
}

/// The error for revisions that are not kept any more.
fn compacted(from: Revision, oldest: Revision) -> Problem {
    Problem::gone("Revision compacted")
        .detail(format!("revision {from} is compacted; the oldest one is {oldest}"))
        .hint("read the keys again with GET /keys, and watch from the next revision on")
        .member("oldest_revision", oldest.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Entry, Head, Key};

    #[test]
    fn an_event_has_all_changes_of_its_revision() {
        let modified = Revision::new(7);
        let head = Head { created: Revision::new(3), modified, version: 2, lease: None };
        let put = Entry::new(Key::new(b"a"), head, b"x");
        let changes = [put, Entry::deletion(Key::new(b"b"), modified)]
            .map(|entry| kv::Event { entry, previous: None });
        let sse::Event { id, event, data } = event(&changes);
        assert_eq!((id, event), (Some(7), Some("change")));
        let expected = json!({ "revision": 7, "changes": [
            { "type": "put", "key": "a", "value": "x", "revision": 7,
                "created_revision": 3, "version": 2 },
            { "type": "delete", "key": "b", "revision": 7 },
        ] });
        assert_eq!(serde_json::from_str::<Value>(&data).unwrap(), expected);
    }
}
