//! Decodes an error response, and maps it to an error kind and an outcome.

use bytes::Bytes;
use http::StatusCode;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use crate::transport::Transport;
use crate::{Error, ErrorKind, Outcome};

/// etcd's API identifies its errors by these texts.
const ETCD_ERRORS: [(&str, ErrorKind); 4] = [
    ("etcdserver: request is too large", ErrorKind::RequestTooLarge),
    ("etcdserver: too many operations in txn request", ErrorKind::TooManyOperations),
    ("etcdserver: mvcc: database space exceeded", ErrorKind::StoreFull),
    ("etcdserver: mvcc: required revision has been compacted", ErrorKind::Gone),
];

/// The cluster format version that introduced idempotency keys for puts, deletes and transactions.
const IDEMPOTENT_KEY_WRITES_FORMAT: u32 = 9;

/// A range of indices in the list of values that a restore has left unused. Both ends are
/// inclusive.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct SkippedIndices {
    pub(crate) first_index: u64,
    pub(crate) last_index: u64,
}

/// The outcome of the earlier write that had already used the request's idempotency key.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct FirstOutcome {
    /// Whether the conditions of that earlier transaction held.
    pub(crate) succeeded: bool,
}

/// An error response. Nodes send a JSON problem document. A proxy may send any page instead, in
/// which case only `http_status` and `body` are set.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Problem {
    #[serde(skip)]
    pub http_status: StatusCode,
    #[serde(skip)]
    pub body: Bytes,
    /// The name of the node that sent the response.
    #[serde(skip)]
    pub node: Option<String>,
    /// The HTTP status as given inside the problem document. `None` if the body is not a node's
    /// problem document.
    pub status: Option<u16>,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// The lowest index that the list of values still has. Only set if the request tried to read
    /// deleted values.
    pub(crate) oldest_index: Option<u64>,
    /// If a read of the list cannot go on, the index from which it can.
    pub(crate) resume_index: Option<u64>,
    /// An id of the list of values on the responding node. It changes each time that the cluster is
    /// restored.
    pub(crate) history: Option<String>,
    /// If a restore has left the requested index without a value, the whole range of such indices.
    pub(crate) skipped: Option<SkippedIndices>,
    /// Whether a restore has removed values that the reader had already read. The node detects that
    /// from the cursor in the request.
    replaced: bool,
    /// Present if the cluster has recorded this error for the request's idempotency key. Every
    /// retry with that key gets the same error.
    pub(crate) repeated: Option<bool>,
    /// Present if a different write had already used the request's idempotency key.
    pub(crate) first: Option<FirstOutcome>,
    /// The last appended line of a file, if the request had lines at or before it.
    pub(crate) last_line: Option<u64>,
    /// The format version that the call needs, if the cluster does not use that version yet.
    needs_format: Option<u32>,
    /// A short error text, which etcd's API uses too. It is shown if `detail` is absent.
    error: Option<String>,
    /// Whether the request took effect: `applied`, `not_applied` or `unknown`.
    outcome: Option<String>,
    /// The nodes that are missing, if the request failed for lack of a quorum.
    quorum: MissingQuorumDetails,
    /// Whether a 404 means an unknown route, rather than an absent key or lease. Older releases do
    /// not set this field.
    no_route: bool,
    /// Whether the document has a `leader` field, even a null one. Only followers send that field.
    #[serde(rename = "leader", deserialize_with = "is_present")]
    names_leader: bool,
}

/// The JSON object `quorum` of an error response, whose request has failed for lack of a quorum.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct MissingQuorumDetails {
    /// The names of the nodes that are missing for a quorum.
    missing: Vec<String>,
}

/// Deserializes any value, even `null`, as `true`.
fn is_present<'de, D: Deserializer<'de>>(field: D) -> Result<bool, D::Error> {
    IgnoredAny::deserialize(field).map(|_| true)
}

impl Problem {
    /// Decodes an error response. A body that is not a problem document leaves the fields empty.
    pub fn read(http_status: StatusCode, body: Bytes) -> Self {
        let fields: Self = serde_json::from_slice(&body).unwrap_or_default();
        Self { http_status, body, ..fields }
    }

    /// Returns the node's description of the error.
    pub fn reason(&self) -> Option<&str> {
        self.detail.as_deref().or(self.error.as_deref())
    }

    /// Returns whether a write with an idempotency key, whose path begins with `/once`, was
    /// rejected because of that path. An older cluster does that, and so does a proxy that does not
    /// forward the path.
    pub(crate) fn is_once_path_unsupported(&self) -> bool {
        let is_of_proxy = self.status.is_none() && matches!(self.http_status.as_u16(), 403..=405);
        self.needs_format == Some(IDEMPOTENT_KEY_WRITES_FORMAT)
            || matches!(self.status, Some(404 | 405))
            || is_of_proxy
    }

    /// Converts this error response from `node` into an `Error`. `is_for_leader` says whether only
    /// the leader serves the request.
    pub(crate) fn into_error(self, node: &dyn Transport, is_for_leader: bool) -> Error {
        let status = self.http_status;
        let what = self.reason().or(status.canonical_reason()).unwrap_or("no reason given");
        let missing = match &self.quorum.missing[..] {
            [] => String::new(),
            names => format!("; missing: {}", names.join(", ")),
        };
        let node_name = node.name().unwrap_or(node.url());
        let message = format!("{what}{missing} ({} from {node_name})", status.as_u16());
        let mut error = Error::new(self.kind(is_for_leader), message).with_outcome(self.outcome());
        error.0.problem = Some(Self { node: node.name().map(str::to_owned), ..self });
        error
    }

    /// Classifies this error response. `is_for_leader` says whether only the leader serves the
    /// request.
    fn kind(&self, is_for_leader: bool) -> ErrorKind {
        if let Some((_, kind)) =
            ETCD_ERRORS.iter().find(|known| self.error.as_deref() == Some(known.0))
        {
            return *kind;
        }
        // The 404 of a proxy does not mean that a key or a lease is absent.
        let is_from_node = self.status.is_some();
        match self.http_status.as_u16() {
            _ if self.outcome.as_deref() == Some("unknown") => ErrorKind::Unavailable,
            401 | 403 => ErrorKind::Denied,
            404 if is_from_node && !self.no_route => ErrorKind::NotFound,
            410 if self.replaced => ErrorKind::ListReplaced,
            410 if is_from_node => ErrorKind::Gone,
            412 if is_from_node => ErrorKind::ConditionFailed,
            413 if is_from_node => ErrorKind::RequestTooLarge,
            503 if is_for_leader && self.names_leader => ErrorKind::NotLeader,
            507 => ErrorKind::StoreFull,
            429 | 500..600 => ErrorKind::Unavailable,
            400..500 => ErrorKind::Refused,
            _ => ErrorKind::InvalidResponse,
        }
    }

    /// Returns whether the failed request was applied, as far as this response shows.
    fn outcome(&self) -> Outcome {
        match (self.outcome.as_deref(), self.http_status.as_u16()) {
            (Some("applied"), 400..500) => Outcome::Applied,
            (Some("not_applied"), _) | (None, 400..500) => Outcome::NotApplied,
            (None, 503) if self.status.is_some() || self.reason().is_some() => Outcome::NotApplied,
            // A 503 or 504 from a proxy does not show whether the node behind the proxy has applied
            // the request.
            _ => Outcome::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_and_the_outcome_decide() {
        for (status, reported_outcome, kind, outcome) in [
            (400, None, ErrorKind::Refused, Outcome::NotApplied),
            (404, None, ErrorKind::NotFound, Outcome::NotApplied),
            (410, Some("applied"), ErrorKind::Gone, Outcome::Applied),
            (422, None, ErrorKind::Refused, Outcome::NotApplied),
            (429, Some("not_applied"), ErrorKind::Unavailable, Outcome::NotApplied),
            (503, None, ErrorKind::Unavailable, Outcome::NotApplied),
            (503, Some("unknown"), ErrorKind::Unavailable, Outcome::Unknown),
            (504, Some("unknown"), ErrorKind::Unavailable, Outcome::Unknown),
            (502, None, ErrorKind::Unavailable, Outcome::Unknown),
            (302, None, ErrorKind::InvalidResponse, Outcome::Unknown),
        ] {
            let body = json!({ "status": status, "outcome": reported_outcome }).to_string();
            let problem = Problem::read(StatusCode::from_u16(status).unwrap(), body.into());
            assert_eq!((problem.kind(false), problem.outcome()), (kind, outcome), "{status}");
        }
        let of_proxy = Problem::read(StatusCode::NOT_FOUND, "<html>".into());
        assert_eq!(of_proxy.kind(false), ErrorKind::Refused);
        let of_proxy = Problem::read(StatusCode::SERVICE_UNAVAILABLE, "upstream reset".into());
        assert_eq!(of_proxy.outcome(), Outcome::Unknown);
    }
}
