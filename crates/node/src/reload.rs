//! Watches the configuration file, and applies the changes that need no restart.
//!
//! The watcher reads the file every second, and at once on SIGHUP. inotify would not be reliable:
//! it reports nothing for changes on another machine's disk, in a mounted directory or on a network
//! file system. It also reports different events for a file that is written in place, replaced by a
//! rename, or swapped by the symbolic link of Kubernetes. Comparing the text works everywhere.
//!
//! The verdict on a file depends on what the cluster knows, which a node learns only over time. So
//! the watcher also judges an unchanged file again, including the file that the node started with.
//!
//! A node that has started from an accepted copy (see `accepted_copy`) watches its normal file too.
//! Until it follows that file, the verdict includes the objections of the present copy, because
//! gossip knows nothing just after all nodes have restarted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use paxosd_config::{
    Config, ConfigErrors, Followed, KnownCluster, NodeConfig, NodeIdentity, Origin, Verdict,
};
use paxosd_core::paxos::machines::LocalMemberTable;
use paxosd_core::types::machines::Machine;
use tokio::signal::unix::Signal;
use tracing::{info, warn};

use super::clock::sleep_until_next_second;
use super::gossip::{Call, GossipHandle};
use super::known::Observations;
use super::telemetry::LogControl;
use super::{Shared, StartOver, access, controller_report, gossip, last_good, member_table};

/// What a node needs to reload its configuration file.
#[derive(Debug)]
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
    /// The content of the configuration file when it was last applied or rejected. `None` if the
    /// node has started from a copy, and has not judged the file since.
    last_text: Option<FileText>,
    /// The copy of the last accepted file. Only set while the node runs from a copy.
    latest_copy: Option<Config>,
    /// Why the configuration's token, key or certificate files cannot be used, if the configuration
    /// is otherwise valid. While this is set, every poll tries the configuration again.
    credential_error: Option<String>,
    /// The machines that were last copied from the cluster's table of machines into the running
    /// configuration.
    applied_machines: Option<Vec<Machine>>,
    gossip: GossipHandle,
    /// What gossip has shown about the cluster's fixed settings.
    observations: Observations,
    /// The last valid file with its verdict. `None` while the file is invalid.
    judged: Option<JudgedFile>,
}

/// A valid configuration file, and the cluster's objections to it when it was last judged.
struct JudgedFile {
    /// The file, combined with the cluster's table of machines.
    config: Config,
    verdict: Verdict,
}

/// How a node follows a changed file.
enum Change {
    /// The running node applies the changes.
    InPlace(Box<Followed>),
    /// The process starts again. The file describes the node like this.
    StartOver(NodeConfig),
}

/// Starts the task that watches the configuration file and serves the last valid configuration.
pub fn start(shared: &Arc<Shared>, gossip: &GossipHandle, reloads: Reloads) {
    shared.metrics.config_runs(shared.config().digest());
    let running = shared.config();
    shared.accepted_file.store(running.digest(), Ordering::Release);
    let last_text = (!running.is_accepted_copy()).then(|| Ok(running.text().to_owned()));
    shared.config_refusal.send_replace(running.refusal_of_normal_file().map(str::to_owned));
    shared.metrics.controller().set_runs_from_copy(running.is_accepted_copy());
    controller_report::start(shared, &reloads.origin);
    let refusals = shared.config_refusal.subscribe();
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
        latest_copy: None,
        applied_machines: machines,
        credential_error: None,
        gossip: gossip.clone(),
        observations: Observations::default(),
        judged: Some(JudgedFile {
            config: (*shared.config()).clone(),
            verdict: Verdict::default(),
        }),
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
        if self.last_text.is_none() {
            self.poll_file().await;
        }
        loop {
            tokio::select! {
                biased;
                Some(()) = self.reloads.hangup.recv() => {
                    info!("SIGHUP: reading the configuration again");
                    self.observe_cluster().await;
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
            self.last_text = Some(Ok(running.text().to_owned()));
            // If a certificate cannot be read now, leave `self.applied_machines` unchanged, so that
            // the next poll tries again. The table needs no verdict, because it is the cluster's.
            self.judged = Some(JudgedFile { config: new.clone(), verdict: Verdict::default() });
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
        self.observe_cluster().await;
        let origin = self.reloads.origin.clone();
        let file = &self.shared.neighbours.config_file_text;
        let Some(found) = file.get(FILE_SETTLE_TIME, move || origin.read()).await else { return };
        if self.last_text.as_ref() == Some(&found) {
            if self.has_verdict_changed() {
                self.apply_or_reject(found).await;
            } else if let Some(why) = self.credential_error.clone() {
                self.apply_or_reject_without_repeating(found, Some(why)).await;
            }
            return;
        }
        tokio::time::sleep(FILE_SETTLE_TIME).await;
        if self.read_file_uncached().await.as_ref() == Some(&found) {
            self.apply_or_reject(found).await;
        }
    }

    /// Updates what this node knows about the cluster's fixed settings.
    async fn observe_cluster(&mut self) {
        if let Some(view) = self.gossip.ask(Call::View).await {
            self.observations.observe(&view, &self.shared.config());
        }
        self.latest_copy = self.read_latest_copy().await;
    }

    /// Reads the copy of the last accepted file, if the node runs from a copy. It is read again
    /// each time, so that replacing or deleting an outdated copy releases the node.
    async fn read_latest_copy(&self) -> Option<Config> {
        if !self.shared.config().is_accepted_copy() {
            return None;
        }
        let copies = self.reloads.origin.accepted_copies()?;
        tokio::task::spawn_blocking(move || copies.latest()).await.ok()?
    }

    /// Returns whether the last valid file would now get another verdict.
    fn has_verdict_changed(&self) -> bool {
        self.judged.as_ref().is_some_and(|file| self.verdict_on(&file.config) != file.verdict)
    }

    /// Returns the cluster's objections to `file`, as far as this node knows the cluster.
    fn verdict_on(&self, file: &Config) -> Verdict {
        let of_copy = self.latest_copy.as_ref().map(|copy| file.verdict_of_copy(copy));
        if let Some(verdict) = of_copy.filter(|verdict| !verdict.0.is_empty()) {
            return verdict;
        }
        let shared = &self.shared;
        let own_limits = shared.epoch.borrow().as_ref().map(|epoch| epoch.limits);
        let nodes = match shared.member_table() {
            Some(member_table) => nodes_in_table(&member_table, file),
            None => self.observations.nodes_for(file),
        };
        let limits = own_limits.or(self.observations.limits);
        file.verdict(&KnownCluster { name: shared.known_cluster_name(file), limits, nodes })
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
        self.last_text = Some(found.clone());
        self.credential_error = None;
        self.judged = None;
        let mut listing_without_me = None;
        match found.and_then(|text| self.reloads.origin.parse(text)) {
            Ok(new) => {
                if let Some(accepted) = self.judge(&new) {
                    let is_removed = self.is_this_node_removed_by(&new);
                    listing_without_me = is_removed.then(|| new.listing());
                    // Record the file's changes of the members only if the file was applied, or if
                    // it was rejected merely because it removes this machine.
                    if self.try_apply(&accepted, known).await
                        || is_removed && gossip::seeds(&new).is_ok()
                    {
                        self.shared.record_file_edits(&new);
                    }
                }
            }
            Err(errors) => self.report_rejection("invalid", &join_errors(&errors)),
        }
        self.shared.rejected_listing_without_me.send_replace(listing_without_me);
        self.shared.access.set_pending_config_error(self.credential_error.clone());
    }

    /// Returns `file` combined with the cluster's table of machines. If the cluster objects to the
    /// file, reports that and returns `None`.
    fn judge(&mut self, file: &Config) -> Option<Config> {
        let member_table = self.shared.member_table_after_edits(file);
        let config = member_table::applied(file, member_table.as_ref());
        let verdict = self.verdict_on(&config);
        let objections = verdict.to_result();
        self.judged = Some(JudgedFile { config: config.clone(), verdict });
        let Err(errors) = objections else { return Some(config) };
        let why = join_errors(&errors);
        if file.text() == self.shared.config().text() {
            let headline = "this node runs with a configuration that its cluster refuses";
            self.publish_rejection("refused", headline, &why);
        } else {
            self.report_rejection("refused", &why);
        }
        None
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
        let name = &self.shared.me.name;
        let followed = match self.plan_change(new) {
            Ok(Change::InPlace(followed)) => *followed,
            Ok(Change::StartOver(new_me)) => {
                self.start_over(new, &new_me, known).await;
                return false;
            }
            Err(_) if self.is_this_node_removed_by(new) && new.named(name).is_none() => {
                let why = format!("the file lists no node `{name}` any more");
                let headline = "this node is leaving, and runs as before until it is stopped";
                self.publish_rejection("refused", headline, &why);
                return false;
            }
            Err(errors) => {
                self.report_rejection("refused", &join_errors(&errors));
                return false;
            }
        };
        let me = self.shared.me.clone();
        // The controller takes a file that a node has accepted as the copy to start from. So there,
        // the settings that wait for a restart must be usable too.
        let must_suit_start =
            !followed.waiting.is_empty() && self.reloads.origin.accepted_copies().is_some();
        let is_usable = (!must_suit_start || self.check_usable(new, &me, known.clone()).await)
            && self.check_usable(&followed.config, &me, known).await;
        if is_usable {
            self.apply(followed);
            self.shared.accepted_file.store(new.digest(), Ordering::Release);
        }
        is_usable
    }

    /// Decides how this node follows `new`, to which the cluster has no objection.
    fn plan_change(&self, new: &Config) -> Result<Change, ConfigErrors> {
        let shared = &self.shared;
        let me = &shared.me;
        let running = shared.config();
        let may_start_over = !shared.is_bound_to_cluster();
        let new_me = self.reloads.origin.identify(new).or_else(|errors| {
            // The names of a machine's nodes change when its number is corrected.
            let machine = running.machine_of(&me.name).and_then(|own| new.machine(&own.name));
            let renamed = machine.and_then(|machine| new.named(&machine.node_name(me.role)));
            renamed.filter(|node| may_start_over && node.name != me.name).cloned().ok_or(errors)
        })?;
        if shared.must_start_over(new, &new_me) {
            return Ok(Change::StartOver(new_me));
        }
        match running.follow_accepted(new, me, &new_me) {
            Ok(followed) => Ok(Change::InPlace(Box::new(followed))),
            Err(_) if may_start_over => Ok(Change::StartOver(new_me)),
            Err(errors) => Err(errors),
        }
    }

    /// Makes the process start again with the file `new`, which describes this node as `new_me`,
    /// unless the node could not use that file.
    async fn start_over(&mut self, new: &Config, new_me: &NodeConfig, known: Option<String>) {
        if self.check_usable(new, new_me, known).await {
            info!(kind = APPLIED_EVENT_KIND, "starting over with the corrected configuration");
            self.shared.failed.fail(StartOver.into());
        }
    }

    /// Returns whether the node `me` can use `config`, and otherwise reports why not. `known` is a
    /// reason that was already reported, and is not reported again.
    async fn check_usable(
        &mut self,
        config: &Config,
        me: &NodeConfig,
        known: Option<String>,
    ) -> bool {
        // Parsing has checked neither the host names for gossip nor the credential files, so check
        // them here.
        if let Err(error) = gossip::seeds(config) {
            self.report_rejection("invalid", &error.to_string());
            return false;
        }
        self.credential_error = credential_error_of(config, me).await;
        if let Some(why) = self.credential_error.as_ref().filter(|why| known.as_ref() != Some(*why))
        {
            self.report_rejection("invalid", why);
        }
        self.credential_error.is_none()
    }

    /// Counts, publishes and logs that the changed configuration was rejected for the reason `why`.
    /// `result` is "invalid" or "refused".
    fn report_rejection(&self, result: &'static str, why: &str) {
        let kept = if self.shared.config().is_accepted_copy() {
            "the accepted copy"
        } else {
            "the old one"
        };
        let headline = format!("the changed configuration is {result}; the node keeps {kept}");
        self.publish_rejection(result, &headline, why);
    }

    /// Like [`Self::report_rejection`], but the log line begins with `headline`.
    fn publish_rejection(&self, result: &'static str, headline: &str, why: &str) {
        self.shared.metrics.config_refused(result);
        self.shared.config_refusal.send_replace(Some(why.to_owned()));
        self.warn_and_record(
            if result == "invalid" { INVALID_EVENT_KIND } else { REFUSED_EVENT_KIND },
            format!("{headline}: {why}"),
        );
    }

    /// Makes the validated configuration in `followed` the current one, and logs which settings
    /// take effect now and which need a restart.
    fn apply(&self, followed: Followed) {
        let Followed { config, taken, waiting, conflict } = followed;
        self.shared.metrics.controller().set_runs_from_copy(config.is_accepted_copy());
        self.shared.metrics.config_applied(config.digest(), waiting.len());
        self.shared.config_refusal.send_replace(None);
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

/// Returns the nodes of the started machines in `member_table` whose names `file` lists. The table
/// has its own rules for giving the ids of one machine to another.
fn nodes_in_table(member_table: &LocalMemberTable, file: &Config) -> Vec<NodeIdentity> {
    let started = member_table.table().entries.iter().filter(|entry| entry.has_started);
    let machines: Vec<Machine> = started.map(|entry| entry.machine.clone()).collect();
    let nodes = file.with_machines(&machines).nodes;
    nodes.iter().filter(|node| file.named(&node.name).is_some()).map(NodeIdentity::from).collect()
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
pub(super) fn join_errors(errors: &ConfigErrors) -> String {
    let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
    lines.join("; ")
}
