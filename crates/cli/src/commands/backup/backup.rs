//! `paxosd backup`: writes a backup of the cluster into a file, and checks backups.

use std::io::{BufReader, Read, Seek as _, Write};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use paxosd_client::internal::{Call, RawResponse};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_storage::{Backup, Contents, Replacement};

use crate::args::BackupArgs;
use crate::connect::client::{client_of, hints};
use crate::connect::nodes::{Node, Nodes};
use crate::output::exit::{Exit, Failure};
use crate::output::{self, counted};
use crate::services::backup_file::{
    STDIO_NAME, backup_write_failure, begin, input, keys_in, unusable,
};

/// How long a learner may take to begin its response.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a learner may send nothing. While clients write, the learner pauses between the parts
/// of the backup.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Writes a backup, or checks one.
pub(crate) async fn backup(args: BackupArgs, env: &Env) -> Result<(), Failure> {
    if args.check {
        return output::line(&check(input(&args.file)?, &args.file)?);
    }
    let is_stdout = args.file == Path::new(STDIO_NAME);
    if !is_stdout {
        Replacement::check(&args.file).map_err(|error| {
            backup_write_failure(&args.file, &error).hint("name a file, or `-` for standard output")
        })?;
    }
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut learners = match &args.name {
        Some(name) => vec![nodes.one(name, Role::Learner)?],
        None => nodes.with_role(Role::Learner).collect(),
    };
    let mut stream = Stream::open(&nodes, &mut learners, args.stale).await?;
    if is_stdout {
        while let Some(bytes) = stream.next().await? {
            if !output::data_if_read(&bytes)? {
                let message = "the backup is not complete: its reader has closed the pipe";
                return Err(Failure::new(Exit::Error, message));
            }
        }
        return Ok(());
    }
    // If a learner fails midway, start again with another one. That is not possible on standard
    // output, where bytes cannot be taken back.
    loop {
        let failure = match save(stream, &args.file).await? {
            Ok(summary) => return output::line(&summary),
            Err(failure) => failure,
        };
        let Ok(next) = Stream::open(&nodes, &mut learners, args.stale).await else {
            return Err(failure);
        };
        output::print_to_stderr(&format!("{}; asking {}", failure.message, next.learner));
        stream = next;
    }
}

/// Writes `stream` into `file`, and returns a summary of the backup. The inner error means that the
/// learner has failed, so another learner may succeed. The outer error is a local I/O error.
async fn save(mut stream: Stream, file: &Path) -> Result<Result<String, Failure>, Failure> {
    // An older backup stays until the new one is complete and checked.
    let failed = |error| backup_write_failure(file, &error);
    let mut new = begin(file).map_err(failed)?;
    let summary = loop {
        match stream.next().await {
            Ok(Some(bytes)) => new.file.write_all(&bytes).map_err(failed)?,
            Ok(None) => {
                new.file.rewind().map_err(failed)?;
                break check(Box::new(BufReader::new(&new.file)), new.path());
            }
            Err(failure) => break Err(failure),
        }
    };
    if summary.is_ok() {
        new.finish().map_err(failed)?;
    }
    Ok(summary)
}

/// Reads the backup `file` from `bytes` to its end, and returns a summary of its contents.
fn check(bytes: Box<dyn Read + '_>, file: &Path) -> Result<String, Failure> {
    let broken = |error| unusable(file, &error);
    let mut backup = Backup::open(bytes).map_err(broken)?;
    let deleted = backup.log().index();
    let count_before = backup.log().count();
    while backup.slots().map_err(broken)?.is_some() {}
    let (first, old_count) = backup.old_values().unwrap_or((deleted.next(), 0));
    let count = old_count + backup.log().count() - count_before;
    let Contents { epoch, index, .. } = backup.contents();
    let values = counted(count, "value");
    let keys = keys_in(backup.log().store());
    let range = if count == 0 {
        format!("the next one gets an index above {index}")
    } else {
        format!("from index {first} to {index}")
    };
    Ok(format!("The backup of cluster `{}` is complete: {values}, {range}; {keys}.", epoch.cluster))
}

/// A backup that is being downloaded from a learner.
struct Stream {
    learner: String,
    body: RawResponse,
}

impl Stream {
    /// Requests a backup from each of `learners` in turn until one responds. Removes that learner
    /// from the list, so that a retry uses another.
    async fn open(
        nodes: &Nodes,
        learners: &mut Vec<&Node>,
        is_stale: bool,
    ) -> Result<Self, Failure> {
        let path = if is_stale { "/backup?consistency=stale" } else { "/backup" };
        if learners.is_empty() {
            return Err(Failure::new(Exit::Error, "the cluster has no learner"));
        }
        let client = client_of(&nodes.client, learners.iter().map(|node| &node.api), TIMEOUT)?;
        let response = client.ask(&Call::get(path).untimed()).await;
        let body =
            response.map_err(|error| Failure::from(error).with_option_hints(&[hints::STALE]))?;
        let learner = learners.remove(body.node).name.clone();
        if !body.is_stream() {
            return Err(Failure::new(Exit::Error, format!("{learner} did not send a backup")));
        }
        Ok(Self { learner, body })
    }

    /// Returns the next chunk, or `None` at the end of the backup.
    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let broken = |why| {
            let message = format!("the backup from {} broke off: {why}", self.learner);
            Failure::new(Exit::Unavailable, message).hint("start it again")
        };
        self.body.chunk(SILENCE_MAX).await.map_err(broken)
    }
}
