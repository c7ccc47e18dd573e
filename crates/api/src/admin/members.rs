//! `GET /members` and `POST /members`: who votes, and how an operator changes that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::paxos::edits::{Edit, Edits};
use paxosd_core::paxos::proposer::{
    ChangeMembers, ChangeRefusal, ChangeStatus, HandOverRefusal, Members, ProposerStatus,
};
use paxosd_core::types::{AcceptorId, Epoch, LearnerId, NodeId, ProposerId, Role};
use paxosd_http::body::{check_json, json as json_answer};
use paxosd_http::{Caller, Problem, Query};
use paxosd_node::Shared;
use paxosd_node::audit::Origin;
use paxosd_node::client::problem::stopping;
use paxosd_node::gossip::{Call, GossipHandle};
use paxosd_node::machines::report;
use paxosd_node::proposer::{ProposerHandle, file};
use paxosd_survey::id_in;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::request::{json_body, millis, parse_object, timeout_or};
use crate::response::HttpResult;

/// How often a change is polled until it is over.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a caller waits for this proposer to be elected and to learn the format version. The
/// caller does not wait if another proposer leads.
const ELECTION_MAX: Duration = Duration::from_secs(2);

/// How long a caller waits for a change, unless it says otherwise.
pub(super) const TIMEOUT_MS: u64 = 30_000;

/// What a caller wants.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct MembersBody {
    /// The acceptors that vote from then on, by name or id.
    acceptors: Vec<String>,
    /// The `acceptors` that vote now, but have a new directory.
    #[serde(default)]
    renewed: Vec<String>,
    /// The learners whose copies count. Default: the current ones.
    #[serde(default)]
    learners: Option<Vec<String>>,
    /// The number of the epoch that the caller has seen. Default: the current epoch.
    #[serde(default)]
    epoch: Option<u64>,
}

/// Who is to lead.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaderBody {
    /// A proposer by name or id, or its machine.
    leader: String,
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

    /// Who votes, and how far a change is.
    pub(crate) async fn members(&self) -> HttpResult {
        let (epoch, status) = self.membership().await?;
        Ok(json_answer(StatusCode::OK, &self.members_body(&epoch, &status).await))
    }

    /// Changes who votes. Answers when the change is over.
    pub(crate) async fn change_members(&self, mut request: Request<Incoming>) -> HttpResult {
        self.check_admin_calls(&request)?;
        let timeout_ms = millis(Query::of(request.uri()), "timeout_ms")?;
        let deadline = Instant::now() + timeout_or(timeout_ms, TIMEOUT_MS);
        let body = json_body(&self.shared.config(), &mut request).await?;
        let wanted: MembersBody = parse_object(&body)?;
        let (present, status) = self.membership().await?;
        let acceptors = |names: &[String]| {
            let ids = self.resolve(Role::Acceptor, names, &present)?;
            Ok::<_, Problem>(ids.into_iter().map(AcceptorId).collect::<BTreeSet<_>>())
        };
        let learners = match &wanted.learners {
            Some(names) => {
                self.resolve(Role::Learner, names, &present)?.into_iter().map(LearnerId).collect()
            }
            None => present.learners.clone(),
        };
        let members = Members { acceptors: acceptors(&wanted.acceptors)?, learners };
        let renewed = acceptors(&wanted.renewed)?;
        let epoch = wanted.epoch.unwrap_or_else(|| present.number());

        self.audit(&Members::of(&present), &members, &renewed);
        let request = ChangeMembers { epoch, members, renewed };
        let elected_by = deadline.min(Instant::now() + ELECTION_MAX);
        loop {
            let begun = self.proposer.change(request.clone()).await.ok_or_else(stopping)?;
            let Err(refusal) = begun else { break };
            let can_pass = match refusal {
                // After a change, the leader is elected again.
                ChangeRefusal::NotLeader => {
                    self.shared.leader_node().is_none_or(|leader| leader == self.shared.me.id)
                }
                // The learners tell a new leader of the version a moment later.
                ChangeRefusal::Format(_) => true,
                ChangeRefusal::OtherEpoch(_) | ChangeRefusal::Busy | ChangeRefusal::Nobody => false,
            };
            if !can_pass || Instant::now() >= elected_by {
                let problem = self.refused(&refusal);
                return Err(if refusal == ChangeRefusal::Busy {
                    let waits = self.waits_for(&status);
                    problem.detail(format!("another change is under way, and {waits}"))
                } else {
                    problem
                });
            }
            sleep(POLL_INTERVAL).await;
        }
        self.until_changed(epoch, &request.members, deadline).await
    }

    /// Applies the file of this leader, although too few proposers of the recorded file have it.
    /// Answers when the change is over. The caller chooses no members, so this needs no
    /// `api.admin_calls`.
    pub(crate) async fn apply_file(&self, request: Request<Incoming>) -> HttpResult {
        check_json(request.headers())?;
        let timeout_ms = millis(Query::of(request.uri()), "timeout_ms")?;
        let deadline = Instant::now() + timeout_or(timeout_ms, TIMEOUT_MS);
        let begun_by = deadline.min(Instant::now() + ELECTION_MAX);
        loop {
            let (epoch, status) = self.membership().await?;
            if !status.is_leader {
                return Err(self.refused(&ChangeRefusal::NotLeader));
            }
            if let Some(roster) = self.shared.roster() {
                return self.apply_edit(roster, timeout_or(timeout_ms, TIMEOUT_MS)).await;
            }
            let plan = file::plan(&self.shared, &self.proposer, &self.gossip, &epoch).await;
            let present = Members::of(&epoch);
            let plan = plan.filter(|it| it.edit.next != present || !it.unconfirmed_by.is_empty());
            let Some(plan) = plan else {
                return self.members().await;
            };
            let Edit { next, waits_for } = plan.edit.clone();
            self.audit(&present, &next, &BTreeSet::new());
            let is_under_way = status.change.is_some_and(|it| !it.is_over && it.members == next)
                && next != present;
            let begun = self.proposer.follow_file(plan.confirmed()).await.ok_or_else(stopping)?;
            let Some(refusal) = begun.err().filter(|_| !is_under_way) else {
                if next == present {
                    // No seal follows. The plan is gone once the log has the record.
                    if Instant::now() >= deadline {
                        return Err(in_doubt("The log does not have the file yet"));
                    }
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                return self.until_changed(epoch.number(), &next, deadline).await;
            };
            // The other proposers report their files once a second.
            if Instant::now() < begun_by {
                sleep(POLL_INTERVAL).await;
            } else if waits_for.is_empty() {
                return Err(self.refused(&refusal));
            } else {
                return Err(Problem::conflict("The file cannot be applied yet")
                    .detail(format!(
                        "it waits for {}",
                        self.names(waits_for.into_iter()).join(", ")
                    ))
                    .hint("give all nodes the same file, and start those that it lists"));
            }
        }
    }

    /// Lets another proposer lead. Answers when it does.
    pub(crate) async fn move_leader(&self, mut request: Request<Incoming>) -> HttpResult {
        self.check_admin_calls(&request)?;
        let timeout_ms = millis(Query::of(request.uri()), "timeout_ms")?;
        let deadline = Instant::now() + timeout_or(timeout_ms, TIMEOUT_MS);
        let LeaderBody { leader } =
            parse_object(&json_body(&self.shared.config(), &mut request).await?)?;
        let successor = self.proposer_called(&leader)?;
        let name = self.shared.name_of(successor);
        Origin::name_object(Some(self.located([successor].into_iter())));
        let before = self.shared.leader();
        if let Err(refusal) =
            self.proposer.hand_over(ProposerId(successor)).await.ok_or_else(stopping)?
        {
            let refusal = match refusal {
                HandOverRefusal::NotLeader => ChangeRefusal::NotLeader,
                HandOverRefusal::Unreachable => {
                    return Err(Problem::conflict("That proposer does not answer")
                        .detail(format!("the leader has no link to {name}"))
                        .hint("start it, or name another one"));
                }
                HandOverRefusal::Busy | _ => ChangeRefusal::Busy,
            };
            return Err(self.refused(&refusal));
        }
        loop {
            let leader = self.shared.leader();
            if leader.is_some_and(|ballot| ballot.proposer.node() == successor) {
                return self.members().await;
            }
            if leader > before || Instant::now() >= deadline {
                return Err(Problem::gateway_timeout("That proposer has not taken over")
                    .detail(format!("{name} was asked to lead, and does not"))
                    .hint(format!("`paxosd logs {name}` shows whether it reaches the acceptors")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells the audit trail which members a call changes.
    fn audit(&self, old: &Members, new: &Members, renewed: &BTreeSet<AcceptorId>) {
        let only_in = |one: &Members, other: &Members| {
            let acceptors = one.acceptors.difference(&other.acceptors).map(|it| it.node());
            self.located(
                acceptors.chain(one.learners.difference(&other.learners).map(|it| it.node())),
            )
        };
        let renewed = self.located(renewed.iter().map(|it| it.node()));
        let parts = [("add", only_in(new, old)), ("remove", only_in(old, new)), ("renew", renewed)];
        let parts = parts.iter().filter(|(_, nodes)| !nodes.is_empty());
        let parts: Vec<_> = parts.map(|(verb, nodes)| format!("{verb} {nodes}")).collect();
        Origin::name_object((!parts.is_empty()).then(|| parts.join("; ")));
    }

    /// The proposer with this name or id, or that of the machine with this name.
    fn proposer_called(&self, name: &str) -> Result<NodeId, Problem> {
        let of_machine = self.shared.config().machine(name).map(|it| it.node_name(Role::Proposer));
        let mut known: BTreeSet<NodeId> =
            self.shared.peers.known().with_role(Role::Proposer).map(|peer| peer.id).collect();
        known.insert(self.shared.me.id);
        let (wanted, id) = (of_machine.as_deref().unwrap_or(name), name.parse().ok());
        let is_it = |node: &NodeId| self.shared.name_of(*node) == wanted || id == Some(node.get());
        known.iter().copied().find(is_it).ok_or_else(|| {
            let known = self.names(known.into_iter()).join(", ");
            Problem::unprocessable("There is no such proposer").detail(format!(
                "there is no proposer or machine `{name}`; this node knows {known}"
            ))
        })
    }

    /// Waits for the end of a change from `epoch` to the members `next`.
    async fn until_changed(&self, epoch: u64, next: &Members, deadline: Instant) -> HttpResult {
        loop {
            let (now, status) = self.membership().await?;
            if now.number() > epoch && Members::of(&now) != *next {
                return Err(self.refused(&ChangeRefusal::OtherEpoch(now.number())));
            }
            if now.number() > epoch {
                return Ok(json_answer(StatusCode::OK, &self.members_body(&now, &status).await));
            }
            match &status.change {
                Some(change) if change.is_over => return Err(self.given_up(change)),
                None if !status.is_leader => {
                    return Err(in_doubt("This proposer no longer leads"));
                }
                Some(_) | None if Instant::now() >= deadline => {
                    return Err(
                        in_doubt("The change is not over yet").detail(self.waits_for(&status))
                    );
                }
                Some(_) | None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Without tokens, whoever reaches the port could take the cluster apart. Then an operator must
    /// allow it.
    pub(super) fn check_admin_calls(&self, request: &Request<Incoming>) -> Result<(), Problem> {
        let is_known = request.extensions().get().is_some_and(|it: &Caller| *it != Caller::Anybody);
        if is_known || self.shared.config().api.admin_calls {
            return Ok(());
        }
        Err(Problem::forbidden("Changes of the cluster are switched off over HTTP")
            .hint("set api.admin_calls: true in the configuration of the proposers, or use tokens"))
    }

    async fn membership(&self) -> Result<(Epoch, ProposerStatus), Problem> {
        let (epoch, status) = self.proposer.members().await.ok_or_else(stopping)?;
        let epoch = epoch.ok_or_else(|| {
            Problem::unavailable("The cluster is not formed yet", Duration::from_secs(1))
        })?;
        Ok((epoch, status))
    }

    async fn members_body(&self, epoch: &Epoch, status: &ProposerStatus) -> Value {
        let edits = self.proposer.edits().await;
        let plan = file::plan(&self.shared, &self.proposer, &self.gossip, epoch).await;
        let edit = plan.as_ref().map(|plan| &plan.edit);
        let (unused, waiting) = self.other_acceptors(epoch, status, edits.as_ref(), edit).await;
        let edit = plan.and_then(|plan| file::shown(&self.shared, &plan, epoch));
        let edit = edit.or(report::pending_edit(&self.shared, &self.gossip).await);
        let change = status.change.as_ref().map(|change| {
            json!({
                "acceptors": self.names(change.members.acceptors.iter().map(|it| it.node())),
                "learners": self.names(change.members.learners.iter().map(|it| it.node())),
                "waits_for": self.names(waited_for(change)),
                "given_up": change.is_over,
            })
        });
        // Another leader may still begin an epoch with acceptors that this one does not name.
        let is_known = status.is_settled && status.change.as_ref().is_none_or(|it| it.is_over);
        let known = self.shared.peers.known();
        let learners = known.learners();
        let members = epoch.acceptors.keys().map(|it| it.node());
        let members = members.chain(epoch.learners.iter().map(|it| it.node()));
        json!({
            "unlisted": self.shared.unlisted(members.chain(known.0.keys().copied())),
            "epoch": epoch.number(),
            "unused_acceptors": is_known.then(|| self.names(unused.into_iter())),
            "waiting_acceptors": self.names(waiting.into_iter()),
            "other_learners": self.names(learners.difference(&epoch.learners).map(|it| it.node())),
            "leader": self.shared.leader_node().map(|node| self.shared.name_of(node)),
            "acceptors": self.names(epoch.acceptors.keys().map(|it| it.node())),
            "learners": self.names(epoch.learners.iter().map(|it| it.node())),
            "is_leader": status.is_leader,
            "change": change,
            "file": edit,
            "machines": report::table(&self.shared).map(|it| it.machines),
        })
    }

    /// The acceptors that do not vote: those that have left, and those that may be about to join.
    async fn other_acceptors(
        &self,
        epoch: &Epoch,
        status: &ProposerStatus,
        edits: Option<&Edits>,
        edit: Option<&Edit>,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        let view = self.gossip.ask(Call::View).await;
        // A proposer that has started since an acceptor left learns this from gossip.
        let has_promised = |node: NodeId| {
            let mut nodes = view.iter().flat_map(|view| &view.nodes);
            let known = nodes.find(|it| it.member.id == node);
            known.and_then(|it| it.metadata.get("promised")).is_some_and(|it| it != "0")
        };
        let next = edit.map(|edit| &edit.next).into_iter();
        let next = next.chain(status.change.iter().map(|change| &change.members));
        let joining: BTreeSet<NodeId> =
            next.flat_map(|it| &it.acceptors).map(|it| it.node()).collect();
        let known = self.shared.peers.known().acceptors();
        let others = known.into_iter().filter(|it| !epoch.acceptors.contains_key(it));
        others.map(AcceptorId::node).partition(|&node| {
            let has_voted = edits.is_some_and(|edits| edits.has_voted(node)) || has_promised(node);
            has_voted && !joining.contains(&node)
        })
    }

    fn names(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<String> {
        nodes.map(|node| self.shared.name_of(node)).collect()
    }

    /// The ids of the nodes with these names or ids, which must have this `role`. A member of
    /// `epoch` is found even if no configuration lists it any more.
    fn resolve(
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
            let is_it = |node: &&NodeId| {
                self.shared.name_of(**node) == *name || id == Some(node.get().into())
            };
            known.iter().find(is_it).copied().ok_or_else(|| {
                let known = self.names(known.iter().copied()).join(", ");
                Problem::unprocessable(format!("There is no {} `{name}`", role.as_str()))
                    .detail(format!("there is no {role} `{name}`; this node knows {known}"))
                    .hint("add the node to the configuration, and start it")
            })
        };
        names.iter().map(find).collect()
    }

    fn refused(&self, refusal: &ChangeRefusal) -> Problem {
        match refusal {
            ChangeRefusal::NotLeader => {
                let leader = self.shared.leader_node();
                let problem = Problem::unavailable("This proposer does not lead", Duration::ZERO)
                    .leader(leader.map(|node| u64::from(node.get())));
                match leader {
                    Some(leader) => problem
                        .detail(format!("the leader is {}", self.located([leader].into_iter())))
                        .hint(format!("ask {}", self.shared.name_of(leader))),
                    None => problem.detail(self.no_leader()).hint("wait until there is a leader"),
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
                    .hint("name at least one of each")
            }
        }
    }

    fn given_up(&self, change: &ChangeStatus) -> Problem {
        let silent = self.located(change.silent.iter().map(|it| it.node()));
        Problem::unavailable("The members have not changed", Duration::from_secs(1))
            .detail(format!("these acceptors do not answer: {silent}"))
            .hint("start them, or leave them out")
    }

    fn waits_for(&self, status: &ProposerStatus) -> String {
        let waits = status.change.iter().flat_map(waited_for);
        match self.located(waits) {
            nodes if nodes.is_empty() => "the leader is completing it".to_owned(),
            nodes => format!("the leader waits for {nodes}"),
        }
    }

    /// Why there is no leader, as far as the links of this proposer tell.
    fn no_leader(&self) -> String {
        let epoch = self.shared.epoch.borrow().clone();
        let acceptors = epoch.iter().flat_map(|epoch| epoch.acceptors.keys()).map(|it| it.node());
        match self.located(acceptors.filter(|node| !self.shared.peers.is_up(*node))) {
            down if down.is_empty() => "there is no leader".to_owned(),
            down => format!("there is no leader, and these acceptors do not answer: {down}"),
        }
    }

    /// The names of `nodes` with their machines, such as `acceptor3 on machine3`.
    fn located(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        let config = self.shared.config();
        let located = self.names(nodes).into_iter().map(|name| match config.machine_of(&name) {
            Some(machine) => format!("{name} on {}", machine.name),
            None => name,
        });
        located.collect::<Vec<_>>().join(", ")
    }
}

fn waited_for(change: &ChangeStatus) -> impl Iterator<Item = NodeId> {
    let acceptors = change.silent.iter().map(|it| it.node());
    acceptors.chain(change.behind.iter().map(|it| it.node()))
}

pub(super) fn in_doubt(error: &str) -> Problem {
    Problem::gateway_timeout(error).hint("GET /members shows whether the members have changed")
}
