//! `paxosd backup`: writes a backup of the cluster into a file, and checks backups.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek as _, Write};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use paxosd_client::internal::{Call, RawResponse};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_storage::{Backup, Contents, Replacement};

use crate::args::BackupArgs;
use crate::connect::client::{client_for_endpoints, hints};
use crate::connect::nodes::{Node, Nodes};
use crate::output::exit::{Exit, Failure};
use crate::output::{self, count_with_noun};
use crate::services::backup_file::{
    STDIO_FILE_NAME, backup_write_failure, create_temporary_backup, describe_keys_and_leases,
    open_file_or_stdin, unusable_backup_failure,
};
use crate::services::backup_series::{BackupSeries, Reach};

/// How long a learner may take to begin its response.
const RESPONSE_START_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a learner may send nothing. While clients write, the learner pauses between the parts
/// of the backup.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Writes a backup, or checks one.
pub(crate) async fn backup(args: BackupArgs, env: &Env) -> Result<(), Failure> {
    let series = BackupSeries::new(&args.file, args.keep);
    if args.check {
        series.print_kept_files();
        return output::print_line(&verify(open_file_or_stdin(&args.file)?, &args.file)?.summary);
    }
    let is_stdout = args.file == Path::new(STDIO_FILE_NAME);
    if is_stdout && args.keep.is_some() {
        return Err(Failure::new(Exit::Usage, "--keep needs a file, and not standard output"));
    }
    if !is_stdout {
        Replacement::check(&args.file).map_err(|error| {
            backup_write_failure(&args.file, &error).hint("name a file, or `-` for standard output")
        })?;
    }
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut learners = match &args.name {
        Some(name) => vec![nodes.by_name_or_machine_role(name, Role::Learner)?],
        None => nodes.with_role(Role::Learner).collect(),
    };
    let mut stream =
        BackupDownload::start_from_any_learner(&nodes, &mut learners, args.stale).await?;
    if is_stdout {
        while let Some(bytes) = stream.next_chunk().await? {
            if !output::print_untrusted_unless_pipe_closed(&bytes)? {
                let message = "the backup is not complete: its reader has closed the pipe";
                return Err(Failure::new(Exit::Error, message));
            }
        }
        return Ok(());
    }
    series.print_kept_files();
    // If a learner fails midway, start again with another one. That is not possible on standard
    // output, where bytes cannot be taken back.
    loop {
        let failure = match save_and_verify(stream, &args.file, &series).await? {
            Ok(summary) => return output::print_line(&summary),
            Err(failure) => failure,
        };
        let Ok(next) =
            BackupDownload::start_from_any_learner(&nodes, &mut learners, args.stale).await
        else {
            return Err(failure);
        };
        output::print_to_stderr(&format!("{}; asking {}", failure.message, next.learner_name));
        stream = next;
    }
}

/// Writes `stream` into `file`, and returns a summary of the backup. The inner error means that the
/// learner has failed, so another learner may succeed. The outer error is a local I/O error.
async fn save_and_verify(
    mut stream: BackupDownload,
    file: &Path,
    series: &BackupSeries<'_>,
) -> Result<Result<String, Failure>, Failure> {
    // An older backup stays until the new one is complete and checked.
    let failed = |error| backup_write_failure(file, &error);
    let mut new = series.making_room(|| create_temporary_backup(file)).map_err(failed)?;
    loop {
        match stream.next_chunk().await {
            Ok(Some(bytes)) => write_making_room(&mut new.file, &bytes, series).map_err(failed)?,
            Ok(None) => break,
            Err(failure) => return Ok(Err(failure)),
        }
    }
    new.file.rewind().map_err(failed)?;
    let verified = verify(Box::new(BufReader::new(&new.file)), new.path());
    if let Ok(Verified { reach, .. }) = &verified {
        series.add(new, reach).map_err(|error| {
            // A network file system may report a full disk only now, when the data is already
            // lost. Make room for the next attempt.
            series.make_room_after(&error);
            failed(error)
        })?;
    }
    Ok(verified.map(|verified| verified.summary))
}

/// Writes all `bytes` to `file`. If the disk is full, deletes old backups of `series` for them.
fn write_making_room(
    file: &mut File,
    mut bytes: &[u8],
    series: &BackupSeries<'_>,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match series.making_room(|| file.write(bytes)) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => bytes = bytes.split_at(count).1,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A backup that was read to its end.
struct Verified {
    /// Describes the contents for the user.
    summary: String,
    reach: Reach,
}

/// Reads the backup `file` from `bytes` to its end.
fn verify(bytes: Box<dyn Read + '_>, file: &Path) -> Result<Verified, Failure> {
    let broken = |error| unusable_backup_failure(file, &error);
    let mut backup = Backup::open(bytes).map_err(broken)?;
    let deleted = backup.log().index();
    let count_before = backup.log().count();
    while backup.slots().map_err(broken)?.is_some() {}
    let (first, old_count) = backup.old_values().unwrap_or((deleted.next(), 0));
    let count = old_count + backup.log().count() - count_before;
    let Contents { epoch, index, .. } = backup.contents();
    let values = count_with_noun(count, "value");
    let keys = describe_keys_and_leases(backup.log().store());
    let range = if count == 0 {
        format!("the next one gets an index above {index}")
    } else {
        format!("from index {first} to {index}")
    };
    let summary = format!(
        "The backup of cluster `{}` is complete: {values}, {range}; {keys}.",
        epoch.cluster
    );
    Ok(Verified { summary, reach: Reach::of(epoch, backup.log()) })
}

/// A backup that is being downloaded from a learner.
struct BackupDownload {
    learner_name: String,
    body: RawResponse,
}

impl BackupDownload {
    /// Requests a backup from each of `learners` in turn until one responds. Removes that learner
    /// from the list, so that a retry uses another.
    async fn start_from_any_learner(
        nodes: &Nodes,
        learners: &mut Vec<&Node>,
        is_stale: bool,
    ) -> Result<Self, Failure> {
        let path = if is_stale { "/backup?consistency=stale" } else { "/backup" };
        if learners.is_empty() {
            return Err(Failure::new(Exit::Error, "the cluster has no learner"));
        }
        let client = client_for_endpoints(
            &nodes.client,
            learners.iter().map(|node| &node.api),
            RESPONSE_START_TIMEOUT,
        )?;
        let response = client.ask(&Call::get(path).untimed()).await;
        let body = response
            .map_err(|error| Failure::from(error).with_option_hints(&[hints::STALE_OPTION]))?;
        let learner = learners.remove(body.node).name.clone();
        if !body.is_stream() {
            return Err(Failure::new(Exit::Error, format!("{learner} did not send a backup")));
        }
        if is_stale {
            output::print_to_stderr(&format!(
                "warning: with --stale, the backup has only the writes that {learner} has stored; \
                 newer writes may be missing"
            ));
        }
        Ok(Self { learner_name: learner, body })
    }

    /// Returns the next chunk, or `None` at the end of the backup.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Failure> {
        let broken = |why| {
            let message = format!("the backup from {} broke off: {why}", self.learner_name);
            Failure::new(Exit::Unavailable, message).hint("start it again")
        };
        self.body.chunk(DOWNLOAD_IDLE_TIMEOUT).await.map_err(broken)
    }
}
