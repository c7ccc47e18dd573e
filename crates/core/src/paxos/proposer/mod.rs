//! The proposer: the role that decides the order of commands.
//!
//! Paxos is safe with any number of proposers, but makes progress only while a single one proposes.
//! So the proposers elect a leader. The leader runs phase 1 once for all future slots, and then
//! needs one round trip to a quorum of the acceptors for each batch of commands. The other
//! proposers wait for it to fail. [`Proposer`] describes how a host drives this role.
//!
//! A proposer is always in one phase. Each phase is a type that owns its data and its handlers:
//!
//! ```text
//!            epoch found            no heartbeat          no leader             promises
//!  Formation ──────────► Following ───────────► PreVoting ─────────► Preparing ─────────► Leading
//!                          ▲   │                   │ ▲                ▲  │                  │  │
//!                          │   │                   │ └────────────────┼──┼── new ballot ────┘  │
//!                          │   └─ leader resigns ──┼──────────────────┘  │                     │
//!                          └───────────────────────┴─────────────────────┴─────────────────────┘
//!                                     timeout, another leader, or a handover
//! ```
//!
//! - `phase` contains these types. It passes each input to the current phase, whose handler may
//!   return a transition, and carries out that transition. Begin reading there.
//! - `shared` contains the state that outlives the phases. The handlers borrow it.
//! - `config`, `members` and `status` contain the types that the host provides and receives.
//! - `speed` contains the calls with which the proposers find the fastest leader.

mod config;
mod members;
mod phase;
mod shared;
mod speed;
mod status;
#[cfg(test)]
mod tests;

use std::task::Poll;

pub use self::config::{Peers, ProposerConfig, ProposerSettings};
pub use self::members::{ChangeMembers, ChangeRefusal, ChangeStatus, Members};
use self::phase::Phase;
pub use self::phase::{AutomaticHandover, FormatQuery, FormatReply};
pub use self::phase::{Calling, HandOverRefusal};
pub use self::shared::ROUND_TRIPS_KEY;
use self::shared::Shared;
pub use self::status::{Current, ProposerStatus};
use super::edits::FilePlan;
use super::event::Event;
use super::machines::CallRefusal;
use super::message::{Outbound, ToProposer};
use crate::kv::NamedQuota;
use crate::types::{Epoch, EpochId, FormatVersion, Instant, Listing, NodeId, ProposerId};

/// An adjustment of the system clock by at most this many milliseconds is ignored.
const IGNORED_CLOCK_ADJUSTMENT_MS_MAX: u64 = 100;

/// An input for [`Proposer::step`].
#[derive(Debug, Clone)]
pub enum Input {
    /// A message has arrived.
    Received {
        /// The sender.
        from: NodeId,
        /// The sender's epoch, if it knows one.
        epoch: Option<EpochId>,
        /// The message.
        message: ToProposer,
    },
    /// The link to this node is up. Earlier messages to the node may have been lost.
    LinkUp(NodeId),
    /// The link to or from this node is broken.
    LinkDown(NodeId),
    /// The binary of this connected node can read format versions up to the given version.
    Readable(NodeId, FormatVersion),
    /// The set of other nodes has changed, according to the configuration or to gossip.
    Peers(Peers),
    /// The settings have changed.
    Settings(ProposerSettings),
    /// The configuration file sets this quota for the key-value store.
    Quota(NamedQuota),
    /// Shut down. A leader first finishes its slots in flight and hands over. [`Effect::Left`]
    /// follows when the shutdown is complete.
    Leave,
}

/// An action that the caller of the proposer must carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send this message.
    Send(Outbound),
    /// Report this event.
    Event(Event),
    /// The proposer has found or entered this epoch. The messages after this effect belong to it.
    Epoch(Epoch),
    /// The proposer has finished shutting down, and the process may exit.
    Left,
}

/// A Paxos proposer, as a state machine without I/O, clock or threads.
///
/// The host drives the proposer in rounds:
///
/// 1. Pass every waiting input to [`step`](Self::step), and call [`tick`](Self::tick) if the
///    [`deadline`](Self::deadline) has passed. Requests such as [`change`](Self::change) and
///    [`hand_over`](Self::hand_over) belong here too: they only record what is to be done.
/// 2. Call [`flush`](Self::flush). Commands are proposed only here, so the commands of one round
///    can share a slot.
/// 3. Carry out the [`Effect`]s in order, and label each message with the epoch that was current at
///    its position in that order.
/// 4. Wait for the next input or for the deadline. Any call can move the deadline.
///
/// `now` is the time of a monotonic clock. Messages may be lost, delayed or reordered: the proposer
/// repeats the requests that it needs a reply to.
///
/// A proposer stores nothing on disk, because the acceptors remember everything that must survive
/// a crash. After a restart, the host creates a new proposer with a new
/// [`incarnation`](ProposerConfig::incarnation), which keeps its ballots unique. To shut down, the
/// host passes [`Input::Leave`] and continues the rounds until [`Effect::Left`].
#[derive(Debug)]
pub struct Proposer {
    /// The state that all phases use, and that survives a change of the phase.
    shared: Shared,
    /// The current phase (such as following, preparing or leading), with that phase's own state.
    phase: Phase,
}

impl Proposer {
    /// Creates a proposer that knows no epoch yet. `seed` determines all its random choices.
    ///
    /// # Panics
    /// If the incarnation is 0, which is reserved for ballots that an operator enters by hand.
    #[must_use]
    pub fn new(config: ProposerConfig, now: Instant, seed: [u8; 32]) -> Self {
        assert!(config.incarnation.0 != 0, "incarnation 0 marks ballots written by hand");
        Self { shared: Shared::new(config, seed), phase: Phase::initial(now) }
    }

    /// Makes the proposer refuse commands whose encoding is longer than `bytes`. No batch is longer
    /// either, apart from the length prefix of its last command.
    #[must_use]
    pub const fn with_command_bytes_max(mut self, bytes: usize) -> Self {
        self.shared.submissions.set_command_bytes_max(bytes);
        self
    }

    /// Makes the proposer measure its round-trip times to the acceptors, and adapt its batching and
    /// timeouts to them.
    #[must_use]
    pub const fn adapting(mut self) -> Self {
        self.shared.probes.enable();
        self
    }

    /// Makes the leader raise the format version only as far as every node allows. The host must
    /// then call [`Proposer::take_format_queries`] after each [`Proposer::flush`].
    #[must_use]
    pub const fn polling_formats(mut self) -> Self {
        self.shared.polls_formats = true;
        self
    }

    /// Returns the nodes that the host must ask now which format version they allow. It passes each
    /// result to [`Proposer::on_format_reply`].
    pub fn take_format_queries(&mut self) -> Vec<FormatQuery> {
        self.phase.as_leading_mut().map_or_default(phase::Leading::take_format_queries)
    }

    /// Handles the `reply` to `query`. Call [`Proposer::flush`] afterwards.
    pub fn on_format_reply(&mut self, now: Instant, query: FormatQuery, reply: FormatReply) {
        if let Some(leading) = self.phase.as_leading_mut() {
            leading.on_format_reply(&self.shared, now, query, reply);
        }
    }

    /// Sets the time of day at `now`, in milliseconds since 1970. The system clock may have been
    /// adjusted since the start, and the timestamps of batches should follow it.
    pub fn set_clock(&mut self, now: Instant, clock_ms: u64) {
        let step_ms = clock_ms.wrapping_sub(self.shared.config.clock_ms(now)).cast_signed();
        // Ignore small differences, so that rounding alone never makes the timestamps decrease.
        if step_ms.abs_diff(self.shared.clock_adjustment_ms) > IGNORED_CLOCK_ADJUSTMENT_MS_MAX {
            self.shared.clock_adjustment_ms = step_ms;
        }
    }

    /// Sets the nodes that the configuration file lists. Call this at the start and after each
    /// edit.
    pub fn set_file(&mut self, listing: Listing) {
        self.shared.file.set_listing(listing);
    }

    /// Handles one input, and appends the resulting effects to `out`. When no more inputs are
    /// waiting, call [`Proposer::flush`].
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        let Self { shared, phase } = self;
        match input {
            Input::Received { from, epoch, message } => {
                phase.on_message(shared, now, from, epoch, message, out);
            }
            Input::LinkUp(node) => phase.on_link_up(shared, now, node, out),
            Input::LinkDown(node) => phase.on_link_down(shared, now, node),
            Input::Readable(node, format) => shared.cluster.set_readable_format(node, format),
            Input::Peers(peers) => shared.cluster.set_peers(peers),
            Input::Settings(settings) => phase.on_settings(shared, now, settings),
            Input::Quota(quota) => shared.file.set_quota(quota),
            Input::Leave => phase.on_shutdown_requested(shared, now, out),
        }
    }

    /// Call this after all waiting inputs were passed to `step`. A leader then proposes the queued
    /// commands, in one batch if possible.
    pub fn flush(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.phase.flush(&mut self.shared, now, out);
    }

    /// Handles everything that is due at `now`. Call [`Proposer::flush`] afterwards.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.phase.tick(&mut self.shared, now, out);
    }

    /// Returns when to call [`Proposer::tick`] next, or `None` once the proposer has shut down.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.phase.deadline(&self.shared)
    }

    /// Begins to hand leadership over to `successor`. This proposer finishes its slots in flight,
    /// resigns, and continues as a follower. If `successor` is this proposer, it stays the leader.
    /// In both cases, `successor` does not hand over by itself, however slow it is.
    ///
    /// # Errors
    /// If the handover cannot begin now. Nothing has changed then.
    pub fn hand_over(
        &mut self,
        now: Instant,
        successor: ProposerId,
    ) -> Result<(), HandOverRefusal> {
        let leading = self.phase.as_leading_mut().ok_or(HandOverRefusal::NotLeader)?;
        leading.hand_over_for_operator(&mut self.shared, now, successor)
    }

    /// Like [`Proposer::hand_over`], because only `successor` can apply an edit of the
    /// configuration file. The successor may later hand over by itself.
    pub(in crate::paxos) fn hand_over_for_edit(
        &mut self,
        now: Instant,
        successor: ProposerId,
    ) -> Result<(), HandOverRefusal> {
        let leading = self.phase.as_leading_mut().ok_or(HandOverRefusal::NotLeader)?;
        leading.hand_over(&self.shared, now, successor)
    }

    /// Begins to change the members. [`ProposerStatus::change`] reports the progress.
    ///
    /// # Errors
    /// If the change cannot begin now. Nothing has changed then.
    pub fn change(&mut self, now: Instant, request: ChangeMembers) -> Result<(), ChangeRefusal> {
        let leading = self.phase.as_leading_mut().ok_or(ChangeRefusal::NotLeader)?;
        leading.change_members(&mut self.shared, now, request).map(drop)
    }

    /// Begins to apply the edit of the configuration file that `plan` describes. If the members
    /// change, the new file is recorded in the command that ends the epoch (the seal). Otherwise it
    /// is recorded in a slot of its own, and the epoch continues.
    ///
    /// # Errors
    /// If the edit cannot be applied now. Nothing has changed then.
    pub fn follow_file(&mut self, now: Instant, plan: &FilePlan) -> Result<(), ChangeRefusal> {
        let leading = self.phase.as_leading_mut().ok_or(ChangeRefusal::NotLeader)?;
        leading.apply_config_file_edit(&mut self.shared, now, plan)
    }

    /// Takes the next step of a request that changes the table of machines. Call this in every
    /// iteration of the event loop, before [`Proposer::flush`]. The final result is the epoch that
    /// satisfies the request, or a refusal.
    pub fn poll_call(
        &mut self,
        now: Instant,
        calling: &mut Calling,
    ) -> Poll<Result<Epoch, CallRefusal>> {
        let outcome = self.phase.advance_member_call(&mut self.shared, now, calling);
        calling.outcome_to_poll(now, outcome)
    }

    /// Checks what must hold after each [`Proposer::flush`], whatever other nodes have sent. The
    /// simulator calls this.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        self.shared.submissions.check_invariants();
        self.phase.check_invariants(&self.shared);
    }
}
