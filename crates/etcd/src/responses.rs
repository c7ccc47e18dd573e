//! Converts results of the key-value store into etcd's response messages.

use bytes::Bytes;
use paxosd_core::kv::{self, DeleteResult, Entry, Head, LeaseId, OpResult, RangeResult, TxnResult};
use paxosd_core::types::Revision;
use prost::Message as _;

use super::messages::{
    DeleteRangeResponse, Event, EventType, KeyValue, MemberAddResponse, MemberListResponse,
    PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse, WatchResponse,
};

/// The identity of the responding server, as etcd's clients see it in each response header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of the server.
    pub member_id: u64,
    /// The id of the server that this one takes for the leader, or 0 if it knows none.
    pub leader_id: u64,
}

impl Member {
    /// Builds the header of a response that reflects all changes through `revision`.
    #[must_use]
    pub fn header(self, raft_term: u64, revision: Revision) -> Option<ResponseHeader> {
        let Self { cluster_id, member_id, leader_id } = self;
        let revision = to_i64(revision.get());
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term, leader_id })
    }
}

/// Builds the header of a response inside a transaction. Such a header has only the store's
/// revision after the operation.
fn op_header(revision: Revision) -> ResponseHeader {
    ResponseHeader { revision: to_i64(revision.get()), ..ResponseHeader::default() }
}

impl From<RangeResult> for RangeResponse {
    fn from(RangeResult { entries, has_more, count }: RangeResult) -> Self {
        let kvs = entries.iter().map(KeyValue::from).collect();
        Self { header: None, kvs, more: has_more, count: to_i64(count) }
    }
}

impl From<Option<Entry>> for PutResponse {
    fn from(previous: Option<Entry>) -> Self {
        Self { header: None, prev_kv: previous.as_ref().map(KeyValue::from) }
    }
}

impl From<DeleteResult> for DeleteRangeResponse {
    fn from(DeleteResult { count, previous }: DeleteResult) -> Self {
        let prev_kvs = previous.iter().map(KeyValue::from).collect();
        Self { header: None, deleted: to_i64(count), prev_kvs }
    }
}

impl TxnResponse {
    /// Converts the result of a transaction. `before` is the store's revision before the
    /// transaction.
    #[must_use]
    pub fn new(result: TxnResult, before: Revision) -> Self {
        let mut now = before;
        Self::from_result(result, before, &mut now)
    }

    /// Converts the result of a transaction, which may be nested. `now` tracks the revision that
    /// the current operation sees: it advances past `before` at the first write.
    fn from_result(result: TxnResult, before: Revision, now: &mut Revision) -> Self {
        let TxnResult { succeeded, answers } = result;
        let responses =
            answers.into_iter().map(|op| ResponseOp::from_result(op, before, now)).collect();
        Self { header: None, succeeded, responses }
    }
}

impl ResponseOp {
    fn from_result(result: OpResult, before: Revision, now: &mut Revision) -> Self {
        match result {
            OpResult::Range(result) => {
                let range = RangeResponse { header: Some(op_header(*now)), ..result.into() };
                Self { response_range: Some(range), ..Self::default() }
            }
            OpResult::Put(previous) => {
                *now = before.next();
                let put = PutResponse { header: Some(op_header(*now)), ..previous.into() };
                Self { response_put: Some(put), ..Self::default() }
            }
            OpResult::Delete(result) => {
                if result.count > 0 {
                    *now = before.next();
                }
                let delete = DeleteRangeResponse { header: Some(op_header(*now)), ..result.into() };
                Self { response_delete_range: Some(delete), ..Self::default() }
            }
            OpResult::Txn(result) => {
                let header = Some(ResponseHeader::default());
                let txn = TxnResponse { header, ..TxnResponse::from_result(result, before, now) };
                Self { response_txn: Some(txn), ..Self::default() }
            }
        }
    }
}

impl From<&Entry> for KeyValue {
    fn from(entry: &Entry) -> Self {
        let Head { created, modified, version, lease } = *entry.head();
        Self {
            key: Bytes::copy_from_slice(entry.key().as_bytes()),
            create_revision: to_i64(created.get()),
            mod_revision: to_i64(modified.get()),
            version: to_i64(version),
            value: Bytes::copy_from_slice(entry.value()),
            lease: lease.map_or(0, LeaseId::get),
        }
    }
}

impl KeyValue {
    /// Returns the key's revisions, version and lease. A negative revision or version becomes 0,
    /// which no stored key has.
    pub fn head(&self) -> Head {
        let number = |number: i64| u64::try_from(number).unwrap_or(0);
        Head {
            created: Revision::new(number(self.create_revision)),
            modified: Revision::new(number(self.mod_revision)),
            version: number(self.version),
            lease: LeaseId::new(self.lease),
        }
    }
}

/// Converts a watch event of the store into etcd's `Event`.
#[must_use]
pub fn event(event: &kv::Event) -> Event {
    let is_deletion = event.entry.is_deletion();
    Event {
        r#type: if is_deletion { EventType::Delete } else { EventType::Put },
        kv: Some((&event.entry).into()),
        prev_kv: event.previous.as_ref().map(KeyValue::from),
    }
}

/// Converts to etcd's signed integers. The store's revisions and counts are far below `i64::MAX`.
fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The size above which a watch response is split, if the caller allows fragments: 1.5 MiB.
pub(super) const FRAGMENT_BYTES_MAX: usize = 3 << 19;

/// Splits a long watch response into fragments between its events, if the caller has asked for
/// fragments (`is_wanted`). Otherwise returns the response unsplit.
#[must_use]
pub fn fragments(response: WatchResponse, is_wanted: bool) -> Vec<WatchResponse> {
    if !is_wanted || response.encoded_len() <= FRAGMENT_BYTES_MAX {
        return vec![response];
    }
    let events = response.events;
    let empty = WatchResponse { events: Vec::new(), ..response };
    let mut parts = Vec::<WatchResponse>::new();
    // Start `bytes` at the maximum, so that the first event opens a new fragment.
    let mut bytes = usize::MAX;
    for event in events {
        let length = event.encoded_len();
        bytes = bytes.saturating_add(length);
        if let Some(part) = parts.last_mut().filter(|_| bytes <= FRAGMENT_BYTES_MAX) {
            part.events.push(event);
        } else {
            parts.push(WatchResponse { events: vec![event], fragment: true, ..empty.clone() });
            bytes = length;
        }
    }
    if let Some(last) = parts.last_mut() {
        last.fragment = false;
    }
    parts
}

impl MemberAddResponse {
    /// Builds the response for the new member `id`. `list` must already contain that member.
    #[must_use]
    pub fn new(list: MemberListResponse, id: u64) -> Self {
        let MemberListResponse { header, members } = list;
        let member = members.iter().find(|member| member.ID == id).cloned();
        Self { header, member, members }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_response_is_split_between_its_events() {
        let event = |length: usize| {
            let kv = KeyValue { value: vec![b'x'; length].into(), ..KeyValue::default() };
            Event { kv: Some(kv), ..Event::default() }
        };
        let events: Vec<Event> = [1 << 20, 1 << 18, 1 << 20, 2 << 20, 10].map(event).into();
        let response = WatchResponse { watch_id: 7, events: events.clone(), ..Default::default() };
        assert_eq!(fragments(response.clone(), false), vec![response.clone()]);
        let parts = fragments(response, true);
        let counts: Vec<(usize, bool)> =
            parts.iter().map(|part| (part.events.len(), part.fragment)).collect();
        assert_eq!(counts, [(2, true), (1, true), (1, true), (1, false)]);
        assert!(parts.iter().all(|part| part.watch_id == 7));
        assert_eq!(parts.into_iter().flat_map(|part| part.events).collect::<Vec<_>>(), events);
    }
}
