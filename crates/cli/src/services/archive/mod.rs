//! Writes a continuous backup (an archive), and replays it up to any moment.
//!
//! An archive consists of *chains*. Each chain has a *base*, which is a full copy of the state,
//! followed by *increments* with later changes. The logic is in [`paxosd_core::backup::archive`];
//! these modules do the I/O:
//!
//! - `archiver` runs the main loop of `paxosd archive run`.
//! - `learners` fetches bases and increments from the cluster.
//! - `bucket` stores objects, in a directory (`folder`) or in S3 (`s3`, `transport`).
//! - `seal` encrypts the objects.

pub(crate) mod archiver;
pub(crate) mod bucket;
mod folder;
mod learners;
mod s3;
mod seal;
mod transport;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Seek as _, Write};
use std::path::Path;

use paxosd_config::Env;
use paxosd_core::backup::archive::{ArchiveError, Catalog, Extract, Head, Target};
use paxosd_core::types::NewerFormat;

use self::bucket::Archive;
use crate::args::MomentArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::progress::with_progress;
use crate::output::{self, moment, printable};
use crate::services::backup_file::{NEWER_DATA_HINT, describe_keys_and_leases};

/// Whether the argument `place` of `paxosd restore` names an archive: a directory or a URL.
pub(crate) fn is_archive(place: &Path) -> bool {
    place.is_dir() || place.to_string_lossy().contains("://")
}

/// Replays the archive at `url`, and returns the state at `moment`. The values of the list are
/// buffered in an unnamed temporary file in the directory `scratch`.
pub(crate) fn extract_state_at(
    url: &str,
    moment: &MomentArgs,
    scratch: &Path,
    env: &Env,
) -> Result<Extract<File>, Failure> {
    let archive = Archive::open(url, &moment.access, false, env)?;
    let mut extract = replay(&archive, (moment, None), || tempfile::tempfile_in(scratch))?;
    extract.values.rewind().map_err(|error| Failure::io("read a temporary file", &error))?;
    Ok(extract)
}

/// Replays the archive up to `moment`, and prints the point that was reached.
///
/// `running` is the id of the running cluster. That cluster is selected if the archive contains it
/// and `moment` names no cluster.
pub(crate) fn replay<W: Write>(
    archive: &Archive,
    (moment, running): (&MomentArgs, Option<u64>),
    scratch: impl FnMut() -> io::Result<W>,
) -> Result<Extract<W>, Failure> {
    let mut catalog = read_catalog(archive)?;
    if let Some(id) = &moment.history {
        catalog.choose_history(id);
    }
    let cluster =
        moment.cluster.as_deref().map(|id| cluster_with_id_prefix(id, &catalog)).transpose()?;
    let cluster = cluster.or(running.filter(|id| catalog.clusters().contains(id)));
    let target = moment.target();
    if let Some(at_ms) = moment.at_ms {
        output::print_line(&format!(
            "Going back to {}.",
            moment::format_with_millis_and_offset(at_ms)
        ))?;
    }
    let work = || catalog.extract(archive, (cluster, target), scratch);
    let extract = with_progress("replaying the archive", Some(&archive.bytes_transferred), work);
    let error = extract.as_ref().err().map(ToString::to_string);
    let avoided = extract.iter().flat_map(|it| &it.avoided);
    let faults = avoided.chain(catalog.spans.iter().flat_map(|it| &it.fault));
    for fault in faults.filter(|text| Some(*text) != error.as_ref()).collect::<BTreeSet<_>>() {
        output::print_to_stderr(&format!("warning: {fault}"));
    }
    let mut extract = extract.map_err(|error| replay_failure(archive, &catalog, &error))?;
    let later = catalog.incomplete_after(extract.epoch.id().founded.0, extract.log.slot());
    if let Some((chain, is_alone)) = later.filter(|_| target == Target::Newest) {
        let fault = format!("the chain {} has later writes, but is not complete", chain.name);
        output::print_to_stderr(&format!("warning: {fault}"));
        extract.avoided = extract.avoided.or(is_alone.then_some(fault));
    }
    let Extract { log, at_ms, epoch, .. } = &extract;
    let name = printable(&epoch.cluster);
    let at = moment::format_with_millis_and_offset(*at_ms);
    let keys = describe_keys_and_leases(log.store());
    let mut text = format!(
        "At {at}, the cluster `{name}` had {keys}, and values through index {}.",
        log.index()
    );
    if catalog.highest_index() > log.index() {
        let highest = catalog.highest_index();
        text = format!("{text} The archive has indices through {highest}.");
    }
    output::print_line(&output::wrapped(&text, output::terminal_width()))?;
    Ok(extract)
}

pub(crate) fn read_catalog(archive: &Archive) -> Result<Catalog, Failure> {
    with_progress("listing the archive", None, || Catalog::read(archive))
        .map_err(|error| archive.io_failure(&error))
}

/// Returns the cluster whose hexadecimal id begins with `id`. Fails unless exactly one cluster
/// matches.
fn cluster_with_id_prefix(id: &str, catalog: &Catalog) -> Result<u64, Failure> {
    let mut fitting =
        catalog.clusters().into_iter().filter(|cluster| format!("{cluster:016x}").starts_with(id));
    fitting.next().filter(|_| fitting.next().is_none()).ok_or_else(|| {
        Failure::new(
            Exit::Usage,
            format!("`{id}` is not the id of one cluster{}", describe_all_clusters(catalog)),
        )
    })
}

/// Lists the clusters in `catalog` for an error message, each on a new line.
fn describe_all_clusters(catalog: &Catalog) -> String {
    let lines =
        catalog.clusters().into_iter().map(|id| format!("\n  {}", describe_cluster(id, catalog)));
    lines.collect::<Vec<_>>().concat()
}

/// Describes `cluster` in one line: its id, its name and the time of its newest data.
pub(crate) fn describe_cluster(cluster: u64, catalog: &Catalog) -> String {
    let own =
        catalog.spans.iter().filter(|span| span.chain.cluster == cluster && span.first.is_some());
    let newest = own.flat_map(|span| &span.last).max_by_key(|head| head.at_ms);
    let more = newest.map(|head| {
        format!(
            " `{}`, until {}",
            printable(&head.name),
            moment::format_with_millis_and_offset(head.at_ms)
        )
    });
    format!("{cluster:016x}{}", more.unwrap_or_default())
}

/// Converts an error of a replay into a failure with a hint.
pub(crate) fn replay_failure(
    archive: &Archive,
    catalog: &Catalog,
    error: &ArchiveError,
) -> Failure {
    let failure = Failure::new(Exit::Error, format!("the archive {}: {error}", archive.url));
    let nearest = |Head { at_ms, revision, .. }: &Head| {
        format!(
            "the nearest point is --at '{}', or --revision {revision}",
            moment::format_with_millis_and_offset(*at_ms)
        )
    };
    let is_end =
        |head: &Head| catalog.spans.iter().flat_map(|it| &it.last).all(|it| it.at_ms <= head.at_ms);
    match error {
        ArchiveError::Empty => {
            failure.hint("check the path; a new archiver needs time for its base")
        }
        ArchiveError::SeveralClusters => {
            Failure::new(Exit::Usage, failure.message + &describe_all_clusters(catalog))
                .hint("name one with --cluster ID")
        }
        ArchiveError::Outside(head) if is_end(head) => failure
            .hint("if the moment is recent, wait for the next upload, and run this command again")
            .append_hint(&nearest(head))
            .append_hint("the archive ends there, so that point lacks all later changes"),
        ArchiveError::Broken(why, reached) if why.to_string().contains(NewerFormat::WORDS) => {
            let failure = failure.hint(NEWER_DATA_HINT);
            match reached {
                Some(head) => failure.append_hint(&format!("for this version, {}", nearest(head))),
                None => failure,
            }
        }
        ArchiveError::Outside(head) | ArchiveError::Broken(_, Some(head)) => {
            failure.hint(nearest(head))
        }
        ArchiveError::Broken(_, None) => {
            failure.hint("with the right key, `paxosd archive list URL` shows the other chains")
        }
        ArchiveError::Unreachable(error) => archive.io_failure(error),
        ArchiveError::SeveralHistories(all) => {
            let line = |(id, end): &(String, Head)| {
                let (at, revision, index) =
                    (moment::format_with_millis_and_offset(end.at_ms), end.revision, end.index);
                format!("\n  {id} until {at}, revision {revision}, index {index}")
            };
            Failure::new(
                Exit::Usage,
                failure.message + &all.iter().map(line).collect::<Vec<_>>().concat(),
            )
            .hint("name one with --history ID")
        }
        ArchiveError::UnknownHistory => {
            Failure::new(Exit::Usage, failure.message).hint("leave out --history to see them")
        }
        ArchiveError::Write(_) => Failure::new(Exit::Error, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use paxosd_core::paxos::state_machine::StateMachine;
    use paxosd_core::types::{Epoch, LogLimits};

    use super::*;
    use crate::args::archive::AccessArgs;

    #[test]
    fn an_older_chain_does_not_hide_the_hint_for_a_newer_format() {
        let directory = tempfile::tempdir().unwrap();
        let url = directory.path().to_str().unwrap();
        let archive = Archive::open(url, &AccessArgs::default(), false, &Env::new()).unwrap();
        let catalog = Catalog::read(&archive).unwrap();
        let limits = LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 };
        let epoch = Epoch {
            cluster: "demo".to_owned(),
            acceptors: BTreeMap::new(),
            learners: BTreeSet::new(),
            limits,
            succession: None,
            machines: None,
        };
        let end_of_older_chain = Head::of(&epoch, &StateMachine::new(limits), 0);
        let why = io::Error::from(NewerFormat(None));
        let error = ArchiveError::Broken(why, Some(Box::new(end_of_older_chain)));

        let hint = replay_failure(&archive, &catalog, &error).hint.unwrap();

        assert!(hint.starts_with(NEWER_DATA_HINT), "{hint}");
        assert!(hint.contains("the nearest point is"), "{hint}");
    }
}
