//! An archive that is older than `backup.max_age_s` allows, or whose archiver has stopped.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use paxosd_core::types::Role;

use super::{ClusterView, Kind, finding};
use crate::cluster::{Archived, Destination, Finding, Severity};

/// Without `backup.max_age_s`, an older archive is worth a note.
const NOTED_AFTER_S: u64 = 600;

impl ClusterView<'_> {
    /// The newest report that any learner has.
    pub(crate) fn archived(&self) -> Option<Archived> {
        self.nodes.iter().filter_map(|seen| seen.state()?.archive).min_by_key(|it| it.age_s)
    }

    /// The same for each place, the newest first.
    pub(crate) fn destinations(&self) -> Vec<Destination> {
        let states = self.nodes.iter().filter_map(|seen| seen.state());
        let mut all: Vec<_> = states.flat_map(|state| &state.archives).collect();
        all.sort_by_key(|it| (it.archived.age_s, Reverse(it.archived.slot)));
        let mut named = BTreeSet::new();
        all.into_iter().filter(|it| named.insert(&it.url)).cloned().collect()
    }

    pub(super) fn archive_late(&self) -> Option<Finding> {
        let limits =
            self.with_role(Role::Learner).filter_map(|it| Some(it.state()?.archive_max_age_s));
        let Some(max_age_s) = limits.max().filter(|limit| *limit > 0) else {
            return self.archiver_stopped();
        };
        let state = match self.archived() {
            Some(archived) if archived.age_s <= max_age_s => return None,
            Some(archived) => archived.sentence(),
            None => "No archiver has reported a complete archive.".to_owned(),
        };
        let text = format!("{state} A restore would lose the newer writes.");
        let advice = "Start `paxosd archive run URL`. If it runs, its log says what fails.";
        Some(finding(Kind::ArchiveLate, &[], text, advice))
    }

    fn archiver_stopped(&self) -> Option<Finding> {
        let slot =
            self.with_role(Role::Learner).filter_map(|it| it.state()?.delivered_slot).max()?;
        let archived = self.archived().filter(|it| it.age_s > NOTED_AFTER_S && it.slot < slot)?;
        let text = format!("{} A restore would lose the newer writes.", archived.sentence());
        let advice = "Start `paxosd archive run URL`. If you no longer need the archive, run \
                      `paxosd archive retire`.";
        Some(Finding { severity: Severity::Info, ..finding(Kind::ArchiveLate, &[], text, advice) })
    }
}
