//! Raises the format version of the cluster when all its nodes can read a later one.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{
    Batch, Bug, Command, CommandId, FormatVersion, Instant, LearnerId, NodeId, Operation, Sequence,
    SessionId, planted,
};

use super::{Effect, Phase, Proposer};
use crate::paxos::state_machine::Term;

/// How long a new leader expects nodes without a link to appear. Links are dialled more often.
pub(super) const LINKS_TIMEOUT: Duration = Duration::from_secs(2);

/// Which format versions there are.
#[derive(Debug, Default)]
pub(super) struct Formats {
    /// The highest version that each connected node can read.
    readable: BTreeMap<NodeId, FormatVersion>,
    /// The version in force; absent until a learner says it.
    in_force: Option<FormatVersion>,
    /// The version that this leader has proposed since it was elected.
    proposed: FormatVersion,
    /// Whether this leader has proposed its term.
    has_term: bool,
}

impl Formats {
    pub(super) const fn in_force(&self) -> Option<FormatVersion> {
        self.in_force
    }

    pub(super) fn readable_by(&self, node: NodeId) -> Option<FormatVersion> {
        self.readable.get(&node).copied()
    }

    pub(super) fn on_readable(&mut self, node: NodeId, format: FormatVersion) {
        self.readable.insert(node, format);
    }

    /// The node may come back with another binary.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.readable.remove(&node);
    }

    /// The proposer leads from now on. What it proposed as an earlier leader may not be chosen.
    pub(super) fn on_elected(&mut self) {
        self.proposed = FormatVersion::default();
        self.has_term = false;
    }
}

impl Proposer {
    /// A learner has said which version is in force. The first requests to the keys of a new
    /// cluster wait for the next one, so it is proposed at once.
    pub(super) fn on_format(&mut self, now: Instant, format: Option<FormatVersion>) {
        if format > self.formats.in_force {
            self.formats.in_force = format;
            self.raise_format();
            self.begin_term(now);
        }
    }

    /// A leader proposes its term as soon as it knows that the log counts terms. Returns whether
    /// it has done so now.
    pub(super) fn begin_term(&mut self, now: Instant) -> bool {
        if self.formats.has_term || self.formats.in_force < Some(FormatVersion::TERMS) {
            return false;
        }
        let clock_ms = self.config.clock_ms(now);
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return false;
        };
        let epoch = membership.epoch();
        // The first term is that of the leader that has put the format in force.
        let has_first = self.formats.proposed >= FormatVersion::TERMS
            && Term::first_slot_after_restore(epoch).is_none();
        let is_silent = planted(Bug::KeepTerm) || planted(Bug::LeadInSilence);
        if has_first || leading.is_draining() || leading.is_closed() || is_silent {
            return false;
        }
        leading.propose_alone(Term::batch(self.config.me.node(), epoch, clock_ms));
        self.formats.has_term = true;
        true
    }

    /// Whether new batches get the leader's time. Until a learner names the version in force, it is
    /// enough that all nodes can read the time. Older programs would only ignore it.
    pub(super) fn stamps(&self) -> bool {
        let known = self.formats.in_force.or_else(|| self.readable_with(FormatVersion::FIRST));
        known.unwrap_or_default().max(self.formats.proposed) >= FormatVersion::EVENTS
    }

    /// Whether requests to the keys may be proposed.
    pub(super) fn reads_keys(&self) -> bool {
        self.formats.in_force >= Some(FormatVersion::KEYS)
    }

    /// Whether `version` may be in force in a moment. Callers get the refusal as an error, so a
    /// leader gives it only when it knows the version in force, and cannot raise it.
    pub(super) fn reads_soon(&self, now: Instant, version: FormatVersion) -> bool {
        if self.formats.in_force >= Some(version) {
            return false;
        }
        let is_readable = |absent| self.readable_with(absent) >= Some(version);
        if planted(Bug::RefuseUnknownFormat) {
            return is_readable(FormatVersion::FIRST);
        }
        let Phase::Leading(leading) = &self.phase else { return true };
        let expects_links = now.since(leading.elected_at) < LINKS_TIMEOUT;
        // A learner that is behind reports an earlier version than the one in force.
        !leading.are_earlier_slots_delivered()
            || self.formats.proposed >= version
            || is_readable(if expects_links { FormatVersion::NEWEST } else { FormatVersion::FIRST })
    }

    /// Queues or refuses the requests that have waited for their format version, unless it is still
    /// about to come.
    pub(super) fn admit_early(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.early.is_empty()
            || self.reads_soon(now, FormatVersion::KEYS) && self.refuses_commands(now).is_none()
        {
            return;
        }
        while let Some((source, command)) = self.early.pop() {
            self.on_submit(now, source, vec![command], out);
        }
    }

    /// A leader proposes the highest version that all voting members, proposers and learners can
    /// read. Nodes send each other nothing that the receiver cannot read, so an older program that
    /// comes back later waits; it does not misread anything.
    pub(super) fn raise_format(&mut self) {
        let Some(version) = self.next_format() else { return };
        let Phase::Leading(leading) = &mut self.phase else { return };
        if leading.is_draining() || leading.is_closed() || self.formats.proposed >= version {
            return;
        }
        self.formats.proposed = version;
        let command = Command {
            id: CommandId {
                session: SessionId::by_hand(u128::from(version.get())),
                sequence: Sequence(0),
            },
            lowest_open: Sequence(0),
            origin: self.config.me.node(),
            operation: Operation::RaiseFormat { version },
        };
        leading.propose_alone(Batch::of(&[command]));
    }

    /// The version to put in force, if it is higher than today's.
    pub(super) fn next_format(&self) -> Option<FormatVersion> {
        let in_force = self.formats.in_force?;
        self.readable_with(FormatVersion::FIRST).filter(|version| *version > in_force)
    }

    /// The highest version that all voting members, proposers and learners can read, if the
    /// configuration allows it. A node without a link counts as one that reads `absent`.
    fn readable_with(&self, absent: FormatVersion) -> Option<FormatVersion> {
        let epoch = self.membership.as_ref()?.epoch();
        let acceptors = epoch.acceptors.keys().map(|id| id.node());
        let learners = epoch.learners.union(&self.peers.learners).map(|id| id.node());
        let proposers = self.peers.proposers.iter().map(|id| id.node());
        let learners = learners.filter(|_| !planted(Bug::RaiseFormatTooEarly));
        let others =
            acceptors.chain(learners).chain(proposers).filter(|&id| id != self.config.me.node());
        let others =
            others.filter(|&id| self.counts(id) || epoch.learners.contains(&LearnerId(id)));
        let readable = |id| self.formats.readable_by(id).unwrap_or(absent);
        Some(others.map(readable).min()?.min(self.config.settings.format_max))
    }
}
