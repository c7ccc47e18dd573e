//! Keeps a configuration file from removing a running voter that a call has added.
//!
//! Files may lag behind calls. So a file that lacks such a machine may simply be older than that
//! machine, for example because somebody has undone an unrelated setting. The removal could not be
//! undone, because the number of a machine that a call has added is never used again.
//!
//! Each machine therefore judges its own edit. It *holds* the removal if the deleted machine was
//! running when this machine last knew of it, and stores that fact until the edit is applied or
//! withdrawn. The edit then waits for an operator. If the deleted machine was seen to go down and
//! stays absent, the edit applies like any other. Links and clocks only choose between these two
//! cases; the seal makes the change itself safe.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::Observation;
use crate::paxos::machines::{FileEdit, LocalMemberTable};
use crate::types::Instant;
use crate::types::machines::{Entry, Machine};
use crate::types::planted::{Bug, planted};

/// How long a machine that was running must be absent before a file may remove it. A restart takes
/// less time.
const ABSENCE_MIN: Duration = Duration::from_secs(5);

/// How long a machine must be absent if this process has never had a link to it. This is longer
/// than [`ABSENCE_MIN`], because the whole cluster may be starting, one machine after the other.
const ABSENCE_SINCE_START_MIN: Duration = Duration::from_secs(20);

/// A report names at most this many held machines, so that it fits into one gossip value.
const REPORTED_MACHINES_MAX: usize = 11;

/// Remembers which machines have been absent for long enough that a file may remove them.
#[derive(Debug, Default)]
pub(super) struct Absences {
    /// The machines that a call has added, by number.
    machines: BTreeMap<u64, Presence>,
}

/// What this process has seen of another machine.
#[derive(Debug, Clone, Copy)]
struct Presence {
    /// Whether this process has ever had a link to the machine.
    was_linked: bool,
    /// From when the machine counts as down, unless it shows a sign of life before.
    down_from: Instant,
}

/// What a machine says about its own edit of the table of machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stance {
    /// The edit may be applied once a majority has it.
    Confirms,
    /// The edit removes these machines, and it is not known yet whether they run.
    Watches(BTreeSet<u64>),
    /// The edit removes these machines, which were running. Only an operator may apply it.
    Holds(BTreeSet<u64>),
}

/// A machine's report by gossip: its epoch and the digest of its edit, and then its stance.
///
/// A report that confirms has nothing after the digest. Released binaries compare whole reports, so
/// they count no other stance as a confirmation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EditReport<'a> {
    /// The epoch and the digest, as [`LocalMemberTable::report`] returns them.
    pub(super) edit: &'a str,
    pub(super) stance: Stance,
}

impl Absences {
    /// Records which machines show any sign of life. Returns the numbers of those that are known to
    /// be down, which the local member table must store.
    pub(super) fn update(
        &mut self,
        now: Instant,
        table: &LocalMemberTable,
        observed: &Observation,
    ) -> BTreeSet<u64> {
        let earlier = std::mem::take(&mut self.machines);
        let mut known_down = BTreeSet::new();
        let entries = table.table().entries.iter().filter(|entry| entry.id.is_from_call());
        for machine in entries.map(|entry| &entry.machine) {
            let unseen = Presence { was_linked: false, down_from: now + ABSENCE_SINCE_START_MIN };
            let mut presence = earlier.get(&machine.number).copied().unwrap_or(unseen);
            if is_linked(machine, observed) {
                presence = Presence { was_linked: true, down_from: now + ABSENCE_MIN };
            } else if machine.nodes.iter().any(|node| observed.alive.contains(node)) {
                // Gossip alone only delays the decision, because it reports a death late.
                presence.down_from = presence.down_from.max(now + ABSENCE_MIN);
            }
            let is_still_down =
                !presence.was_linked && table.known_down().contains(&machine.number);
            if machine.votes_in(table.epoch()) && (now >= presence.down_from || is_still_down) {
                known_down.insert(machine.number);
            }
            self.machines.insert(machine.number, presence);
        }
        known_down
    }

    /// Returns this machine's stance on `edit`. `reports` are those of the machines that have the
    /// same edit. If any of them holds a removal, this machine does too.
    pub(super) fn stance(
        &self,
        now: Instant,
        table: &LocalMemberTable,
        edit: &FileEdit,
        observed: &Observation,
        reports: &[EditReport<'_>],
    ) -> Stance {
        let was_held = |machine: &Machine| {
            let is_reported =
                |report: &EditReport<'_>| report.stance.held().contains(&machine.number);
            (table.held_removals().contains(&machine.number) || reports.iter().any(is_reported))
                && !planted(Bug::ForgetHeldRemoval)
        };
        let mut protected = deleted_voters(table, edit);
        // A machine that is added to the file later does not release a hold, because the file may
        // still be the old one.
        let is_replacement = is_replacement(table, edit, protected.len());
        protected.retain(|Entry { id, machine, .. }| {
            let stays_held = was_held(machine) && !planted(Bug::AdditionReleasesHold);
            id.is_from_call()
                && (!is_replacement || stays_held)
                && !planted(Bug::FileEvictsCalledVoter)
        });
        let presence = |machine: &Machine| self.machines.get(&machine.number);
        // If the whole cluster restarts with an old file, the deleted machine may come back much
        // later, or fail to start. So its absence proves nothing unless it was down before.
        let ran_before_start = |machine: &Machine| {
            presence(machine).is_none_or(|presence| !presence.was_linked)
                && !table.known_down().contains(&machine.number)
                && !planted(Bug::TrustAbsenceAfterStart)
        };
        let is_held = |machine: &Machine| {
            is_linked(machine, observed) || was_held(machine) || ran_before_start(machine)
        };
        let may_be_running = |machine: &Machine| {
            presence(machine).is_none_or(|presence| now < presence.down_from)
                && !planted(Bug::TrustBriefAbsence)
        };
        let numbers = |is_wanted: &dyn Fn(&Machine) -> bool| -> BTreeSet<u64> {
            let wanted = protected.iter().filter(|entry| is_wanted(&entry.machine));
            wanted.map(|entry| entry.machine.number).collect()
        };
        let held = numbers(&is_held);
        if !held.is_empty() {
            return Stance::Holds(held);
        }
        let watched = numbers(&may_be_running);
        if watched.is_empty() { Stance::Confirms } else { Stance::Watches(watched) }
    }
}

impl Stance {
    /// Returns the numbers of the machines whose removal is held.
    pub(super) const fn held(&self) -> &BTreeSet<u64> {
        static NONE: BTreeSet<u64> = BTreeSet::new();
        match self {
            Self::Holds(numbers) => numbers,
            Self::Confirms | Self::Watches(_) => &NONE,
        }
    }
}

impl<'a> EditReport<'a> {
    /// Parses a report. A stance of a later version counts as one that does not confirm.
    pub(super) fn parse(report: &'a str) -> Self {
        let Some((end, _)) = report.match_indices(' ').nth(1) else {
            return Self { edit: report, stance: Stance::Confirms };
        };
        let (edit, rest) = report.split_at(end);
        let mut words = rest.split_whitespace();
        let is_held = words.next() == Some("holds");
        let numbers = words.filter_map(|word| word.parse().ok()).collect();
        Self {
            edit,
            stance: if is_held { Stance::Holds(numbers) } else { Stance::Watches(numbers) },
        }
    }
}

impl fmt::Display for EditReport<'_> {
    /// Writes the report, for example `3 83b1c20f5a6d7e94 holds 4 5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, numbers) = match &self.stance {
            Stance::Confirms => return f.write_str(self.edit),
            Stance::Watches(numbers) => ("watches", numbers),
            Stance::Holds(numbers) => ("holds", numbers),
        };
        write!(f, "{} {word}", self.edit)?;
        numbers.iter().take(REPORTED_MACHINES_MAX).try_for_each(|number| write!(f, " {number}"))
    }
}

/// Returns the voting machines that `edit` deletes.
fn deleted_voters<'t>(table: &'t LocalMemberTable, edit: &FileEdit) -> Vec<&'t Entry> {
    let entries = table.table().entries.iter();
    let deleted = entries.filter(|entry| edit.get(&entry.machine.number) == Some(&None));
    deleted.filter(|entry| entry.machine.votes_in(table.epoch())).collect()
}

/// Returns whether `edit` replaces the `deleted_count` voters that it deletes. A file does not say
/// which new line replaces which machine, so the edit must add at least as many machines.
fn is_replacement(table: &LocalMemberTable, edit: &FileEdit, deleted_count: usize) -> bool {
    let added =
        edit.values().flatten().filter(|line| table.table().numbered(line.number).is_none());
    added.count() >= deleted_count && !planted(Bug::HoldReplacement)
}

fn is_linked(machine: &Machine, observed: &Observation) -> bool {
    machine.nodes.iter().any(|node| observed.linked.contains(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EDIT: &str = "18446744073709551615 83b1c20f5a6d7e94";

    #[test]
    fn a_report_reads_back_and_only_a_confirmation_equals_that_of_a_released_binary() {
        for stance in [Stance::Confirms, Stance::Watches([4].into()), Stance::Holds([4, 5].into())]
        {
            let report = EditReport { edit: EDIT, stance };
            let text = report.to_string();
            assert_eq!(EditReport::parse(&text), report);
            assert_eq!(text == EDIT, report.stance == Stance::Confirms);
        }
    }

    #[test]
    fn the_longest_report_fits_into_gossip() {
        let stance = Stance::Holds((999_900..=999_999).collect());
        let text = EditReport { edit: EDIT, stance }.to_string();
        assert!(text.len() <= 128, "{text}");
    }

    #[test]
    fn an_unknown_stance_confirms_nothing() {
        let text = format!("{EDIT} later");
        assert_eq!(EditReport::parse(&text).stance, Stance::Watches([].into()));
    }
}
