//! Watches the configuration file, and applies the changes that need no restart.
//!
//! The watcher reads the file every second, and at once on SIGHUP. inotify would not be reliable:
//! it reports nothing for changes on another machine's disk, in a mounted directory or on a network
//! file system. It also reports different events for a file that is written in place, replaced by a
//! rename, or swapped by the symbolic link of Kubernetes. Comparing the text works everywhere.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::{Config, ConfigErrors, Followed, NodeConfig, Origin};
use paxosd_core::paxos::machines::LocalMemberTable;
use paxosd_core::types::machines::Machine;
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tracing::{info, warn};

use super::clock::sleep_until_next_second;
use super::telemetry::LogControl;
use super::{Shared, access, gossip, last_good, member_table};

/// What a node needs to reload its configuration file.
#[derive(Debug)]
#[doc(hidden)]
pub struct Reloads {
    /// Where the configuration came from.
    pub origin: Origin,
    /// Changes the log level.
    pub log: Arc<LogControl>,
    /// Receives SIGHUP, which requests an immediate reload.
    pub hangup: Signal,
}

/// A changed file must stay the same for this long before it is applied. An editor may still be
/// writing, and half a file can be valid, with defaults for everything that is missing.
pub(super) const FILE_SETTLE_TIME: Duration = Duration::from_millis(200);

/// The text of the configuration file, or why it cannot be read.
pub(super) type FileText = Result<String, ConfigErrors>;

/// The task that watches the configuration file, and applies its changes to the running node.
struct ConfigWatcher {
    shared: Arc<Shared>,
    /// The origin of the configuration, the SIGHUP receiver, and the control for the log level.
    reloads: Reloads,
    /// The content of the configuration file when it was last applied or rejected.
    last_text: FileText,
    /// Why the configuration's token, key or certificate files cannot be used, if the configuration
    /// is otherwise valid. While this is set, every poll tries the configuration again.
    credential_error: Option<String>,
    /// The machines that were last copied from the cluster's table of machines into the running
    /// configuration.
    applied_machines: Option<Vec<Machine>>,
    /// Why the node has rejected the configuration file, or `None` if it has accepted the file.
    rejection_reason: watch::Sender<Option<String>>,
}

/// Starts the task that watches the configuration file and serves the last valid configuration.
#[doc(hidden)]
pub fn start(shared: &Arc<Shared>, reloads: Reloads) {
    shared.metrics.config_runs(shared.config().digest());
    let last_text = Ok(shared.config().text().to_owned());
    let (refusal, refusals) = watch::channel(None);
    let origin = reloads.origin.clone();
    let me = shared.me.clone();
    let config = shared.current_config.subscribe();
    let serving = async move {
        if let Err(error) = last_good::serve(origin.path(), me, config, refusals).await {
            warn!(%error, "local commands will fail if the configuration file becomes invalid");
        }
    };
    let machines = shared.config().lines();
    let watcher = ConfigWatcher {
        shared: shared.clone(),
        reloads,
        last_text,
        applied_machines: machines,
        credential_error: None,
        rejection_reason: refusal,
    };
    let stop = shared.stop.clone();
    shared.tracker.spawn(async move {
        Box::pin(stop.run_until_cancelled(async { tokio::join!(watcher.run(), serving) })).await;
    });
}

impl ConfigWatcher {
    /// Reloads the configuration on SIGHUP or when the table of machines changes, and polls the
    /// file once a second.
    async fn run(mut self) {
        let _guard = self.shared.failed.on_panic("watcher of the configuration");
        let mut member_tables = self.shared.member_table.subscribe();
        member_tables.mark_changed();
        loop {
            tokio::select! {
                biased;
                Some(()) = self.reloads.hangup.recv() => {
                    info!("SIGHUP: reading the configuration again");
                    if let Some(found) = self.read_file_uncached().await {
                        self.apply_or_reject(found).await;
                    }
                }
                Ok(()) = member_tables.changed() => self.apply_member_table().await,
                () = sleep_until_next_second() => self.poll_file().await,
            }
        }
    }

    /// If the cluster's table of machines has changed, combines it with the last valid
    /// configuration file, and applies the result. The file on disk is not used, because an error
    /// in it must not keep the node from learning of new machines.
    async fn apply_member_table(&mut self) {
        let running = self.shared.config();
        let member_table = self.shared.member_table();
        let machines = member_table.as_ref().map(LocalMemberTable::machines);
        if machines == self.applied_machines {
            return;
        }
        let Ok(file) = self.reloads.origin.parse(running.text().to_owned()) else { return };
        let new = member_table::applied(&file, member_table.as_ref());
        if new.lines() != running.lines() {
            self.last_text = Ok(running.text().to_owned());
            // If a certificate cannot be read now, leave `self.applied_machines` unchanged, so that
            // the next poll tries again.
            if !self.try_apply(&new, self.credential_error.clone()).await
                && self.credential_error.is_some()
            {
                return;
            }
        }
        self.applied_machines = machines;
    }

    /// Reads the configuration file, and applies it if it has changed and then stayed the same for
    /// [`FILE_SETTLE_TIME`].
    async fn poll_file(&mut self) {
        self.apply_member_table().await;
        let origin = self.reloads.origin.clone();
        let file = &self.shared.neighbours.config_file_text;
        let Some(found) = file.get(FILE_SETTLE_TIME, move || origin.read()).await else { return };
        if found == self.last_text {
            if let Some(why) = self.credential_error.clone() {
                self.apply_or_reject_without_repeating(found, Some(why)).await;
            }
            return;
        }
        tokio::time::sleep(FILE_SETTLE_TIME).await;
        if self.read_file_uncached().await.as_ref() == Some(&found) {
            self.apply_or_reject(found).await;
        }
    }

    /// Reads the configuration file, bypassing the cache that the nodes of this process share.
    /// Returns `None` when the runtime is shutting down.
    async fn read_file_uncached(&self) -> Option<FileText> {
        let origin = self.reloads.origin.clone();
        tokio::task::spawn_blocking(move || origin.read()).await.ok()
    }

    /// Parses the file text `found`, and applies or rejects that configuration.
    async fn apply_or_reject(&mut self, found: FileText) {
        self.apply_or_reject_without_repeating(found, None).await;
    }

    /// Parses the file text `found`, and applies or rejects it. `known` is a reason for rejection
    /// that was already reported, and is not reported again.
    async fn apply_or_reject_without_repeating(&mut self, found: FileText, known: Option<String>) {
        self.last_text.clone_from(&found);
        self.credential_error = None;
        let parsed = found.and_then(|text| self.reloads.origin.parse(text));
        let removing = parsed.as_ref().ok().filter(|new| self.is_this_node_removed_by(new));
        self.shared.rejected_listing_without_me.send_replace(removing.map(Config::listing));
        match parsed {
            Ok(new) => {
                let with_members = member_table::applied(
                    &new,
                    self.shared.member_table_after_edits(&new).as_ref(),
                );
                // Record the file's changes of the members only if the file was accepted, or if it
                // was rejected merely because it removes this machine.
                if self.try_apply(&with_members, known).await
                    || self.is_this_node_removed_by(&new) && gossip::seeds(&new).is_ok()
                {
                    self.shared.record_file_edits(&new);
                }
            }
            Err(errors) => self.report_rejection("invalid", &join_errors(&errors)),
        }
        self.shared.access.set_pending_config_error(self.credential_error.clone());
    }

    /// Returns whether `new` configures the same cluster, but no longer lists this node.
    fn is_this_node_removed_by(&self, new: &Config) -> bool {
        new.cluster.name == self.shared.config().cluster.name
            && new.nodes.iter().all(|node| node.id != self.shared.me.id)
    }

    /// Validates the configuration `new`, and applies it if possible. Returns whether the node has
    /// accepted it. `known` is a reason for rejection that was already reported, and is not
    /// reported again.
    async fn try_apply(&mut self, new: &Config, known: Option<String>) -> bool {
        let running = self.shared.config();
        let followed = self
            .reloads
            .origin
            .identify(new)
            .and_then(|identity| running.follow(new, &self.shared.me, &identity));
        let followed = match followed {
            Ok(followed) => followed,
            Err(errors) => {
                self.report_rejection("refused", &join_errors(&errors));
                return false;
            }
        };
        // Parsing has checked neither the host names for gossip nor the credential files, so check
        // them here.
        if let Err(error) = gossip::seeds(&followed.config) {
            self.report_rejection("invalid", &error.to_string());
            return false;
        }
        self.credential_error = credential_error_of(&followed.config, &self.shared.me).await;
        match &self.credential_error {
            Some(_) if self.credential_error == known => {}
            Some(why) => self.report_rejection("invalid", why),
            None => self.apply(followed),
        }
        self.credential_error.is_none()
    }

    /// Counts, publishes and logs that the changed configuration was rejected for the reason `why`.
    /// `result` is "invalid" or "refused".
    fn report_rejection(&self, result: &'static str, why: &str) {
        self.shared.metrics.config_refused(result);
        self.rejection_reason.send_replace(Some(why.to_owned()));
        let text = format!("the changed configuration is {result}; the node keeps the old one: ");
        self.warn_and_record(
            if result == "invalid" { INVALID_EVENT_KIND } else { REFUSED_EVENT_KIND },
            text + why,
        );
    }

    /// Makes the validated configuration in `followed` the current one, and logs which settings
    /// take effect now and which need a restart.
    fn apply(&self, followed: Followed) {
        let Followed { config, taken, waiting, conflict } = followed;
        self.shared.metrics.config_applied(config.digest(), waiting.len());
        self.rejection_reason.send_replace(None);
        let shared = &self.shared;
        let log = &self.reloads.log;
        if config.log.level != shared.config().log.level && !log.set_level(config.log.level) {
            self.warn_and_record(
                NEEDS_RESTART_EVENT_KIND,
                "log.level has no effect while RUST_LOG is set".to_owned(),
            );
        }
        shared.ring.resize(config.events.ring, config.events.slots_per_s_max);
        // This notifies every task that depends on the configuration.
        shared.current_config.send_replace(Arc::new(config));
        if let Some(conflict) = conflict {
            let why = join_errors(&conflict);
            let text = "the settings that could change now conflict with those that wait";
            self.warn_and_record(
                NEEDS_RESTART_EVENT_KIND,
                format!("{text} for the next start, so they wait too: {why}"),
            );
        }
        if !waiting.is_empty() {
            self.warn_and_record(
                NEEDS_RESTART_EVENT_KIND,
                format!("takes effect at the next start: {}", waiting.join("; ")),
            );
        }
        let text = match (taken.is_empty(), waiting.is_empty()) {
            (false, _) => format!("takes effect now: {}", taken.join("; ")),
            (true, true) => "no changed setting affects the running node".to_owned(),
            (true, false) => return,
        };
        info!(kind = APPLIED_EVENT_KIND, "{text}");
        shared.ring.note(APPLIED_EVENT_KIND, None, text);
    }

    /// Logs `text` as a warning, and adds it to the node's recent events.
    fn warn_and_record(&self, kind: &'static str, text: String) {
        warn!(kind, "{text}");
        self.shared.ring.note(kind, None, text);
    }
}

/// Returns why the node cannot use the tokens, keys or certificates that `config` names, or `None`
/// if it can.
async fn credential_error_of(config: &Config, me: &NodeConfig) -> Option<String> {
    let config = config.clone();
    let me = me.clone();
    tokio::task::spawn_blocking(move || access::read(&config, Some(&me))).await.ok()?.err()
}

/// The kind of the event that reports an applied configuration.
const APPLIED_EVENT_KIND: &str = "config-applied";
/// The kind of the event that reports changed settings that need a restart.
const NEEDS_RESTART_EVENT_KIND: &str = "config-waits";
/// The kind of the event that reports a valid configuration that the running node cannot apply.
const REFUSED_EVENT_KIND: &str = "config-refused";
/// The kind of the event that reports an invalid configuration.
const INVALID_EVENT_KIND: &str = "config-invalid";

/// Joins all errors into one line.
fn join_errors(errors: &ConfigErrors) -> String {
    let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
    lines.join("; ")
}
