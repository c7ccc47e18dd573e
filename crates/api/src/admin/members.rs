//! Serves `/members` and the paths below it: shows which acceptors vote, and lets an operator
//! change the members or move the leadership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::coordinator::{self, CoordinatorStatus, RequestFailure};
use paxosd_core::paxos::machines::MemberCall;
use paxosd_core::paxos::proposer::{
    ChangeMembers, ChangeRefusal, ChangeStatus, Members, ProposerStatus,
};
use paxosd_core::types::{AcceptorId, Epoch, LearnerId, NodeId, ProposerId, Role};
use paxosd_http::body::{check_json, json as json_response, parse_request};
use paxosd_http::{Caller, Problem, Query};
use paxosd_node::Shared;
use paxosd_node::audit::Origin;
use paxosd_node::client::problem::stopping;
use paxosd_node::gossip::{Call, GossipHandle};
use paxosd_node::machines::report;
use paxosd_node::proposer::{ProposerHandle, file};
use paxosd_survey::{MembersResponse, RunningChange, id_in};
use serde::Deserialize;
use serde_json::json;

use crate::request::{millis_option, read_json_body, timeout_or_default};
use crate::response::HttpResult;

/// How long a request waits for a membership change, unless `?timeout_ms=` sets another time.
const DEFAULT_CHANGE_TIMEOUT_MS: u64 = 30_000;

/// The body of `POST /members`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct MembersBody {
    /// The acceptors that vote after the change, by name or id.
    acceptors: Vec<String>,
    /// The entries of `acceptors` that are members already, but start again with an empty data
    /// directory.
    #[serde(default)]
    renewed: Vec<String>,
    /// The learners that are members after the change. Default: the current ones.
    #[serde(default)]
    learners: Option<Vec<String>>,
    /// The number of the epoch that the caller has seen. The change fails if the members have
    /// changed since. Default: the current epoch.
    #[serde(default)]
    epoch: Option<u64>,
}

/// The body of `POST /members/leader`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaderBody {
    /// The new leader: a proposer's name or id, or the name of its machine.
    leader: Option<String>,
    /// Instead of naming a leader, lets the present one hand over by itself again.
    #[serde(default)]
    unpin: bool,
}

/// Serves `/members` on a proposer.
#[derive(Debug)]
pub(crate) struct MembersService {
    pub(super) shared: Arc<Shared>,
    pub(super) proposer: ProposerHandle,
    pub(super) gossip: GossipHandle,
}

impl MembersService {
    pub(crate) const fn new(
        shared: Arc<Shared>,
        proposer: ProposerHandle,
        gossip: GossipHandle,
    ) -> Self {
        Self { shared, proposer, gossip }
    }

    /// Handles `GET /members`: returns the members, and the progress of a running change.
    pub(crate) async fn members(&self) -> HttpResult {
        let (epoch, status) = self.epoch_and_status().await?;
        // Going through `Value` sorts the fields by name, as every release has sent them.
        Ok(json_response(StatusCode::OK, &json!(self.members_body(&epoch, &status).await?)))
    }

    /// Handles `POST /members`: changes the members, and responds when the change has finished.
    pub(crate) async fn change_members(&self, mut request: Request<Incoming>) -> HttpResult {
        self.check_admin_call_allowed(&request)?;
        let timeout = change_timeout(&request)?;
        let body = read_json_body(&self.shared.config(), &mut request).await?;
        let wanted: MembersBody = parse_request(&body)?;
        let (current, status) = self.epoch_and_status().await?;
        let acceptors = |names: &[String]| {
            let ids = self.resolve_node_names(Role::Acceptor, names, &current)?;
            Ok::<_, Problem>(ids.into_iter().map(AcceptorId).collect::<BTreeSet<_>>())
        };
        let learners = match &wanted.learners {
            Some(names) => self
                .resolve_node_names(Role::Learner, names, &current)?
                .into_iter()
                .map(LearnerId)
                .collect(),
            None => current.learners.clone(),
        };
        let members = Members { acceptors: acceptors(&wanted.acceptors)?, learners };
        let renewed = acceptors(&wanted.renewed)?;
        let epoch = wanted.epoch.unwrap_or_else(|| current.number());

        self.audit_member_change(&Members::of(&current), &members, &renewed);
        let change = coordinator::Request::ChangeMembers(ChangeMembers { epoch, members, renewed });
        match self.run(change, timeout).await? {
            Ok(()) => self.members().await,
            Err(failure @ RequestFailure::Refused(ChangeRefusal::Busy)) => {
                let waits = self.describe_blocking_nodes(status.change.as_ref());
                let detail = format!("another change is under way, and {waits}");
                Err(self.failure_error(&failure).detail(detail))
            }
            Err(failure) => Err(self.failure_error(&failure)),
        }
    }

    /// Handles `POST /members/apply`: makes the cluster adopt the members in this leader's
    /// configuration file, although the edit would otherwise wait for other proposers or for this
    /// confirmation. Responds when the change has finished.
    pub(crate) async fn apply_config_file(&self, request: Request<Incoming>) -> HttpResult {
        self.check_admin_call_allowed(&request)?;
        check_json(request.headers())?;
        let timeout = change_timeout(&request)?;
        let (epoch, status) = self.epoch_and_status().await?;
        if status.is_leader && self.shared.config().is_accepted_copy() {
            return Err(Problem::conflict("The file cannot be applied yet")
                .detail("the leader cannot use its file, and runs from the accepted copy")
                .hint("correct the file; `paxosd why` shows the mistake"));
        }
        let pending = self.coordinator_status().await?;
        if let Some(plan) = &pending.file_plan {
            self.audit_member_change(&Members::of(&epoch), &plan.edit.next, &BTreeSet::new());
        } else if let Some(edit) = pending.table_edit {
            Origin::name_object(Some(MemberCall::Edit(epoch.number(), edit.lines).to_string()));
        }
        let result = self.run(coordinator::Request::ApplyFile, timeout).await?;
        result.map_err(|failure| self.failure_error(&failure))?;
        self.members().await
    }

    /// Handles `POST /members/leader`: hands the leadership to another proposer, and responds when
    /// that proposer leads.
    pub(crate) async fn move_leader(&self, mut request: Request<Incoming>) -> HttpResult {
        self.check_admin_call_allowed(&request)?;
        let timeout = change_timeout(&request)?;
        let body = parse_request(&read_json_body(&self.shared.config(), &mut request).await?)?;
        let wanted = match body {
            LeaderBody { leader: Some(leader), unpin: false } => {
                let successor = self.find_proposer(&leader)?;
                Origin::name_object(Some(self.names_with_machines([successor].into_iter())));
                coordinator::Request::MoveLeader(ProposerId(successor))
            }
            LeaderBody { leader: None, unpin: true } => coordinator::Request::Unpin,
            LeaderBody { .. } => {
                return Err(Problem::bad_request("Missing required information")
                    .detail("send either `leader` or `\"unpin\": true`"));
            }
        };
        let result = self.run(wanted, timeout).await?;
        result.map_err(|failure| self.failure_error(&failure))?;
        self.members().await
    }

    /// Lets the coordinator run `request`, and returns its result. Fails if the node is stopping.
    async fn run(
        &self,
        request: coordinator::Request,
        timeout: Duration,
    ) -> Result<Result<(), RequestFailure>, Problem> {
        self.proposer.run_request(&self.gossip, request, timeout).await.ok_or_else(stopping)
    }

    async fn coordinator_status(&self) -> Result<CoordinatorStatus, Problem> {
        self.proposer.coordinator_status(&self.gossip).await.ok_or_else(stopping)
    }

    /// Records in the audit trail which members the current call adds or removes. `renewed` are the
    /// acceptors that stay members, but start again with an empty directory.
    fn audit_member_change(&self, old: &Members, new: &Members, renewed: &BTreeSet<AcceptorId>) {
        let only_in = |one: &Members, other: &Members| {
            let acceptors = one.acceptors.difference(&other.acceptors).map(|it| it.node());
            self.names_with_machines(
                acceptors.chain(one.learners.difference(&other.learners).map(|it| it.node())),
            )
        };
        let renewed = self.names_with_machines(renewed.iter().map(|it| it.node()));
        let parts = [("add", only_in(new, old)), ("remove", only_in(old, new)), ("renew", renewed)];
        let parts = parts.iter().filter(|(_, nodes)| !nodes.is_empty());
        let parts: Vec<_> = parts.map(|(action, nodes)| format!("{action} {nodes}")).collect();
        Origin::name_object((!parts.is_empty()).then(|| parts.join("; ")));
    }

    /// Returns the proposer with this name or id, or the proposer of the machine with this name.
    fn find_proposer(&self, name: &str) -> Result<NodeId, Problem> {
        let of_machine =
            self.shared.config().machine_or_member(name).map(|it| it.node_name(Role::Proposer));
        let mut known: BTreeSet<NodeId> =
            self.shared.peers.known().with_role(Role::Proposer).map(|peer| peer.id).collect();
        known.insert(self.shared.me.id);
        let wanted = of_machine.as_deref().unwrap_or(name);
        let id = name.parse().ok();
        let is_match =
            |node: &NodeId| self.shared.name_of(*node) == wanted || id == Some(node.get());
        known.iter().copied().find(is_match).ok_or_else(|| {
            let known = self.node_names(known.into_iter()).join(", ");
            Problem::unprocessable("There is no such proposer").detail(format!(
                "there is no proposer or machine `{name}`; this node knows {known}"
            ))
        })
    }

    /// Rejects an anonymous caller unless `api.admin_calls` is set. Without tokens, anyone who
    /// reaches the port could otherwise take the cluster apart.
    pub(super) fn check_admin_call_allowed(
        &self,
        request: &Request<Incoming>,
    ) -> Result<(), Problem> {
        let is_authenticated =
            request.extensions().get().is_some_and(|caller: &Caller| *caller != Caller::Anybody);
        let config = self.shared.config();
        // With etcd's flags, that setting exists only for etcd's own calls.
        if is_authenticated || config.api.admin_calls && !config.is_from_flags() {
            return Ok(());
        }
        Err(Problem::forbidden("Changes of the cluster are switched off over HTTP").hint(
            "run `paxosd members` on the machine or in the container of a running node, as a user \
             who can read its files, and with its --config in place of --url; or send an \
             administrator's token or the node key; api.admin_calls: true lets anybody do this",
        ))
    }

    /// Returns the proposer's epoch and status. Fails with 503 before the cluster has formed.
    async fn epoch_and_status(&self) -> Result<(Epoch, ProposerStatus), Problem> {
        let (epoch, status) = self.proposer.members().await.ok_or_else(stopping)?;
        Ok((epoch.ok_or_else(not_formed_error)?, status))
    }

    /// Builds the body of `GET /members`.
    async fn members_body(
        &self,
        epoch: &Epoch,
        status: &ProposerStatus,
    ) -> Result<MembersResponse, Problem> {
        let shared = &self.shared;
        let pending = self.coordinator_status().await?;
        let (unused, waiting) = self.former_and_joining_acceptors(epoch, status, &pending).await;
        let change = status.change.as_ref().map(|change| RunningChange {
            acceptors: self.node_names(change.members.acceptors.iter().map(|id| id.node())),
            learners: self.node_names(change.members.learners.iter().map(|id| id.node())),
            waits_for: self.node_names(blocking_nodes(change)),
            given_up: change.is_over,
        });
        // Report acceptors as unused only if the members are final: this leader has had a slot of
        // its own chosen (`is_settled`), and no change is running. Until then, another leader may
        // still start an epoch with other acceptors.
        let are_members_final =
            status.is_settled && status.change.as_ref().is_none_or(|change| change.is_over);
        let known = shared.peers.known().clone();
        let acceptors = || epoch.acceptors.keys().map(|id| id.node());
        let learners = || epoch.learners.iter().map(|id| id.node());
        let unlisted =
            shared.unlisted(acceptors().chain(learners()).chain(known.0.keys().copied()));
        let first_table = pending.first_table.as_ref();
        Ok(MembersResponse {
            epoch: epoch.number(),
            acceptors: self.node_names(acceptors()),
            learners: self.node_names(learners()),
            unused_acceptors: are_members_final.then(|| self.node_names(unused.into_iter())),
            waiting_acceptors: self.node_names(waiting.into_iter()),
            other_learners: self
                .node_names(known.learners().difference(&epoch.learners).map(|id| id.node())),
            unlisted: unlisted.into_iter().map(|(name, id)| (name, id.into())).collect(),
            leader: shared.leader_node().map(|node| shared.name_of(node)),
            is_leader: status.is_leader,
            change,
            file: file::pending_edit(shared, &pending),
            machines: report::table(shared).map(|table| table.machines),
            first_table: first_table.map(|table| report::first_table(shared, table, epoch)),
            has_node_certificates: !shared.config().tls.ca_file.is_empty(),
        })
    }

    /// Returns the known acceptors that do not vote in `epoch`, in two groups: those that have
    /// left, and those that may be about to join.
    async fn former_and_joining_acceptors(
        &self,
        epoch: &Epoch,
        status: &ProposerStatus,
        pending: &CoordinatorStatus,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        let view = self.gossip.ask(Call::View).await;
        // An acceptor that has ever made a promise was once a member. Ask gossip, because a
        // proposer that started after the acceptor left has no other record of it.
        let has_promised = |node: NodeId| {
            let mut nodes = view.iter().flat_map(|view| &view.nodes);
            let status = nodes.find(|status| status.member.id == node);
            status
                .and_then(|status| status.metadata.get("promised"))
                .is_some_and(|number| number != "0")
        };
        let next = pending.file_plan.iter().map(|plan| &plan.edit.next);
        let next = next.chain(status.change.iter().map(|change| &change.members));
        let joining: BTreeSet<NodeId> =
            next.flat_map(|it| &it.acceptors).map(|it| it.node()).collect();
        let known = self.shared.peers.known().acceptors();
        let others = known.into_iter().filter(|acceptor| !epoch.acceptors.contains_key(acceptor));
        others.map(AcceptorId::node).partition(|&node| {
            let has_voted = pending.edits.has_voted(node) || has_promised(node);
            has_voted && !joining.contains(&node)
        })
    }

    fn node_names(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<String> {
        nodes.map(|node| self.shared.name_of(node)).collect()
    }

    /// Resolves node names or ids to ids. The nodes must have this `role`. A member of `epoch` is
    /// found even if no configuration lists it any more, and so is a node of a removed machine that
    /// may return.
    fn resolve_node_names(
        &self,
        role: Role,
        names: &[String],
        epoch: &Epoch,
    ) -> Result<BTreeSet<NodeId>, Problem> {
        let mut known: BTreeSet<NodeId> =
            self.shared.peers.known().with_role(role).map(|peer| peer.id).collect();
        if role == Role::Acceptor {
            known.extend(epoch.acceptors.keys().map(|it| it.node()));
        } else {
            known.extend(epoch.learners.iter().map(|it| it.node()));
        }
        let find = |name: &String| {
            let id = id_in(name).or_else(|| name.parse().ok());
            let is_match = |node: &&NodeId| {
                self.shared.name_of(**node) == *name || id == Some(node.get().into())
            };
            let found = known.iter().find(is_match).copied();
            found.or_else(|| self.find_returnable_node(role, name, id)).ok_or_else(|| {
                let known = self.node_names(known.iter().copied()).join(", ");
                Problem::unprocessable(format!("There is no {} `{name}`", role.as_str()))
                    .detail(format!("there is no {role} `{name}`; this node knows {known}"))
                    .hint("add the node to the configuration, and start it")
            })
        };
        names.iter().map(find).collect()
    }

    /// Returns the acceptor or learner with this `name` or `id`, if it belongs to a removed machine
    /// that may return.
    fn find_returnable_node(&self, role: Role, name: &str, id: Option<u64>) -> Option<NodeId> {
        self.shared.member_table()?.returnable_machines().find_map(|machine| {
            let node = if role == Role::Acceptor {
                machine.acceptor().node()
            } else {
                machine.learner().node()
            };
            let is_match =
                name == format!("{role}{}", machine.number) || id == Some(node.get().into());
            is_match.then_some(node)
        })
    }

    /// Converts the failure of an operator's request into an HTTP error.
    fn failure_error(&self, failure: &RequestFailure) -> Problem {
        let cannot_apply = || Problem::conflict("The file cannot be applied yet");
        match failure {
            RequestFailure::NotFormed => not_formed_error(),
            RequestFailure::Refused(refusal) => self.refusal_error(refusal),
            RequestFailure::Abandoned(change) => self.abandoned_change_error(change),
            RequestFailure::FileWaitsFor(nodes) => cannot_apply()
                .detail(format!(
                    "it waits for {}",
                    self.node_names(nodes.iter().copied()).join(", ")
                ))
                .hint("give all nodes the same file, and start those that it lists"),
            RequestFailure::TableEditRefused(why) => cannot_apply().detail(why.to_string()),
            RequestFailure::VoidFile(line) => cannot_apply()
                .detail(format!("the machines in the leader's file do not count: {line}"))
                .hint("correct or delete that line; if the file is old, put the current one back"),
            RequestFailure::TableEditOvertaken => {
                Problem::conflict("The members have changed meanwhile")
                    .hint("look at GET /members, and decide again")
            }
            RequestFailure::LeadershipLost => outcome_unknown("This proposer no longer leads"),
            RequestFailure::Unfinished(change) => outcome_unknown("The change is not over yet")
                .detail(self.describe_blocking_nodes(change.as_ref())),
            RequestFailure::FileNotRecorded => {
                outcome_unknown("The log does not have the file yet")
            }
            RequestFailure::SuccessorUnreachable(successor) => {
                let name = self.shared.name_of(successor.node());
                Problem::conflict("That proposer does not answer")
                    .detail(format!("the leader has no link to {name}"))
                    .hint("start it, or name another one")
            }
            RequestFailure::SuccessorNotElected(successor) => {
                let name = self.shared.name_of(successor.node());
                Problem::gateway_timeout("That proposer has not taken over")
                    .detail(format!("{name} was asked to lead, and does not"))
                    .hint(format!("`paxosd logs {name}` shows whether it reaches the acceptors"))
            }
        }
    }

    /// Converts the proposer's refusal of a change into an HTTP error.
    fn refusal_error(&self, refusal: &ChangeRefusal) -> Problem {
        match refusal {
            ChangeRefusal::NotLeader => {
                let leader = self.shared.leader_node();
                let problem = Problem::unavailable("This proposer does not lead", Duration::ZERO)
                    .leader(leader.map(|node| u64::from(node.get())));
                match leader {
                    Some(leader) => problem
                        .detail(format!(
                            "the leader is {}",
                            self.names_with_machines([leader].into_iter())
                        ))
                        .hint(format!("ask {}", self.shared.name_of(leader))),
                    None => problem
                        .detail(self.explain_no_leader())
                        .hint("wait until there is a leader"),
                }
            }
            ChangeRefusal::OtherEpoch(_) => Problem::conflict("The members have changed meanwhile")
                .detail(refusal.to_string())
                .hint("look at GET /members, and decide again"),
            ChangeRefusal::Busy => Problem::conflict("Another change is under way")
                .hint("wait until GET /members shows none"),
            ChangeRefusal::Format(_) => {
                Problem::conflict("Some nodes run a version that cannot change the members")
                    .detail(refusal.to_string())
                    .hint("upgrade all nodes; `paxosd status` names those that hold it back")
            }
            ChangeRefusal::Nobody => {
                Problem::unprocessable("No acceptor or no learner would be left")
                    .hint("keep at least one of each")
            }
        }
    }

    /// Returns the error for a change that the leader abandoned because acceptors did not reply.
    fn abandoned_change_error(&self, change: &ChangeStatus) -> Problem {
        let silent = self.names_with_machines(change.silent.iter().map(|it| it.node()));
        Problem::unavailable("The members have not changed", Duration::from_secs(1))
            .detail(format!("these acceptors do not answer: {silent}"))
            .hint(
                "start them, or leave them out. If you have the directory `paxosd-cluster`, \
                 `paxosd init HOST --replace NAME` replaces a lost machine",
            )
    }

    /// Describes which nodes the running change waits for.
    fn describe_blocking_nodes(&self, change: Option<&ChangeStatus>) -> String {
        let waits = change.into_iter().flat_map(blocking_nodes);
        match self.names_with_machines(waits) {
            nodes if nodes.is_empty() => "the leader is completing it".to_owned(),
            nodes => format!("the leader waits for {nodes}"),
        }
    }

    /// Explains why there is no leader, judging by this proposer's links to the acceptors.
    fn explain_no_leader(&self) -> String {
        let epoch = self.shared.epoch.borrow().clone();
        let acceptors = epoch.iter().flat_map(|epoch| epoch.acceptors.keys()).map(|it| it.node());
        match self.names_with_machines(acceptors.filter(|node| !self.shared.peers.is_up(*node))) {
            down if down.is_empty() => "there is no leader".to_owned(),
            down => format!("there is no leader, and these acceptors do not answer: {down}"),
        }
    }

    /// Lists the names of `nodes` with their machines, such as `acceptor3 on machine3`.
    fn names_with_machines(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        let config = self.shared.config();
        let names_with_machines =
            self.node_names(nodes).into_iter().map(|name| match config.machine_of(&name) {
                Some(machine) => format!("{name} on {}", machine.name),
                None => name,
            });
        names_with_machines.collect::<Vec<_>>().join(", ")
    }
}

/// Returns the nodes that hold up `change`: acceptors that have not replied, and lagging learners.
fn blocking_nodes(change: &ChangeStatus) -> impl Iterator<Item = NodeId> {
    let acceptors = change.silent.iter().map(|it| it.node());
    acceptors.chain(change.behind.iter().map(|it| it.node()))
}

/// Returns how long a request to change the members may take.
pub(super) fn change_timeout(request: &Request<Incoming>) -> Result<Duration, Problem> {
    let timeout_ms = millis_option(Query::of(request.uri()), "timeout_ms")?;
    Ok(timeout_or_default(timeout_ms, DEFAULT_CHANGE_TIMEOUT_MS))
}

fn not_formed_error() -> Problem {
    Problem::unavailable("The cluster is not formed yet", Duration::from_secs(1)).detail(
        "this proposer knows no members yet; if it has just started, it still asks for them",
    )
}

/// Returns the 504 error for a membership change that may or may not take effect.
fn outcome_unknown(error: &str) -> Problem {
    Problem::gateway_timeout(error).hint("GET /members shows whether the members have changed")
}
