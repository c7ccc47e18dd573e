//! One machine of a fleet: its disks, its file, its roster, and the nodes of its process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::paxos::acceptor::AcceptorConfig;
use paxosd_core::paxos::coordinator::{
    CallOutcome, Context, Coordinator, Effect, RequestFailure, RequestId,
};
use paxosd_core::paxos::gateway::{GatewayConfig, GatewaySettings};
use paxosd_core::paxos::learner::{LearnerConfig, LearnerSettings};
use paxosd_core::paxos::log_file::Retention;
use paxosd_core::paxos::machines::{Life, LocalMemberTable, NamedAddress};
use paxosd_core::paxos::message::{Envelope, Message};
use paxosd_core::paxos::proposer::{Members, Proposer, ProposerConfig, ProposerSettings};
use paxosd_core::types::machines::Machine;
use paxosd_core::types::{
    Ballot, Epoch, FormatVersion, Incarnation, Instant, Listing, LogLimits, NodeId, Role, StorageId,
};
use rand::RngExt;

use super::lone::LoneChecks;
use super::{GROUPS, group};
use crate::acceptor_host::AcceptorHost;
use crate::disk::Disk;
use crate::gossip::CLOCK_MS;
use crate::host::{
    Arrival, ClientHost, Host, Known, Output, ProposerHost, SharedDisk, start_proposer,
};
use crate::learner_host::LearnerHost;
use crate::rng::SimRng;
use crate::roles::CLUSTER;

const TIMEOUT: Duration = Duration::from_millis(600);
const RESEND: Duration = Duration::from_millis(300);
const JOURNAL_BYTES: u64 = 1 << 22;

pub(super) struct Computer {
    /// Who it is, and where it really listens.
    pub(super) own: Machine,
    pub(super) file: Vec<Machine>,
    pub(super) member_table: Option<LocalMemberTable>,
    pub(super) life: Life,
    pub(super) checks: LoneChecks,
    /// The list of its last start.
    pub(super) last_list: Vec<NamedAddress>,
    /// Whether its directory says that it has begun to join.
    pub(super) is_joining: bool,
    /// Whether it forms a cluster of its own.
    pub(super) is_apart: bool,
    /// Whether it was empty, and was told that it is a new cluster of one.
    pub(super) knows_no_better: bool,
    /// When a member of the first cluster has reached this process in a second one.
    pub(super) warned_at: Option<Instant>,
    /// Whom it dials and admits. That follows the roster a moment later.
    pub(super) listed: Vec<Machine>,
    /// The number of the computer to which the link of each node id leads.
    pub(super) links: BTreeMap<NodeId, u64>,
    /// Empty while it is down.
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) starts_at: Option<Instant>,
    /// When its process has started, while it runs.
    pub(super) started_at: Option<Instant>,
    /// The nodes of a file that it has rejected, because that file does not list it.
    pub(super) listing_without_me: Option<Listing>,
    /// What its coordinator has published by gossip.
    pub(super) published: BTreeMap<&'static str, String>,
    /// The results of requests that the operator has not fetched yet.
    pub(super) ended_requests: BTreeMap<RequestId, Result<(), RequestFailure>>,
    /// The outcomes of calls that the operator has not fetched yet.
    pub(super) ended_calls: BTreeMap<RequestId, CallOutcome>,
    pub(super) cut_until: Instant,
    /// The epoch of its acceptor's last reply.
    pub(super) voted_in: u64,
    disks: [SharedDisk; 2],
}

pub(super) struct Node {
    pub(super) host: Host,
    pub(super) is_stalled: bool,
    inbox: Vec<Arrival>,
    is_syncing: bool,
}

impl Computer {
    pub(super) fn new(own: Machine, file: Vec<Machine>, rng: &mut SimRng) -> Self {
        let disk = |()| {
            Rc::new(RefCell::new(Disk::new(
                StorageId(uuid::Uuid::from_u128(rng.random())),
                16 << 10,
            )))
        };
        Self {
            own,
            file,
            member_table: None,
            life: Life::default(),
            checks: LoneChecks::default(),
            last_list: Vec::new(),
            is_joining: false,
            is_apart: false,
            knows_no_better: false,
            warned_at: None,
            listed: Vec::new(),
            links: BTreeMap::new(),
            nodes: BTreeMap::new(),
            starts_at: Some(Instant::default()),
            started_at: None,
            listing_without_me: None,
            published: BTreeMap::new(),
            ended_requests: BTreeMap::new(),
            ended_calls: BTreeMap::new(),
            cut_until: Instant::default(),
            voted_in: 0,
            disks: [(); 2].map(disk),
        }
    }

    pub(super) fn start(&mut self, now: Instant, rng: &mut SimRng) {
        let members = members_of(&self.machines());
        self.life = self.checks.start(now);
        let settings =
            GatewaySettings { retry: TIMEOUT, in_flight_max: 64, message_bytes_max: 1024 };
        let client = GatewayConfig { me: self.own.client(), settings };
        let hosts = [
            self.new_proposer(members.clone(), now, rng),
            self.new_acceptor(now),
            self.new_learner(members, now, rng),
            Host::Client(Box::new(ClientHost::start(
                client,
                Known::default(),
                (now, TIMEOUT),
                rng.random(),
            ))),
        ];
        if let [_, Host::Acceptor(acceptor), ..] = &hosts
            && let Some(epoch) = acceptor.stored_epoch()
        {
            self.life.on_stored_epoch(&self.own, epoch);
        }
        let nodes = hosts.map(|host| Node {
            host,
            is_stalled: false,
            inbox: Vec::new(),
            is_syncing: false,
        });
        self.nodes = self.own.nodes.into_iter().zip(nodes).collect();
        if let Some(member_table) = &self.member_table {
            self.life.on_epoch(&self.own, member_table.epoch());
        }
        self.started_at = Some(now);
    }

    pub(super) fn crash(&mut self, starts_at: Option<Instant>, rng: &mut SimRng) {
        (self.nodes, self.links, self.listed, self.life, self.warned_at) = Default::default();
        self.published.clear();
        self.ended_requests.clear();
        self.ended_calls.clear();
        self.started_at = None;
        self.starts_at = starts_at;
        for disk in &self.disks {
            disk.borrow_mut().crash(rng);
        }
    }

    pub(super) fn machines(&self) -> Vec<Machine> {
        self.member_table.as_ref().map_or_else(|| self.file.clone(), LocalMemberTable::machines)
    }

    /// Returns the machines that this one dials and admits. Without a table of machines, these are
    /// the machines of its file, and the members that the file no longer lists.
    pub(super) fn admitted_machines(&self) -> Vec<Machine> {
        let mut machines = self.machines();
        if let Some(epoch) = self.proposer_epoch().filter(|_| self.member_table.is_none()) {
            let is_unlisted_member =
                |machine: &&Machine| machine.votes_in(epoch) && !machines.contains(machine);
            let unlisted: Vec<_> = self.listed.iter().filter(is_unlisted_member).collect();
            machines.extend(unlisted.into_iter().cloned());
            machines.sort_by_key(|machine| machine.number);
        }
        machines
    }

    /// Gives the machine another configuration file. As in the daemon, a file that does not list
    /// the machine changes none of its settings, and only confirms the edit.
    pub(super) fn set_file(&mut self, file: &[Machine]) {
        let is_listed = file.iter().any(|machine| machine.number == self.own.number);
        self.listing_without_me = (!is_listed).then(|| listing_of(file));
        if let Some(member_table) = &mut self.member_table {
            member_table.on_file(&file.into());
        } else if !is_listed {
            return;
        }
        self.file = file.to_vec();
        if let Some(host) = self.proposer_host() {
            host.coordinator.on_file(members_of(file), host.proposer.formed());
            host.proposer.set_file(listing_of(file));
        }
    }

    pub(super) fn on_epoch(&mut self, epoch: &Epoch) {
        self.life.on_epoch(&self.own, epoch);
        match &mut self.member_table {
            Some(member_table) => member_table.on_epoch(epoch),
            None => {
                self.member_table =
                    LocalMemberTable::new(epoch.clone(), self.own.clone(), &self.file);
            }
        }
    }

    /// Returns the proposer with its coordinator, unless the machine is down or stalled.
    pub(super) fn proposer_host(&mut self) -> Option<&mut ProposerHost> {
        proposer_host(&mut self.nodes, &self.own)
    }

    /// Calls the coordinator, and gives the proposer a turn afterwards. Returns the result and the
    /// effects, or `None` if the machine is down or stalled.
    pub(super) fn coordinate<T>(
        &mut self,
        now: Instant,
        call: impl FnOnce(&mut Coordinator, &mut Context<'_>, &mut Vec<Effect>) -> T,
    ) -> Option<(T, Vec<Effect>)> {
        let host = proposer_host(&mut self.nodes, &self.own)?;
        let result = host.coordinate(now, self.member_table.as_ref(), call);
        self.give(self.own.proposer().node(), Arrival::Timer);
        Some(result)
    }

    /// Returns whether the machine's proposer runs, and is not stalled.
    pub(super) fn responds(&self) -> bool {
        self.nodes.get(&self.own.proposer().node()).is_some_and(|node| !node.is_stalled)
    }

    pub(super) fn proposer_epoch(&self) -> Option<&Epoch> {
        self.proposer()?.formed()
    }

    pub(super) fn known_leader(&self, now: Instant) -> Option<Ballot> {
        self.proposer()?.status(now).leader
    }

    pub(super) fn leads(&self, now: Instant) -> bool {
        self.proposer().is_some_and(|proposer| proposer.status(now).is_leader)
    }

    pub(super) fn proposer(&self) -> Option<&Proposer> {
        let host = &self.nodes.get(&self.own.proposer().node())?.host;
        if let Host::Proposer(host) = host { Some(&host.proposer) } else { None }
    }

    pub(super) fn give(&mut self, to: NodeId, arrival: Arrival) {
        if let Some(node) = self.nodes.get_mut(&to) {
            node.inbox.push(arrival);
        }
    }

    /// Tells its nodes which others there are, and which of them they reach.
    pub(super) fn connect(&mut self, listed: Vec<Machine>, links: BTreeMap<NodeId, u64>) {
        for (me, Node { inbox, .. }) in &mut self.nodes {
            if listed != self.listed {
                let others = listed.iter().flat_map(|it| it.nodes).filter(|it| it != me);
                inbox.push(Arrival::Known(Known::of(others)));
            }
            let down = self.links.iter().filter(|(id, to)| links.get(id) != Some(to));
            inbox.extend(down.map(|(id, _)| Arrival::LinkDown(*id)));
            for (id, _) in
                links.iter().filter(|(id, to)| *id != me && self.links.get(id) != Some(to))
            {
                inbox.extend([Arrival::LinkUp(*id), Arrival::Readable(*id, FormatVersion::NEWEST)]);
            }
        }
        (self.listed, self.links) = (listed, links);
    }

    /// Gives each node a turn. A sync lasts until the next one.
    pub(super) fn turn(&mut self, now: Instant) -> Vec<(NodeId, Output)> {
        let mut all = Vec::new();
        for (id, node) in self.nodes.iter_mut().filter(|(_, it)| !it.is_stalled) {
            let mut out = if node.is_syncing { node.host.on_disk_done(now) } else { Vec::new() };
            node.inbox.extend(node.host.deadline().filter(|at| *at <= now).map(|_| Arrival::Timer));
            if let Host::Acceptor(host) = &mut node.host {
                for arrival in &node.inbox {
                    if let Arrival::Message(Envelope {
                        from,
                        epoch,
                        message: Message::Witness(message),
                    }) = arrival
                    {
                        out.extend(host.on_witness(now, (*from, *epoch), message));
                    }
                }
            }
            if !node.inbox.is_empty() {
                out.extend(node.host.turn(now, std::mem::take(&mut node.inbox)));
            }
            node.is_syncing = out.iter().any(|it| matches!(it, Output::DiskStarted));
            all.extend(out.into_iter().map(|it| (*id, it)));
        }
        all
    }

    fn new_proposer(&self, members: Members, now: Instant, rng: &mut SimRng) -> Host {
        let config = ProposerConfig {
            me: self.own.proposer(),
            incarnation: Incarnation(rng.random_range(1..=u64::MAX)),
            cluster: CLUSTER.to_owned(),
            acceptors: members.acceptors.clone(),
            learners: members.learners.clone(),
            limits: LogLimits { idempotency_window: 100, session_window: 1000, sessions_max: 100 },
            clock_ms_at_zero: CLOCK_MS,
            settings: ProposerSettings {
                heartbeat: TIMEOUT / 4,
                timeout: TIMEOUT,
                resend: RESEND,
                drain: TIMEOUT,
                window_slots: 8,
                spare_delay: Duration::ZERO,
                batch_bytes_min: 1,
                batch_bytes_max: 1024,
                batch_commands_max: 8,
                queue_commands_max: 64,
                queue_bytes_max: 16 << 10,
                fill_slots_max: 1000,
                replace_after: Some(TIMEOUT),
                format_max: FormatVersion::NEWEST,
            },
        };
        let mut proposer = Proposer::new(config, now, rng.random());
        proposer.set_file(listing_of(&self.machines()));
        let id_groups = (0..GROUPS).map(group).collect();
        let coordinator = Coordinator::new(self.own.proposer(), members, id_groups);
        start_proposer(
            proposer,
            coordinator,
            self.own.nodes.into(),
            Known::default(),
            CLOCK_MS,
            now,
        )
    }

    fn new_acceptor(&self, now: Instant) -> Host {
        let [disk, _] = self.disks.clone();
        let config = AcceptorConfig {
            me: self.own.acceptor(),
            cluster: CLUSTER.to_owned(),
            storage: disk.borrow().id,
            page_bytes: 8192,
            accept_window_slots: 512,
            trim_slots: 8,
            asks_to_vote: true,
        };
        let host =
            AcceptorHost::start(config, disk, Known::default(), JOURNAL_BYTES, (now, TIMEOUT));
        Host::Acceptor(Box::new(host.expect("the journal is intact")))
    }

    fn new_learner(&self, members: Members, now: Instant, rng: &mut SimRng) -> Host {
        let ([_, disk], nonce) = (self.disks.clone(), rng.random_range(0..=u64::MAX / 2));
        let config = LearnerConfig {
            me: self.own.learner(),
            cluster: CLUSTER.to_owned(),
            storage: disk.borrow().id,
            acceptors: members.acceptors,
            first_nonce: nonce,
            clock: nonce,
            settings: LearnerSettings {
                window_slots: 64,
                gap: RESEND / 2,
                fill_after: TIMEOUT * 2,
                resend: RESEND,
                report: RESEND,
                checkpoint_indices: 16,
                prompt_bytes: 1 << 20,
                kept_bytes_max: LearnerSettings::kept_bytes_of(JOURNAL_BYTES),
            },
        };
        let host =
            LearnerHost::start(config, disk, Known::default(), (8192, Retention::default()), now);
        Host::Learner(Box::new(host.expect("the log is intact")))
    }
}

fn proposer_host<'n>(
    nodes: &'n mut BTreeMap<NodeId, Node>,
    own: &Machine,
) -> Option<&'n mut ProposerHost> {
    let node = nodes.get_mut(&own.proposer().node()).filter(|node| !node.is_stalled)?;
    if let Host::Proposer(host) = &mut node.host { Some(host) } else { None }
}

/// Returns the acceptors and the learners of `machines`.
pub(super) fn members_of(machines: &[Machine]) -> Members {
    Members {
        acceptors: machines.iter().map(Machine::acceptor).collect(),
        learners: machines.iter().map(Machine::learner).collect(),
    }
}

/// Returns the nodes that a configuration file with these `machines` lists.
fn listing_of(machines: &[Machine]) -> Listing {
    let roles = [Role::Proposer, Role::Acceptor, Role::Learner];
    machines.iter().flat_map(|machine| machine.nodes.into_iter().zip(roles)).collect()
}
