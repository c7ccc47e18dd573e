//! The route table: which role serves which call, and which permissions the caller needs.

#[cfg(test)]
mod tests;

use hyper::Method;
use paxosd_core::types::Role;
use paxosd_etcd::Rpc;
use paxosd_http::routes::RouteError;
use paxosd_http::{Needs, Permission, Router, duplex, link};
use paxosd_node::client::TOKEN_REPORT_PATH;
use paxosd_node::machines::{EPOCH_PATH, calls, epochs, joins, takeover};
use paxosd_node::proofs::{self, tickets};

use super::kv::Overview;

/// The path at which a client node reports its own load to another one.
pub(super) const OWN_LOAD_PATH: &str = "/peer/top";

/// The path at which a learner estimates how much of the list each folder takes.
pub(super) const LIST_SIZES_PATH: &str = "/peer/list-sizes";

/// Identifies the handler of a route. `Services::call` dispatches on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
    Health,
    Livez,
    Readyz,
    Metrics,
    ViewLogs,
    Cluster,
    ClusterEvents,
    Page,
    PageFile,
    OpenApi,
    /// Receives another node's gossip.
    Gossip,
    GossipNodes,
    /// Upgrades an HTTP connection from another node to a link, which carries protocol messages.
    Peer,
    /// Returns the digests with which another node verifies an address proof.
    Proof,
    Propose,
    Heartbeat,
    Members,
    ChangeMembers,
    /// Applies the member changes in the leader's configuration file, without waiting until the
    /// other proposers have the same file.
    ApplyFile,
    MoveLeader,
    /// Reads or changes the cluster's table of machines.
    ChangeMachines,
    Join,
    CompareEpochs,
    /// Receives another machine's tickets, on a proposer.
    TakeTickets,
    /// Receives another machine's epoch (membership configuration), on a learner.
    TakeEpoch,
    /// Responds to a member that is taking over from etcd, on a learner.
    Takeover,
    Prepare,
    Accept,
    Learn,
    GetValues,
    Value,
    Watch,
    /// Reports the outcome of an earlier write, according to a learner's log.
    Outcome,
    /// Returns the newest entries of the list of values that were written through a given node.
    Deliveries,
    Backup,
    /// The full backup on which an archive's incremental backups build.
    Base,
    /// An incremental backup: the slots that an archive does not have yet.
    Increment,
    /// Discards the progress that archivers (`paxosd archive`) have reported.
    Retire,
    /// Reports whether the node's data files on disk are intact.
    Files,
    Scrub,
    Send,
    /// Reports the outcome of an earlier write, on a client node or a proposer.
    Request,
    Notify,
    Read,
    /// A watch of the list of values on a client node, which forwards it to a learner.
    ForwardWatch,
    Events,
    AppendEvent,
    GetResponses,
    /// Reads a page of keys, on a learner.
    Keys,
    /// Reads one key, on a learner.
    Key,
    LookUpKeys,
    ScanRange,
    /// Rebuilds the result of an applied change from a learner's history.
    RebuildResult,
    /// Streams the keys as an etcd snapshot file.
    SaveKeys,
    StoreSummary,
    ListSizes,
    /// Streams one watch of keys from a learner to a client node that runs an older version.
    WatchKeys,
    /// Upgrades the connection to a channel for all watches of a client node.
    OpenChannel,
    /// Reads one key or a page of keys, on a client node.
    ReadKeys,
    PutKey,
    DeleteKey,
    DeleteKeys,
    Txn,
    RaiseRevision,
    PruneLeases,
    Compact,
    /// `/store` and the paths below it, on a learner.
    Overview(Overview),
    /// `/store` and the paths below it, on a client node, which forwards them.
    ReadOverview(Overview),
    /// The caller's own name and permissions.
    Caller,
    /// The load of the whole cluster, by caller and by folder.
    Top,
    /// Tells another client node about the load of this one.
    OwnLoad,
    /// Streams the changes of keys to an application, as server-sent events.
    KeyEvents,
    Leases,
    Lease,
    GrantLease,
    RenewLease,
    RevokeLease,
    Users,
    AddUser,
    RevokeUser,
    RotateToken,
    /// Readmits or replaces a token of the token file.
    ChangeToken,
    /// Returns the removals of tokens that the node knows.
    RemovedTokens,
    /// Tells the leader which tokens an acceptor's file has dropped.
    TokenReport,
    /// Tells another node whether this node runs with `api.users`.
    UsersSupport,
    EtcdVersion,
    Etcd(Rpc),
}

/// One row of the route table: the method, the path, the required permissions and the handler.
pub(super) type Route = (Method, &'static str, Needs, Endpoint);

/// The result of routing a request: the permissions that its caller needs, and its handler.
#[derive(Debug, Clone, Copy)]
pub(super) struct RouteTarget {
    /// The permissions that a caller of the route must have.
    pub(super) needs: Needs,
    /// Identifies the route's handler.
    pub(super) endpoint: Endpoint,
}

/// The requirement of a route that anyone may call, without any permission.
pub(super) const OPEN_TO_ANYONE: Needs = Needs::Nothing;
pub(super) const READ: Needs = Needs::OneOf(&[Permission::Read]);
pub(super) const WRITE: Needs = Needs::OneOf(&[Permission::Write]);
pub(super) const ADMINISTER: Needs = Needs::OneOf(&[Permission::Administer]);
/// The requirement for reports that only an administrator may see. Unlike the calls that need
/// [`ADMINISTER`], they change nothing and are polled, so they are not logged.
const MAY_SEE_ALL_CALLERS: Needs = Needs::AllOf(&[Permission::Administer]);
const MAY_READ_METRICS: Needs = Needs::OneOf(&[Permission::Read, Permission::Monitor]);
/// The requirement for the routes that a continuous backup (`paxosd archive`) uses.
const MAY_ARCHIVE: Needs = Needs::OneOf(&[Permission::Backup, Permission::Administer]);
/// The requirement for backups. The permission `read` is enough only until the cluster has users,
/// because a backup then contains their password hashes. The learner checks that.
const MAY_BACK_UP: Needs =
    Needs::OneOf(&[Permission::Read, Permission::Backup, Permission::Administer]);

// A caller that is limited to key prefixes may use only routes with `Needs::OnKeys`. Their handlers
// check the keys.
pub(super) const READ_KEYS: Needs = Needs::OnKeys(&READ);
const WRITE_KEYS: Needs = Needs::OnKeys(&WRITE);
/// The requirement for locks and elections, which both read and write.
const READ_AND_WRITE: Needs = Needs::OnKeys(&Needs::AllOf(&[Permission::Read, Permission::Write]));
/// The requirement for routes on keys that either the read or the write permission allows.
const READ_OR_WRITE: Needs = Needs::OnKeys(&Needs::OneOf(&[Permission::Read, Permission::Write]));
/// The permission needed to query the outcome of a write. A caller that may only write must be able
/// to query too.
const MAY_QUERY_OUTCOME: Needs = READ_OR_WRITE;
/// The requirement for reading users and roles. The handler limits a user to its own entry and its
/// own roles.
const MAY_READ_OWN_USER: Needs =
    Needs::OnKeys(&Needs::OneOf(&[Permission::Read, Permission::Write, Permission::Administer]));

/// The routes of every monitor port, which API ports serve too. None of them writes.
pub(super) const MONITOR_ROUTES: &[Route] = &[
    (Method::GET, "/health", OPEN_TO_ANYONE, Endpoint::Health),
    (Method::GET, "/livez", OPEN_TO_ANYONE, Endpoint::Livez),
    (Method::GET, "/readyz", OPEN_TO_ANYONE, Endpoint::Readyz),
    (Method::GET, "/view-logs", READ, Endpoint::ViewLogs),
    (Method::GET, "/metrics", MAY_READ_METRICS, Endpoint::Metrics),
    // The backup commands use this route to find the learners.
    (Method::GET, "/cluster", MAY_BACK_UP, Endpoint::Cluster),
    (Method::GET, "/cluster/events", READ, Endpoint::ClusterEvents),
    (Method::GET, "/", READ_KEYS, Endpoint::Page),
    (Method::GET, "/page/{file}", READ_KEYS, Endpoint::PageFile),
];

/// The routes that every API port serves, in addition to [`MONITOR_ROUTES`] and those of its role.
pub(super) const ROUTES_OF_EVERY_ROLE: &[Route] = &[
    (Method::GET, "/openapi.json", Needs::Encryption, Endpoint::OpenApi),
    (Method::POST, "/gossip", Needs::Node, Endpoint::Gossip),
    (Method::GET, "/gossip/nodes", READ, Endpoint::GossipNodes),
    (Method::GET, link::PATH, Needs::Node, Endpoint::Peer),
    (Method::GET, proofs::PATH, OPEN_TO_ANYONE, Endpoint::Proof),
    (Method::GET, "/peer/users", Needs::Node, Endpoint::UsersSupport),
];

/// Returns the routes that are specific to `role`. For a client node, they include etcd's API.
pub(super) fn role_routes(role: Role) -> impl Iterator<Item = &'static Route> {
    let etcd = if role == Role::Client { ETCD_ROUTES } else { &[] };
    non_etcd_routes(role).iter().chain(etcd)
}

const fn non_etcd_routes(role: Role) -> &'static [Route] {
    match role {
        Role::Proposer => &[
            (Method::POST, "/propose", WRITE, Endpoint::Propose),
            (Method::POST, "/heartbeat", WRITE, Endpoint::Heartbeat),
            (Method::GET, "/members", READ, Endpoint::Members),
            (Method::POST, "/members", ADMINISTER, Endpoint::ChangeMembers),
            (Method::POST, "/members/apply", ADMINISTER, Endpoint::ApplyFile),
            (Method::POST, "/members/leader", ADMINISTER, Endpoint::MoveLeader),
            (Method::POST, calls::PATH, ADMINISTER, Endpoint::ChangeMachines),
            (Method::POST, joins::PATH, OPEN_TO_ANYONE, Endpoint::Join),
            (Method::POST, epochs::PATH, OPEN_TO_ANYONE, Endpoint::CompareEpochs),
            (Method::POST, tickets::PATH, Needs::Node, Endpoint::TakeTickets),
            (Method::GET, "/requests/{id}", MAY_QUERY_OUTCOME, Endpoint::Request),
        ],
        Role::Acceptor => &[
            (Method::POST, "/prepare", ADMINISTER, Endpoint::Prepare),
            (Method::POST, "/accept", ADMINISTER, Endpoint::Accept),
            (Method::GET, TOKEN_REPORT_PATH, Needs::Node, Endpoint::TokenReport),
            (Method::GET, "/scrub", READ, Endpoint::Files),
            (Method::POST, "/scrub", ADMINISTER, Endpoint::Scrub),
        ],
        Role::Learner => &[
            (Method::POST, "/learn", ADMINISTER, Endpoint::Learn),
            (Method::GET, "/get-values", READ, Endpoint::GetValues),
            (Method::GET, "/values/{index}", READ, Endpoint::Value),
            (Method::GET, "/watch", READ, Endpoint::Watch),
            (Method::GET, "/events", READ_KEYS, Endpoint::Events),
            (Method::GET, "/requests/{id}", MAY_QUERY_OUTCOME, Endpoint::Outcome),
            (Method::GET, "/deliveries/{client}", READ, Endpoint::Deliveries),
            (Method::GET, "/backup", MAY_BACK_UP, Endpoint::Backup),
            (Method::GET, "/backup/base", MAY_ARCHIVE, Endpoint::Base),
            (Method::GET, "/backup/increment", MAY_ARCHIVE, Endpoint::Increment),
            (Method::DELETE, "/backup/reports", MAY_ARCHIVE, Endpoint::Retire),
            (Method::GET, "/scrub", READ, Endpoint::Files),
            (Method::POST, "/scrub", ADMINISTER, Endpoint::Scrub),
            (Method::GET, "/keys", READ_KEYS, Endpoint::Keys),
            (Method::GET, "/keys/{*key}", READ_KEYS, Endpoint::Key),
            (Method::GET, "/store", READ_KEYS, Endpoint::Overview(Overview::Size)),
            (Method::GET, "/store/leases", READ_KEYS, Endpoint::Overview(Overview::Leases)),
            (Method::GET, "/store/locks", READ_KEYS, Endpoint::Overview(Overview::Locks)),
            (Method::GET, "/store/usage", READ_KEYS, Endpoint::Overview(Overview::Usage)),
            (Method::GET, "/store/history", READ_KEYS, Endpoint::Overview(Overview::History)),
            (Method::POST, "/keys", Needs::Node, Endpoint::LookUpKeys),
            (Method::POST, "/ranges", Needs::Node, Endpoint::ScanRange),
            (Method::POST, "/answers", Needs::Node, Endpoint::RebuildResult),
            (Method::POST, "/watch", Needs::Node, Endpoint::WatchKeys),
            (Method::GET, duplex::PATH, Needs::Node, Endpoint::OpenChannel),
            (Method::POST, "/saved-keys", Needs::Node, Endpoint::SaveKeys),
            (Method::GET, "/peer/store", Needs::Node, Endpoint::StoreSummary),
            (Method::GET, LIST_SIZES_PATH, Needs::Node, Endpoint::ListSizes),
            (Method::POST, EPOCH_PATH, Needs::Node, Endpoint::TakeEpoch),
            (Method::POST, takeover::PATH, OPEN_TO_ANYONE, Endpoint::Takeover),
        ],
        Role::Client => &[
            (Method::POST, "/send", WRITE, Endpoint::Send),
            (Method::GET, "/requests/{id}", MAY_QUERY_OUTCOME, Endpoint::Request),
            (Method::POST, "/notify", WRITE, Endpoint::Notify),
            (Method::GET, "/read", READ, Endpoint::Read),
            (Method::GET, "/watch", READ, Endpoint::ForwardWatch),
            (Method::GET, "/events", READ_KEYS, Endpoint::Events),
            (Method::GET, "/get-responses", READ, Endpoint::GetResponses),
            (Method::GET, "/keys", READ_KEYS, Endpoint::ReadKeys),
            (Method::GET, "/keys/{*key}", READ_KEYS, Endpoint::ReadKeys),
            (Method::PUT, "/keys/{*key}", WRITE_KEYS, Endpoint::PutKey),
            (Method::DELETE, "/keys/{*key}", WRITE_KEYS, Endpoint::DeleteKey),
            (Method::DELETE, "/keys", WRITE_KEYS, Endpoint::DeleteKeys),
            // The handler demands the permission to read too, if the transaction reads.
            (Method::POST, "/txn", WRITE_KEYS, Endpoint::Txn),
            (Method::POST, "/events", WRITE_KEYS, Endpoint::AppendEvent),
            (Method::POST, "/once/events", WRITE_KEYS, Endpoint::AppendEvent),
            (Method::PUT, "/once/keys/{*key}", WRITE_KEYS, Endpoint::PutKey),
            (Method::DELETE, "/once/keys/{*key}", WRITE_KEYS, Endpoint::DeleteKey),
            (Method::DELETE, "/once/keys", WRITE_KEYS, Endpoint::DeleteKeys),
            (Method::POST, "/once/txn", WRITE_KEYS, Endpoint::Txn),
            (Method::POST, "/revision", WRITE, Endpoint::RaiseRevision),
            (Method::POST, "/store/prune", WRITE, Endpoint::PruneLeases),
            (Method::POST, "/compact", WRITE, Endpoint::Compact),
            (Method::GET, "/store", READ_KEYS, Endpoint::ReadOverview(Overview::Size)),
            (Method::GET, "/store/leases", READ_KEYS, Endpoint::ReadOverview(Overview::Leases)),
            (Method::GET, "/store/locks", READ_KEYS, Endpoint::ReadOverview(Overview::Locks)),
            (Method::GET, "/store/usage", READ_KEYS, Endpoint::ReadOverview(Overview::Usage)),
            (Method::GET, "/store/history", READ_KEYS, Endpoint::ReadOverview(Overview::History)),
            (Method::GET, "/caller", READ_OR_WRITE, Endpoint::Caller),
            (Method::GET, "/top", MAY_SEE_ALL_CALLERS, Endpoint::Top),
            (Method::GET, OWN_LOAD_PATH, Needs::Node, Endpoint::OwnLoad),
            (Method::GET, "/watch/keys", READ_KEYS, Endpoint::KeyEvents),
            (Method::GET, "/leases", READ, Endpoint::Leases),
            (Method::POST, "/leases", WRITE_KEYS, Endpoint::GrantLease),
            (Method::GET, "/leases/{id}", READ_KEYS, Endpoint::Lease),
            (Method::POST, "/leases/{id}", WRITE_KEYS, Endpoint::RenewLease),
            (Method::DELETE, "/leases/{id}", WRITE_KEYS, Endpoint::RevokeLease),
            (Method::GET, "/users", ADMINISTER, Endpoint::Users),
            (Method::POST, "/users", ADMINISTER, Endpoint::AddUser),
            (Method::DELETE, "/users/{id}", ADMINISTER, Endpoint::RevokeUser),
            (Method::POST, "/users/{id}/token", ADMINISTER, Endpoint::RotateToken),
            (Method::POST, "/tokens", ADMINISTER, Endpoint::ChangeToken),
            (Method::GET, "/tokens", ADMINISTER, Endpoint::RemovedTokens),
        ],
    }
}

/// Builds the router for the API port of a node with `role`.
pub(super) fn api_routes(role: Role) -> Result<Router<RouteTarget>, RouteError> {
    build_router(MONITOR_ROUTES.iter().chain(ROUTES_OF_EVERY_ROLE).chain(role_routes(role)))
}

/// Builds a router from rows of the route table.
pub(super) fn build_router<'r>(
    routes: impl Iterator<Item = &'r Route>,
) -> Result<Router<RouteTarget>, RouteError> {
    let route = |(method, path, needs, endpoint): &Route| {
        (method.clone(), *path, RouteTarget { needs: *needs, endpoint: *endpoint })
    };
    Router::new(routes.map(route))
}

impl Endpoint {
    /// Whether the callers are machines that the cluster may not know. Such a route needs no
    /// permission, so its handler checks the caller.
    pub(crate) const fn is_open_to_machines(self) -> bool {
        matches!(self, Self::Join | Self::CompareEpochs | Self::Takeover | Self::Proof)
    }

    /// Returns the name of the route in metrics and in the audit trail.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Health => "/health",
            Self::Livez => "/livez",
            Self::Readyz => "/readyz",
            Self::Metrics => "/metrics",
            Self::ViewLogs => "/view-logs",
            Self::Cluster => "/cluster",
            Self::ClusterEvents => "/cluster/events",
            Self::Page => "/",
            Self::PageFile => "/page/{file}",
            Self::OpenApi => "/openapi.json",
            Self::Gossip => "/gossip",
            Self::GossipNodes => "/gossip/nodes",
            Self::Peer | Self::Proof => "/peer",
            Self::OpenChannel => duplex::PATH,
            Self::Propose => "/propose",
            Self::Heartbeat => "/heartbeat",
            Self::Members | Self::ChangeMembers => "/members",
            Self::ApplyFile => "/members/apply",
            Self::MoveLeader => "/members/leader",
            Self::ChangeMachines => calls::PATH,
            Self::Join => joins::PATH,
            Self::CompareEpochs => epochs::PATH,
            Self::TakeTickets => tickets::PATH,
            Self::TakeEpoch => EPOCH_PATH,
            Self::Takeover => takeover::PATH,
            Self::Prepare => "/prepare",
            Self::Accept => "/accept",
            Self::Learn => "/learn",
            Self::GetValues => "/get-values",
            Self::Value => "/values/{index}",
            Self::Watch | Self::ForwardWatch => "/watch",
            Self::Events | Self::AppendEvent => "/events",
            Self::Outcome | Self::Request => "/requests/{id}",
            Self::Deliveries => "/deliveries/{client}",
            Self::Backup => "/backup",
            Self::Base => "/backup/base",
            Self::Retire => "/backup/reports",
            Self::Increment => "/backup/increment",
            Self::Files | Self::Scrub => "/scrub",
            Self::Send => "/send",
            Self::Notify => "/notify",
            Self::Read => "/read",
            Self::GetResponses => "/get-responses",
            Self::Keys
            | Self::Key
            | Self::LookUpKeys
            | Self::ScanRange
            | Self::RebuildResult
            | Self::SaveKeys
            | Self::ReadKeys
            | Self::PutKey
            | Self::DeleteKey
            | Self::DeleteKeys => "/keys",
            Self::Txn => "/txn",
            Self::RaiseRevision => "/revision",
            Self::PruneLeases => "/store/prune",
            Self::Compact => "/compact",
            Self::Overview(_) | Self::ReadOverview(_) | Self::StoreSummary => "/store",
            Self::Caller => "/caller",
            Self::Top | Self::OwnLoad | Self::ListSizes => "/top",
            Self::WatchKeys | Self::KeyEvents => "/watch/keys",
            Self::Leases
            | Self::Lease
            | Self::GrantLease
            | Self::RenewLease
            | Self::RevokeLease => "/leases",
            Self::Users
            | Self::AddUser
            | Self::RevokeUser
            | Self::RotateToken
            | Self::UsersSupport => "/users",
            Self::ChangeToken | Self::RemovedTokens | Self::TokenReport => "/tokens",
            Self::EtcdVersion => "/version",
            Self::Etcd(rpc) => rpc.path(),
        }
    }
}

/// The routes of etcd's API, which client nodes serve. [`paxosd_etcd::route_of`] maps the gRPC
/// paths to these JSON paths.
const ETCD_ROUTES: &[Route] = &[
    (Method::GET, "/version", Needs::Encryption, Endpoint::EtcdVersion),
    etcd_route(Rpc::Range, READ_KEYS),
    etcd_route(Rpc::RangeStream, READ_KEYS),
    etcd_route(Rpc::Put, WRITE_KEYS),
    etcd_route(Rpc::DeleteRange, WRITE_KEYS),
    // The handler checks the permissions, which depend on the transaction's operations.
    etcd_route(Rpc::Txn, READ_OR_WRITE),
    etcd_route(Rpc::Compact, WRITE),
    etcd_route(Rpc::Watch, READ_KEYS),
    etcd_route(Rpc::LeaseGrant, WRITE_KEYS),
    etcd_route(Rpc::LeaseRevoke, WRITE_KEYS),
    etcd_route(Rpc::LeaseKeepAlive, WRITE_KEYS),
    etcd_route(Rpc::LeaseTimeToLive, READ_KEYS),
    etcd_route(Rpc::LeaseLeases, READ),
    etcd_route(Rpc::Lock, READ_AND_WRITE),
    etcd_route(Rpc::Unlock, WRITE_KEYS),
    etcd_route(Rpc::Campaign, READ_AND_WRITE),
    etcd_route(Rpc::Proclaim, WRITE_KEYS),
    etcd_route(Rpc::Leader, READ_KEYS),
    etcd_route(Rpc::Observe, READ_KEYS),
    etcd_route(Rpc::Resign, WRITE_KEYS),
    etcd_route(Rpc::MemberList, READ_KEYS),
    etcd_route(Rpc::Status, READ_KEYS),
    etcd_route(Rpc::Alarm, READ_KEYS),
    etcd_route(Rpc::Defragment, READ),
    etcd_route(Rpc::HashKv, READ),
    etcd_route(Rpc::Hash, READ),
    etcd_route(Rpc::Snapshot, MAY_BACK_UP),
    etcd_route(Rpc::MoveLeader, ADMINISTER),
    etcd_route(Rpc::MemberAdd, ADMINISTER),
    etcd_route(Rpc::MemberRemove, ADMINISTER),
    etcd_route(Rpc::MemberUpdate, ADMINISTER),
    etcd_route(Rpc::MemberPromote, ADMINISTER),
    etcd_route(Rpc::Authenticate, Needs::Encryption),
    etcd_route(Rpc::AuthStatus, Needs::Encryption),
    etcd_route(Rpc::AuthEnable, ADMINISTER),
    etcd_route(Rpc::AuthDisable, ADMINISTER),
    etcd_route(Rpc::UserAdd, ADMINISTER),
    etcd_route(Rpc::UserGet, MAY_READ_OWN_USER),
    etcd_route(Rpc::UserList, ADMINISTER),
    etcd_route(Rpc::UserDelete, ADMINISTER),
    etcd_route(Rpc::UserChangePassword, ADMINISTER),
    etcd_route(Rpc::UserGrantRole, ADMINISTER),
    etcd_route(Rpc::UserRevokeRole, ADMINISTER),
    etcd_route(Rpc::RoleAdd, ADMINISTER),
    etcd_route(Rpc::RoleGet, MAY_READ_OWN_USER),
    etcd_route(Rpc::RoleList, ADMINISTER),
    etcd_route(Rpc::RoleDelete, ADMINISTER),
    etcd_route(Rpc::RoleGrantPermission, ADMINISTER),
    etcd_route(Rpc::RoleRevokePermission, ADMINISTER),
    etcd_route(Rpc::HealthCheck, OPEN_TO_ANYONE),
    etcd_route(Rpc::HealthWatch, OPEN_TO_ANYONE),
    etcd_route(Rpc::Unknown, Needs::Encryption),
];

const fn etcd_route(rpc: Rpc, needs: Needs) -> Route {
    (Method::POST, rpc.path(), needs, Endpoint::Etcd(rpc))
}
