//! The task that runs the proposer. It feeds the core's `Proposer` with messages, time and
//! settings, and sends the messages that it produces. A proposer stores nothing on disk.

mod coordinator;
pub mod file;
pub mod format;
mod round_trips;

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::{Config, Keys};
use paxosd_core::kv::NamedQuota;
use paxosd_core::paxos::edits::{FilePlan, KnownFile};
use paxosd_core::paxos::message::{Outbound, ToProposer};
use paxosd_core::paxos::proposer::{
    self, ChangeMembers, ChangeRefusal, Effect, HandOverRefusal, Peers, Proposer, ProposerConfig,
    ProposerSettings, ProposerStatus,
};
use paxosd_core::types::{
    AcceptorId, Epoch, EpochId, Incarnation, Instant, LearnerId, ProposerId, Role,
};
use tokio::sync::{mpsc, oneshot};

use self::coordinator::CoordinatorHost;
pub use self::coordinator::CoordinatorInput;
use self::file::Edits;
use super::Shared;
use super::inbox::{Input, Received};
use super::wakeups::{Wakeup, Wakeups};

/// A request to the proposer's task from the rest of the node.
#[derive(Debug)]
pub enum Call {
    /// Requests the proposer's status.
    Status(oneshot::Sender<ProposerStatus>),
    /// Requests the epoch, if it is known, and the proposer's status.
    Members(oneshot::Sender<(Option<Epoch>, ProposerStatus)>),
    /// Requests the members that the configuration file lists now, and those that it listed before
    /// its pending edit.
    Edits(oneshot::Sender<Edits>),
    /// Begins to change the members.
    Change(ChangeMembers, oneshot::Sender<Result<(), ChangeRefusal>>),
    /// Requests the node list of this proposer's configuration file, and the last list that the
    /// cluster has recorded. The reply is `None` until the epoch is known.
    File(oneshot::Sender<Option<KnownFile>>),
    /// Begins to add and remove members as the edited configuration file requests.
    FollowFile(Box<FilePlan>, oneshot::Sender<Result<(), ChangeRefusal>>),
    /// Begins to hand over leadership to the given proposer.
    HandOver(ProposerId, oneshot::Sender<Result<(), HandOverRefusal>>),
    /// Hands over leadership before the node stops. The reply is sent when that is done.
    Leave(oneshot::Sender<()>),
    /// An input for the coordinator, which sequences the changes of the members and the machines.
    Machines(Box<CoordinatorInput>),
}

/// A handle to the proposer's task.
#[derive(Debug, Clone)]
pub struct ProposerHandle(pub mpsc::Sender<Input<ToProposer, Call>>);

impl ProposerHandle {
    /// Returns the proposer's status, or `None` if the node is stopping.
    pub async fn status(&self) -> Option<ProposerStatus> {
        let (reply, status) = oneshot::channel();
        self.0.send(Input::Call(Call::Status(reply))).await.ok()?;
        status.await.ok()
    }

    /// Returns the epoch, if it is known, and the proposer's status. Returns `None` if the node is
    /// stopping.
    pub async fn members(&self) -> Option<(Option<Epoch>, ProposerStatus)> {
        let (reply, members) = oneshot::channel();
        self.0.send(Input::Call(Call::Members(reply))).await.ok()?;
        members.await.ok()
    }

    /// Begins to change the members, or returns why that is refused. Returns `None` if the node is
    /// stopping.
    pub async fn change(&self, members: ChangeMembers) -> Option<Result<(), ChangeRefusal>> {
        let (reply, begun) = oneshot::channel();
        self.0.send(Input::Call(Call::Change(members, reply))).await.ok()?;
        begun.await.ok()
    }

    /// Hands over leadership, if this proposer has it. Returns when that is done.
    pub async fn leave(&self) {
        let (reply, left) = oneshot::channel();
        if self.0.send(Input::Call(Call::Leave(reply))).await.is_ok() && left.await.is_err() {
            tracing::debug!("the proposer stopped before it had handed over leadership");
        }
    }
}

/// The maximum number of inputs that are handled before their effects are carried out.
const INPUTS_PER_TURN: usize = 256;

/// The state of the proposer's task, which drives the pure `Proposer` and carries out its effects.
struct Task {
    shared: Arc<Shared>,
    /// The proposer's state machine, which does no I/O.
    proposer: Proposer,
    /// The effects that `proposer` has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The epoch that outgoing messages currently carry.
    epoch: Option<EpochId>,
    /// Sequences the changes of the members.
    coordinator: CoordinatorHost,
    /// The callers that wait until leadership is handed over.
    handover_waiters: Vec<oneshot::Sender<()>>,
}

/// Starts the proposer's task.
pub fn start(shared: &Arc<Shared>, inbox: mpsc::Receiver<Input<ToProposer, Call>>) {
    let config = shared.config();
    let now = shared.clock.now();
    let since_zero = u64::try_from(now.since(Instant::default()).as_millis());
    let proposer_config = ProposerConfig {
        me: ProposerId(shared.me.id),
        incarnation: Incarnation(shared.random_u64() | 1),
        cluster: config.cluster.name.clone(),
        acceptors: config.acceptors(),
        learners: config.with_role(Role::Learner).map(|node| LearnerId(node.id)).collect(),
        limits: config.log_limits(),
        clock_ms_at_zero: shared.clock.unix_ms().saturating_sub(since_zero.unwrap_or(0)),
        settings: settings_of(&config),
    };
    let mut proposer = Proposer::new(proposer_config, now, shared.random_seed())
        .with_command_bytes_max(config.command_bytes_max())
        .polling_formats()
        .adapting();
    proposer.set_automatic_handover(config.leader.automatic_handover);
    set_file_unless_copy(&mut proposer, &config);
    let task = Task {
        shared: shared.clone(),
        proposer,
        pending_effects: Vec::new(),
        epoch: None,
        coordinator: CoordinatorHost::new(shared),
        handover_waiters: Vec::new(),
    };
    shared.tracker.spawn(task.run(inbox));
}

/// Tells `proposer` which nodes its file lists. An accepted copy is withheld, because it may be
/// older than the file that the log has recorded, and would then undo that edit. A proposer without
/// a file neither proposes nor confirms an edit.
fn set_file_unless_copy(proposer: &mut Proposer, config: &Config) {
    if !config.is_accepted_copy() {
        proposer.set_file(config.listing());
    }
}

fn settings_of(config: &Config) -> ProposerSettings {
    let ms = Duration::from_millis;
    let settings = &config.proposer;
    ProposerSettings {
        heartbeat: ms(config.election.heartbeat_ms),
        timeout: ms(config.election.timeout_ms),
        resend: ms(config.election.timeout_ms),
        drain: ms(settings.drain_ms),
        window_slots: usize::try_from(settings.window_slots).unwrap_or(usize::MAX),
        spare_delay: ms(settings.spare_delay_ms),
        batch_bytes_min: settings.batch_bytes_min,
        batch_bytes_max: settings.batch_bytes_max,
        batch_commands_max: settings.batch_commands_max,
        queue_commands_max: settings.queue_commands_max,
        queue_bytes_max: settings.queue_bytes_max,
        replace_after: Some(config.acceptor.replace_after_ms)
            .filter(|&ms| ms > 0)
            .map(Duration::from_millis),
        fill_slots_max: config.acceptor.accept_window_slots,
        format_max: format::allowed_by(config),
    }
}

impl Task {
    /// The proposer's main loop: passes batches of inputs to the state machine, and carries out its
    /// effects.
    async fn run(mut self, mut inbox: mpsc::Receiver<Input<ToProposer, Call>>) {
        let _guard = self.shared.failed.on_panic("proposer");
        let mut wakeups = Wakeups::new(&self.shared);
        let mut inputs = Vec::with_capacity(INPUTS_PER_TURN);
        let (format_reply_sender, mut format_replies) = mpsc::channel(1);
        self.set_peers();
        self.set_quota(&self.shared.config());
        loop {
            let mut format_reply = None;
            let arrived = async {
                tokio::select! {
                    biased;
                    reply = format_replies.recv() => format_reply = reply,
                    _ = inbox.recv_many(&mut inputs, INPUTS_PER_TURN) => {}
                }
            };
            let deadlines = [self.proposer.deadline(), self.coordinator.deadline()];
            match wakeups.next(arrived, deadlines.into_iter().flatten().min()).await {
                Wakeup::Stop => return,
                Wakeup::Peers => self.set_peers(),
                Wakeup::Settings(config) => self.set_settings(&config),
                Wakeup::Inputs => {
                    let now = self.shared.clock.now();
                    if let Some((query, reply)) = format_reply {
                        self.proposer.on_format_reply(now, query, reply);
                    }
                    for input in inputs.drain(..) {
                        self.on_input(now, input);
                    }
                }
                Wakeup::Time => {}
            }
            let now = self.shared.clock.now();
            if self.proposer.deadline().is_some_and(|deadline| deadline <= now) {
                self.proposer.set_clock(now, self.shared.clock.unix_ms());
                self.proposer.tick(now, &mut self.pending_effects);
            }
            self.proposer.flush(now, &mut self.pending_effects);
            self.perform_effects();
            // The coordinator runs after the effects, so that the local member table already has
            // any epoch that the proposer has just entered.
            if self.coordinator.deadline().is_some_and(|deadline| deadline <= now) {
                self.coordinator.tick(now, &mut self.proposer);
                self.proposer.flush(now, &mut self.pending_effects);
                self.perform_effects();
            }
            for query in self.proposer.take_format_queries() {
                format::start_query(&self.shared, query, format_reply_sender.clone());
            }
            if let Some(traffic) = self.shared.neighbours.traffic.get() {
                for (to, took) in self.proposer.take_probes() {
                    traffic.on_round_trip(&self.shared, to.node(), took);
                }
            }
        }
    }

    fn on_input(&mut self, now: Instant, input: Input<ToProposer, Call>) {
        match input {
            Input::Messages(messages) => {
                for Received { from, epoch, message } in messages {
                    let input = proposer::Input::Received { from, epoch, message };
                    self.proposer.step(now, input, &mut self.pending_effects);
                }
            }
            Input::LinkUp(node) => {
                self.proposer.step(now, proposer::Input::LinkUp(node), &mut self.pending_effects);
                if let Some(format) = self.shared.peers.readable_by(node) {
                    let readable = proposer::Input::Readable(node, format);
                    self.proposer.step(now, readable, &mut self.pending_effects);
                }
            }
            Input::LinkDown(node) => {
                self.proposer.step(now, proposer::Input::LinkDown(node), &mut self.pending_effects);
            }
            Input::Call(Call::Status(reply)) => {
                // Refresh these metrics here, because every reader of them requests the status
                // first.
                self.shared.metrics.handovers().set_pinned(self.proposer.is_pinned_leader());
                let config = self.shared.config();
                let named = |(id, time): (AcceptorId, _)| {
                    Some((config.node(id.node())?.name.clone(), time))
                };
                self.shared
                    .metrics
                    .round_trips()
                    .set(self.proposer.round_trips().filter_map(named));
                super::send_reply(reply, self.proposer.status(now));
            }
            Input::Call(Call::Members(reply)) => {
                self.shared.metrics.handovers().set_pinned(self.proposer.is_pinned_leader());
                let epoch = self.proposer.formed().cloned();
                super::send_reply(reply, (epoch, self.proposer.status(now)));
            }
            Input::Call(Call::Edits(reply)) => {
                super::send_reply(reply, self.coordinator.edits().clone());
            }
            Input::Call(Call::Change(members, reply)) => {
                super::send_reply(reply, self.proposer.change(now, members));
            }
            Input::Call(Call::File(reply)) => super::send_reply(reply, self.proposer.file()),
            Input::Call(Call::FollowFile(plan, reply)) => {
                super::send_reply(reply, self.proposer.follow_file(now, &plan));
            }
            Input::Call(Call::HandOver(successor, reply)) => {
                super::send_reply(reply, self.proposer.hand_over(now, successor));
            }
            Input::Call(Call::Machines(input)) => {
                // The coordinator must see every epoch that the earlier inputs have brought.
                self.perform_effects();
                self.coordinator.on_input(now, &mut self.proposer, *input);
            }
            Input::Call(Call::Leave(reply)) => {
                self.handover_waiters.push(reply);
                self.proposer.step(now, proposer::Input::Leave, &mut self.pending_effects);
            }
        }
    }

    /// Passes the settings and the node list of `config` to the proposer.
    fn set_settings(&mut self, config: &Config) {
        self.coordinator.on_config(config, self.proposer.formed());
        self.proposer.set_automatic_handover(config.leader.automatic_handover);
        set_file_unless_copy(&mut self.proposer, config);
        let input = proposer::Input::Settings(settings_of(config));
        self.proposer.step(self.shared.clock.now(), input, &mut self.pending_effects);
        self.set_quota(config);
    }

    /// Passes the configured limits on the key-value store's size and history to the proposer.
    fn set_quota(&mut self, config: &Config) {
        let Keys { max_bytes, history_minutes } = config.keys;
        let history_ms = history_minutes.map(|minutes| minutes * 60_000);
        let input = proposer::Input::Quota(NamedQuota { max_bytes, history_ms });
        self.proposer.step(self.shared.clock.now(), input, &mut self.pending_effects);
    }

    /// Tells the proposer which other nodes are currently known, by role.
    fn set_peers(&mut self) {
        let directory = self.shared.peers.directory();
        let directory = directory.borrow();
        let mut gateways = directory.gateways();
        gateways.insert(self.shared.me.id);
        let peers = Peers {
            acceptors: directory.acceptors(),
            proposers: directory.proposers(),
            learners: directory.learners(),
            gateways,
            near: self.shared.neighbours.others(self.shared.me.id),
        };
        drop(directory);
        let now = self.shared.clock.now();
        self.proposer.step(now, proposer::Input::Peers(peers), &mut self.pending_effects);
    }

    fn perform_effects(&mut self) {
        let mut sends = Vec::new();
        let mut has_left = false;
        for effect in &self.pending_effects {
            if let Effect::Send(Outbound::Acceptor(_, request)) = effect {
                self.shared.ring.observe_request(request);
            }
        }
        for effect in self.pending_effects.drain(..) {
            match effect {
                Effect::Send(outbound) => sends.push(outbound),
                Effect::Event(event) => {
                    if let Some(ballot) = event.leads() {
                        self.shared.see_leader(ballot);
                    }
                    self.shared.ring.event(event);
                }
                Effect::Epoch(epoch) => {
                    self.shared.send_now(self.epoch, std::mem::take(&mut sends));
                    self.epoch = Some(epoch.id());
                    self.coordinator.on_epoch(&epoch);
                    self.shared.adopt_epoch(&epoch);
                }
                Effect::Left => has_left = true,
            }
        }
        self.shared.send_now(self.epoch, sends);
        if has_left {
            for reply in self.handover_waiters.drain(..) {
                super::send_reply(reply, ());
            }
        }
    }
}
