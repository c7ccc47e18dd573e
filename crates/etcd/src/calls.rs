//! The calls of the API, and the paths at which clients reach them.

use std::borrow::Cow;

// Generates `Rpc`. Each entry has the variant, the path of its route, and its other paths. The
// first of the other paths is the gRPC path.
macro_rules! calls {
    ($($(#[$about:meta])* $call:ident $path:literal $($other:literal)*,)*) => {
        /// A call of etcd's API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Rpc {
            $($(#[$about])* $call,)*
        }

        impl Rpc {
            /// Returns the path of the route that serves this call.
            #[must_use]
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$call => $path,)*
                }
            }

            /// Returns the call's gRPC path.
            pub const fn grpc_path(self) -> &'static str {
                match self {
                    $(Self::$call => [$($other,)* $path][0],)*
                }
            }
        }

        /// Maps a gRPC path, or an alternative JSON path, to the path of its route.
        fn route_of_alias(path: &str) -> Option<&'static str> {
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
    /// Reads keys like `Range`, but streams them in several messages.
    RangeStream "/v3/kv/rangestream" "/etcdserverpb.KV/RangeStream",
    /// Writes a key.
    Put "/v3/kv/put" "/etcdserverpb.KV/Put",
    /// Deletes keys.
    DeleteRange "/v3/kv/deleterange" "/etcdserverpb.KV/DeleteRange",
    /// Applies several operations atomically, depending on conditions.
    Txn "/v3/kv/txn" "/etcdserverpb.KV/Txn",
    /// Discards the history before a revision.
    Compact "/v3/kv/compaction" "/etcdserverpb.KV/Compact",
    /// Streams changes.
    Watch "/v3/watch" "/etcdserverpb.Watch/Watch",
    /// Creates a lease.
    LeaseGrant "/v3/lease/grant" "/etcdserverpb.Lease/LeaseGrant",
    /// Revokes a lease.
    LeaseRevoke "/v3/lease/revoke" "/etcdserverpb.Lease/LeaseRevoke" "/v3/kv/lease/revoke",
    /// Renews leases.
    LeaseKeepAlive "/v3/lease/keepalive" "/etcdserverpb.Lease/LeaseKeepAlive",
    /// Returns the remaining time of a lease.
    LeaseTimeToLive "/v3/lease/timetolive" "/etcdserverpb.Lease/LeaseTimeToLive"
        "/v3/kv/lease/timetolive",
    /// Lists the leases.
    LeaseLeases "/v3/lease/leases" "/etcdserverpb.Lease/LeaseLeases" "/v3/kv/lease/leases",
    /// Lists the servers that clients can use.
    MemberList "/v3/cluster/member/list" "/etcdserverpb.Cluster/MemberList",
    /// Returns the status of the server.
    Status "/v3/maintenance/status" "/etcdserverpb.Maintenance/Status",
    /// Lists the active alarms.
    Alarm "/v3/maintenance/alarm" "/etcdserverpb.Maintenance/Alarm",
    /// Does nothing, because paxosd has no database file to defragment.
    Defragment "/v3/maintenance/defragment" "/etcdserverpb.Maintenance/Defragment",
    /// Hashes the keys, to compare servers.
    HashKv "/v3/maintenance/hashkv" "/etcdserverpb.Maintenance/HashKV",
    /// Like `HashKv`, but always at the current revision.
    Hash "/v3/maintenance/hash" "/etcdserverpb.Maintenance/Hash",
    /// Streams the keys as a file that etcd can restore.
    Snapshot "/v3/maintenance/snapshot" "/etcdserverpb.Maintenance/Snapshot",
    /// Returns a token in exchange for a name and a password.
    Authenticate "/v3/auth/authenticate" "/etcdserverpb.Auth/Authenticate",
    /// Returns whether authentication is enabled.
    AuthStatus "/v3/auth/status" "/etcdserverpb.Auth/AuthStatus",
    /// Acquires a lock.
    Lock "/v3/lock/lock" "/v3lockpb.Lock/Lock",
    /// Releases a lock.
    Unlock "/v3/lock/unlock" "/v3lockpb.Lock/Unlock",
    /// Waits until the caller wins an election.
    Campaign "/v3/election/campaign" "/v3electionpb.Election/Campaign",
    /// Changes the value of an election's leader.
    Proclaim "/v3/election/proclaim" "/v3electionpb.Election/Proclaim",
    /// Returns the leader of an election.
    Leader "/v3/election/leader" "/v3electionpb.Election/Leader",
    /// Streams the leaders of an election.
    Observe "/v3/election/observe" "/v3electionpb.Election/Observe",
    /// Gives up the leadership of an election.
    Resign "/v3/election/resign" "/v3electionpb.Election/Resign",
    /// Returns whether the server can serve calls. This is gRPC's standard health service.
    HealthCheck "/grpc.health.v1.Health/Check",
    /// Streams the server's health.
    HealthWatch "/grpc.health.v1.Health/Watch",
    /// Any call that paxosd does not implement.
    Unknown "/v3/{*call}",
    /// Enables authentication.
    AuthEnable "/v3/auth/enable" "/etcdserverpb.Auth/AuthEnable",
    /// Disables authentication.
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
    /// Removes a role from a user.
    UserRevokeRole "/v3/auth/user/revoke" "/etcdserverpb.Auth/UserRevokeRole",
    /// Adds a role.
    RoleAdd "/v3/auth/role/add" "/etcdserverpb.Auth/RoleAdd",
    /// Lists the permissions of a role.
    RoleGet "/v3/auth/role/get" "/etcdserverpb.Auth/RoleGet",
    /// Lists the roles.
    RoleList "/v3/auth/role/list" "/etcdserverpb.Auth/RoleList",
    /// Deletes a role.
    RoleDelete "/v3/auth/role/delete" "/etcdserverpb.Auth/RoleDelete",
    /// Grants a role a permission on keys.
    RoleGrantPermission "/v3/auth/role/grant" "/etcdserverpb.Auth/RoleGrantPermission",
    /// Revokes a permission of a role.
    RoleRevokePermission "/v3/auth/role/revoke" "/etcdserverpb.Auth/RoleRevokePermission",
    /// Transfers the cluster's leadership to another member.
    MoveLeader "/v3/maintenance/transfer-leadership" "/etcdserverpb.Maintenance/MoveLeader",
    /// Adds a member.
    MemberAdd "/v3/cluster/member/add" "/etcdserverpb.Cluster/MemberAdd",
    /// Removes a member.
    MemberRemove "/v3/cluster/member/remove" "/etcdserverpb.Cluster/MemberRemove",
    /// Gives a member another peer URL.
    MemberUpdate "/v3/cluster/member/update" "/etcdserverpb.Cluster/MemberUpdate",
    /// Promotes a non-voting member, which etcd calls a learner.
    MemberPromote "/v3/cluster/member/promote" "/etcdserverpb.Cluster/MemberPromote",
}

/// Returns the path of the route that serves `path`. Accepts gRPC paths, and the prefix `/v3beta`
/// that clients of older etcd versions use.
#[must_use]
pub fn route_of(path: &str) -> Cow<'_, str> {
    let path = match path.strip_prefix("/v3beta/") {
        Some(rest) => Cow::Owned(format!("/v3/{rest}")),
        None => Cow::Borrowed(path),
    };
    match route_of_alias(&path) {
        Some(route) => Cow::Borrowed(route),
        // An unimplemented call of one of etcd's gRPC services.
        None if ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."]
            .iter()
            .any(|service| path.starts_with(service)) =>
        {
            Cow::Borrowed("/v3/unknown")
        }
        None => path,
    }
}
