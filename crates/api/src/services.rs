//! Builds the services of a node, and dispatches each endpoint to its handler.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::types::Role;
use paxosd_http::Query;
use paxosd_http::access::Admission;
use paxosd_http::boxed;
use paxosd_http::link::InboundLinks;
use paxosd_node::client::{KvClient, LearnerClient, ListClient, LocalLearner};
use paxosd_node::inbox::Inboxes;
use paxosd_node::{Settings, Shared, Streams};
use paxosd_survey::ServingPort;

use super::admin::{AdminService, ArchiveService, LiveCluster, MembersService};
use super::etcd::EtcdService;
use super::kv::{KvService, StoreService, caller};
use super::list::{ListService, ValuesService, recheck_permissions_while_sending};
use super::manual::BallotService;
use super::password_login::PasswordLogins;
use super::response::HttpResult;
use super::routes::Endpoint;
use super::top::TopService;
use super::users::{self, UsersService};
use super::{App, admin, etcd, manual, openapi, page, proofs, tokens};

/// The services of a node. A service that belongs to another role is `None`.
pub(super) struct Services {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    /// Accepts the persistent connections that other nodes open to this node.
    inbound_links: Arc<InboundLinks<Arc<Inboxes>>>,
    /// Queries the status of all nodes for `GET /cluster`.
    cluster_surveys: LiveCluster,
    /// Serves health checks, metrics and status reports, on every node.
    admin: AdminService,
    /// Serves `/members`, on a proposer.
    members: Option<MembersService>,
    /// Serves the hand-written `/prepare` and `/accept` calls, on an acceptor.
    ballots: Option<BallotService>,
    /// Serves the list of values, on a client node or a proposer.
    list: Option<ListService>,
    /// Serves keys, transactions, leases and watches over HTTP, on a client node.
    kv: Option<KvService>,
    /// Serves etcd's API, on a client node.
    etcd: Option<Arc<EtcdService>>,
    /// Serves `/users`, on a client node.
    users: Option<UsersService>,
    /// Logs browsers in with their passwords, on a client node.
    pub(super) password_logins: Option<PasswordLogins>,
    /// Serves `/top`, on a client node.
    top: Option<TopService>,
    /// Gives handlers direct access to this node's learner, if the node is one.
    learner: Option<LocalLearner>,
    /// Serves reads of the list of values, on a learner.
    values: Option<ValuesService>,
    /// Serves reads of the key-value store, on a learner.
    store: Option<StoreService>,
    /// Serves `/backup` and the paths below it, on a learner.
    archive: Option<ArchiveService>,
}

impl Services {
    /// Builds the services of this node's role, each with the clients that it needs, and starts
    /// their background tasks.
    pub(super) fn start(App { shared, roles, gossip, inbound, live, feed }: App) -> Self {
        let node = || shared.clone();
        let settings = || Settings::of(&shared);
        let streams = || Streams::of(&shared);
        let clock = shared.clock;
        let learner = roles.learner.clone().map(|handle| LocalLearner::new(node(), handle));
        let mut list = None;
        let mut kv = None;
        let mut etcd = None;
        let mut users = None;
        let mut top = None;
        if let Some(gateway) = &roles.gateway {
            let learners = LearnerClient::new(node(), gateway.clone());
            let client = ListClient::new(node(), gateway.clone());
            if shared.me.role == Role::Client {
                client.restore_responses();
                let client = KvClient::new(node(), gateway.clone(), feed);
                client.clone().start_prolonging();
                kv = Some(KvService {
                    settings: settings(),
                    streams: streams(),
                    clock,
                    kv: client.clone(),
                    learners: learners.clone(),
                });
                top = Some(TopService::new(node(), learners.clone()));
                users = Some(UsersService::new(node(), client.clone()));
                super::root_password::start(&shared, UsersService::new(node(), client.clone()));
                etcd = Some(Arc::new(EtcdService::new(node(), client, gossip.clone())));
            }
            list = Some(ListService {
                settings: settings(),
                streams: streams(),
                list: client,
                learners,
                proposer: roles.proposer.clone(),
            });
        }
        Self {
            members: roles
                .proposer
                .clone()
                .map(|proposer| MembersService::new(node(), proposer, gossip.clone())),
            ballots: roles
                .acceptor
                .clone()
                .map(|acceptor| BallotService::new(settings(), clock, acceptor)),
            values: learner
                .clone()
                .map(|learner| ValuesService::new(settings(), streams(), learner)),
            store: learner.clone().map(|learner| StoreService {
                settings: settings(),
                streams: streams(),
                tls: shared.access.tls(),
                learner,
            }),
            archive: learner.clone().map(|learner| {
                ArchiveService::new(settings(), streams(), clock, shared.metrics.clone(), learner)
            }),
            admin: AdminService::new(node(), roles, gossip),
            password_logins: etcd.clone().map(|etcd| PasswordLogins::new(node(), etcd)),
            shared,
            inbound_links: inbound,
            cluster_surveys: live,
            list,
            kv,
            etcd,
            users,
            top,
            learner,
        }
    }

    /// Returns the service for etcd's API. Panics unless this is a client node.
    pub(super) fn etcd(&self) -> &EtcdService {
        expect_role_service(self.etcd.as_deref())
    }

    /// Calls the handler of `endpoint`. `param` is the route's path parameter, and `port` is the
    /// port at which the request has arrived.
    ///
    /// Each handler's future gets its own box. A single future for all handlers would be as large
    /// as the largest, and every request would pay for copying it. For the frequent calls, `boxed`
    /// builds the future directly in its box.
    #[expect(clippy::too_many_lines, reason = "one arm for each endpoint")]
    pub(super) fn call<'a>(
        &'a self,
        endpoint: Endpoint,
        param: &'a str,
        port: ServingPort,
        admission: &'a Admission,
        mut request: Request<Incoming>,
    ) -> Pin<Box<dyn Future<Output = HttpResult> + Send + 'a>> {
        let scope = &admission.scope;
        match endpoint {
            Endpoint::Health => Box::pin(async move { Ok(self.admin.health(&request).await) }),
            Endpoint::Livez => Box::pin(async move { self.admin.livez(&request).await }),
            Endpoint::Readyz => Box::pin(async move { self.admin.readyz(&request).await }),
            Endpoint::Metrics => {
                Box::pin(async move { Ok(self.admin.metrics(request.headers()).await) })
            }
            Endpoint::ViewLogs => {
                // A caller whose proof is unchecked must not see values.
                let is_verified = proofs::is_verified(&self.shared, admission);
                let port = if is_verified { port } else { ServingPort::Monitor };
                Box::pin(async move { self.admin.view_logs(port, &request).await })
            }
            Endpoint::Cluster => {
                Box::pin(async move { admin::cluster(&self.cluster_surveys, port, &request).await })
            }
            Endpoint::ClusterEvents => {
                Box::pin(ready(Ok(admin::cluster_events(&self.cluster_surveys, port, &request))))
            }
            Endpoint::Page => Box::pin(ready(Ok(page::index_for(scope)))),
            Endpoint::PageFile => Box::pin(ready(page::file(param))),
            Endpoint::OpenApi => {
                Box::pin(ready(Ok(openapi::serve(&self.shared.config(), &self.shared.me))))
            }
            Endpoint::Gossip => {
                Box::pin(async move { self.admin.gossip(admission, &mut request).await })
            }
            Endpoint::GossipNodes => Box::pin(self.admin.gossip_nodes()),
            Endpoint::Peer => Box::pin(async move {
                let proof = proofs::check(&self.shared, admission, &mut request).await;
                Ok(self.inbound_links.accept_if(&mut request, proof))
            }),
            Endpoint::Proof => {
                Box::pin(
                    async move { proofs::answer(&self.shared, Query::of(request.uri())).await },
                )
            }
            Endpoint::Propose => {
                boxed(move || expect_role_service(self.list.as_ref()).propose(admission, request))
            }
            Endpoint::Heartbeat => Box::pin(async move {
                expect_role_service(self.list.as_ref()).heartbeat(&mut request).await
            }),
            Endpoint::Members => Box::pin(expect_role_service(self.members.as_ref()).members()),
            Endpoint::ChangeMembers => {
                Box::pin(expect_role_service(self.members.as_ref()).change_members(request))
            }
            Endpoint::ApplyFile => {
                Box::pin(expect_role_service(self.members.as_ref()).apply_config_file(request))
            }
            Endpoint::MoveLeader => {
                Box::pin(expect_role_service(self.members.as_ref()).move_leader(request))
            }
            Endpoint::ChangeMachines => {
                Box::pin(expect_role_service(self.members.as_ref()).change_machines(request))
            }
            Endpoint::Join => Box::pin(expect_role_service(self.members.as_ref()).join(request)),
            Endpoint::CompareEpochs => {
                Box::pin(expect_role_service(self.members.as_ref()).compare_epochs(request))
            }
            Endpoint::TakeTickets => Box::pin(proofs::receive_tickets(&self.shared, request)),
            Endpoint::TakeEpoch => Box::pin(self.admin.receive_epoch(request)),
            Endpoint::Takeover => Box::pin(async move { self.admin.answer_takeover(&request) }),
            Endpoint::Prepare => Box::pin(async move {
                expect_role_service(self.ballots.as_ref()).prepare(&mut request).await
            }),
            Endpoint::Accept => Box::pin(async move {
                expect_role_service(self.ballots.as_ref()).accept(&mut request).await
            }),
            Endpoint::Learn => Box::pin(async move {
                manual::learn(
                    &self.shared.config(),
                    expect_role_service(self.learner.as_ref()),
                    &mut request,
                )
                .await
            }),
            Endpoint::GetValues => Box::pin(async move {
                expect_role_service(self.values.as_ref()).get_values(&request).await
            }),
            Endpoint::Value => Box::pin(expect_role_service(self.values.as_ref()).value(param)),
            Endpoint::Watch => {
                Box::pin(
                    async move { expect_role_service(self.values.as_ref()).watch(&request).await },
                )
            }
            Endpoint::Events => Box::pin(async move {
                let events = match &self.values {
                    Some(own) => own.events(scope, &request).await,
                    None => expect_role_service(self.list.as_ref()).events(scope, &request).await,
                };
                recheck_permissions_while_sending(&self.shared, admission, &request, events?).await
            }),
            Endpoint::Outcome => Box::pin(expect_role_service(self.values.as_ref()).outcome(param)),
            Endpoint::Deliveries => Box::pin(async move {
                expect_role_service(self.values.as_ref()).deliveries(param, &request).await
            }),
            Endpoint::Backup => Box::pin(async move {
                expect_role_service(self.archive.as_ref()).backup(admission, &request).await
            }),
            Endpoint::Base => {
                Box::pin(expect_role_service(self.archive.as_ref()).stream_chain_base())
            }
            Endpoint::Retire => {
                Box::pin(expect_role_service(self.archive.as_ref()).discard_archiver_reports())
            }
            Endpoint::Increment => Box::pin(async move {
                expect_role_service(self.archive.as_ref()).stream_chain_increment(&request).await
            }),
            Endpoint::Files => Box::pin(ready(Ok(self.admin.disk_report()))),
            Endpoint::Scrub => Box::pin(ready(Ok(self.admin.start_scrub()))),
            Endpoint::Send => {
                boxed(move || expect_role_service(self.list.as_ref()).send(admission, request))
            }
            Endpoint::Request => {
                Box::pin(expect_role_service(self.list.as_ref()).request_outcome(param))
            }
            Endpoint::Notify => Box::pin(async move {
                expect_role_service(self.list.as_ref()).notify(&mut request).await
            }),
            Endpoint::Read => boxed(move || expect_role_service(self.list.as_ref()).read(request)),
            Endpoint::ForwardWatch => {
                Box::pin(
                    async move { expect_role_service(self.list.as_ref()).watch(&request).await },
                )
            }
            Endpoint::GetResponses => Box::pin(async move {
                expect_role_service(self.list.as_ref()).get_responses(Query::of(request.uri()))
            }),
            Endpoint::Keys => Box::pin(async move {
                expect_role_service(self.store.as_ref()).keys(admission, &request).await
            }),
            Endpoint::Key => Box::pin(async move {
                expect_role_service(self.store.as_ref()).key(admission, &request).await
            }),
            Endpoint::ReadKeys => {
                let kv = expect_role_service(self.kv.as_ref());
                boxed(move || async move { kv.read_keys(admission, &request).await })
            }
            Endpoint::PutKey => {
                boxed(move || expect_role_service(self.kv.as_ref()).put_key(admission, request))
            }
            Endpoint::DeleteKey => {
                boxed(move || expect_role_service(self.kv.as_ref()).delete_key(admission, request))
            }
            Endpoint::DeleteKeys => {
                Box::pin(expect_role_service(self.kv.as_ref()).delete_keys(admission, request))
            }
            Endpoint::LookUpKeys => {
                Box::pin(expect_role_service(self.store.as_ref()).look_up_keys(request))
            }
            Endpoint::ScanRange => {
                Box::pin(expect_role_service(self.store.as_ref()).scan_range(request))
            }
            Endpoint::RebuildResult => {
                Box::pin(expect_role_service(self.store.as_ref()).rebuild_result(request))
            }
            Endpoint::WatchKeys => {
                Box::pin(expect_role_service(self.store.as_ref()).serve_legacy_watch(request))
            }
            Endpoint::OpenChannel => {
                Box::pin(expect_role_service(self.store.as_ref()).open_watch_channel(
                    admission,
                    self.shared.clone(),
                    request,
                ))
            }
            Endpoint::SaveKeys => Box::pin(async move {
                expect_role_service(self.store.as_ref()).stream_etcd_snapshot(&request).await
            }),
            Endpoint::ListSizes => Box::pin(async move {
                expect_role_service(self.store.as_ref()).list_sizes(Query::of(request.uri())).await
            }),
            Endpoint::StoreSummary => {
                Box::pin(expect_role_service(self.store.as_ref()).store_summary())
            }
            Endpoint::AppendEvent => boxed(move || {
                expect_role_service(self.kv.as_ref()).append_event(admission, request)
            }),
            Endpoint::Txn => {
                boxed(move || expect_role_service(self.kv.as_ref()).txn(admission, request))
            }
            Endpoint::PruneLeases => {
                Box::pin(expect_role_service(self.kv.as_ref()).revoke_empty_leases(request))
            }
            Endpoint::RaiseRevision => {
                Box::pin(expect_role_service(self.kv.as_ref()).raise_revision(admission, request))
            }
            Endpoint::Compact => {
                Box::pin(expect_role_service(self.kv.as_ref()).compact(admission, request))
            }
            Endpoint::Overview(overview) => Box::pin(
                expect_role_service(self.store.as_ref()).overview(overview, admission, request),
            ),
            Endpoint::ReadOverview(overview) => Box::pin(
                expect_role_service(self.kv.as_ref()).overview(overview, admission, request),
            ),
            Endpoint::Caller => Box::pin(ready(Ok(caller(admission)))),
            Endpoint::Top => Box::pin(async move {
                expect_role_service(self.top.as_ref()).cluster_load(request.uri()).await
            }),
            Endpoint::OwnLoad => {
                Box::pin(ready(expect_role_service(self.top.as_ref()).own_load(request.uri())))
            }
            Endpoint::KeyEvents => Box::pin(async move {
                expect_role_service(self.kv.as_ref()).watch_key_changes(scope, &request).await
            }),
            Endpoint::Leases => Box::pin(async move {
                expect_role_service(self.kv.as_ref()).leases(admission, &request).await
            }),
            Endpoint::Lease => Box::pin(async move {
                expect_role_service(self.kv.as_ref()).lease(admission, param, &request).await
            }),
            Endpoint::GrantLease => {
                Box::pin(expect_role_service(self.kv.as_ref()).grant_lease(admission, request))
            }
            Endpoint::RenewLease => boxed(move || async move {
                expect_role_service(self.kv.as_ref()).renew_lease(admission, param, &request).await
            }),
            Endpoint::RevokeLease => Box::pin(async move {
                expect_role_service(self.kv.as_ref()).revoke_lease(admission, param, &request).await
            }),
            Endpoint::Users => Box::pin(expect_role_service(self.users.as_ref()).list()),
            Endpoint::AddUser => {
                Box::pin(expect_role_service(self.users.as_ref()).add(admission, request))
            }
            Endpoint::RevokeUser => Box::pin(async move {
                expect_role_service(self.users.as_ref()).revoke(admission, param).await
            }),
            Endpoint::RotateToken => Box::pin(
                expect_role_service(self.users.as_ref()).rotate_token(admission, param, request),
            ),
            Endpoint::ChangeToken => {
                let kv = &expect_role_service(self.kv.as_ref()).kv;
                Box::pin(tokens::change(&self.shared, kv, admission, request))
            }
            Endpoint::RemovedTokens => Box::pin(ready(Ok(tokens::removed(&self.shared)))),
            Endpoint::TokenReport => {
                Box::pin(ready(tokens::report(&self.shared, Query::of(request.uri()))))
            }
            Endpoint::UsersSupport => Box::pin(users::report_users_support(&self.shared)),
            Endpoint::EtcdVersion => Box::pin(ready(Ok(etcd::version(&self.shared.config())))),
            Endpoint::Etcd(rpc) => boxed(move || async move {
                Ok(expect_role_service(self.etcd.as_ref()).call(rpc, admission, request).await)
            }),
        }
    }
}

/// Unwraps a service that the node's role must have, because the role has a route to it.
fn expect_role_service<T>(service: Option<&T>) -> &T {
    service.expect("the routes of a role lead only to its own services")
}
