//! The requests in the entries of etcd's log. Only the fields that are needed are defined.

#![allow(missing_docs, reason = "the fields have the meaning that they have in etcd")]

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::auth::{
    GrantPermissionRequest, GrantRoleRequest, NameRequest, RevokePermissionRequest,
    RevokeRoleRequest, RoleRequest, UserOptions,
};
use crate::messages::{
    AlarmRequest, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, TxnRequest,
};

/// The methods of a request to the v2 store.
const V2_METHODS: [&str; 7] = ["PUT", "POST", "DELETE", "GET", "QGET", "HEAD", "SYNC"];

/// A request of the v3 API, with its caller.
#[derive(Clone, Message)]
pub struct LoggedRequest {
    #[prost(message, optional, tag = "100")]
    pub caller: Option<Caller>,
    /// `None` if the kind of request is unknown.
    #[prost(
        oneof = "Operation",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1100, 1101, 1102, 1103, \
                1104, 1105, 1106, 1107, 1200, 1201, 1202, 1203, 1204, 1300, 1301, 1302"
    )]
    pub operation: Option<Operation>,
}

/// Who has sent a request.
#[derive(Clone, Message)]
pub struct Caller {
    /// A unique number, which includes the time at which the member was started.
    #[prost(uint64, tag = "1")]
    pub request_id: u64,
    #[prost(string, tag = "2")]
    pub user: String,
    /// The auth revision at which the user was authenticated, or 0 without a user.
    #[prost(uint64, tag = "3")]
    pub auth_revision: u64,
}

/// The remaining times of leases, with which they go on after an election.
#[derive(Clone, Message)]
pub struct LeaseCheckpoints {
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<LeaseCheckpoint>,
}

/// The remaining time of one lease.
#[derive(Clone, Message)]
pub struct LeaseCheckpoint {
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// In seconds. 0 stands for the whole time to live.
    #[prost(int64, tag = "2")]
    pub remaining_ttl: i64,
}

/// What a request does. A variant with plain bytes changes no key, lease, user or alarm.
#[derive(Clone, Oneof)]
pub enum Operation {
    #[prost(bytes = "bytes", tag = "3")]
    Range(Bytes),
    #[prost(message, tag = "4")]
    Put(PutRequest),
    #[prost(message, tag = "5")]
    Delete(DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(TxnRequest),
    #[prost(message, tag = "7")]
    Compact(CompactionRequest),
    #[prost(message, tag = "8")]
    Grant(LeaseGrantRequest),
    #[prost(message, tag = "9")]
    Revoke(LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(AlarmRequest),
    #[prost(message, tag = "11")]
    Checkpoint(LeaseCheckpoints),
    #[prost(message, tag = "1000")]
    EnableAuth(()),
    #[prost(message, tag = "1011")]
    DisableAuth(()),
    #[prost(bytes = "bytes", tag = "1012")]
    Authenticate(Bytes),
    #[prost(bytes = "bytes", tag = "1013")]
    AuthStatus(Bytes),
    #[prost(message, tag = "1100")]
    AddUser(NewUser),
    #[prost(message, tag = "1101")]
    DeleteUser(NameRequest),
    #[prost(bytes = "bytes", tag = "1102")]
    GetUser(Bytes),
    #[prost(message, tag = "1103")]
    ChangePassword(NewPassword),
    #[prost(message, tag = "1104")]
    GrantRole(GrantRoleRequest),
    #[prost(message, tag = "1105")]
    RevokeRole(RevokeRoleRequest),
    #[prost(bytes = "bytes", tag = "1106")]
    ListUsers(Bytes),
    #[prost(bytes = "bytes", tag = "1107")]
    ListRoles(Bytes),
    #[prost(message, tag = "1200")]
    AddRole(NameRequest),
    #[prost(message, tag = "1201")]
    DeleteRole(RoleRequest),
    #[prost(bytes = "bytes", tag = "1202")]
    GetRole(Bytes),
    #[prost(message, tag = "1203")]
    GrantPermission(GrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RevokePermission(RevokePermissionRequest),
    #[prost(bytes = "bytes", tag = "1300")]
    SetClusterVersion(Bytes),
    #[prost(bytes = "bytes", tag = "1301")]
    SetMemberAttributes(Bytes),
    #[prost(bytes = "bytes", tag = "1302")]
    SetDowngrade(Bytes),
}

/// Adds a user. etcd 3.4 logs the password, and later versions log its hash in base64.
#[derive(Clone, Message)]
pub struct NewUser {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub password: Bytes,
    #[prost(message, optional, tag = "3")]
    pub options: Option<UserOptions>,
    #[prost(bytes = "bytes", tag = "4")]
    pub hash: Bytes,
}

/// Changes a password. The fields are as in [`NewUser`].
#[derive(Clone, Message)]
pub struct NewPassword {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub password: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub hash: Bytes,
}

/// The parts of a request that concern the cluster and not its keys. Every entry can be decoded as
/// this message, at little cost.
///
/// The first three fields have this meaning only in a request to the v2 store, with which members
/// before 3.6 publish their names and the cluster's version.
#[derive(Clone, Message)]
pub struct ClusterRequest {
    /// The method of a v2 request, or a whole v2 request that is wrapped in a v3 request.
    #[prost(bytes = "bytes", tag = "2")]
    pub method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    #[prost(message, optional, tag = "1300")]
    pub version: Option<Text>,
    #[prost(message, optional, tag = "1301")]
    pub attributes: Option<MemberAttributes>,
}

/// The part of a request of the v3 API that concerns an alarm.
#[derive(Clone, Message)]
pub(super) struct LoggedAlarm {
    #[prost(message, optional, tag = "10")]
    pub(super) request: Option<AlarmRequest>,
}

/// Publishes the name of a member.
#[derive(Clone, Message)]
pub struct MemberAttributes {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(message, optional, tag = "2")]
    pub name: Option<Text>,
}

/// A message of which only the first field, a string, is needed.
#[derive(Clone, Message)]
pub struct Text {
    #[prost(string, tag = "1")]
    pub text: String,
}

impl ClusterRequest {
    /// Decodes the data of a normal entry, and unwraps a v2 request.
    pub(super) fn of_entry(data: &Bytes) -> Option<Self> {
        let request = Self::decode(data.clone()).ok()?;
        if request.method.is_empty() || request.is_v2() {
            return Some(request);
        }
        Self::decode(request.method).ok()
    }

    /// Returns whether this is a request to the v2 store.
    pub(super) fn is_v2(&self) -> bool {
        V2_METHODS.iter().any(|method| self.method == method)
    }
}
