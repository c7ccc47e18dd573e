//! Keeps reads right during a rolling upgrade, while a learner of 0.5.0 serves them.
//!
//! Such a learner returns the events of limited callers like other values, does not say whether
//! more follows, and refuses or ignores newer options. The client node adds what it can derive, and
//! replaces any response that could be wrong by a temporary error.

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use paxosd_core::reads::Filter;
use paxosd_http::{Body, Problem};
use paxosd_node::client::problem::RETRY;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::response::HttpResult;

/// The response header by which a client node tells a current learner from an older one.
const LIST_PROTOCOL_HEADER: HeaderName = HeaderName::from_static("paxos-list-protocol");

/// The largest page of an older learner that a client node holds in memory to complete it.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// The fields of an older learner's page of values or events from which the newer ones follow.
#[derive(Deserialize)]
struct OlderPage {
    next_index: u64,
    delivered_index: u64,
    /// Present in a page of events in reverse.
    more: Option<bool>,
    /// Present in a page of values that has events.
    keys: Option<IgnoredAny>,
}

/// Holds back the stream of an older learner, and lets it through up to its first named value.
#[derive(Debug, Default)]
pub(super) struct UnnamedOnly {
    /// The text that has not been let through yet.
    held: BytesMut,
    /// Whether the stream has reached a named value, and must end.
    pub(super) is_stopped: bool,
}

/// Marks `response` as that of a current learner.
pub(super) fn from_current_learner(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(LIST_PROTOCOL_HEADER, HeaderValue::from_static("2"));
    response
}

/// Returns whether an older learner has served the read.
pub(super) fn is_from_older_learner(response: &Response<Body>) -> bool {
    response.status().is_success() && !response.headers().contains_key(LIST_PROTOCOL_HEADER)
}

/// Replaces the `response` of an older learner by a temporary error. Call this if the request has
/// an option that such a learner ignores or refuses. The client node must have checked the options,
/// so that a current learner would not refuse them.
pub(super) fn refuse_older_learner(response: &Response<Body>) -> Result<(), Problem> {
    let is_older = is_from_older_learner(response) || response.status() == StatusCode::BAD_REQUEST;
    if is_older { Err(older_learner_error()) } else { Ok(()) }
}

/// Adds `has_more` to `response`, if it is the page of an older learner. Fails if the page has
/// events that `filter` may have to omit.
pub(super) async fn complete_page(response: Response<Body>, filter: Filter) -> HttpResult {
    if !is_from_older_learner(&response) {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let page = Limited::new(body, PAGE_BYTES_MAX).collect().await.ok();
    let page = page.and_then(|page| complete_page_text(page.to_bytes(), filter));
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, Body::full(page.ok_or_else(older_learner_error)?)))
}

/// Like [`complete_page`], for the text of a page from any learner.
pub(super) fn complete_page_text(text: Bytes, filter: Filter) -> Option<Bytes> {
    if text.ends_with(b"\"has_more\":false}\n") || text.ends_with(b"\"has_more\":true}\n") {
        return Some(text);
    }
    let page: OlderPage = serde_json::from_slice(&text).ok()?;
    if filter == Filter::Unlimited && page.keys.is_some() {
        return None;
    }
    let has_more = page.more.unwrap_or(page.next_index <= page.delivered_index);
    let fields = text.trim_ascii_end().strip_suffix(b"}")?.trim_ascii_end();
    Some([fields, format!(",\"has_more\":{has_more}}}\n").as_bytes()].concat().into())
}

impl UnnamedOnly {
    /// Takes the next `chunk` of the stream, and returns the whole events that may be sent now.
    pub(super) fn pass(&mut self, chunk: &[u8]) -> Bytes {
        let searched = self.held.len().saturating_sub(1);
        self.held.extend_from_slice(chunk);
        let mut passed = 0;
        for (position, pair) in self.held.windows(2).enumerate().skip(searched) {
            if pair != b"\n\n" {
                continue;
            }
            self.is_stopped = self.held.get(passed..position).is_some_and(is_named_value);
            if self.is_stopped {
                break;
            }
            passed = position + 2;
        }
        self.held.split_to(passed).freeze()
    }
}

/// Returns whether a server-sent `event` has a value with a name. The name is its second field.
fn is_named_value(event: &[u8]) -> bool {
    let mut lines = event.split(|byte| *byte == b'\n');
    let data = lines.find_map(|line| line.strip_prefix(b"data: "));
    let second_field = data.and_then(|data| data.split(|byte| *byte == b',').nth(1));
    second_field.is_some_and(|field| field.starts_with(b"\"key"))
}

fn older_learner_error() -> Problem {
    Problem::unavailable("The learner does not know an option yet", RETRY)
        .detail("this read needs learners of 0.6.0 or later")
        .hint("finish the upgrade of the learners")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_page_says_whether_more_follows_and_shows_no_event_of_a_limited_caller() {
        let complete = |text: &'static str, filter| complete_page_text(text.into(), filter);
        let plain = r#"{"values":[{"keys":1}],"next_index":2,"delivered_index":2}"#;
        assert!(complete(plain, Filter::Unlimited).unwrap().ends_with(b",\"has_more\":true}\n"));
        let named = r#"{"values":[1],"keys":[{}],"next_index":2,"delivered_index":1}"#;
        assert_eq!(complete(named, Filter::Unlimited), None);
        assert!(complete(named, Filter::NotLimited).unwrap().ends_with(b":false}\n"));
    }

    #[test]
    fn an_older_stream_ends_before_its_first_named_value_however_it_is_split() {
        let plain = "id: 0\n\nid: 1\ndata: {\"index\":1,\"value\":[1,\ndata: 2,\"key\"]}\n\n";
        let stream = format!("{plain}id: 2\ndata: {{\"index\":2,\"key\":\"a\"}}\n\n{plain}");
        for size in 1..=stream.len() {
            let mut gate = UnnamedOnly::default();
            let mut sent = Vec::new();
            for chunk in stream.as_bytes().chunks(size) {
                if !gate.is_stopped {
                    sent.extend(gate.pass(chunk));
                }
            }
            assert!(gate.is_stopped && sent == plain.as_bytes(), "{size}");
        }
    }
}
