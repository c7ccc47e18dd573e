//! The learner's part in the repair of logs: it fetches lost values from the other learners by
//! their indices, reports a damaged snapshot to its sender, and pauses while its disk is full.

use std::collections::{BTreeMap, BTreeSet};

use super::{Accepted, Arrived, Effect, Learner, Outbound, ToLearner};
use crate::paxos::log_file::{Condition, StoredEntry, Supply};
use crate::paxos::message::Repair;
use crate::paxos::scrub::FileId;
use crate::paxos::standby::Rereads;
use crate::types::{Bug, Index, Instant, LearnerId, planted};

/// So many bytes of fetched values go into one volume.
const GATHERED_BYTES_MAX: usize = 16 << 20;

/// After a damaged snapshot, its sender is passed over for so many repeated questions. It needs
/// that time to write a new one.
const SHUNNED_RESENDS: u32 = 10;

/// The wait for values, or for the log to store them, is at most so many times the configured one.
const WAIT_FACTOR_MAX: u32 = 8;

/// The most duties that wait. A host that never takes them must not run out of memory.
const DUTIES_MAX: usize = 256;

/// What the host must do so that damage gets repaired.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "repair action")]
pub enum Duty {
    /// Read the values from the first index through the second, and send them to this learner in a
    /// [`Repair::Values`].
    SendValues(LearnerId, Index, Index),
    /// Pass this on to the log.
    Supply(Supply),
    /// Check the memory and all files now: another learner has got damaged bytes, or differs.
    Scrub,
    /// A majority has another state. Keep the files for the operator, and start with none.
    BeginAgain,
}

/// What the log lacks, and the search for it.
#[derive(Debug, Default)]
pub(super) struct RepairState {
    condition: Condition,
    duties: Vec<Duty>,
    /// Whether the host cannot keep more slots.
    is_paused: bool,
    has_told_caught_up: bool,
    /// Present while files are set aside, and the log lacks something.
    rereads: Option<Rereads>,
    /// The learner that was asked last, and for which indices.
    asked: Option<(LearnerId, Index, Index)>,
    ask_at: Instant,
    /// A message that begins to arrive until then may be the answer.
    expects_until: Instant,
    /// How many questions have got no answer in time. Each makes the next wait longer.
    unanswered: u32,
    /// Counts the questions, so that each learner is asked for each hole in turn.
    turn: usize,
    gathered: Vec<StoredEntry>,
    /// Through which index each learner has deleted its values.
    deleted: BTreeMap<LearnerId, Index>,
    /// The learners that have no value for a hole, with the first index of that hole.
    lacking: BTreeSet<(LearnerId, Index)>,
    /// Until when the snapshots of some learners are ignored.
    shunned: BTreeMap<LearnerId, Instant>,
}

impl RepairState {
    pub(super) const fn condition(&self) -> &Condition {
        &self.condition
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(super) fn ask_host(&mut self, duty: Duty) {
        self.duties.push(duty);
    }

    pub(super) fn shuns(&self, now: Instant, learner: LearnerId) -> bool {
        self.is_paused || self.shunned.get(&learner).is_some_and(|until| now < *until)
    }

    /// Whether `learner` may have values that this one has lost.
    pub(super) fn needs(&self, learner: LearnerId) -> bool {
        let Condition { damaged, holes, .. } = &self.condition;
        let mut firsts = holes.iter().map(|hole| *hole.start());
        // A damaged file becomes a hole only with its repair.
        let may_help = damaged.iter().any(|file| matches!(file, FileId::Log(_)))
            || firsts.any(|first| !self.lacking.contains(&(learner, first)));
        may_help && !planted(Bug::StoredWithHoles)
    }

    /// A message that `began` to arrive is not complete. If it may be the answer, waits `until`.
    pub(super) fn on_arriving(&mut self, began: Instant, until: Instant) {
        if self.asked.is_some()
            && began <= self.expects_until
            && !planted(Bug::AskValuesWhileArriving)
        {
            self.ask_at = self.ask_at.max(until);
        }
    }

    fn hand_over(&mut self) {
        if !self.gathered.is_empty() {
            self.duties.push(Duty::Supply(Supply::Values(std::mem::take(&mut self.gathered))));
        }
    }
}

impl Repair {
    pub(super) const fn to(self, learner: LearnerId) -> Effect {
        Effect::Send(Outbound::Learner(learner, ToLearner::Repair(self)))
    }
}

impl Learner {
    /// The state of the files has changed.
    pub fn on_condition(&mut self, condition: Condition) {
        let is_open = |first: &Index| condition.holes.iter().any(|hole| hole.start() == first);
        self.repairs.lacking.retain(|(_, first)| is_open(first));
        if self.repairs.asked.is_none() && self.repairs.condition.holes != condition.holes {
            self.repairs.ask_at = Instant::default();
        }
        self.repairs.condition = condition;
    }

    /// What the host must do for repairs. Call this after [`Learner::flush`].
    pub fn take_duties(&mut self) -> Vec<Duty> {
        std::mem::take(&mut self.repairs.duties)
    }

    /// Whether this learner certainly lacks the value at `index`. Only then may it answer a request
    /// for values with none, because such an answer allows its removal. A failed read is no proof.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_value(&self, index: Index) -> bool {
        let Condition { holes, needs_others, .. } = &self.repairs.condition;
        let is_kept = (self.deleted.1.next()..=self.delivered_index()).contains(&index);
        *needs_others && (!is_kept || holes.iter().any(|hole| hole.contains(&index)))
    }

    /// Takes no more slots while the disk is full, and too many wait for it.
    pub const fn pause(&mut self, is_paused: bool) {
        self.repairs.is_paused = is_paused;
    }

    /// Delivers slots that were found in the learner's own damaged files.
    pub fn on_salvaged(&mut self, now: Instant, entries: Vec<StoredEntry>, out: &mut Vec<Effect>) {
        let accepted = |StoredEntry { slot, ballot, batch, .. }| Accepted { slot, ballot, batch };
        if let Some(last) = entries.last().map(|entry| entry.slot) {
            self.on_entries(
                now,
                self.config.me,
                entries.into_iter().map(accepted).collect(),
                last,
                out,
            );
        }
    }

    /// The snapshot that has arrived is damaged. Tells its sender, and turns to other learners.
    pub fn refuse_arrived(&mut self, now: Instant, arrived: Arrived, out: &mut Vec<Effect>) {
        if !planted(Bug::RetrySameSender) {
            self.put_off_arrived(now, arrived);
            out.push(Repair::BadSnapshot.to(arrived.from));
        }
    }

    /// The snapshot that has arrived is of no use now. Asks for it again after a while.
    pub fn put_off_arrived(&mut self, now: Instant, Arrived { from, .. }: Arrived) {
        self.repairs.shunned.insert(from, now + self.config.settings.resend * SHUNNED_RESENDS);
    }

    /// How many slots after the delivered ones the learner keeps.
    pub(super) const fn window_slots(&self) -> u64 {
        if self.repairs.is_paused { 0 } else { self.config.settings.window_slots }
    }

    pub(super) fn on_repair(
        &mut self,
        now: Instant,
        from: LearnerId,
        repair: Repair,
        out: &mut Vec<Effect>,
    ) {
        self.repairs.duties.truncate(DUTIES_MAX);
        match repair {
            Repair::AskHash(slot) => self.audit.on_question(from, slot),
            Repair::Hash(slot, hash) => self.on_hash(from, slot, hash, out),
            Repair::FetchValues(..) if self.is_faulty() => {}
            Repair::FetchValues(first, last) => {
                self.repairs.duties.push(Duty::SendValues(from, first, last));
            }
            Repair::Values { from: first, deleted, entries } => {
                self.on_deleted_elsewhere(from, deleted);
                self.on_values(now, (from, first), entries, out);
            }
            Repair::BadSnapshot => {
                self.offers.withdraw(now, from);
                self.repairs.duties.push(Duty::Scrub);
            }
        }
    }

    pub(super) fn note_caught_up(&mut self) {
        if self.has_stored_catch_up()
            && !std::mem::replace(&mut self.repairs.has_told_caught_up, true)
        {
            self.repairs.duties.push(Duty::Supply(Supply::CaughtUp));
        }
    }

    /// Asks the next learner for the next hole, unless an answer may still come.
    pub(super) fn tick_repair(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.tick_rereads(now);
        if now < self.repairs.ask_at {
            return;
        }
        self.repairs.hand_over();
        let RepairState { condition: Condition { holes, needs_others, .. }, turn, .. } =
            &mut self.repairs;
        if holes.is_empty() || self.learners.is_empty() || !*needs_others {
            return;
        }
        *turn = turn.wrapping_add(1);
        let learner = self.learners.iter().nth(*turn % self.learners.len());
        let hole = holes.get(*turn / self.learners.len() % holes.len());
        if let (Some(&learner), Some(hole)) = (learner, hole.cloned()) {
            self.ask_values(now, (learner, *hole.start(), *hole.end()), out);
        }
    }

    /// Lets the log read its old files again, because their damage may have been a read error.
    fn tick_rereads(&mut self, now: Instant) {
        let is_stranded = self.is_stranded();
        let RepairState { condition, rereads, duties, .. } = &mut self.repairs;
        if !condition.has_aside || condition.holes.is_empty() && !is_stranded {
            *rereads = None;
        } else if rereads.get_or_insert_with(|| Rereads::after(now)).begins(now) {
            duties.push(Duty::Supply(Supply::Stuck));
        }
    }

    fn ask_values(
        &mut self,
        now: Instant,
        asked: (LearnerId, Index, Index),
        out: &mut Vec<Effect>,
    ) {
        let (learner, from, last) = asked;
        let repairs = &mut self.repairs;
        repairs.unanswered = (repairs.unanswered + 1).min(WAIT_FACTOR_MAX);
        let until = now + self.config.settings.resend * repairs.unanswered;
        (repairs.asked, repairs.ask_at, repairs.expects_until) = (Some(asked), until, until);
        out.push(Repair::FetchValues(from, last).to(learner));
    }

    fn on_values(
        &mut self,
        now: Instant,
        answered: (LearnerId, Index),
        entries: Vec<StoredEntry>,
        out: &mut Vec<Effect>,
    ) {
        let repairs = &mut self.repairs;
        let Some((_, reached)) = entries.last().and_then(StoredEntry::list_only) else {
            repairs.lacking.insert(answered);
            repairs.unanswered = 0;
            return;
        };
        repairs.lacking.remove(&answered);
        let Some((learner, _, last)) =
            repairs.asked.take_if(|(to, from, _)| (*to, *from) == answered)
        else {
            // A late answer is as good.
            return repairs.duties.push(Duty::Supply(Supply::Values(entries)));
        };
        repairs.unanswered = repairs.unanswered.saturating_sub(1);
        repairs.gathered.extend(entries);
        let bytes: usize = repairs.gathered.iter().map(|entry| entry.batch.len()).sum();
        if reached < last && bytes < GATHERED_BYTES_MAX {
            self.ask_values(now, (learner, reached.next(), last), out);
        } else {
            repairs.hand_over();
            // The hole stays until the log has stored them.
            repairs.ask_at = now + self.config.settings.resend * WAIT_FACTOR_MAX;
        }
    }

    fn on_deleted_elsewhere(&mut self, learner: LearnerId, index: Index) {
        let RepairState { deleted, duties, .. } = &mut self.repairs;
        deleted.insert(learner, index);
        let of_all = self.learners.iter().map(|it| deleted.get(it).copied()).min().flatten();
        duties.extend(
            of_all.filter(|it| *it > Index::ZERO).map(|it| Duty::Supply(Supply::Forgotten(it))),
        );
    }
}
