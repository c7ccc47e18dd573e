//! The routes of etcd's API. Those of gRPC lead to the same ones, see [`crate::etcd::route_of`].

use hyper::Method;

use super::{Endpoint, OPEN, READ, READ_AND_WRITE, READ_OR_WRITE, Route, WRITE};
use crate::etcd::Rpc;
use crate::http::Needs;

/// What client nodes serve for clients of etcd.
pub(super) const ROUTES: &[Route] = &[
    (Method::GET, "/version", OPEN, Endpoint::EtcdVersion),
    route(Rpc::Range, READ),
    route(Rpc::Put, WRITE),
    route(Rpc::DeleteRange, WRITE),
    // What it needs depends on its operations.
    route(Rpc::Txn, READ_OR_WRITE),
    route(Rpc::Compact, WRITE),
    route(Rpc::Watch, READ),
    route(Rpc::LeaseGrant, WRITE),
    route(Rpc::LeaseRevoke, WRITE),
    route(Rpc::LeaseKeepAlive, WRITE),
    route(Rpc::LeaseTimeToLive, READ),
    route(Rpc::LeaseLeases, READ),
    route(Rpc::Lock, READ_AND_WRITE),
    route(Rpc::Unlock, WRITE),
    route(Rpc::Campaign, READ_AND_WRITE),
    route(Rpc::Proclaim, WRITE),
    route(Rpc::Leader, READ),
    route(Rpc::Observe, READ),
    route(Rpc::Resign, WRITE),
    route(Rpc::MemberList, READ),
    route(Rpc::Status, READ),
    route(Rpc::Alarm, READ),
    route(Rpc::Defragment, READ),
    route(Rpc::HashKv, READ),
    route(Rpc::Hash, READ),
    route(Rpc::Snapshot, READ),
    route(Rpc::Authenticate, OPEN),
    route(Rpc::AuthStatus, OPEN),
    route(Rpc::HealthCheck, OPEN),
    route(Rpc::HealthWatch, OPEN),
    route(Rpc::Unknown, OPEN),
];

const fn route(rpc: Rpc, needs: Needs) -> Route {
    (Method::POST, rpc.path(), needs, Endpoint::Etcd(rpc))
}
