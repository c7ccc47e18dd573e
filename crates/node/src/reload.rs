//! Watches the configuration file, and applies the changes that need no restart.
//!
//! The watcher reads the file every second, and at once on SIGHUP. inotify would not be reliable:
//! it reports nothing for changes on another machine's disk, in a mounted directory or on a network
//! file system. It also reports different events for a file that is written in place, replaced by a
//! rename, or swapped by the symbolic link of Kubernetes. Comparing the text works everywhere.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::{Config, ConfigErrors, Followed, NodeConfig, Origin};
use paxosd_core::paxos::machines::Roster;
use paxosd_core::types::machines::Machine;
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tracing::{info, warn};

use super::clock::next_second;
use super::telemetry::LogControl;
use super::{Shared, access, gossip, last_good, roster};

/// What a node needs to reload its configuration file.
#[derive(Debug)]
#[doc(hidden)]
pub struct Reloads {
    /// Where the configuration came from.
    pub origin: Origin,
    /// Changes the log level.
    pub log: Arc<LogControl>,
    /// SIGHUP.
    pub hangup: Signal,
}

/// A changed file must stay the same for this long before it is applied. An editor may still be
/// writing, and half a file can be valid, with defaults for everything that is missing.
pub(super) const SETTLE: Duration = Duration::from_millis(200);

/// The text of the file, or why it cannot be read.
pub(super) type FileText = Result<String, ConfigErrors>;

struct Watcher {
    shared: Arc<Shared>,
    reloads: Reloads,
    /// The content of the file when it was last applied or rejected.
    judged: FileText,
    /// Why a token, key or certificate that an otherwise valid configuration names cannot be used.
    /// While this is set, every poll tries the configuration again.
    waits_for: Option<String>,
    /// The machines in the local member table when it was last applied.
    machines: Option<Vec<Machine>>,
    /// Why the node has rejected the file, or `None` if it has accepted the file.
    refusal: watch::Sender<Option<String>>,
}

/// Starts the task that watches the configuration file and serves the last valid configuration.
#[doc(hidden)]
pub fn start(shared: &Arc<Shared>, reloads: Reloads) {
    shared.metrics.config_runs(shared.config().digest());
    let judged = Ok(shared.config().text().to_owned());
    let (refusal, refusals) = watch::channel(None);
    let origin = reloads.origin.clone();
    let me = shared.me.clone();
    let config = shared.settings.subscribe();
    let serving = async move {
        if let Err(error) = last_good::serve(origin.path(), me, config, refusals).await {
            warn!(%error, "commands beside this node will fail if its file gets a mistake");
        }
    };
    let machines = shared.config().lines();
    let watcher =
        Watcher { shared: shared.clone(), reloads, judged, machines, waits_for: None, refusal };
    let stop = shared.stop.clone();
    shared.tracker.spawn(async move {
        Box::pin(stop.run_until_cancelled(async { tokio::join!(watcher.run(), serving) })).await;
    });
}

impl Watcher {
    async fn run(mut self) {
        let _guard = self.shared.failed.on_panic("watcher of the configuration");
        let mut rosters = self.shared.roster.subscribe();
        rosters.mark_changed();
        loop {
            tokio::select! {
                biased;
                Some(()) = self.reloads.hangup.recv() => {
                    info!("SIGHUP: reading the configuration again");
                    if let Some(found) = self.read().await {
                        self.judge(found).await;
                    }
                }
                Ok(()) = rosters.changed() => self.follow_roster().await,
                () = next_second() => self.look().await,
            }
        }
    }

    /// Applies the last valid file again if the machines in the local member table have changed. An
    /// error in the current file must not keep the node from learning of new machines.
    async fn follow_roster(&mut self) {
        let running = self.shared.config();
        let roster = self.shared.roster();
        let machines = roster.as_ref().map(Roster::machines);
        if machines == self.machines {
            return;
        }
        let Ok(file) = self.reloads.origin.parse(running.text().to_owned()) else { return };
        let new = roster::applied(&file, roster.as_ref());
        if new.lines() != running.lines() {
            self.judged = Ok(running.text().to_owned());
            // If a certificate cannot be read now, leave `self.machines` unchanged, so that the
            // next poll tries again.
            if !self.follow(&new, self.waits_for.clone()).await && self.waits_for.is_some() {
                return;
            }
        }
        self.machines = machines;
    }

    /// Reads the file, and applies it if it has changed and then stayed the same for [`SETTLE`].
    async fn look(&mut self) {
        self.follow_roster().await;
        let origin = self.reloads.origin.clone();
        let file = &self.shared.neighbours.file;
        let Some(found) = file.get(SETTLE, move || origin.read()).await else { return };
        if found == self.judged {
            if let Some(why) = self.waits_for.clone() {
                self.judge_again(found, Some(why)).await;
            }
            return;
        }
        tokio::time::sleep(SETTLE).await;
        if self.read().await.as_ref() == Some(&found) {
            self.judge(found).await;
        }
    }

    /// Reads the file, bypassing the cache. Returns `None` when the runtime is shutting down.
    async fn read(&self) -> Option<FileText> {
        let origin = self.reloads.origin.clone();
        tokio::task::spawn_blocking(move || origin.read()).await.ok()
    }

    async fn judge(&mut self, found: FileText) {
        self.judge_again(found, None).await;
    }

    /// Parses `found`, and applies or rejects it. A rejection for the reason `known` has been
    /// reported already, and is not reported again.
    async fn judge_again(&mut self, found: FileText, known: Option<String>) {
        self.judged.clone_from(&found);
        self.waits_for = None;
        let parsed = found.and_then(|text| self.reloads.origin.parse(text));
        let removing = parsed.as_ref().ok().filter(|new| self.is_removed_by(new));
        self.shared.removing_file.send_replace(removing.map(Config::listing));
        match parsed {
            Ok(new) => {
                let with_members = roster::applied(&new, self.shared.roster_with(&new).as_ref());
                // A rejected file does not count as an edit of the members, unless its only fault
                // is that it removes this machine.
                if self.follow(&with_members, known).await
                    || self.is_removed_by(&new) && gossip::seeds(&new).is_ok()
                {
                    self.shared.note_file(&new);
                }
            }
            Err(errors) => self.refuse("invalid", &lines(&errors)),
        }
        self.shared.access.refuse_next(self.waits_for.clone());
    }

    fn is_removed_by(&self, new: &Config) -> bool {
        new.cluster.name == self.shared.config().cluster.name
            && new.nodes.iter().all(|node| node.id != self.shared.me.id)
    }

    /// Validates `new`, and applies it if possible. Returns whether the node has accepted it. A
    /// rejection for the reason `known` is not reported again.
    async fn follow(&mut self, new: &Config, known: Option<String>) -> bool {
        let running = self.shared.config();
        let followed = self
            .reloads
            .origin
            .identify(new)
            .and_then(|identity| running.follow(new, &self.shared.me, &identity));
        let followed = match followed {
            Ok(followed) => followed,
            Err(errors) => {
                self.refuse("refused", &lines(&errors));
                return false;
            }
        };
        // Parsing validates neither the host names for gossip nor the credential files.
        if let Err(error) = gossip::seeds(&followed.config) {
            self.refuse("invalid", &error.to_string());
            return false;
        }
        self.waits_for = unusable(&followed.config, &self.shared.me).await;
        match &self.waits_for {
            Some(_) if self.waits_for == known => {}
            Some(why) => self.refuse("invalid", why),
            None => self.apply(followed),
        }
        self.waits_for.is_none()
    }

    fn refuse(&self, result: &'static str, why: &str) {
        self.shared.metrics.config_refused(result);
        self.refusal.send_replace(Some(why.to_owned()));
        let text = format!("the changed configuration is {result}; the node keeps the old one: ");
        self.warn(if result == "invalid" { INVALID } else { REFUSED }, text + why);
    }

    fn apply(&self, followed: Followed) {
        let Followed { config, taken, waiting, conflict } = followed;
        self.shared.metrics.config_applied(config.digest(), waiting.len());
        self.refusal.send_replace(None);
        let shared = &self.shared;
        let log = &self.reloads.log;
        if config.log.level != shared.config().log.level && !log.set_level(config.log.level) {
            self.warn(WAITS, "log.level has no effect while RUST_LOG is set".to_owned());
        }
        shared.ring.resize(config.events.ring, config.events.slots_per_s_max);
        // This notifies every task that depends on the configuration.
        shared.settings.send_replace(Arc::new(config));
        if let Some(conflict) = conflict {
            let why = lines(&conflict);
            let text = "the settings that could change now conflict with those that wait";
            self.warn(WAITS, format!("{text} for the next start, so they wait too: {why}"));
        }
        if !waiting.is_empty() {
            self.warn(WAITS, format!("takes effect at the next start: {}", waiting.join("; ")));
        }
        let text = match (taken.is_empty(), waiting.is_empty()) {
            (false, _) => format!("takes effect now: {}", taken.join("; ")),
            (true, true) => "no changed setting affects the running node".to_owned(),
            (true, false) => return,
        };
        info!(kind = APPLIED, "{text}");
        shared.ring.note(APPLIED, None, text);
    }

    fn warn(&self, kind: &'static str, text: String) {
        warn!(kind, "{text}");
        self.shared.ring.note(kind, None, text);
    }
}

/// Returns why the node cannot use the tokens, keys or certificates that `config` names, or `None`
/// if it can.
async fn unusable(config: &Config, me: &NodeConfig) -> Option<String> {
    let config = config.clone();
    let me = me.clone();
    tokio::task::spawn_blocking(move || access::read(&config, Some(&me))).await.ok()?.err()
}

/// The kinds of the events that a reload logs.
const APPLIED: &str = "config-applied";
const WAITS: &str = "config-waits";
const REFUSED: &str = "config-refused";
const INVALID: &str = "config-invalid";

/// Joins all errors into one line.
fn lines(errors: &ConfigErrors) -> String {
    let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
    lines.join("; ")
}
