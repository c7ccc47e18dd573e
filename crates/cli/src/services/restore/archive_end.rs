//! Reads what an archive knows about the time after the moment that is restored.

use std::io;

use paxosd_config::Env;
use paxosd_core::backup::archive::{Catalog, Head, Target};
use paxosd_core::backup::{Facts, Users};
use paxosd_core::types::{Epoch, Slot};

use crate::args::MomentArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::printable;
use crate::output::progress::with_progress;
use crate::services::archive::bucket::Archive;
use crate::services::archive::read_catalog;

/// The newest states in an archive.
pub(super) struct ArchiveEnd {
    archive: Archive,
    catalog: Catalog,
    /// The highest index in the archive, the last state of the restored cluster, and that of the
    /// newest cluster that has replaced it.
    pub(super) facts: Vec<Facts>,
    /// The last members of the restored cluster, if the restore ends before them.
    pub(super) epoch: Option<Epoch>,
    /// The clusters whose last state matters, but cannot be rebuilt, or is not the only one.
    uncertain_clusters: Vec<u64>,
}

impl ArchiveEnd {
    /// Rebuilds the states in the archive at `url` that are later than `moment`. If `moment` names
    /// no single cluster, the result has none, and the replay for the restore reports the mistake.
    pub(super) fn read(url: &str, moment: &MomentArgs, env: &Env) -> Result<Self, Failure> {
        let archive = Archive::open(url, &moment.access, false, env)?;
        let catalog = read_catalog(&archive)?;
        let facts = vec![Facts { index: catalog.highest_index(), ..Facts::default() }];
        let mut end = Self { archive, catalog, facts, epoch: None, uncertain_clusters: Vec::new() };
        let prefix = moment.cluster.as_deref().unwrap_or_default();
        let mut named = end.catalog.clusters();
        named.retain(|cluster| format!("{cluster:016x}").starts_with(prefix));
        let Some(&own) = named.first().filter(|_| named.len() == 1) else { return Ok(end) };
        if moment.target() != Target::Newest || moment.history.is_some() {
            end.epoch = end.replay_to_end(own);
        }
        if let Some(successor) = end.newest_successor_of(own) {
            end.replay_to_end(successor);
        }
        Ok(end)
    }

    /// Fails if a last state could not be rebuilt, although the archive shows that users have lost
    /// something after `slot` of the cluster with `epoch`.
    pub(super) fn check_users_are_known(
        &mut self,
        epoch: &Epoch,
        slot: Slot,
        users: Users,
    ) -> Result<(), Failure> {
        for &cluster in &self.uncertain_clusters {
            let is_own = cluster == epoch.id().founded.0;
            let after = if is_own { slot } else { Slot::ZERO };
            let later = with_progress(
                "finding later changes of members and users",
                Some(&self.archive.bytes_transferred),
                || self.catalog.changes_after(&self.archive, cluster, after),
            );
            if is_own {
                self.epoch = later.epoch;
            }
            if users == Users::Newest && !later.users.is_empty() {
                let names = Vec::from_iter(later.users).join(", ");
                let names = printable(&names);
                let message = format!(
                    "the archive has later changes of these users or roles, but no single intact \
                     end from which to take them: {names}"
                );
                return Err(Failure::new(Exit::Refused, message).hint(
                    "add --users-as-saved, and repeat these changes before you let callers in",
                ));
            }
        }
        Ok(())
    }

    /// Records the facts about the last state of `cluster`, and returns its epoch.
    fn replay_to_end(&mut self, cluster: u64) -> Option<Epoch> {
        let replayed = with_progress(
            "reading the end of the archive",
            Some(&self.archive.bytes_transferred),
            || {
                let wanted = (Some(cluster), Target::Newest);
                self.catalog.extract(&self.archive, wanted, || Ok(io::sink()))
            },
        );
        let Ok(extract) = replayed else {
            self.uncertain_clusters.push(cluster);
            return None;
        };
        self.facts.push(Facts::of(&extract.log));
        Some(extract.epoch)
    }

    /// Returns the last of the clusters that have taken over this archive from `cluster`. Such a
    /// cluster has begun after `cluster` had ended, and has no lower revision. A cluster that only
    /// shares the archive runs at the same time.
    fn newest_successor_of(&self, cluster: u64) -> Option<u64> {
        let heads = |cluster: u64| {
            let spans = self.catalog.spans.iter().filter(move |span| span.chain.cluster == cluster);
            spans.flat_map(|span| span.first.iter().chain(&span.last))
        };
        let last = heads(cluster).max_by_key(|head| head.at_ms)?;
        let is_later = |head: &Head| head.at_ms >= last.at_ms && head.revision >= last.revision;
        let has_same_name = |head: &Head| head.name == last.name && head.revision > last.revision;
        let mut others = self.catalog.clusters();
        others.retain(|other| {
            *other != cluster && (heads(*other).all(is_later) || heads(*other).any(has_same_name))
        });
        others.into_iter().max_by_key(|other| heads(*other).map(|head| head.revision).max())
    }
}
