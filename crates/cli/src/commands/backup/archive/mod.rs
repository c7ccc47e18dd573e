//! `paxosd archive`: backs up the cluster continuously, and extracts its state at any archived
//! moment.
//!
//! The archiver, and the code that reads archives, are in `services::archive`.

mod check;
mod retire;

use std::io;
use std::path::Path;

use bytesize::ByteSize;
use paxosd_config::Env;
use paxosd_core::backup::archive::{ArchiveError, Span};
use paxosd_storage::{Replacement, directory_of};

use crate::args::ArchiveArgs;
use crate::args::archive::{AccessArgs, ArchiveCommand};
use crate::output::exit::{Exit, Failure};
use crate::output::progress::with_progress;
use crate::output::{self, Table, moment};
use crate::process::block_on;
use crate::services::archive::bucket::Archive;
use crate::services::archive::{
    archiver, describe_cluster, extract_state_at, read_catalog, replay_failure,
};
use crate::services::backup_file::{backup_write_failure, create_temporary_backup, is_backup_file};
use crate::services::backup_series::{BackupSeries, Reach};

/// Runs a subcommand of `paxosd archive`.
pub(crate) fn archive(args: &ArchiveArgs, env: &Env) -> Result<(), Failure> {
    match &args.order {
        ArchiveCommand::Run(args) => archiver::run(args, env),
        ArchiveCommand::List { archive, access } => list_restorable_spans(archive, access, env),
        ArchiveCommand::Check { archive, moment, nodes, config } => {
            check::check_archive(archive, moment, &nodes.urls, config.as_deref(), env)
        }
        ArchiveCommand::Retire { nodes, config } => {
            block_on(retire::retire_archivers(&nodes.urls, config.as_deref(), env))
        }
        ArchiveCommand::Extract { archive, file, moment } => {
            let failed = |error| backup_write_failure(file, &error);
            if file.is_dir() || file == Path::new("-") {
                return Err(failed(io::Error::other("name a file")));
            }
            Replacement::check(file).map_err(failed)?;
            // Never overwrite a file that is not a backup: it could be the archive's encryption
            // key.
            if file.metadata().is_ok_and(|metadata| metadata.len() > 0) && !is_backup_file(file) {
                return Err(failed(io::Error::other("it exists, and is not a backup")));
            }
            let directory = directory_of(file);
            directory.metadata().map_err(failed)?;
            let extract = extract_state_at(archive, moment, directory, env)?;
            let reach = Reach::of(&extract.epoch, &extract.log);
            let mut new = create_temporary_backup(file).map_err(failed)?;
            with_progress("writing the backup", None, || extract.write_to(&mut new.file))
                .map_err(failed)?;
            BackupSeries::new(file, None).add(new, &reach).map_err(failed)
        }
    }
}

/// Prints the time spans that the archive at `url` can restore. Fails if it is damaged or empty.
fn list_restorable_spans(url: &str, access: &AccessArgs, env: &Env) -> Result<(), Failure> {
    let archive = Archive::open(url, access, false, env)?;
    let catalog = read_catalog(&archive)?;
    for cluster in catalog.clusters() {
        let mut table =
            Table::new([("FROM", 0), ("TO", 0), ("ZONE", 0), ("REVISIONS", 0), ("SIZE", 1)]);
        for Span { chain, first, last, .. } in
            catalog.spans.iter().filter(|span| span.chain.cluster == cluster)
        {
            let Some((first, last)) = first.as_ref().zip(last.as_ref()) else { continue };
            // Times are printed in seconds. Round the start up and the end down, so that `--at`
            // accepts both as printed.
            let from_ms = first.at_ms.next_multiple_of(1000).min(last.at_ms);
            table.add_row([
                moment::format_to_seconds(from_ms).into(),
                moment::format_to_seconds(last.at_ms).into(),
                moment::format_zone_offset(last.at_ms).into(),
                format!("{}-{}", first.revision, last.revision).into(),
                ByteSize(chain.bytes).to_string().into(),
            ]);
        }
        let table = table.render(output::should_use_colour(env), output::terminal_width());
        output::print_line(&format!("Cluster {}\n{table}", describe_cluster(cluster, &catalog)))?;
    }
    for span in catalog.spans.iter().filter(|span| span.chain.completed_ms.is_none()) {
        output::print_to_stderr(&format!("the chain {} is not complete", span.chain.name));
    }
    if let Some(fault) = catalog.spans.iter().rev().find_map(|span| span.fault.clone()) {
        return Err(Failure::new(Exit::Error, fault));
    }
    if let Some(Span { chain, .. }) = catalog.spans.iter().find(|span| span.chain.lacks_object()) {
        return Err(Failure::new(Exit::Error, format!("an object of {} is missing", chain.name)));
    }
    if catalog.clusters().is_empty() {
        Err(replay_failure(&archive, &catalog, &ArchiveError::Empty))
    } else {
        Ok(())
    }
}
