//! Builds the services of a node, and dispatches each endpoint to its handler.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::types::Role;
use paxosd_http::access::Admission;
use paxosd_http::boxed;
use paxosd_http::link::InboundLinks;
use paxosd_node::client::{KvClient, LearnerClient, ListClient, LocalLearner};
use paxosd_node::inbox::Inboxes;
use paxosd_node::{Settings, Shared, Streams};

use super::admin::{AdminService, ArchiveService, LiveCluster, MembersService};
use super::etcd::EtcdService;
use super::kv::{KvService, StoreService, caller};
use super::list::{ListService, ValuesService, guard_events};
use super::manual::BallotService;
use super::response::HttpResult;
use super::routes::Endpoint;
use super::users::{self, UsersService};
use super::{App, admin, conditions, etcd, manual, openapi, page};

/// The services of a node. A service that belongs to another role is `None`.
pub(super) struct Services {
    shared: Arc<Shared>,
    inbound: Arc<InboundLinks<Arc<Inboxes>>>,
    live: LiveCluster,
    admin: AdminService,
    members: Option<MembersService>,
    ballots: Option<BallotService>,
    list: Option<ListService>,
    kv: Option<KvService>,
    etcd: Option<Arc<EtcdService>>,
    users: Option<UsersService>,
    learner: Option<LocalLearner>,
    values: Option<ValuesService>,
    store: Option<StoreService>,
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
                users = Some(UsersService::new(node(), client.clone()));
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
            shared,
            inbound,
            live,
            list,
            kv,
            etcd,
            users,
            learner,
        }
    }

    /// Returns the service for etcd's API. Panics unless this is a client node.
    pub(super) fn etcd(&self) -> &EtcdService {
        required(self.etcd.as_deref())
    }

    /// Calls the handler of `endpoint`. `param` is the route's path parameter, and `write_path` is
    /// the path at which the request's port accepts values, if it has one.
    ///
    /// Each handler's future gets its own box. A single future for all handlers would be as large
    /// as the largest, and every request would pay for copying it. For the frequent calls, `boxed`
    /// builds the future directly in its box.
    #[expect(clippy::too_many_lines, reason = "one arm for each endpoint")]
    pub(super) fn call<'a>(
        &'a self,
        endpoint: Endpoint,
        param: &'a str,
        write_path: Option<&'static str>,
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
            Endpoint::ViewLogs => Box::pin(async move { self.admin.view_logs(&request).await }),
            Endpoint::Cluster => {
                Box::pin(async move { admin::cluster(&self.live, write_path, &request).await })
            }
            Endpoint::ClusterEvents => {
                Box::pin(ready(Ok(admin::cluster_events(&self.live, write_path, &request))))
            }
            Endpoint::Page => Box::pin(ready(Ok(page::index_for(scope)))),
            Endpoint::PageFile => Box::pin(ready(page::file(param))),
            Endpoint::OpenApi => {
                Box::pin(ready(Ok(openapi::serve(&self.shared.config(), &self.shared.me))))
            }
            Endpoint::Gossip => Box::pin(async move { self.admin.gossip(&mut request).await }),
            Endpoint::GossipNodes => Box::pin(self.admin.gossip_nodes()),
            Endpoint::Peer => Box::pin(ready(Ok(self.inbound.accept(&mut request)))),
            Endpoint::Propose => {
                boxed(move || required(self.list.as_ref()).propose(admission, request))
            }
            Endpoint::Heartbeat => {
                Box::pin(async move { required(self.list.as_ref()).heartbeat(&mut request).await })
            }
            Endpoint::Members => Box::pin(required(self.members.as_ref()).members()),
            Endpoint::ChangeMembers => {
                Box::pin(required(self.members.as_ref()).change_members(request))
            }
            Endpoint::ApplyFile => Box::pin(required(self.members.as_ref()).apply_file(request)),
            Endpoint::MoveLeader => Box::pin(required(self.members.as_ref()).move_leader(request)),
            Endpoint::ChangeMachines => {
                Box::pin(required(self.members.as_ref()).change_machines(request))
            }
            Endpoint::Join => Box::pin(required(self.members.as_ref()).join(request)),
            Endpoint::CompareEpochs => {
                Box::pin(required(self.members.as_ref()).compare_epochs(request))
            }
            Endpoint::TakeEpoch => Box::pin(self.admin.take_epoch(request)),
            Endpoint::Prepare => {
                Box::pin(async move { required(self.ballots.as_ref()).prepare(&mut request).await })
            }
            Endpoint::Accept => {
                Box::pin(async move { required(self.ballots.as_ref()).accept(&mut request).await })
            }
            Endpoint::Learn => Box::pin(async move {
                manual::learn(&self.shared.config(), required(self.learner.as_ref()), &mut request)
                    .await
            }),
            Endpoint::GetValues => {
                Box::pin(async move { required(self.values.as_ref()).get_values(&request).await })
            }
            Endpoint::Value => Box::pin(required(self.values.as_ref()).value(param)),
            Endpoint::Watch => {
                Box::pin(async move { required(self.values.as_ref()).watch(&request).await })
            }
            Endpoint::Events => Box::pin(async move {
                let events = match &self.values {
                    Some(own) => own.events(scope, &request).await,
                    None => required(self.list.as_ref()).events(scope, &request).await,
                };
                guard_events(&self.shared, admission, &request, events?).await
            }),
            Endpoint::Outcome => Box::pin(required(self.values.as_ref()).outcome(param)),
            Endpoint::Deliveries => {
                Box::pin(
                    async move { required(self.values.as_ref()).deliveries(param, &request).await },
                )
            }
            Endpoint::Backup => Box::pin(async move {
                required(self.archive.as_ref()).backup(admission, &request).await
            }),
            Endpoint::Base => Box::pin(required(self.archive.as_ref()).base()),
            Endpoint::Retire => Box::pin(required(self.archive.as_ref()).retire()),
            Endpoint::Increment => {
                Box::pin(async move { required(self.archive.as_ref()).increment(&request).await })
            }
            Endpoint::Files => Box::pin(ready(Ok(self.admin.files()))),
            Endpoint::Scrub => Box::pin(ready(Ok(self.admin.scrub()))),
            Endpoint::Send => boxed(move || required(self.list.as_ref()).send(admission, request)),
            Endpoint::Request => Box::pin(required(self.list.as_ref()).request(param)),
            Endpoint::Notify => {
                Box::pin(async move { required(self.list.as_ref()).notify(&mut request).await })
            }
            Endpoint::Read => boxed(move || required(self.list.as_ref()).read(request)),
            Endpoint::ForwardWatch => {
                Box::pin(async move { required(self.list.as_ref()).watch(&request).await })
            }
            Endpoint::GetResponses => Box::pin(required(self.list.as_ref()).get_responses()),
            Endpoint::Keys => {
                Box::pin(async move { required(self.store.as_ref()).keys(scope, &request).await })
            }
            Endpoint::Key => {
                Box::pin(async move { required(self.store.as_ref()).key(scope, &request).await })
            }
            Endpoint::ReadKeys => {
                let kv = required(self.kv.as_ref());
                boxed(move || async move { kv.read_keys(admission, &request).await })
            }
            Endpoint::PutKey => {
                boxed(move || required(self.kv.as_ref()).put_key(admission, request))
            }
            Endpoint::DeleteKey => {
                boxed(move || required(self.kv.as_ref()).delete_key(admission, request))
            }
            Endpoint::DeleteKeys => {
                Box::pin(required(self.kv.as_ref()).delete_keys(admission, request))
            }
            Endpoint::LookUpKeys => Box::pin(required(self.store.as_ref()).look_up_keys(request)),
            Endpoint::ScanRange => Box::pin(required(self.store.as_ref()).scan_range(request)),
            Endpoint::RebuildResult => {
                Box::pin(required(self.store.as_ref()).rebuild_result(request))
            }
            Endpoint::WatchKeys => Box::pin(required(self.store.as_ref()).watch_keys(request)),
            Endpoint::OpenChannel => {
                Box::pin(required(self.store.as_ref()).open_channel(admission, request))
            }
            Endpoint::SaveKeys => {
                Box::pin(async move { required(self.store.as_ref()).save_keys(&request).await })
            }
            Endpoint::StoreSummary => Box::pin(required(self.store.as_ref()).summary()),
            Endpoint::Txn => boxed(move || required(self.kv.as_ref()).txn(admission, request)),
            Endpoint::PruneLeases => Box::pin(required(self.kv.as_ref()).prune(request)),
            Endpoint::RaiseRevision => {
                Box::pin(required(self.kv.as_ref()).raise_revision(admission, request))
            }
            Endpoint::Compact => Box::pin(required(self.kv.as_ref()).compact(admission, request)),
            Endpoint::Overview(overview) => {
                Box::pin(required(self.store.as_ref()).overview(overview, scope, request))
            }
            Endpoint::ReadOverview(overview) => {
                Box::pin(required(self.kv.as_ref()).overview(overview, scope, request))
            }
            Endpoint::Caller => Box::pin(ready(Ok(caller(admission)))),
            Endpoint::KeyEvents => {
                Box::pin(
                    async move { required(self.kv.as_ref()).key_events(scope, &request).await },
                )
            }
            Endpoint::Leases => {
                Box::pin(
                    async move { required(self.kv.as_ref()).leases(admission, &request).await },
                )
            }
            Endpoint::Lease => Box::pin(async move {
                required(self.kv.as_ref()).lease(admission, param, &request).await
            }),
            Endpoint::GrantLease => {
                Box::pin(required(self.kv.as_ref()).grant_lease(admission, request))
            }
            Endpoint::RenewLease => boxed(move || async move {
                conditions::reject_in_optional_body(&self.shared.config(), &mut request).await?;
                required(self.kv.as_ref()).renew_lease(admission, param, &request).await
            }),
            Endpoint::RevokeLease => Box::pin(async move {
                conditions::reject_in_optional_body(&self.shared.config(), &mut request).await?;
                required(self.kv.as_ref()).revoke_lease(admission, param, &request).await
            }),
            Endpoint::Users => Box::pin(required(self.users.as_ref()).list()),
            Endpoint::AddUser => Box::pin(required(self.users.as_ref()).add(admission, request)),
            Endpoint::RevokeUser => Box::pin(async move {
                conditions::reject_in_optional_body(&self.shared.config(), &mut request).await?;
                required(self.users.as_ref()).revoke(admission, param).await
            }),
            Endpoint::RotateToken => {
                Box::pin(required(self.users.as_ref()).rotate(admission, param, request))
            }
            Endpoint::UsersSupport => Box::pin(users::report_support(&self.shared)),
            Endpoint::EtcdVersion => Box::pin(ready(Ok(etcd::version(&self.shared.config())))),
            Endpoint::Etcd(rpc) => boxed(move || async move {
                Ok(required(self.etcd.as_ref()).call(rpc, admission, request).await)
            }),
        }
    }
}

/// Unwraps a service that the node's role must have, because the role has a route to it.
fn required<T>(service: Option<&T>) -> &T {
    service.expect("the routes of a role lead only to its own services")
}
