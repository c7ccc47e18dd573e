//! Runs the core's `Archiver` for `paxosd archive run`.
//!
//! The main thread runs *rounds*, each of which uploads an increment with the newest slots. Each
//! full backup (a *base*) is uploaded on a thread of its own, so that it does not delay the rounds.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use std::{fs, thread};

use paxosd_config::Env;
use paxosd_core::backup::archive::{
    Archiver, Bucket as _, Catalog, Chain, Head, OBJECT_BYTES, Shortfall, discard, expire,
    expire_broken,
};
use paxosd_core::types::{Instant, NewerFormat};
use paxosd_node::clock::Clock;
use rand_chacha::rand_core::Rng as _;
use tokio::signal::unix::{SignalKind, signal};

use super::bucket::Archive;
use super::learners::LearnersClient;
use super::s3::InColdStorage;
use crate::args::archive::RunArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::print_to_stderr;
use crate::output::progress::with_progress;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// When the archiver stops, it checks that the bucket lists all uploaded objects. If an object is
/// not listed yet, the archiver waits this long and checks again.
const WAIT_FOR_OBJECT_IN_LISTING: Duration = Duration::from_secs(2);

/// The hint for an archiver that still runs an older binary than the cluster.
const UPGRADE_ARCHIVER_HINT: &str =
    "\n  hint: install the version of the nodes here, and restart the archiver";

/// An event that another thread or task sends to the archiver's main loop.
enum ArchiverEvent {
    /// The upload of a base (a full copy of the state) has finished. The fields are the name of its
    /// chain, and its size in bytes or an error.
    Base(String, io::Result<u64>),
    /// SIGTERM or SIGINT has arrived.
    Stop,
}

/// Connects the core's `Archiver` to the cluster, the archive and the clock.
struct ArchiverDriver<'a> {
    /// Decides when to fetch full backups and increments.
    archiver: Archiver,
    /// The bucket or directory in which the backups are stored.
    archive: Arc<Archive>,
    /// Fetches full backups and increments from the cluster's learners.
    learners: LearnersClient<'a>,
    /// Supplies the monotonic time and the Unix time.
    clock: Clock,
    /// How long a backup chain is kept after its last upload, in milliseconds.
    retention_ms: u64,
    /// Lets the thread that uploads a full backup report its result to the main loop.
    event_sender: SyncSender<ArchiverEvent>,
    /// The last warning about increments, kept so that it is not logged repeatedly.
    last_increment_warning: Option<String>,
    /// The last warning about full backups, kept so that it is not logged repeatedly.
    last_base_warning: Option<String>,
}

/// Runs `paxosd archive run`: backs up the cluster continuously, until a signal or a fatal error
/// stops it.
pub(crate) fn run(args: &RunArgs, env: &Env) -> Result<(), Failure> {
    if args.access.key_file.is_none() && !args.no_encryption {
        return Err(Failure::new(Exit::Usage, "an archive needs --key-file, or --no-encryption")
            .hint("`paxosd token` prints a new key; keep a copy away from the cluster"));
    }
    let archive = Arc::new(Archive::open(&args.archive, &args.access, true, env)?);
    check_archive_is_readable(&archive)?;
    if args.no_encryption {
        warn_if_world_readable(&args.archive);
    }
    let learners =
        LearnersClient::find(args, env, archive.runtime.handle().clone(), archive.url.clone())?;
    let (event_sender, inbox) = sync_channel(2);
    spawn_stop_signal_listener(&archive, event_sender.clone())
        .map_err(|error| Failure::io("wait for signals", &error))?;
    let mut host = ArchiverDriver {
        archiver: Archiver::new(Duration::from_millis(args.interval_ms), OBJECT_BYTES),
        archive,
        learners,
        clock: Clock::start(),
        retention_ms: args.keep_days * DAY_MS,
        event_sender,
        last_increment_warning: None,
        last_base_warning: None,
    };
    loop {
        host.begin_chain_if_due()?;
        match inbox.recv_timeout(host.upload_increments().since(host.clock.now())) {
            Ok(ArchiverEvent::Base(chain, stored)) => {
                host.on_base_upload_finished(&chain, stored)?;
            }
            Ok(ArchiverEvent::Stop) => return host.final_upload_and_check(),
            Err(_) => {}
        }
    }
}

/// Warns if all users can read `directory`. The archiver restricts the permissions only of a
/// directory that it creates, because other processes may need access to an existing one.
fn warn_if_world_readable(directory: &str) {
    if fs::metadata(directory).is_ok_and(|metadata| metadata.mode() & 0o005 == 0o005) {
        print_to_stderr(
            "warning: the archive is not encrypted, and its directory is open to all users\n  \
             hint: close it with `chmod o-rx`",
        );
    }
}

/// Checks at the start that the key and the credentials can read the archive. Otherwise a wrong key
/// would be noticed only during a restore.
fn check_archive_is_readable(archive: &Archive) -> Result<(), Failure> {
    let chains = Chain::all(archive).map_err(|error| archive.io_failure(&error))?;
    // If the archive has no complete backup yet, read some other object to test the read
    // permission. The archiver verifies a full backup by reading it back. Without that permission,
    // each start would upload another full backup in vain.
    if chains.iter().all(|it| it.completed_ms.is_none())
        && let Some(Err(error)) =
            chains.iter().find_map(Chain::smallest_object).map(|object| archive.get(&object))
        && is_missing_permission_error(&error)
    {
        return Err(archive.io_failure(&error));
    }
    match chains.iter().max_by_key(|it| it.completed_ms).map(|it| it.first_head(archive)) {
        Some(Err(error)) if error.kind() == ErrorKind::InvalidInput => Err(archive
            .io_failure(&error)
            .hint("to change the key, write the new one above the old one; or use another folder")),
        Some(Err(error)) if is_missing_permission_error(&error) => Err(archive.io_failure(&error)),
        Some(_) | None => Ok(()),
    }
}

/// Fails if the cluster that sent the backup header `head` was restored from the cluster that owns
/// this archive. Such a copy must not write into the original cluster's archive.
fn check_cluster_is_not_a_copy(archive: &Archive, head: &Head) -> io::Result<()> {
    if Chain::all(archive)?.iter().all(|chain| chain.cluster == head.tip.cluster) {
        return Ok(());
    }
    Catalog::read(archive)?.original_of(head).map_or(Ok(()), |other| {
        Err(io::Error::other(format!(
            "the archive belongs to the cluster {:016x}, and this one is a copy. Give a drill \
             another archive; for a move, stop the old archiver, and wait a few minutes",
            other.tip.cluster
        )))
    })
}

/// Whether `error` means that the credentials lack a permission. S3 also responds with 403 for an
/// object in cold storage. That case is excluded, because the archiver can still write new backups.
fn is_missing_permission_error(error: &io::Error) -> bool {
    let is_cold = matches!(error.get_ref(), Some(cause) if cause.is::<InColdStorage>());
    error.kind() == ErrorKind::PermissionDenied && !is_cold
}

/// Sends `ArchiverEvent::Stop` at the first SIGTERM or SIGINT. A further SIGINT exits immediately.
fn spawn_stop_signal_listener(
    archive: &Archive,
    events: SyncSender<ArchiverEvent>,
) -> io::Result<()> {
    let _entered = archive.runtime.enter();
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        print_to_stderr("stopping after a last increment");
        events.try_send(ArchiverEvent::Stop).ok();
        int.recv().await;
        print_to_stderr("the last increment may not be stored");
        #[expect(clippy::exit, reason = "the main thread may wait for S3 for minutes")]
        std::process::exit(1);
    });
    Ok(())
}

impl ArchiverDriver<'_> {
    /// Starts the upload of a full backup on a new thread, if the archiver needs a new chain.
    fn begin_chain_if_due(&mut self) -> Result<(), Failure> {
        let now = self.clock.now();
        if !self.archiver.wants_base(now) {
            return Ok(());
        }
        let random = paxosd_node::start::rng().next_u64();
        let base = match self
            .learners
            .request_base()
            .and_then(|response| self.archiver.begin(now, response, random))
        {
            Ok(base) => base,
            Err(error) if self.is_fatal(&error) => {
                return Err(Failure::new(Exit::Refused, error.to_string()));
            }
            Err(error) => {
                warn_if_changed(
                    &mut self.last_base_warning,
                    format!("no new chain can begin: {error}"),
                );
                return Ok(());
            }
        };
        if let Err(error) = check_cluster_is_not_a_copy(&self.archive, &base.head) {
            return self.on_base_upload_finished(&base.chain, Err(error));
        }
        if self.last_base_warning.is_none() {
            print_to_stderr(&format!("a new chain begins at revision {}", base.head.revision));
        }
        // For expiring old backups, use the earlier of this machine's time and the cluster's time.
        // Otherwise a single clock that is far ahead would expire all of them.
        let now_ms = self.clock.unix_ms().min(base.head.at_ms);
        let keep_ms = self.retention_ms;
        let archive = self.archive.clone();
        let events = self.event_sender.clone();
        thread::spawn(move || {
            let chain = base.chain.clone();
            // Delete the leftovers of interrupted full backups before the upload. If the archiver
            // is killed during every upload, a cleanup afterwards would never run.
            expire_broken(&*archive, &chain, now_ms).ok();
            let stored = with_progress(
                "storing and checking a base",
                Some(&archive.bytes_transferred),
                || base.store(&*archive),
            );
            // Delete expired backup chains even if the upload has failed: they may occupy the space
            // that it needed.
            if events.send(ArchiverEvent::Base(chain.clone(), stored)).is_ok() {
                delete_expired_chains(&archive, &chain, now_ms.saturating_sub(keep_ms));
            }
        });
        Ok(())
    }

    /// Handles the result of uploading the full backup that begins `chain`. After a failure,
    /// deletes the incomplete chain. Fails only if the error must stop the archiver.
    fn on_base_upload_finished(
        &mut self,
        chain: &str,
        stored: io::Result<u64>,
    ) -> Result<(), Failure> {
        self.archiver.on_base(stored.as_ref().ok().copied());
        if stored.is_err() {
            // If deleting the incomplete chain fails too, it is deleted later when it expires.
            discard(&*self.archive, chain).ok();
        }
        match stored {
            Ok(_) => {
                self.last_base_warning = None;
                print_to_stderr(&format!("the chain {chain} is complete"));
            }
            Err(error) if self.is_fatal(&error) => return Err(self.archive.io_failure(&error)),
            Err(error) => {
                self.learners.prefer_next_learner();
                let hint =
                    if NewerFormat::is_cause_of(&error) { UPGRADE_ARCHIVER_HINT } else { "" };
                warn_if_changed(
                    &mut self.last_base_warning,
                    format!("a base was not stored: {error}{hint}"),
                );
            }
        }
        Ok(())
    }

    /// Runs one round of uploading increments, and returns when the next round is due.
    fn upload_increments(&mut self) -> Instant {
        self.learners.record_round_start();
        let round = self.archiver.round(self.clock.now(), &mut self.learners, &*self.archive);
        for chain in &round.ended {
            self.last_increment_warning = None;
            let lost = self.archiver.lost_object(chain);
            let why = lost
                .map_or_else(|| "no learner has its next slots".to_owned(), lost_object_message);
            print_to_stderr(&format!("warning: the chain {chain} ends: {why}"));
        }
        if let Some(error) = round.error {
            self.learners.prefer_next_learner();
            warn_if_changed(
                &mut self.last_increment_warning,
                format!("the archive falls behind: {error}"),
            );
        } else if self.last_increment_warning.take().is_some() && self.archiver.has_live_chain() {
            print_to_stderr("increments are stored again");
        }
        round.next_at
    }

    /// Uploads a last increment before the archiver stops. Succeeds only if the archive then
    /// contains all writes up to now.
    fn final_upload_and_check(mut self) -> Result<(), Failure> {
        let now = self.clock.now();
        self.upload_increments();
        let mut checked = self.archiver.check_at_stop(now, &*self.archive);
        if matches!(&checked, Err(Shortfall::Unchecked(it)) if it.kind() == ErrorKind::Unsupported)
        {
            thread::sleep(WAIT_FOR_OBJECT_IN_LISTING);
            checked = self.archiver.check_at_stop(now, &*self.archive);
        }
        checked.map_err(|shortfall| {
            let why = match shortfall {
                Shortfall::NoChain => "it stopped without a complete chain".to_owned(),
                Shortfall::Lost(name) => {
                    return Failure::new(Exit::Error, lost_object_message(&name)).hint(
                        "a restore cannot get past it; start the archiver again, for a new chain",
                    );
                }
                Shortfall::Behind => "the last increment is not stored".to_owned(),
                Shortfall::Unchecked(error) => format!("the chain cannot be checked: {error}"),
            };
            Failure::new(Exit::Error, why)
                .hint("the archive may lack recent writes; start the archiver again")
        })
    }

    /// Whether `error` must stop the archiver. Refused credentials are fatal only until the first
    /// full backup is stored. Later, an operator may be in the middle of replacing them.
    fn is_fatal(&self, error: &io::Error) -> bool {
        error.kind() == ErrorKind::PermissionDenied && self.archiver.chain().is_none()
    }
}

fn lost_object_message(object: &str) -> String {
    format!("a part is lost: {object}")
}

/// Deletes this cluster's chains that have had no upload since the Unix time `before_ms`. `own` is
/// the chain that this archiver writes.
fn delete_expired_chains(archive: &Archive, own: &str, before_ms: u64) {
    match expire(archive, own, before_ms) {
        Ok(chains) if chains.is_empty() => {}
        Ok(chains) => {
            print_to_stderr(&format!("these old chains are deleted: {}", chains.join(", ")));
        }
        Err(error) => print_to_stderr(&format!("warning: old chains cannot be deleted: {error}")),
    }
}

/// Logs `text` as a warning unless it equals `last`, and stores it in `last`.
fn warn_if_changed(last: &mut Option<String>, text: String) {
    if last.as_ref() != Some(&text) {
        print_to_stderr(&format!("warning: {text}"));
    }
    *last = Some(text);
}
