//! Keeps the log's record of the configuration file, and carries out what
//! [`edits`](crate::paxos::edits) plans.

use super::{ChangeMembers, ChangeRefusal, Members, Phase, Proposer};
use crate::paxos::edits::{FilePlan, KnownFile};
use crate::types::{
    Batch, Bug, Command, CommandId, FileRecord, FormatVersion, Instant, Listing, Operation, Role,
    Sequence, SessionId, Slot, planted,
};

/// From this number the session of these commands is made. No format version has it.
const SESSION: u128 = 0x6669_6c65 << 96;

/// The file of this proposer, and the one in the log.
#[derive(Debug, Default)]
pub(super) struct Files {
    listed: Option<Listing>,
    /// The file at the start, and whether it had other proposers than `listed`.
    first: Option<(Listing, bool)>,
    /// The highest slot that a learner has reported, and the last record there.
    reported: (Slot, Option<FileRecord>),
    /// No later slot has a record, as long as this proposer leads.
    last_possible: Slot,
    /// Whether this leader has proposed the first record of its cluster.
    has_proposed_first: bool,
}

impl Files {
    /// The proposer leads from now on. Earlier leaders have had nothing chosen after `last`.
    pub(super) fn on_elected(&mut self, last: Slot) {
        (self.last_possible, self.has_proposed_first) = (last, false);
    }

    /// A learner has said which record is the last one through `slot`.
    pub(super) fn on_report(&mut self, slot: Slot, record: Option<FileRecord>) {
        if slot >= self.reported.0 {
            self.reported = (slot, record);
        }
    }

    fn is_current(&self) -> bool {
        self.reported.0 >= self.last_possible
    }
}

impl Proposer {
    /// The configuration file lists these nodes, at the start or after an edit.
    pub fn set_file(&mut self, listed: Listing) {
        self.files.listed = Some(listed);
        let (first, differs) = self.files.first.get_or_insert((listed, false));
        *differs = first.with_role(Role::Proposer) != listed.with_role(Role::Proposer);
    }

    /// This proposer's file and the recorded one. Absent until it knows the epoch, and once a
    /// table of machines has replaced the record.
    #[must_use]
    pub fn file(&self) -> Option<KnownFile> {
        let has_table = self.formed()?.machines.is_some();
        let founded = self.epoch().filter(|_| !has_table)?.founded;
        let record = self.files.reported.1.filter(|record| record.founded == founded);
        let first = self.files.first.and_then(|(first, differs)| differs.then_some(first));
        Some(KnownFile { me: self.config.me.node(), listed: self.files.listed?, record, first })
    }

    /// Begins to carry out `plan`. If it changes members, the seal records the file. Otherwise a
    /// slot of its own does, and the epoch goes on.
    ///
    /// # Errors
    /// When this proposer cannot begin it now.
    pub fn follow_file(&mut self, now: Instant, plan: &FilePlan) -> Result<(), ChangeRefusal> {
        let (Phase::Leading(leading), Some(present)) = (&self.phase, self.formed()) else {
            return Err(ChangeRefusal::NotLeader);
        };
        if plan.epoch != present.number() {
            return Err(ChangeRefusal::OtherEpoch(present.number()));
        }
        if !plan.is_ready() || !self.files.is_current() || self.file() != Some(plan.basis) {
            return Err(ChangeRefusal::Busy);
        }
        if plan.edit.next == Members::of(present) {
            let is_free = leading.change.is_none();
            let is_proposed = is_free && plan.record.is_some_and(|it| self.propose_record(it));
            return if is_proposed { Ok(()) } else { Err(ChangeRefusal::Busy) };
        }
        let (epoch, members) = (plan.epoch, plan.edit.next.clone());
        self.change(now, ChangeMembers { epoch, members, renewed: [].into() })?;
        if let Phase::Leading(leading) = &mut self.phase
            && let Some(change) = &mut leading.change
        {
            change.set_file(plan.record.filter(|_| !planted(Bug::SealWithoutRecord)));
        }
        Ok(())
    }

    /// What the seal of a command for the members `next` records, if anything.
    pub(super) fn record_of_command(&self, next: &Members) -> Option<Listing> {
        let file = self.file().filter(|_| self.files.is_current())?;
        file.overruled(&Members::of(self.formed()?), next)
    }

    /// A leader records its file if the cluster has no record yet, and changes no member. It waits
    /// for no other proposer, so the record precedes the first write to the keys.
    pub(super) fn record_first_file(&mut self) {
        let Some(KnownFile { me, listed, record: None, .. }) = self.file() else { return };
        let is_due = self.formats.in_force() >= Some(FormatVersion::RECORDS)
            && (!self.files.has_proposed_first || self.files.is_current());
        // The file of a proposer that has joined by gossip may list only a part of the cluster.
        // So may a wrong file, whose proposers would then decide alone on all later edits.
        let acceptors = || self.formed().into_iter().flat_map(|epoch| epoch.acceptors.keys());
        let known = acceptors().filter(|it| listed.role_of(it.node()).is_some()).count();
        let is_whole =
            listed.role_of(me) == Some(Role::Proposer) && 2 * known > acceptors().count();
        if is_due && is_whole && self.propose_record(listed) {
            self.files.has_proposed_first = true;
        }
    }

    /// Proposes the next record in a slot of its own. Returns whether a slot could open.
    fn propose_record(&mut self, listing: Listing) -> bool {
        let (Phase::Leading(leading), Some(membership)) = (&mut self.phase, &self.membership)
        else {
            return false;
        };
        if leading.is_draining() || leading.is_closed() {
            return false;
        }
        let record = FileRecord::after(self.files.reported.1, membership.id().founded, listing);
        self.files.last_possible = leading.propose_alone(Batch::of(&[Command {
            id: CommandId { session: SessionId::by_hand(SESSION), sequence: Sequence(0) },
            lowest_open: Sequence(0),
            origin: self.config.me.node(),
            operation: Operation::RecordFile { record },
        }]));
        true
    }
}
