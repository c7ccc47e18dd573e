//! An archive that is older than `backup.max_age_s` allows.

use super::{Kind, Picture, finding};
use crate::survey::cluster::{Archived, Finding};
use crate::types::Role;

impl Picture<'_> {
    /// The newest report that any learner has.
    pub(in crate::survey) fn archived(&self) -> Option<Archived> {
        self.nodes.iter().filter_map(|seen| seen.state()?.archive).min_by_key(|it| it.age_s)
    }

    pub(super) fn archive_late(&self) -> Option<Finding> {
        let limits =
            self.with_role(Role::Learner).filter_map(|it| Some(it.state()?.archive_max_age_s));
        let max_age_s = limits.max().filter(|limit| *limit > 0)?;
        let state = match self.archived() {
            Some(archived) if archived.age_s <= max_age_s => return None,
            Some(archived) => archived.sentence(),
            None => "No archiver has reported a complete archive.".to_owned(),
        };
        let text = format!("{state} A restore would lose the newer writes.");
        let advice = "Start `paxosd archive run URL`. If it runs, its log says what fails.";
        Some(finding(Kind::ArchiveLate, &[], text, advice))
    }
}
