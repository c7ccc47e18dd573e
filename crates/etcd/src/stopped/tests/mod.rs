//! Tests on files that the tests build, and the helpers that build them.

mod live;
mod log;
mod members;
mod replay;
mod users;

use bytes::Bytes;
use paxosd_core::kv::users::Table;
use paxosd_core::kv::{Adoption, KeyRange, Store};
use paxosd_core::takeover::Position;
use paxosd_core::types::Revision;
use prost::Message as _;

use super::raft::{ADD_VOTER, ConfChange, ENTRY_CONF_CHANGE, Entry, Metadata, REMOVE_MEMBER};
use super::request::{Caller, LoggedRequest, Operation};
use super::writer::{MemberFiles, database};
use super::{Damage, FileName, Inexact, Stopped, StoppedError, UNLIMITED_QUOTA};
use crate::bolt::Pair;
use crate::messages::{
    AlarmAction, AlarmRequest, AlarmType, DeleteRangeRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

/// A member whose log grows by one entry at a time.
#[derive(Clone)]
struct Member {
    files: MemberFiles,
    version: &'static str,
    /// The position of the last entry. The next entry has the same term.
    last: Position,
    /// The caller of the next requests.
    caller: Caller,
}

impl Member {
    fn new(version: &'static str) -> Self {
        let files = MemberFiles::new(Metadata { member_id: 1, cluster_id: 77 }, version);
        Self { files, version, last: at(1, 0), caller: Caller::default() }
    }

    fn entry(&mut self, kind: u64, data: impl Into<Bytes>) {
        self.last.index += 1;
        let Position { term, index } = self.last;
        self.files.entry(&Entry { kind, term, index, data: data.into() });
    }

    fn run(&mut self, operations: impl IntoIterator<Item = Operation>) {
        for operation in operations {
            let caller = Some(self.caller.clone());
            self.entry(0, LoggedRequest { caller, operation: Some(operation) }.encode_to_vec());
        }
    }

    /// Appends a put of each key.
    fn put(&mut self, keys: &str) {
        self.run(keys.split(' ').map(|key| Operation::Put(put(key))));
    }

    /// Appends a change of this `kind` for each member.
    fn change_members(&mut self, kind: u64, ids: &[u64]) {
        for id in ids {
            let change = ConfChange { kind, member_id: *id, context: "{}".into() };
            self.entry(ENTRY_CONF_CHANGE, change.encode_to_vec());
        }
    }

    fn commit(&mut self) {
        self.files.state(self.last.term, self.last.index);
    }

    fn set_database(&mut self, consistent_index: u64, pairs: Vec<(&'static str, Pair)>) {
        self.files
            .files
            .insert(FileName::Database, database(consistent_index, self.version, pairs));
    }

    fn last_wal(&mut self) -> &mut Vec<u8> {
        self.files.files.get_mut(&self.files.last_wal).unwrap()
    }

    fn read(&self) -> Stopped {
        Stopped::read(&self.files).unwrap()
    }

    /// Returns the file and the damage for which the member is refused.
    fn damage(&self) -> (FileName, Damage) {
        let error = Stopped::read(&self.files).unwrap_err();
        let StoppedError::File { file, damage } = error else { panic!("{error}") };
        (file, damage)
    }

    /// Replays the tail. The database must not have keys or leases.
    fn replay(&self) -> Result<(Store, Table), StoppedError> {
        let stopped = Stopped::read(&self.files)?;
        let mut store = empty_store(stopped.log.revision);
        let users = stopped.tail.replay(&mut store)?;
        Ok((store, users))
    }

    fn store(&self) -> Store {
        self.replay().unwrap().0
    }

    /// Returns the keys after the replay, separated by spaces.
    fn keys(&self) -> String {
        let store = self.store();
        let all = KeyRange::prefix(Bytes::new());
        let keys = store.entries(&all, None).unwrap();
        keys.map(|it| it.key().as_bytes().escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Returns why the last entry cannot be replayed.
    fn inexact(&self) -> Inexact {
        let error = self.replay().unwrap_err();
        let StoppedError::Inexact { index, reason } = error else { panic!("{error}") };
        assert_eq!(index, self.last.index);
        reason
    }
}

fn empty_store(revision: u64) -> Store {
    let adoption = Adoption::with_history(Revision::ZERO, Revision::new(revision), []);
    adoption.unwrap().finish(UNLIMITED_QUOTA).unwrap()
}

fn at(term: u64, index: u64) -> Position {
    Position { term, index }
}

fn bytes(text: &str) -> Bytes {
    text.to_owned().into()
}

fn put(key: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: "value".into(), ..PutRequest::default() }
}

fn put_with_lease(key: &str, lease: i64) -> Operation {
    Operation::Put(PutRequest { lease, ..put(key) })
}

fn delete(key: &str, range_end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(key), range_end: bytes(range_end), prev_kv: false }
}

fn grant(lease: i64, ttl: i64) -> Operation {
    Operation::Grant(LeaseGrantRequest { ID: lease, TTL: ttl })
}

fn revoke(lease: i64) -> Operation {
    Operation::Revoke(LeaseRevokeRequest { ID: lease })
}

fn alarm(action: AlarmAction, alarm: AlarmType, member_id: u64) -> Operation {
    Operation::Alarm(AlarmRequest { action, alarm, memberID: member_id })
}

fn txn(success: Vec<RequestOp>) -> Operation {
    Operation::Txn(TxnRequest { success, ..TxnRequest::default() })
}

fn put_op(put: PutRequest) -> RequestOp {
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

fn delete_op(delete: DeleteRangeRequest) -> RequestOp {
    RequestOp { request_delete_range: Some(delete), ..RequestOp::default() }
}

fn range_op(key: &str, revision: i64) -> RequestOp {
    let range = RangeRequest { key: bytes(key), revision, ..RangeRequest::default() };
    RequestOp { request_range: Some(range), ..RequestOp::default() }
}

fn nested_op(success: Vec<RequestOp>) -> RequestOp {
    let txn = TxnRequest { success, ..TxnRequest::default() };
    RequestOp { request_txn: Some(txn), ..RequestOp::default() }
}

/// Returns the key under which etcd stores the first change of `revision`.
fn revision_key(revision: u64) -> Bytes {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat().into()
}
