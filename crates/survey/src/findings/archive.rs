//! The finding about an archive that has fallen behind, for example because its archiver has died.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use paxosd_core::types::Role;

use super::{ClusterView, Kind, finding};
use crate::cluster::{Archived, Destination, Finding};

impl ClusterView<'_> {
    /// Returns the newest progress report that any learner has from an archiver, the process that
    /// continuously backs up the log.
    pub(crate) fn newest_archive_report(&self) -> Option<Archived> {
        self.nodes.iter().filter_map(|node| node.state()?.archive).min_by_key(|it| it.age_s)
    }

    /// Returns the newest report for each archive destination, newest first.
    pub(crate) fn newest_report_per_archive(&self) -> Vec<Destination> {
        let states = self.nodes.iter().filter_map(|node| node.state());
        let mut all: Vec<_> = states.flat_map(|state| &state.archives).collect();
        all.sort_by_key(|destination| {
            (destination.archived.age_s, Reverse(destination.archived.slot))
        });
        let mut named = BTreeSet::new();
        all.into_iter().filter(|destination| named.insert(&destination.url)).cloned().collect()
    }

    /// Reports an archive (continuous backup) that is older than the learners allow.
    pub(super) fn archive_late_finding(&self) -> Option<Finding> {
        let limits = self
            .with_role(Role::Learner)
            .filter_map(|learner| Some(learner.state()?.archive_max_age_s));
        let max_age_s = limits.max().filter(|limit| *limit > 0)?;
        let state = match self.newest_archive_report() {
            Some(archived) if archived.age_s <= max_age_s => return None,
            Some(archived) => archived.sentence(),
            None => "No archiver has reported a complete archive.".to_owned(),
        };
        let text = format!("{state} A restore would lose the newer writes.");
        let advice = "Start `paxosd archive run URL`. If it runs, its log says what fails. If you \
                      no longer need the archive, run `paxosd archive retire`.";
        Some(finding(Kind::ArchiveLate, &[], text, advice))
    }
}
