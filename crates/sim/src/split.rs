//! Partitions that last. In one run of five they follow when the cluster has recovered from its
//! faults.
//!
//! First, links are cut for good, but a majority of the acceptors, one proposer, one learner and
//! one client still reach one another. These must write, read and let a lease expire. Then that
//! client is cut off from all others. It must refuse writes, until its links are back.

use std::collections::BTreeSet;
use std::time::Duration;

use paxosd_core::kv::{Grant, LeaseId, Refusal, Request};
use paxosd_core::paxos::gateway::{Gateway, WriteResult};
use paxosd_core::paxos::message::RejectReason;
use paxosd_core::paxos::state_machine::{Outcome, StateMachine};
use paxosd_core::types::{AcceptorId, Epoch, FormatVersion, Instant, NodeId, Role, Tally};
use rand::RngExt;

use crate::host::{Arrival, Host};
use crate::network::Route;
use crate::oracle::OperationId;
use crate::report::role_of;
use crate::rng::{Of, SimRng};
use crate::trace::Kind;
use crate::world::{Happening, World};

/// Between two looks at the cluster.
const LOOK: Duration = Duration::from_millis(100);

/// After this time, a connection that carries nothing breaks, as in the program.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long the nodes that reach one another may take for what they must do.
const PROGRESS_WITHIN: Duration = Duration::from_secs(40);

/// The nodes that reach one another.
#[derive(Debug)]
struct Group {
    acceptors: BTreeSet<NodeId>,
    proposer: NodeId,
    learner: NodeId,
    client: NodeId,
}

/// How far the partitions are.
#[derive(Debug)]
enum Stage {
    /// The links are cut. The callers begin when the time is up.
    Cut,
    /// The callers wait.
    Probed,
    /// These links of the client are cut too.
    Alone(BTreeSet<Route>),
    /// They are back.
    Back,
    Over,
}

/// The lasting partitions of a run.
#[derive(Debug)]
pub(crate) struct Split {
    group: Group,
    stage: Stage,
    /// When the time of this stage is up.
    until: Instant,
    /// The requests for a lease, and whether the last one still waits for its answer.
    grants: Vec<OperationId>,
    is_granting: bool,
    /// Whether a lease was granted, or none is needed.
    is_granted: bool,
}

impl World {
    /// Whether the run is over, now that all is well. If not, the partitions have begun.
    pub(crate) fn ends_or_splits(&mut self) -> bool {
        if let Some(split) = &self.split {
            return matches!(split.stage, Stage::Over);
        }
        let is_old = self.programs.values().any(|&program| program < FormatVersion::DETOURS);
        if self.plan.seed % 5 != 2 || is_old || self.workload.has_given_up() {
            return true;
        }
        let mut rng = self.rngs.of(Of::Heal).fork(u64::MAX);
        let Some((leader, epoch)) = self.leader() else { return true };
        let Some(group) = self.group(leader, &epoch, &mut rng) else { return true };
        let routes = self.routes_to_cut(leader, &group, &mut rng);
        let breaks = if rng.random_bool(0.5) { SILENCE_MAX } else { Duration::ZERO };
        self.cut(&routes, breaks);
        *self.counters.faults.entry("lasting partition").or_default() += 1;
        let until = self.now + rng.millis(0..=2_000);
        let is_granted =
            self.log_of(group.learner).is_none_or(|it| it.format() < FormatVersion::KEYS);
        let (stage, grants) = (Stage::Cut, Vec::new());
        self.split = Some(Split { group, stage, until, grants, is_granting: false, is_granted });
        self.schedule(LOOK, Happening::LookAtSplit);
        false
    }

    /// Whether a change of members has ended after the cut, and left the group without a quorum.
    fn is_outdated(&self, group: &Group) -> bool {
        let tally: Tally = group.acceptors.iter().copied().map(AcceptorId).collect();
        // The cut may also keep the new members from electing a leader.
        let known = || {
            let Host::Proposer(host) = self.host(group.proposer)? else { return None };
            host.proposer.formed().cloned()
        };
        let epoch = self.leader().map(|(_, epoch)| epoch).or_else(known);
        let quorum = epoch.and_then(|epoch| epoch.quorum().ok());
        quorum.is_some_and(|it| !it.is_phase1(&tally) || !it.is_phase2(&tally))
    }

    /// Whether the journals are full because the partition keeps learners away. Then writes stop.
    fn lacks_learners(&self, group: &Group) -> bool {
        let Some(RejectReason::JournalFull { lagging }) = &self.workload.refusal else {
            return false;
        };
        let is_cut = |from, to| self.network.is_blocked(Route { from, to });
        let is_away = |id| group.acceptors.iter().any(|&it| is_cut(id, it) || is_cut(it, id));
        !lagging.is_empty() && lagging.iter().all(|learner| is_away(learner.node()))
    }

    /// Goes on to the next stage if this one is done, and judges it if its time is up.
    pub(crate) fn on_look_at_split(&mut self) {
        let Some(mut split) = self.split.take() else { return };
        let Group { learner, client, .. } = split.group;
        let is_late = self.now >= split.until;
        match &split.stage {
            Stage::Cut if is_late => {
                self.probe_write(client);
                self.probe_read(learner);
                (split.stage, split.until) = (Stage::Probed, self.now + PROGRESS_WITHIN);
            }
            Stage::Probed | Stage::Back => {
                self.grant(&mut split);
                let missing = self.missing_in(&split);
                if missing.is_empty() {
                    self.next_stage(&mut split);
                } else if is_late
                    && (self.lacks_learners(&split.group) || self.is_outdated(&split.group))
                {
                    split.stage = Stage::Over;
                } else if is_late {
                    let detail = format!("{} in {:?}", missing.join("; "), split.group);
                    self.oracle.accuse("progress in a lasting partition", detail);
                }
            }
            Stage::Alone(routes) if self.gateway(client).is_some_and(Gateway::refuses_writes) => {
                self.schedule(Duration::ZERO, Happening::Unblock(routes.clone()));
                self.probe_write(client);
                (split.stage, split.until) = (Stage::Back, self.now + PROGRESS_WITHIN);
            }
            Stage::Alone(_) if is_late => {
                self.oracle
                    .accuse("a node that is cut off refuses writes", format!("node {client}"));
            }
            Stage::Cut | Stage::Alone(_) | Stage::Over => {}
        }
        self.split = Some(split);
        self.schedule(LOOK, Happening::LookAtSplit);
    }

    /// A gateway answers. Returns whether the operation asked for the lease of the partition.
    pub(crate) fn on_grant_done(&mut self, id: OperationId, answer: &WriteResult) -> bool {
        let Some(split) = self.split.as_mut().filter(|it| it.grants.contains(&id)) else {
            return false;
        };
        split.is_granting &= split.grants.last() != Some(&id);
        // A full store refuses the lease, and that answer needs the same progress.
        split.is_granted |=
            matches!(answer.outcome, Outcome::Keys { .. } | Outcome::KeysRefused(Refusal::NoSpace));
        true
    }

    /// Whether the run is within its lasting partitions.
    pub(crate) fn is_split(&self) -> bool {
        self.split.as_ref().is_some_and(|split| !matches!(split.stage, Stage::Over))
    }

    /// Cuts off the client with its process, or ends the run.
    fn next_stage(&mut self, split: &mut Split) {
        let client = split.group.client;
        let machine: BTreeSet<NodeId> =
            self.neighbours(client).into_iter().chain([client]).collect();
        if matches!(split.stage, Stage::Back) || split.group.acceptors.is_subset(&machine) {
            split.stage = Stage::Over;
            return;
        }
        let leaves = |route: &Route| machine.contains(&route.from) != machine.contains(&route.to);
        let routes = self.routes().filter(leaves).collect();
        self.cut(&routes, SILENCE_MAX);
        // A leader in the same process first notices that it has no quorum.
        let timeout = self.options.timeout;
        let within = (timeout * 3).max(Duration::from_millis(1_500)) + timeout * 2 + LOOK * 5;
        (split.stage, split.until) = (Stage::Alone(routes), self.now + within);
    }

    /// What the nodes that reach one another have not done yet.
    fn missing_in(&self, split: &Split) -> Vec<String> {
        let mut missing = self.workload.missing();
        let has_leases = self.log_of(split.group.learner).is_some_and(|it| it.store().has_leases());
        if !split.is_granted {
            missing.push("the grant of a lease".to_owned());
        } else if has_leases && !split.grants.is_empty() {
            missing.push("the end of a lease".to_owned());
        }
        if self.gateway(split.group.client).is_some_and(Gateway::is_cut_off) {
            missing.push("a leader for the client".to_owned());
        }
        missing
    }

    /// Asks for a lease of one second, until one is granted.
    fn grant(&mut self, split: &mut Split) {
        if split.is_granted || split.is_granting {
            return;
        }
        let number = self.workload.draw(split.group.client);
        let lease = LeaseId::new(number.cast_signed()).expect("numbers begin with 1");
        let (id, request) =
            (OperationId(number), Request::Grant(Grant { lease, ttl: 1 }).to_bytes());
        split.grants.push(id);
        split.is_granting = true;
        let deadline = self.now + *self.options.caller_timeout.end();
        self.give(split.group.client, Arrival::Request { id, request, deadline });
    }

    /// Draws the nodes that reach one another. The leader is among them only if it is the only
    /// proposer.
    fn group(&self, leader: NodeId, epoch: &Epoch, rng: &mut SimRng) -> Option<Group> {
        let quorum = epoch.quorum().ok()?;
        let can_vote = |id: NodeId| match self.host(id) {
            Some(Host::Acceptor(host)) => host.votes_in(epoch),
            _ => false,
        };
        let mut voters: BTreeSet<_> =
            epoch.acceptors.keys().filter(|it| can_vote(it.node())).collect();
        let (mut tally, mut acceptors) = (Tally::default(), BTreeSet::new());
        while !(quorum.is_phase1(&tally) && quorum.is_phase2(&tally)) {
            let node = rng.any(voters.iter().map(|it| it.node()))?;
            voters.retain(|&&voter| voter.node() != node || !tally.insert(voter));
            acceptors.insert(node);
        }
        let mut any = |role| {
            let fits = |&id: &NodeId| role_of(id) == role && id != leader && self.is_up(id);
            rng.any(self.nodes.keys().copied().filter(fits))
        };
        let proposer = any(Role::Proposer).unwrap_or(leader);
        Some(Group {
            acceptors,
            proposer,
            learner: any(Role::Learner)?,
            client: any(Role::Client)?,
        })
    }

    /// Draws the links to cut. Those between learners stay: one that has missed a slot which the
    /// acceptors have trimmed can get it only from the others.
    fn routes_to_cut(&self, leader: NodeId, group: &Group, rng: &mut SimRng) -> BTreeSet<Route> {
        let Group { acceptors, proposer, learner, client } = group;
        let is_in =
            |id: &NodeId| acceptors.contains(id) || [proposer, learner, client].contains(&id);
        let pattern = rng.random_range(0..8_u32);
        let draws =
            |one: u8, other: u8| rng.fork(u64::from(one) << 8 | u64::from(other)).random_bool(0.5);
        let is_cut = |&Route { from, to }: &Route| {
            let peer = [(from, to), (to, from)].into_iter().find(|it| it.0 == leader);
            let peer = peer.map(|(_, peer)| role_of(peer));
            let (low, high) = (from.min(to).get(), from.max(to).get());
            match pattern {
                0 => peer == Some(Role::Client),
                1 => peer == Some(Role::Learner),
                2 => peer.is_some_and(|role| role != Role::Acceptor),
                3 => to == leader && role_of(from) != Role::Acceptor,
                // The leader and the learners reach different quorums.
                4 if peer.is_some() => [from, to].iter().any(|it| acceptors.first() == Some(it)),
                4 => [from, to].iter().any(|it| role_of(*it) == Role::Learner),
                // Some pairs of roles, some pairs of nodes, and some single ways.
                5 => draws(low / 10, high / 10),
                6 => draws(low, high),
                _ => draws(from.get(), to.get()),
            }
        };
        let stays = |Route { from, to }: &Route| {
            is_in(from) && is_in(to) || [from, to].iter().all(|it| role_of(**it) == Role::Learner)
        };
        self.routes().filter(|route| !stays(route) && is_cut(route)).collect()
    }

    /// Lets `routes` carry nothing. Their connections break after `breaks`.
    fn cut(&mut self, routes: &BTreeSet<Route>, breaks: Duration) {
        self.network.block(routes);
        self.trace.note(self.now, None, (Kind::Partitions, &[]), || {
            format!("lasting partition: {routes:?}")
        });
        for &route in routes {
            self.schedule(breaks, Happening::Break(route));
        }
    }

    /// All ways that lead over the network.
    fn routes(&self) -> impl Iterator<Item = Route> {
        let from = |&from| self.nodes.keys().map(move |&to| Route { from, to });
        let routes = self.nodes.keys().flat_map(from);
        routes.filter(|&route| route.from != route.to && !self.options.is_in_memory(route))
    }

    /// The leader and its epoch, unless it is changing the members.
    fn leader(&self) -> Option<(NodeId, Epoch)> {
        self.nodes.keys().find_map(|&id| {
            let Host::Proposer(host) = self.host(id)? else { return None };
            let status = host.proposer.status(self.now);
            let is_calm = status.is_leader && status.change.is_none_or(|change| change.is_over);
            Some((id, host.proposer.formed().filter(|_| is_calm)?.clone()))
        })
    }

    fn gateway(&self, id: NodeId) -> Option<&Gateway> {
        let Host::Client(host) = self.host(id)? else { return None };
        Some(host.gateway())
    }

    fn log_of(&self, id: NodeId) -> Option<&StateMachine> {
        let Host::Learner(host) = self.host(id)? else { return None };
        host.learner().log()
    }

    fn host(&self, id: NodeId) -> Option<&Host> {
        self.nodes.get(&id)?.host.as_ref()
    }
}
