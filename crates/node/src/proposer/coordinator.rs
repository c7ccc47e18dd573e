//! Hosts the core's membership [`Coordinator`] in the proposer's task: passes it requests and what
//! this node observes, and carries out its effects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use paxosd_config::{Config, MachineConfig};
use paxosd_core::gossip::View;
use paxosd_core::paxos::coordinator::{
    AttemptId, CallOutcome, Contact, Context, Coordinator, CoordinatorStatus, Effect, Event,
    ForwardedCall, Observation, Request, RequestFailure, RequestId,
};
use paxosd_core::paxos::edits::Edits;
use paxosd_core::paxos::machines::MemberCall;
use paxosd_core::paxos::proposer::{Members, Proposer};
use paxosd_core::types::{Epoch, Instant, LearnerId, NodeId, ProposerId, Role};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tracing::debug;

use super::{Call, ProposerHandle, file, round_trips};
use crate::clock::sleep_until_next_second;
use crate::gossip::{self, GossipHandle};
use crate::inbox::Input;
use crate::machines::{self, calls, contacts, report};
use crate::{Roles, Shared, send_reply};

/// An input for the coordinator, from the rest of the node.
#[derive(Debug)]
pub enum CoordinatorInput {
    /// Gives the coordinator a new view of the other nodes, and the gossip task to publish to.
    Observe(View, GossipHandle),
    /// Runs the periodic work.
    RunRound,
    /// Requests the pending changes of the configuration file.
    Status(oneshot::Sender<CoordinatorStatus>),
    /// Begins an operator's request, with its timeout.
    Request(Request, Duration, oneshot::Sender<Result<(), RequestFailure>>),
    /// Begins to send a call to the leader, with its timeout.
    ForwardCall(MemberCall, Duration, oneshot::Sender<CallOutcome>),
    /// Begins to decide a call that another node has sent to this proposer.
    DecideCall(ForwardedCall, oneshot::Sender<CallOutcome>),
    /// An attempt to send a call to the leader has ended.
    ForwardEnded(AttemptId, CallOutcome),
    /// A contact with another machine has ended. The flag says whether the machine has responded.
    ContactEnded(Box<Contact>, bool),
}

/// The coordinator, and the callers and tasks that wait for it.
#[derive(Debug)]
pub(super) struct CoordinatorHost {
    shared: Arc<Shared>,
    coordinator: Coordinator,
    /// The effects that `coordinator` has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The gossip task, from the first observation on.
    gossip: Option<GossipHandle>,
    request_callers: BTreeMap<RequestId, oneshot::Sender<Result<(), RequestFailure>>>,
    call_callers: BTreeMap<RequestId, oneshot::Sender<CallOutcome>>,
    /// For each forwarded call, the task of its newest attempt.
    attempts: BTreeMap<RequestId, AbortHandle>,
    /// The last logged progress of an edit of the file. The same text is not logged twice in a row.
    last_progress: Option<String>,
    /// Whether the last configuration was an accepted copy, and not the node's normal file.
    runs_from_copy: bool,
}

/// On a proposer, starts the task that gives the coordinator its rounds and its observations.
pub fn start(shared: &Arc<Shared>, roles: &Roles, gossip: &GossipHandle) {
    let Some(proposer) = roles.proposer.clone() else { return };
    let node = shared.clone();
    let gossip = gossip.clone();
    shared.tracker.spawn(async move {
        node.stop.run_until_cancelled(feed_coordinator(&node, &proposer, &gossip)).await;
    });
}

/// Gives the coordinator a round each second, and an observation whenever the configuration or the
/// local member table has changed. Returns when the node stops.
async fn feed_coordinator(
    shared: &Shared,
    proposer: &ProposerHandle,
    gossip: &GossipHandle,
) -> Option<()> {
    let mut member_tables = shared.member_table.subscribe();
    let mut configs = shared.config_changes();
    let mut next_round = Box::pin(sleep_until_next_second());
    loop {
        let is_round = tokio::select! {
            () = &mut next_round => true,
            changed = member_tables.changed() => changed.ok().map(|()| false)?,
            changed = configs.changed() => changed.ok().map(|()| false)?,
        };
        proposer.observe(gossip).await?;
        if is_round {
            proposer.tell_coordinator(CoordinatorInput::RunRound).await?;
            next_round.set(sleep_until_next_second());
        }
    }
}

/// Each of these functions returns `None` if the node is stopping.
impl ProposerHandle {
    /// Returns the changes that the configuration file asks for.
    pub async fn coordinator_status(&self, gossip: &GossipHandle) -> Option<CoordinatorStatus> {
        self.observe(gossip).await?;
        self.ask_coordinator(CoordinatorInput::Status).await
    }

    /// Runs an operator's `request` until it has ended, at most for `timeout`.
    pub async fn run_request(
        &self,
        gossip: &GossipHandle,
        request: Request,
        timeout: Duration,
    ) -> Option<Result<(), RequestFailure>> {
        self.observe(gossip).await?;
        self.ask_coordinator(|reply| CoordinatorInput::Request(request, timeout, reply)).await
    }

    /// Decides a call that another node has sent here, because it takes this node for the leader.
    pub async fn decide_call(
        &self,
        gossip: &GossipHandle,
        call: ForwardedCall,
    ) -> Option<CallOutcome> {
        self.observe(gossip).await?;
        self.ask_coordinator(|reply| CoordinatorInput::DecideCall(call, reply)).await
    }

    /// Sends `call` to the leader, and waits until a leader has decided it or `timeout` has passed.
    pub(crate) async fn forward_call(
        &self,
        call: MemberCall,
        timeout: Duration,
    ) -> Option<CallOutcome> {
        self.ask_coordinator(|reply| CoordinatorInput::ForwardCall(call, timeout, reply)).await
    }

    async fn observe(&self, gossip: &GossipHandle) -> Option<()> {
        let view = gossip.ask(gossip::Call::View).await?;
        self.tell_coordinator(CoordinatorInput::Observe(view, gossip.clone())).await
    }

    async fn ask_coordinator<T>(
        &self,
        input: impl FnOnce(oneshot::Sender<T>) -> CoordinatorInput,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.tell_coordinator(input(reply)).await?;
        result.await.ok()
    }

    async fn tell_coordinator(&self, input: CoordinatorInput) -> Option<()> {
        self.0.send(Input::Call(Call::Machines(Box::new(input)))).await.ok()
    }
}

impl CoordinatorHost {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        let config = shared.config();
        let members = listed_members(&config);
        let me = ProposerId(shared.me.id);
        Self {
            shared: shared.clone(),
            coordinator: Coordinator::new(me, members, MachineConfig::id_groups()),
            pending_effects: Vec::new(),
            gossip: None,
            request_callers: BTreeMap::new(),
            call_callers: BTreeMap::new(),
            attempts: BTreeMap::new(),
            last_progress: None,
            runs_from_copy: config.is_accepted_copy(),
        }
    }

    pub(super) const fn edits(&self) -> &Edits {
        self.coordinator.edits()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.coordinator.deadline()
    }

    /// Handles a new configuration. `epoch` is the proposer's epoch.
    pub(super) fn on_config(&mut self, config: &Config, epoch: Option<&Epoch>) {
        let members = listed_members(config);
        // Nobody has edited the copy into the file, so their difference is not an edit.
        if std::mem::replace(&mut self.runs_from_copy, config.is_accepted_copy()) {
            self.coordinator.on_first_file(members, epoch);
        } else {
            self.coordinator.on_file(members, epoch);
        }
    }

    pub(super) fn on_epoch(&mut self, epoch: &Epoch) {
        self.coordinator.on_epoch(epoch);
    }

    pub(super) fn on_input(
        &mut self,
        now: Instant,
        proposer: &mut Proposer,
        input: CoordinatorInput,
    ) {
        match input {
            CoordinatorInput::Observe(view, gossip) => {
                round_trips::exchange(&self.shared, now, proposer, &view, &gossip);
                self.gossip = Some(gossip);
                let observed = observation(&self.shared, &view);
                self.drive(now, proposer, |coordinator, context, out| {
                    coordinator.observe(context, observed, out);
                });
            }
            CoordinatorInput::RunRound => self.run_round(now, proposer),
            CoordinatorInput::Status(reply) => send_reply(reply, self.status(now, proposer)),
            CoordinatorInput::Request(request, timeout, reply) => {
                self.request_callers.insert(self.coordinator.request(now, request, timeout), reply);
            }
            CoordinatorInput::ForwardCall(call, timeout, reply) => {
                self.call_callers.insert(self.coordinator.forward_call(now, call, timeout), reply);
            }
            CoordinatorInput::DecideCall(forwarded, reply) => {
                let exposed_key = calls::exposed_key_fingerprint(&self.shared, &forwarded.call);
                let id = self.drive(now, proposer, |coordinator, context, out| {
                    coordinator.decide_call(context, forwarded, exposed_key, out)
                });
                self.call_callers.insert(id, reply);
            }
            CoordinatorInput::ForwardEnded(attempt, outcome) => {
                self.coordinator.on_forward_ended(now, attempt, outcome);
            }
            CoordinatorInput::ContactEnded(contact, has_responded) => {
                self.coordinator.on_contact_ended(now, &contact, has_responded);
            }
        }
        self.perform_effects();
    }

    /// Advances the running requests. Call [`Proposer::flush`] afterwards.
    pub(super) fn tick(&mut self, now: Instant, proposer: &mut Proposer) {
        self.cancel_abandoned_requests();
        self.drive(now, proposer, Coordinator::tick);
        self.perform_effects();
    }

    fn run_round(&mut self, now: Instant, proposer: &mut Proposer) {
        let plan =
            self.drive(now, proposer, |coordinator, context, _| coordinator.file_plan(context));
        let pending_count = match &*self.shared.member_table.borrow() {
            Some(member_table) => report::pending_node_count(member_table),
            None => file::pending_node_count(plan.as_ref(), proposer.formed()),
        };
        self.shared.metrics.members_pending(pending_count);
        *self.shared.neighbours.verifier.awaited.lock() =
            plan.map_or_default(|it| it.unconfirmed_by);
        self.drive(now, proposer, Coordinator::run_round);
        let is_progress =
            |effect: &Effect| matches!(effect, Effect::Event(Event::FileEdited { .. }));
        if !self.pending_effects.iter().any(is_progress) {
            self.last_progress = None;
        }
    }

    fn status(&mut self, now: Instant, proposer: &mut Proposer) -> CoordinatorStatus {
        self.drive(now, proposer, |coordinator, context, _| coordinator.status(context))
    }

    /// Calls the coordinator with its context. The local member table is locked meanwhile, so the
    /// effects are only collected.
    fn drive<T>(
        &mut self,
        now: Instant,
        proposer: &mut Proposer,
        call: impl FnOnce(&mut Coordinator, &mut Context<'_>, &mut Vec<Effect>) -> T,
    ) -> T {
        let leader = self.shared.leader();
        let member_table = self.shared.member_table.borrow();
        let mut context = Context { now, proposer, leader, member_table: member_table.as_ref() };
        call(&mut self.coordinator, &mut context, &mut self.pending_effects)
    }

    /// Drops the requests and calls whose callers have disconnected.
    fn cancel_abandoned_requests(&mut self) {
        let requests = self.request_callers.iter().filter(|(_, reply)| reply.is_closed());
        let calls = self.call_callers.iter().filter(|(_, reply)| reply.is_closed());
        let ids: Vec<_> = requests.map(|(id, _)| *id).chain(calls.map(|(id, _)| *id)).collect();
        for id in ids {
            self.request_callers.remove(&id);
            self.call_callers.remove(&id);
            self.coordinator.cancel(id);
            self.abort_attempt(id);
        }
    }

    fn perform_effects(&mut self) {
        for effect in std::mem::take(&mut self.pending_effects) {
            match effect {
                Effect::Publish(key, value) => self.publish(key, value),
                Effect::Announce(epoch, messages) => {
                    self.shared.send_now(Some(epoch), Vec::from(*messages));
                    if let Some(member_table) = self.shared.member_table() {
                        machines::log_event(&self.shared, report::describe_table(&member_table));
                    }
                }
                Effect::Forward { attempt, leader, call } => self.forward(attempt, leader, call),
                Effect::Contact(contact) => {
                    let shared = self.shared.clone();
                    self.spawn_and_report(async move {
                        let has_responded = contacts::carry_out(&shared, &contact).await;
                        CoordinatorInput::ContactEnded(contact, has_responded)
                    });
                }
                Effect::HoldRemovals(numbers) => {
                    self.shared.change_existing_member_table(|table| table.hold_removals(numbers));
                }
                Effect::SetKnownDown(numbers) => {
                    self.shared.change_existing_member_table(|table| table.set_known_down(numbers));
                }
                Effect::RequestEnded(id, result) => {
                    if let Some(reply) = self.request_callers.remove(&id) {
                        send_reply(reply, result);
                    }
                }
                Effect::CallEnded(id, outcome) => {
                    self.abort_attempt(id);
                    if let Some(reply) = self.call_callers.remove(&id) {
                        send_reply(reply, outcome);
                    }
                }
                Effect::Event(event) => self.log(event),
            }
        }
    }

    fn publish(&self, key: &'static str, value: String) {
        let Some(gossip) = &self.gossip else { return };
        if gossip.0.try_send(gossip::Call::Publish(vec![(key, value)])).is_err() {
            debug!(key, "gossip is busy; the next round publishes this again");
        }
    }

    fn forward(&mut self, attempt: AttemptId, leader: NodeId, call: ForwardedCall) {
        self.abort_attempt(attempt.request);
        let shared = self.shared.clone();
        let task = self.spawn_and_report(async move {
            let outcome = calls::send_to_leader(&shared, leader, call).await;
            CoordinatorInput::ForwardEnded(attempt, outcome)
        });
        self.attempts.insert(attempt.request, task);
    }

    fn abort_attempt(&mut self, id: RequestId) {
        if let Some(task) = self.attempts.remove(&id) {
            task.abort();
        }
    }

    /// Runs `work` in a task of its own, and passes its result to the coordinator.
    fn spawn_and_report(
        &self,
        work: impl Future<Output = CoordinatorInput> + Send + 'static,
    ) -> AbortHandle {
        let inbox = self.shared.own_inboxes.get().and_then(|inboxes| inboxes.proposer.clone());
        let report = async move { ProposerHandle(inbox?).tell_coordinator(work.await).await };
        let task = self.shared.stop.clone().run_until_cancelled_owned(report);
        self.shared.tracker.spawn(task).abort_handle()
    }

    fn log(&mut self, event: Event) {
        let shared = &self.shared;
        match event {
            Event::FileEdited { plan, begun } => {
                let text = file::describe_progress(shared, &plan, begun);
                if let Some(text) = text.as_ref().filter(|_| text != self.last_progress) {
                    file::log_event(shared, text.clone());
                }
                self.last_progress = text;
            }
            Event::RemovedByFileOf(node) => {
                let text = format!("the file of {} removes this leader", shared.name_of(node));
                file::log_event(shared, text);
            }
            Event::TableEditRefused(why) => {
                machines::log_event(shared, format!("the edit of the machines waits: {why}"));
            }
            Event::RemovalHeld(numbers) => {
                machines::log_event(shared, report::describe_held_removal(shared, &numbers));
            }
        }
    }
}

/// Collects what this node knows about the other nodes now.
fn observation(shared: &Shared, view: &View) -> Observation {
    let mut observed = Observation::of_gossip(|key| view.published(key));
    observed.alive = view.alive();
    observed.machines = shared.config().lines().unwrap_or_default();
    let nodes = observed.machines.iter().flat_map(|machine| machine.nodes);
    observed.linked = nodes.filter(|node| shared.peers.is_up(*node)).collect();
    observed.is_cut_off = shared.is_cut_off();
    observed.listing_without_me = *shared.rejected_listing_without_me.borrow();
    observed
}

/// Returns the acceptors and learners that the configuration file lists.
fn listed_members(config: &Config) -> Members {
    Members {
        acceptors: config.acceptors(),
        learners: config.with_role(Role::Learner).map(|node| LearnerId(node.id)).collect(),
    }
}
