//! The calls of the API, and the paths at which clients reach them.

use std::borrow::Cow;

macro_rules! calls {
    ($($(#[$about:meta])* $call:ident $path:literal $($other:literal)*,)*) => {
        /// A call of etcd's API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Rpc {
            $($(#[$about])* $call,)*
        }

        impl Rpc {
            /// The path of its route.
            #[must_use]
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$call => $path,)*
                }
            }

            /// Its path in gRPC.
            #[doc(hidden)]
            pub const fn grpc_path(self) -> &'static str {
                match self {
                    $(Self::$call => [$($other,)* $path][0],)*
                }
            }
        }

        /// The route of a path that gRPC uses, or that is written in another way.
        fn other_path(path: &str) -> Option<&'static str> {
            match path {
                $($($other => Some($path),)*)*
                _ => None,
            }
        }
    };
}

calls! {
    /// Reads keys.
    Range "/v3/kv/range" "/etcdserverpb.KV/Range",
    /// Streams the same keys in several messages.
    RangeStream "/v3/kv/rangestream" "/etcdserverpb.KV/RangeStream",
    /// Writes a key.
    Put "/v3/kv/put" "/etcdserverpb.KV/Put",
    /// Deletes keys.
    DeleteRange "/v3/kv/deleterange" "/etcdserverpb.KV/DeleteRange",
    /// Does several things together, if conditions hold.
    Txn "/v3/kv/txn" "/etcdserverpb.KV/Txn",
    /// Forgets earlier revisions.
    Compact "/v3/kv/compaction" "/etcdserverpb.KV/Compact",
    /// Streams changes.
    Watch "/v3/watch" "/etcdserverpb.Watch/Watch",
    /// Creates a lease.
    LeaseGrant "/v3/lease/grant" "/etcdserverpb.Lease/LeaseGrant",
    /// Ends a lease.
    LeaseRevoke "/v3/lease/revoke" "/etcdserverpb.Lease/LeaseRevoke" "/v3/kv/lease/revoke",
    /// Lets leases begin again.
    LeaseKeepAlive "/v3/lease/keepalive" "/etcdserverpb.Lease/LeaseKeepAlive",
    /// Tells how long a lease still lasts.
    LeaseTimeToLive "/v3/lease/timetolive" "/etcdserverpb.Lease/LeaseTimeToLive"
        "/v3/kv/lease/timetolive",
    /// Lists the leases.
    LeaseLeases "/v3/lease/leases" "/etcdserverpb.Lease/LeaseLeases" "/v3/kv/lease/leases",
    /// Lists the servers that clients can use.
    MemberList "/v3/cluster/member/list" "/etcdserverpb.Cluster/MemberList",
    /// Describes the server.
    Status "/v3/maintenance/status" "/etcdserverpb.Maintenance/Status",
    /// Lists what is wrong.
    Alarm "/v3/maintenance/alarm" "/etcdserverpb.Maintenance/Alarm",
    /// Has nothing to do here.
    Defragment "/v3/maintenance/defragment" "/etcdserverpb.Maintenance/Defragment",
    /// Hashes the keys, to compare servers.
    HashKv "/v3/maintenance/hashkv" "/etcdserverpb.Maintenance/HashKV",
    /// The same for all of them.
    Hash "/v3/maintenance/hash" "/etcdserverpb.Maintenance/Hash",
    /// Streams the keys as a file that etcd can restore.
    Snapshot "/v3/maintenance/snapshot" "/etcdserverpb.Maintenance/Snapshot",
    /// Gives a token for a name and a password.
    Authenticate "/v3/auth/authenticate" "/etcdserverpb.Auth/Authenticate",
    /// Tells whether callers need a token.
    AuthStatus "/v3/auth/status" "/etcdserverpb.Auth/AuthStatus",
    /// Takes a lock.
    Lock "/v3/lock/lock" "/v3lockpb.Lock/Lock",
    /// Gives it back.
    Unlock "/v3/lock/unlock" "/v3lockpb.Lock/Unlock",
    /// Waits until the caller leads.
    Campaign "/v3/election/campaign" "/v3electionpb.Election/Campaign",
    /// Changes the value of the leader.
    Proclaim "/v3/election/proclaim" "/v3electionpb.Election/Proclaim",
    /// Tells who leads.
    Leader "/v3/election/leader" "/v3electionpb.Election/Leader",
    /// Streams who leads.
    Observe "/v3/election/observe" "/v3electionpb.Election/Observe",
    /// Lets the next one lead.
    Resign "/v3/election/resign" "/v3electionpb.Election/Resign",
    /// Tells whether the server can serve calls. This is gRPC's own service.
    HealthCheck "/grpc.health.v1.Health/Check",
    /// Streams the same.
    HealthWatch "/grpc.health.v1.Health/Watch",
    /// One that is not offered.
    Unknown "/v3/{*call}",
    /// Makes callers say who they are.
    AuthEnable "/v3/auth/enable" "/etcdserverpb.Auth/AuthEnable",
    /// Ends that.
    AuthDisable "/v3/auth/disable" "/etcdserverpb.Auth/AuthDisable",
    /// Adds a user.
    UserAdd "/v3/auth/user/add" "/etcdserverpb.Auth/UserAdd",
    /// Lists the roles of a user.
    UserGet "/v3/auth/user/get" "/etcdserverpb.Auth/UserGet",
    /// Lists the users.
    UserList "/v3/auth/user/list" "/etcdserverpb.Auth/UserList",
    /// Deletes a user.
    UserDelete "/v3/auth/user/delete" "/etcdserverpb.Auth/UserDelete",
    /// Changes a password.
    UserChangePassword "/v3/auth/user/changepw" "/etcdserverpb.Auth/UserChangePassword",
    /// Gives a user a role.
    UserGrantRole "/v3/auth/user/grant" "/etcdserverpb.Auth/UserGrantRole",
    /// Takes it away.
    UserRevokeRole "/v3/auth/user/revoke" "/etcdserverpb.Auth/UserRevokeRole",
    /// Adds a role.
    RoleAdd "/v3/auth/role/add" "/etcdserverpb.Auth/RoleAdd",
    /// Lists what a role allows.
    RoleGet "/v3/auth/role/get" "/etcdserverpb.Auth/RoleGet",
    /// Lists the roles.
    RoleList "/v3/auth/role/list" "/etcdserverpb.Auth/RoleList",
    /// Deletes a role.
    RoleDelete "/v3/auth/role/delete" "/etcdserverpb.Auth/RoleDelete",
    /// Gives a role rights on keys.
    RoleGrantPermission "/v3/auth/role/grant" "/etcdserverpb.Auth/RoleGrantPermission",
    /// Takes them away.
    RoleRevokePermission "/v3/auth/role/revoke" "/etcdserverpb.Auth/RoleRevokePermission",
    /// Lets another member lead.
    MoveLeader "/v3/maintenance/transfer-leadership" "/etcdserverpb.Maintenance/MoveLeader",
    /// Adds a member.
    MemberAdd "/v3/cluster/member/add" "/etcdserverpb.Cluster/MemberAdd",
    /// Removes a member.
    MemberRemove "/v3/cluster/member/remove" "/etcdserverpb.Cluster/MemberRemove",
    /// Gives a member another peer URL.
    MemberUpdate "/v3/cluster/member/update" "/etcdserverpb.Cluster/MemberUpdate",
    /// Lets a learner vote.
    MemberPromote "/v3/cluster/member/promote" "/etcdserverpb.Cluster/MemberPromote",
}

/// The path of the route that serves `path`. Clients of an older etcd write `v3beta`.
#[must_use]
pub fn route_of(path: &str) -> Cow<'_, str> {
    let path = match path.strip_prefix("/v3beta/") {
        Some(rest) => Cow::Owned(format!("/v3/{rest}")),
        None => Cow::Borrowed(path),
    };
    match other_path(&path) {
        Some(route) => Cow::Borrowed(route),
        // Another call of a service that clients of etcd know.
        None if ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."]
            .iter()
            .any(|service| path.starts_with(service)) =>
        {
            Cow::Borrowed("/v3/unknown")
        }
        None => path,
    }
}
