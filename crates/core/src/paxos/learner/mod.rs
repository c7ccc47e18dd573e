//! The learner: finds out which values are chosen, applies them in order, and serves reads.
//!
//! Paxos chooses a value for each slot, but the messages that prove it arrive late, out of order
//! or never. A learner turns them into one sequence of slots without a gap, and applies that
//! sequence to its state machine. It fetches whatever it has missed, and it compares its state with
//! the other learners, because disks and memory can fail silently. [`Learner`] describes how a host
//! drives it.
//!
//! # Design
//!
//! A learner is in one of two states (module `state`). It is *joining* until it knows its epoch,
//! which names the acceptors whose votes count, and it is a *member* from then on. [`Learner`]
//! hands each input to the current state, and the state calls the components.
//!
//! ```text
//! Learner
//! ├─ Common                what exists in both states
//! │  ├─ context            what the host has reported: settings, peers, the state of the disk
//! │  ├─ reads              quorum rounds for linearizable reads
//! │  ├─ catch_up           fetches missing slots, or downloads a snapshot
//! │  ├─ repair             fetches values that were lost to damage
//! │  ├─ ticks, history     propose clock readings for leases, and compactions
//! │  └─ reports            the timer of the periodic work
//! └─ State
//!    ├─ Joining            looks for the epoch; has a replica only if restored from a backup
//!    └─ Member
//!       ├─ replica         the state machine, and its recent hashes
//!       ├─ tally           votes and values of the slots that are not delivered yet
//!       ├─ reports         progress reports to acceptors and proposers
//!       ├─ audit           compares the state with the other learners
//!       └─ upload          serves other learners that catch up
//! ```
//!
//! A component keeps its fields private, and borrows everything else through its arguments. No
//! component refers to [`Learner`] or to a state.
//!
//! The methods of [`Learner`] are in three files: the event loop is here, the other calls that
//! change a learner are in `host`, and the read-only calls are in `queries`.

mod audit;
mod catch_up;
mod context;
mod history;
mod host;
mod interface;
mod long_slots;
mod notices;
mod queries;
mod reads;
mod renewal_responder;
mod repair;
mod replica;
mod reports;
mod state;
mod tally;
#[cfg(test)]
mod tests;
mod ticks;
mod upload;
mod verdict;

use self::context::Peers;
use self::state::{CommonState, State};
use super::state_machine::StateMachine;
use crate::types::{Epoch, Instant};

pub use self::catch_up::Arrived;
pub use self::interface::{Effect, Input, LearnerConfig, LearnerSettings, LearnerStatus};
pub use self::reads::{ReadKind, ReadQueue, ReadRefusal, ReadToken, Readiness};
pub use self::renewal_responder::RenewalResponder;
pub use self::repair::RepairAction;
pub use self::ticks::DueTick;
pub use self::upload::{DiskEntries, EntriesSource};
pub use self::verdict::{Inquiry, Known, Undecided, Verdict};

/// The protocol logic of a learner.
///
/// A learner does no I/O and reads no clock. Its *host* passes in [`Input`]s and the time, and
/// carries out the [`Effect`]s that the learner appends to `out`. The learner keeps the state
/// machine in memory. The host stores the log, with the values of the list.
///
/// # Starting
///
/// 1. Call [`new`](Self::new) with the epoch and the state that are on disk.
/// 2. Call [`begin_catching_up`](Self::begin_catching_up), and, if they apply,
///    [`only_join`](Self::only_join) and [`keep_parts_on_disk`](Self::keep_parts_on_disk).
/// 3. Name the other nodes with [`Input::Peers`].
///
/// # The event loop
///
/// 1. Call [`step`](Self::step) for each waiting input, and [`tick`](Self::tick) if the
///    [`deadline`](Self::deadline) has passed.
/// 2. Call [`flush`](Self::flush) once. This delivers the chosen slots and starts the quorum round
///    for new reads, so all inputs of one iteration share that work.
/// 3. Carry out the effects in their order. The order matters: an epoch or a snapshot must reach
///    the disk before the slots that follow it.
/// 4. Carry out the repair actions from [`take_duties`](Self::take_duties), and check with
///    [`take_arrived`](Self::take_arrived) whether a snapshot is ready to install.
/// 5. Wait for the next input, or until the new [`deadline`](Self::deadline).
///
/// A slot can take seconds to apply ([`long_slot_in`](Self::long_slot_in)). The host may then move
/// the learner to another thread for one iteration, and let a [`RenewalResponder`] renew leases
/// meanwhile.
///
/// # The disk
///
/// The host reports its writes with [`Input::Durable`], and its deletions with [`Input::Deleted`].
/// Acceptors trim the slots that the learners call durable, so report a slot only after its sync.
/// The host must keep the log after [`held_slot`](Self::held_slot), because other learners are
/// fetching it. It reports damage with [`on_condition`](Self::on_condition), slots recovered from
/// damaged files with [`on_salvaged`](Self::on_salvaged), and a full disk with
/// [`pause`](Self::pause).
///
/// # Reads
///
/// The host checks each read against [`readiness`](Self::readiness). It serves a stale read
/// directly from [`log`](Self::log). For a linearizable read, it passes [`Input::Read`] and waits
/// for [`Effect::Ready`]. A [`ReadQueue`] does the bookkeeping.
///
/// # Installing a snapshot
///
/// A learner that needs slots which the other learners have deleted downloads a snapshot instead.
/// By default, it collects the parts in memory and installs the snapshot by itself. A host that has
/// called [`keep_parts_on_disk`](Self::keep_parts_on_disk) stores the parts, and takes three steps
/// after the last one:
///
/// 1. [`take_arrived`](Self::take_arrived) returns the snapshot, and the host verifies the parts.
///    The host can still decline, with [`refuse_arrived`](Self::refuse_arrived) if they are
///    damaged, or with [`put_off_arrived`](Self::put_off_arrived) if it cannot use them now.
///    Otherwise it calls [`begin_again_if_contradicted`](Self::begin_again_if_contradicted).
/// 2. [`begin_install`](Self::begin_install) takes the old keys out of the learner, and the host
///    loads the new state.
/// 3. [`finish_install`](Self::finish_install) continues with the new state.
///
/// The host must not run the event loop between these steps. If loading fails after step 2, the
/// host must replace the learner with a new one.
#[derive(Debug)]
pub struct Learner {
    /// The components that the learner has whether or not it knows its epoch.
    common: CommonState,
    /// Whether the learner is still looking for its epoch or is in one, with the data of that
    /// phase.
    state: State,
}

impl Learner {
    /// Creates a learner. `kept` is the epoch and the state that it has on disk, or `None` if its
    /// directory is empty.
    #[must_use]
    pub fn new(config: LearnerConfig, now: Instant, kept: Option<(Epoch, StateMachine)>) -> Self {
        let mut common = CommonState::new(config, now);
        if let Some((epoch, state_machine)) = &kept {
            common.context.disk.durable_slot = state_machine.slot();
            common.catch_up.on_epoch(epoch.seal());
        }
        Self { common, state: State::new(kept) }
    }

    /// Handles one input, and appends the resulting effects to `out`. Call [`Learner::flush`] when
    /// no more inputs are waiting.
    ///
    /// # Panics
    /// If an input reports a slot as durable or deleted that was not delivered.
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        let was_lagging = self.is_lagging();
        let Self { common, state } = self;
        match input {
            Input::Received { from, epoch, message } => match state {
                State::Member(member) => member.receive(common, now, from, epoch, message, out),
                State::Joining(joining) => {
                    if let Some(member) = joining.receive(common, from, epoch, message, out) {
                        *state = State::Member(member);
                    }
                }
            },
            Input::LinkUp(node) => {
                common.catch_up.on_link_up(now, common.context.settings().resend);
                match state {
                    State::Member(member) => member.on_link_up(&common.context, node, out),
                    State::Joining(joining) => joining.on_link_up(&common.context, node, out),
                }
            }
            Input::Peers { mut learners, proposers, acceptors } => {
                learners.remove(&common.context.me());
                common.context.peers = Peers { learners, proposers, acceptors };
                if let State::Member(member) = state {
                    member.on_peers();
                }
            }
            Input::Settings(settings) => common.on_settings(now, settings),
            Input::Durable(slot) => {
                assert!(slot <= state.delivered_slot(), "only delivered slots are on disk");
                common.context.disk.on_durable(slot);
                if let State::Member(member) = state {
                    member.reply_to_waiting_leaders(common, out);
                }
            }
            Input::Deleted(slot, index) => {
                assert!(slot <= state.delivered_slot(), "only delivered slots are deleted");
                common.context.disk.on_deleted(slot, index);
            }
            Input::Read(token) => common.reads.enqueue(token),
            Input::Forget(token) => common.reads.forget(token),
        }
        // Many kinds of message can reveal a missing slot, so this one place detects that the
        // learner has fallen behind.
        if !was_lagging && self.is_lagging() {
            self.common.catch_up.on_fell_behind(now, self.common.context.settings());
        }
    }

    /// Finishes an iteration of the event loop. Delivers the chosen slots that are next in order,
    /// and notifies each gateway once. Also queries the acceptors, once for all new linearizable
    /// reads.
    pub fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        match &mut self.state {
            State::Member(member) => member.flush(&mut self.common, now, out),
            State::Joining(joining) => joining.flush(&mut self.common, now),
        }
    }

    /// Does all the work that is due at `now`. Call [`Learner::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        match &mut self.state {
            State::Member(member) => member.tick(&mut self.common, now, out),
            State::Joining(joining) => joining.tick(&mut self.common, now, out),
        }
    }

    /// Returns when to call [`Learner::tick`] next. Any call that changes the learner can move the
    /// deadline.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        Some(match &self.state {
            State::Member(member) => member.deadline(&self.common),
            State::Joining(_) => self.common.deadline(),
        })
    }

    /// Checks the invariants that are too expensive to check in each [`Learner::flush`]. The
    /// simulator calls this after each flush.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        let delivered = self.state.delivered_slot();
        if let State::Member(member) = &self.state {
            member.check_invariants();
        }
        self.common.reads.check_invariants(delivered);
        self.common.download.check_invariants(delivered);
    }

    /// Whether the learner has missing slots to fetch. A joining learner fetches none.
    fn is_lagging(&self) -> bool {
        self.state.member().is_some_and(|member| member.is_lagging(&self.common))
    }
}
