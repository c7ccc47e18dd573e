//! `paxosd archive check`: replays an archive, and compares its end with the cluster.

use std::io;
use std::path::Path;

use paxosd_config::Env;
use paxosd_core::backup::archive::{Target, is_drill};
use paxosd_core::types::Role;
use paxosd_survey::cluster::{Finding, Severity};
use paxosd_survey::{Cluster, Kind};

use crate::args::MomentArgs;
use crate::connect::nodes::reports::Answers;
use crate::connect::nodes::{FoundIn, Nodes};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, printable};
use crate::services::archive::bucket::Archive;
use crate::services::archive::replay;

/// An archiver that is so far behind another one has stopped.
const STOPPED_S: u64 = 60;

const NEW_CHAIN: &str = "restart the archiver, so that it begins a new chain";

pub(super) fn check(
    url: &str,
    moment: &MomentArgs,
    (urls, config): (&[Endpoint], Option<&Path>),
    env: &Env,
) -> Result<(), Failure> {
    let archive = Archive::open(url, &moment.access, false, env)?;
    // The cluster comes first: the archive grows meanwhile.
    let is_end = moment.target() == Target::Newest && moment.history.is_none();
    let cluster = is_end.then(|| archive.runtime.block_on(report(urls, config, env)));
    let running = cluster.as_ref().and_then(|it| it.as_ref().ok());
    let extract = replay(&archive, (moment, running.and_then(id_of)), || Ok(io::sink()))?;
    if extract.avoided.is_some() {
        let message = "that moment can be restored, but the archive is damaged";
        return Err(Failure::new(Exit::Error, message).hint(NEW_CHAIN));
    }
    let (id, end) = (extract.epoch.id().founded.0, extract.log.slot().get());
    if let Some(cluster) = running.filter(|it| id_of(it) == Some(id)) {
        check_age(cluster, end)?;
    } else if let Some(other) = running.filter(|it| may_be_successor(it, &extract.epoch.cluster))
        && moment.cluster.is_none()
    {
        check_age(other, 0)?;
    }
    match cluster.map(|it| remembered(&it?, id, &archive.url)) {
        Some(Ok((slot, place))) if slot > end => {
            let message = format!(
                "the archive ends at slot {end}, but the cluster remembers slot {slot} in {place}"
            );
            return Err(Failure::new(Exit::Error, message)
                .hint(format!("it has lost objects, or is out of date; {NEW_CHAIN}")));
        }
        Some(Err(why)) => {
            output::complain(&format!(
                "warning: could not compare its end with the cluster: {why}"
            ));
        }
        Some(Ok(_)) | None => {}
    }
    output::line("It can be restored.")
}

/// Whether `cluster` may be restored from the one that was `archived`, and needs the archive now.
/// A recovery gives it another name, and so do other members with etcd's flags.
fn may_be_successor(cluster: &Cluster, archived: &str) -> bool {
    cluster.cluster == archived || cluster.archives.is_empty() && !is_drill(&cluster.cluster)
}

/// Fails or warns if the cluster has slots after the `end`, and misses its archiver.
fn check_age(cluster: &Cluster, end: u64) -> Result<(), Failure> {
    let has_more = cluster.nodes.iter().any(|it| it.role == Role::Learner && it.slot > Some(end));
    let late = cluster.findings.iter().find(|it| has_more && it.kind == Kind::ArchiveLate.word());
    let Some(Finding { severity, text, advice, .. }) = late else { return Ok(()) };
    let failure = Failure::new(Exit::Error, printable(text)).hint(printable(advice));
    if *severity != Severity::Info {
        return Err(failure);
    }
    output::complain(&format!("warning: {failure}"));
    Ok(())
}

fn id_of(cluster: &Cluster) -> Option<u64> {
    u64::from_str_radix(cluster.epoch.as_deref()?, 16).ok()
}

async fn report(urls: &[Endpoint], config: Option<&Path>, env: &Env) -> Result<Cluster, String> {
    let nodes = Nodes::find(urls, config, env).await.map_err(|failure| failure.message)?;
    if let FoundIn::Report(report) = nodes.source {
        return Ok(*report);
    }
    let endpoints = nodes.all.into_iter().map(|node| node.api).collect();
    let mut answers = Answers::collect(&nodes.client, endpoints, |it| it.can_write).await;
    let why = answers.refusal.map_or_else(|| "no node answers".to_owned(), |it| it.message);
    answers.reports.pop().map(|(_, report)| report).ok_or(why)
}

/// The last slot that was reported for the archive at `url`, or else for any, and where that is.
fn remembered(cluster: &Cluster, id: u64, url: &str) -> Result<(u64, String), String> {
    if id_of(cluster) != Some(id) {
        return Err("the nodes that answer belong to another cluster".to_owned());
    }
    let (newest, own) =
        (cluster.archives.first(), cluster.archives.iter().find(|it| it.url == url));
    let age_max_s = newest.map_or(0, |it| it.archived.age_s + STOPPED_S);
    let named = own.filter(|it| it.archived.age_s <= age_max_s).or(newest);
    let named = named.map(|it| (it.archived.slot, printable(&it.url).to_string()));
    let unnamed = cluster.archive.map(|it| (it.slot, "an archive".to_owned()));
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
            assert_eq!(remembered(&cluster.unwrap(), 10, "/own").unwrap().0, slot);
        }
    }
}
