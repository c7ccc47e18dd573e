//! The membership coordinator: takes every change of the members through its steps.
//!
//! A change of the members outlasts the state of a proposer. The leader is elected again in
//! each new epoch, a leader that is being removed must first hand over, and an edit of the
//! configuration file must wait until other machines have it too. So each proposer has a
//! [`Coordinator`] beside it, which remembers what was asked for and decides the next step. The
//! daemon and the simulator drive the same coordinator, and only carry out its effects.
//!
//! - `requests` runs an operator's request to change the members, to apply the configuration file,
//!   or to move the leadership.
//! - `forwarding` takes a call that changes the table of machines to whichever proposer leads.
//! - `file_members` follows edits of the configuration file while there is no table of machines.
//! - `table` follows these edits once there is a table, and spreads the table to other machines.
//! - `removals` keeps a file from removing a running machine that a call has added.

mod file_members;
mod forwarding;
mod host;
mod removals;
mod requests;
mod table;

use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;

use self::file_members::{FileMembers, REMOVED_LEADER_KEY};
use self::forwarding::Forwarding;
pub use self::forwarding::{AttemptId, CallOutcome, ForwardedCall};
pub use self::host::{Contact, ContactPurpose, Context, Effect, Event, Observation};
use self::requests::RunningRequest;
pub use self::requests::{Request, RequestFailure};
pub use self::table::TableEdit;
use self::table::TableFollower;
use super::edits::{Edits, FilePlan, RECORD_KEY, REPORT_KEY};
use super::machines::{CallRefusal, MACHINES_KEY, MemberCall};
use super::proposer::{Calling, Members};
use crate::types::machines::Table;
use crate::types::{Epoch, Instant, NodeId, ProposerId};

/// The keys under which the coordinators report to each other by gossip.
pub const GOSSIP_KEYS: [&str; 4] = [REPORT_KEY, RECORD_KEY, REMOVED_LEADER_KEY, MACHINES_KEY];

/// How often the running requests are compared with the state of the proposer.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The timeout of a call that the coordinator makes by itself, such as for an edit of the file.
const OWN_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Sequences the changes of the members for one proposer, without I/O, clock or threads.
///
/// The host does the following:
///
/// 1. It reports each new configuration file and each new epoch with the `on_` methods.
/// 2. About once a second, it calls [`observe`](Self::observe) and then
///    [`run_round`](Self::run_round). It also calls `observe` when the configuration or the local
///    member table has changed, and before it passes on a request or asks for the status.
/// 3. It calls [`tick`](Self::tick) when the [`deadline`](Self::deadline) has passed.
/// 4. After each call, it carries out the [`Effect`]s. Any call that takes a [`Context`] may have
///    given the proposer work, so the host also calls [`Proposer::flush`].
///
/// The coordinator stores nothing. After a restart, the callers repeat their requests.
///
/// [`Proposer::flush`]: super::proposer::Proposer::flush
#[derive(Debug)]
pub struct Coordinator {
    /// What the host has last reported about the other nodes.
    observed: Observation,
    file_members: FileMembers,
    table: TableFollower,
    running: BTreeMap<RequestId, Running>,
    /// The running call that the coordinator has made by itself. There is at most one.
    own_call: Option<RequestId>,
    /// Why the last of these calls was refused. A repeated refusal is reported only once.
    last_own_refusal: Option<CallRefusal>,
    last_request_id: RequestId,
    next_poll_at: Instant,
}

/// Identifies a request or a call among those of one coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(u64);

/// A request or a call that has no result yet.
#[derive(Debug)]
enum Running {
    Request(RunningRequest),
    /// A call that this proposer decides, if it leads.
    LocalCall(Box<Calling>),
    /// A call that this coordinator sends to the leader.
    Forwarding(Forwarding),
}

/// The changes that the configuration file asks for, as `GET /members` and `paxosd why` show them.
#[derive(Debug, Clone)]
pub struct CoordinatorStatus {
    /// The pending edit of the members, while the cluster has no table of machines.
    pub file_plan: Option<FilePlan>,
    /// The pending edit of the table of machines.
    pub table_edit: Option<TableEdit>,
    /// The table that the first call would write. `None` if the cluster has a table, or cannot
    /// make one now.
    pub first_table: Option<Table>,
    /// The edits that this proposer has seen, which also tell which acceptors have ever voted.
    pub edits: Edits,
}

impl Coordinator {
    /// Creates the coordinator of the proposer `me`, whose configuration file lists `members`.
    /// `id_groups` has all groups of node ids that a machine may get; see [`Table::of_file`].
    #[must_use]
    pub fn new(me: ProposerId, members: Members, id_groups: Vec<[NodeId; 4]>) -> Self {
        Self {
            observed: Observation::default(),
            file_members: FileMembers::new(me, members),
            table: TableFollower::new(me, id_groups),
            running: BTreeMap::new(),
            own_call: None,
            last_own_refusal: None,
            last_request_id: RequestId(0),
            next_poll_at: Instant::default(),
        }
    }

    /// Records that the configuration file now lists `members`. `epoch` is the proposer's epoch.
    pub fn on_file(&mut self, members: Members, epoch: Option<&Epoch>) {
        self.file_members.edits.follow(members, epoch);
    }

    /// Like [`on_file`](Self::on_file), for a host that has withheld its file from the proposer so
    /// far. The coordinator continues as if it had been created with `members`.
    pub fn on_first_file(&mut self, members: Members, epoch: Option<&Epoch>) {
        self.file_members.edits = Edits::new(members.clone());
        self.on_file(members, epoch);
    }

    /// Records that the proposer has entered `epoch`.
    pub fn on_epoch(&mut self, epoch: &Epoch) {
        self.file_members.edits.settle(epoch);
    }

    /// Records what the host knows about the other nodes now, and tells them about any change of
    /// this machine's table or file. This begins no change of the members.
    pub fn observe(&mut self, context: &Context<'_>, observed: Observation, out: &mut Vec<Effect>) {
        self.observed = observed;
        self.table.on_observation(context, &mut self.observed, out);
    }

    /// Does the periodic work: applies the edits of the configuration file that are ready, and
    /// contacts the machines that may have missed a change.
    pub fn run_round(&mut self, context: &mut Context<'_>, out: &mut Vec<Effect>) {
        self.file_members.run_round(context, &self.observed, out);
        self.table.contact_machines(context, &self.observed, out);
        if self.own_call.is_none()
            && let Some(call) = self.table.due_call(context, &self.observed)
        {
            self.own_call = Some(self.forward_call(context.now, call, OWN_CALL_TIMEOUT));
        }
    }

    /// Begins an operator's `request`. [`Effect::RequestEnded`] follows, at the latest after
    /// `timeout`.
    pub fn request(&mut self, now: Instant, request: Request, timeout: Duration) -> RequestId {
        self.begin(now, Running::Request(RunningRequest::new(request, now, timeout)))
    }

    /// Begins to send `call` to the leader, and to each next leader until one has decided it.
    /// [`Effect::CallEnded`] follows.
    pub fn forward_call(&mut self, now: Instant, call: MemberCall, timeout: Duration) -> RequestId {
        self.begin(now, Running::Forwarding(Forwarding::new(call, now + timeout)))
    }

    /// Begins to decide a call that another coordinator has sent here, because it takes this
    /// proposer for the leader. [`Effect::CallEnded`] follows. `exposed_key` is for
    /// [`Calling::exposed_key`].
    pub fn decide_call(
        &mut self,
        context: &Context<'_>,
        forwarded: ForwardedCall,
        exposed_key: Option<u32>,
        out: &mut Vec<Effect>,
    ) -> RequestId {
        let ForwardedCall { call, has_begun, timeout } = forwarded;
        // The sender of an edit has counted the confirmations already, but one machine's word is
        // not enough to change the members.
        if let MemberCall::Edit(epoch, edit) = &call
            && !self.table.may_apply_edit(context, &self.observed, *epoch, edit)
        {
            let id = self.next_request_id();
            let result = Err(CallRefusal::FilesDiffer);
            out.push(Effect::CallEnded(id, CallOutcome { result, has_begun: false }));
            return id;
        }
        let mut calling = Calling::new(call, context.now + timeout);
        calling.has_begun = has_begun;
        calling.exposed_key = exposed_key;
        self.begin(context.now, Running::LocalCall(Box::new(calling)))
    }

    /// Handles the leader's response to an [`Effect::Forward`], or the failure to get one.
    pub fn on_forward_ended(&mut self, now: Instant, attempt: AttemptId, outcome: CallOutcome) {
        if let Some(Running::Forwarding(forwarding)) = self.running.get_mut(&attempt.request) {
            forwarding.on_response(now, attempt, outcome);
            self.next_poll_at = now;
        }
    }

    /// Records that an [`Effect::Contact`] has ended, and whether the machine has responded.
    pub fn on_contact_ended(&mut self, now: Instant, contact: &Contact, has_responded: bool) {
        self.table.on_contact_ended(now, contact, has_responded);
    }

    /// Drops a request or a call whose caller has gone. A change that has begun may still finish.
    pub fn cancel(&mut self, id: RequestId) {
        self.running.remove(&id);
    }

    /// Returns when to call [`Coordinator::tick`] next, or `None` if nothing is running.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        (!self.running.is_empty()).then_some(self.next_poll_at)
    }

    /// Takes the next step of each running request and call.
    pub fn tick(&mut self, context: &mut Context<'_>, out: &mut Vec<Effect>) {
        self.next_poll_at = context.now + POLL_INTERVAL;
        let mut running = std::mem::take(&mut self.running);
        running.retain(|id, running| self.advance(*id, running, context, out).is_pending());
        self.running = running;
    }

    /// Returns the changes that the configuration file asks for.
    #[must_use]
    pub fn status(&self, context: &Context<'_>) -> CoordinatorStatus {
        CoordinatorStatus {
            file_plan: self.file_plan(context),
            table_edit: self.table.pending_edit(context, &self.observed),
            first_table: self.table.usable_first_table(context, &self.observed),
            edits: self.edits().clone(),
        }
    }

    /// Returns the pending edit of the members, while the cluster has no table of machines.
    #[must_use]
    pub fn file_plan(&self, context: &Context<'_>) -> Option<FilePlan> {
        self.file_members.plan(context, &self.observed)
    }

    /// Returns the edits of the configuration file that this proposer has seen.
    #[must_use]
    pub const fn edits(&self) -> &Edits {
        &self.file_members.edits
    }

    fn begin(&mut self, now: Instant, running: Running) -> RequestId {
        let id = self.next_request_id();
        self.running.insert(id, running);
        self.next_poll_at = now;
        id
    }

    const fn next_request_id(&mut self) -> RequestId {
        self.last_request_id.0 += 1;
        self.last_request_id
    }

    /// Takes the next step of one request or call, and reports its result if it has ended.
    fn advance(
        &mut self,
        id: RequestId,
        running: &mut Running,
        context: &mut Context<'_>,
        out: &mut Vec<Effect>,
    ) -> Poll<()> {
        let outcome = match running {
            Running::Request(request) => {
                let result = request.advance(context, self);
                return result.map(|result| out.push(Effect::RequestEnded(id, result)));
            }
            Running::LocalCall(calling) => {
                calling.first = self.table.first_table(context, &self.observed);
                CallOutcome::poll(context, calling)
            }
            Running::Forwarding(forwarding) => forwarding.advance(id, context, out),
        };
        outcome.map(|outcome| {
            if self.own_call.take_if(|own| *own == id).is_some() {
                self.report_own_refusal(outcome.result.as_ref().err().copied(), out);
            }
            out.push(Effect::CallEnded(id, outcome));
        })
    }

    fn report_own_refusal(&mut self, refusal: Option<CallRefusal>, out: &mut Vec<Effect>) {
        if refusal != self.last_own_refusal {
            out.extend(refusal.map(|refusal| Effect::Event(Event::TableEditRefused(refusal))));
        }
        self.last_own_refusal = refusal;
    }
}
