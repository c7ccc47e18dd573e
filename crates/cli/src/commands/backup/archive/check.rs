//! `paxosd archive check`: replays an archive, and compares its end with the cluster.

use std::io;
use std::path::Path;

use paxosd_config::Env;
use paxosd_core::backup::archive::{Target, is_drill};
use paxosd_core::types::Role;
use paxosd_survey::cluster::Finding;
use paxosd_survey::{Cluster, Kind};

use crate::args::MomentArgs;
use crate::connect::nodes::reports::ReportResponses;
use crate::connect::nodes::{NodeListSource, Nodes};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, printable};
use crate::services::archive::bucket::Archive;
use crate::services::archive::replay;

/// An archiver is assumed to have stopped if its last report is this many seconds older than the
/// newest report of any archiver.
const ARCHIVER_PRESUMED_STOPPED_AFTER_S: u64 = 60;

/// The advice to start a new chain, which is a full backup followed by incremental backups.
const NEW_CHAIN_HINT: &str = "restart the archiver, so that it begins a new chain";

/// Replays the archive at `url` up to `moment`. If `moment` is the end of the archive, also checks
/// that the archive is as recent as the running cluster expects.
pub(super) fn check_archive(
    url: &str,
    moment: &MomentArgs,
    urls: &[Endpoint],
    config: Option<&Path>,
    env: &Env,
) -> Result<(), Failure> {
    let archive = Archive::open(url, &moment.access, false, env)?;
    // Query the cluster before the replay. The archive keeps growing, so the reverse order could
    // make an intact archive look as if it had lost its end.
    let is_end = moment.target() == Target::Newest && moment.history.is_none();
    let cluster = is_end.then(|| archive.runtime.block_on(fetch_cluster_report(urls, config, env)));
    let running = cluster.as_ref().and_then(|result| result.as_ref().ok());
    let extract = replay(&archive, (moment, running.and_then(cluster_id)), || Ok(io::sink()))?;
    if extract.avoided.is_some() {
        let message = "that moment can be restored, but the archive is damaged";
        return Err(Failure::new(Exit::Error, message).hint(NEW_CHAIN_HINT));
    }
    let id = extract.epoch.id().founded.0;
    let end = extract.log.slot().get();
    if let Some(cluster) = running.filter(|cluster| cluster_id(cluster) == Some(id)) {
        check_archiver_not_late(cluster, end)?;
    } else if let Some(other) =
        running.filter(|cluster| may_be_restored_from(cluster, &extract.epoch.cluster))
        && moment.cluster.is_none()
    {
        check_archiver_not_late(other, 0)?;
    }
    match cluster.map(|result| last_archived_slot(&result?, id, &archive.url)) {
        Some(Ok((slot, place))) if slot > end => {
            let message = format!(
                "the archive ends at slot {end}, but the cluster remembers slot {slot} in {place}"
            );
            return Err(Failure::new(Exit::Error, message)
                .hint(format!("it has lost objects, or is out of date; {NEW_CHAIN_HINT}")));
        }
        Some(Err(why)) => {
            output::print_to_stderr(&format!(
                "warning: could not compare its end with the cluster: {why}"
            ));
        }
        Some(Ok(_)) | None => {}
    }
    output::print_line("It can be restored.")
}

/// Returns whether `cluster` may have been restored from the cluster named `archived`. If so,
/// `cluster` should be writing to the archive now.
///
/// The two names need not match, because a recovery renames the cluster. A cluster that is started
/// with etcd's flags also gets a new name if its members differ.
fn may_be_restored_from(cluster: &Cluster, archived: &str) -> bool {
    cluster.cluster == archived || cluster.archives.is_empty() && !is_drill(&cluster.cluster)
}

/// Fails if the cluster reports that its archiver is late. An archiver that has not reported yet
/// counts as late only if a learner has slots after `end`, the last slot in the archive.
fn check_archiver_not_late(cluster: &Cluster, end: u64) -> Result<(), Failure> {
    let has_more =
        cluster.nodes.iter().any(|node| node.role == Role::Learner && node.slot > Some(end));
    let late = cluster.findings.iter().find(|finding| finding.kind == Kind::ArchiveLate.word());
    match late.filter(|_| has_more || cluster.archive.is_some()) {
        Some(Finding { text, advice, .. }) => {
            Err(Failure::new(Exit::Error, printable(text)).hint(printable(advice)))
        }
        None => Ok(()),
    }
}

/// Returns the id that the cluster got when it was founded.
fn cluster_id(cluster: &Cluster) -> Option<u64> {
    u64::from_str_radix(cluster.epoch.as_deref()?, 16).ok()
}

/// Fetches the cluster's report about itself. The error says why none is available.
async fn fetch_cluster_report(
    urls: &[Endpoint],
    config: Option<&Path>,
    env: &Env,
) -> Result<Cluster, String> {
    let nodes = Nodes::find(urls, config, env).await.map_err(|failure| failure.message)?;
    if let NodeListSource::Report(report) = nodes.source {
        return Ok(*report);
    }
    let endpoints = nodes.all.into_iter().map(|node| node.api).collect();
    let mut responses = ReportResponses::collect(&nodes.client, endpoints, |it| it.can_write).await;
    let why = responses.refusal.map_or_else(|| "no node answers".to_owned(), |it| it.message);
    responses.reports.pop().map(|(_, report)| report).ok_or(why)
}

/// Returns the last archived slot that archivers have reported to the cluster `id`, and the name of
/// the archive with that slot. Prefers the archive at `url`, unless its archiver has stopped.
fn last_archived_slot(cluster: &Cluster, id: u64, url: &str) -> Result<(u64, String), String> {
    if cluster_id(cluster) != Some(id) {
        return Err("the nodes that answer belong to another cluster".to_owned());
    }
    let newest = cluster.archives.first();
    let own = cluster.archives.iter().find(|archive| archive.url == url);
    let age_max_s =
        newest.map_or(0, |archive| archive.archived.age_s + ARCHIVER_PRESUMED_STOPPED_AFTER_S);
    let named = own.filter(|archive| archive.archived.age_s <= age_max_s).or(newest);
    let named = named.map(|archive| (archive.archived.slot, printable(&archive.url).to_string()));
    let unnamed = cluster.archive.map(|archive| (archive.slot, "an archive".to_owned()));
    named.or(unnamed).ok_or_else(|| "no archiver has reported to it".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_archive_is_compared_with_another_one_when_its_own_archiver_has_stopped() {
        for (age_s, slot) in [(20, 5), (200, 9)] {
            let other = json!({ "url": "/other", "age_s": 1, "slot": 9 });
            let own = json!({ "url": "/own", "age_s": age_s, "slot": 5 });
            let cluster = serde_json::from_value(json!({ "epoch": "a", "archives": [other, own] }));
            assert_eq!(last_archived_slot(&cluster.unwrap(), 10, "/own").unwrap().0, slot);
        }
    }
}
