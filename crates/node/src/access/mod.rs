//! Holds a node's tokens, keys and certificates, and reloads them when their files change.
//!
//! The files are read every second, like the configuration (see `reload.rs`).
//!
//! - `files` reads and validates the files, and `callers` those of a separate port for callers.
//! - `inspection` validates the files of all nodes, for `paxosd check`.
//! - `users` holds the node's copy of the user table, and `passwords` verifies passwords.
//! - `removals` holds the tokens that were removed from the token files.
//! - `failures` counts wrong passwords.
//! - `openings` warns of ways in which a caller could bypass the users' permissions.

mod callers;
mod failures;
mod files;
mod inspection;
mod leaving;
mod openings;
mod passwords;
mod removals;
mod users;

use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard, RwLock};
use paxosd_config::{Config, NodeConfig};
use paxosd_core::gossip::Admitted;
use paxosd_core::kv::users::Removals;
use paxosd_core::types::Role;
use paxosd_http::access::{Tokens, UnlistedPermissions};
use paxosd_http::tls::{Expiry, Renewal, is_not_valid_yet};
use paxosd_http::{Bearer, Certificates, Guard, Tls};
use paxosd_survey::Opening;
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::{info, warn};

pub use self::failures::LoginFailures;
pub use self::files::{NamedFile, ReadError, authorities, certificates, read, showing};
use self::files::{names_credential_files, read_reusing_certificates};
pub use self::inspection::Inspection;
pub use self::passwords::{Busy, PASSWORD_BYTES_MAX, Passwords};
pub use self::removals::RemovalsKnown;
use self::removals::RemovedTokens;
use self::users::UserTableLookups;
use super::audit::{self, Origin};
use super::clock::sleep_until_next_second;
use super::reload::FILE_SETTLE_TIME;
use super::{Shared, own_alias};

const NOT_VALID_YET_WARNING: &str =
    "the certificate of this node is not valid yet; compare the clocks";

/// A node's current credentials: who may call the node, and what the node presents to others.
#[derive(Debug, Default)]
pub struct Access {
    /// The current rules for who may call this node.
    guard: watch::Sender<Arc<Guard>>,
    /// The token that this node presents to other nodes.
    bearer: Bearer,
    /// The node's own certificates and trusted CAs, if it uses TLS.
    tls: Tls,
    /// The certificates of a separate port for callers.
    pub callers_tls: Tls,
    /// Why the node has rejected its token, key or certificate files, if it has.
    file_errors: RwLock<FileErrors>,
    /// Counts refused calls, to rate-limit their audit lines.
    refused_calls: Mutex<audit::Refusals>,
    /// Whether the node was started with the setting `api.users`. If so, it checks callers against
    /// the replicated table of users and roles.
    pub obeys_users: bool,
    /// The API calls that wait until this node's copy of the user table is known to be up to date.
    pub(super) user_table_lookups: UserTableLookups,
    /// The tokens that were removed from the token files.
    pub(super) removed_tokens: RemovedTokens,
    /// Counts wrong passwords for each user.
    pub login_failures: LoginFailures,
    /// The known ways in which a caller could impersonate a node. `paxosd why` reports them.
    impersonation_risks: watch::Sender<Vec<Opening>>,
}

/// Why the node has rejected its credential files.
#[derive(Debug, Default)]
struct FileErrors {
    /// The error in the files that the running configuration names.
    in_running_config: Option<String>,
    /// The error in the files that a new configuration names. That configuration has not been
    /// applied yet.
    in_pending_config: Option<String>,
}

/// The content of a node's credential files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Who may call this node.
    pub guard: Guard,
    /// The node's certificates, if TLS is configured.
    pub certificates: Option<Arc<Certificates>>,
    /// The certificates of a separate port for callers.
    pub callers: Option<Arc<Certificates>>,
}

impl Access {
    /// Creates the access state from the credentials that were read at the start.
    #[must_use]
    pub fn new(found: Credentials) -> Self {
        let users = found.guard.users.clone();
        let access = Self {
            obeys_users: users.is_some(),
            bearer: Bearer::default().checking_users(users.is_some()),
            guard: watch::Sender::new(Arc::new(Guard { users, ..Guard::default() })),
            ..Self::default()
        };
        access.replace_credentials(found);
        access
    }

    /// Returns the current access rules, which decide who may call this node.
    #[must_use]
    pub fn guard(&self) -> Arc<Guard> {
        self.guard.borrow().clone()
    }

    /// Returns a receiver for the access rules, which decide who may call this node. It sees each
    /// later change.
    #[must_use]
    pub fn guards(&self) -> watch::Receiver<Arc<Guard>> {
        self.guard.subscribe()
    }

    /// Returns the bearer token that this node presents to other nodes. The handle is updated when
    /// the key file changes.
    #[must_use]
    pub fn bearer(&self) -> Bearer {
        self.bearer.clone()
    }

    /// Returns the node's certificates. The handle is updated when their files change.
    #[must_use]
    pub fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// Returns the earliest expiry among this node's certificates, or `None` without TLS.
    fn earliest_certificate_expiry(&self) -> Option<Expiry> {
        self.certificate_renewals().into_iter().map(|it| it.expiry).min_by_key(|expiry| expiry.at_s)
    }

    /// Returns the earliest expiry among this node's certificates in seconds since 1970, or 0
    /// without TLS.
    #[must_use]
    pub fn certificate_ends_s(&self) -> i64 {
        self.earliest_certificate_expiry()
            .map_or(0, |expiry| i64::try_from(expiry.at_s).unwrap_or(i64::MAX))
    }

    /// Returns when each of this node's certificates should be replaced.
    fn certificate_renewals(&self) -> Vec<Renewal> {
        self.certificates()
            .iter()
            .flatten()
            .flat_map(|certificates| certificates.renewals().to_vec())
            .collect()
    }

    /// Returns the certificates of the node's own port, and those of a separate port for callers.
    fn certificates(&self) -> [Option<Arc<Certificates>>; 2] {
        [self.tls.now(), self.callers_tls.now()]
    }

    /// Returns the earliest time at which one of this node's certificates is due for renewal, in
    /// seconds since 1970, or 0 without TLS.
    pub fn certificate_due_s(&self) -> i64 {
        let first = self.certificate_renewals().iter().map(|it| it.due_s).min();
        first.map_or(0, |due_s| i64::try_from(due_s).unwrap_or(i64::MAX))
    }

    /// Returns the state of the credentials and the users as JSON, for diagnostic commands such as
    /// `paxosd why`.
    #[must_use]
    pub fn report(&self) -> Value {
        json!({
            "refused": self.credential_file_error(),
            "expiry": self.earliest_certificate_expiry(),
            "renewals": self.certificate_renewals(),
            "tokens": self.guard().tokens.as_ref().map_or_default(Tokens::digest),
            "removed_tokens": self.removed_names_in_file(),
            "users": self.guard().table().map(|table| table.users.len()),
            "obeys_users": self.obeys_users,
            "openings": *self.impersonation_risks.borrow(),
            "failing_logins": self.login_failures.ongoing_series(Instant::now()),
        })
    }

    /// Records a refused `action` in the audit log. The lines are rate-limited, so nothing is
    /// logged for a caller that was refused too often recently.
    pub fn audit_refusal(&self, origin: Option<Origin>, action: &'static str, why: &str) {
        if let Some(origin) =
            origin.filter(|origin| self.refused_calls().count_and_should_log(origin))
        {
            origin.line(action, Some(why.to_owned())).outcome = "refused";
        }
    }

    fn refused_calls(&self) -> MutexGuard<'_, audit::Refusals> {
        self.refused_calls.lock()
    }

    /// Records why the credential files of a changed configuration cannot be used. `None` clears
    /// the error.
    pub(super) fn set_pending_config_error(&self, why: Option<String>) {
        self.file_errors.write().in_pending_config = why;
    }

    fn set_running_config_error(&self, why: Option<String>) {
        self.file_errors.write().in_running_config = why;
    }

    fn credential_file_error(&self) -> Option<String> {
        let file_errors = self.file_errors.read();
        file_errors.in_running_config.clone().or_else(|| file_errors.in_pending_config.clone())
    }

    /// Sets the permissions of nodes that the configuration does not list. They depend on gossip,
    /// not on the credential files.
    fn set_unlisted_node_permissions(&self, unlisted: UnlistedPermissions) {
        if self.guard().unlisted != unlisted {
            self.guard.send_modify(|guard| Arc::make_mut(guard).unlisted = unlisted);
        }
    }

    /// Replaces the credentials with `found`. Returns whether a token, key or certificate has
    /// changed.
    fn replace_credentials(&self, found: Credentials) -> bool {
        let Credentials { mut guard, certificates, callers } = found;
        let removed_tokens = self.removed_tokens.state.lock();
        if let Some(tokens) = &mut guard.tokens {
            tokens.obey(removed_tokens.memory.removals());
        }
        let mut certificates_changed = false;
        for (tls, found) in [(&self.tls, certificates), (&self.callers_tls, callers)] {
            if tls.now() != found {
                tls.set(found);
                certificates_changed = true;
            }
        }
        let before = self.guard();
        let guard = Guard { users: before.users.clone(), ..guard };
        if *before == guard {
            return certificates_changed;
        }
        // The guard also contains the nodes and hosts that the configuration lists. Ignore those
        // when deciding whether the credential files have changed: the task that watches the
        // configuration logs their changes.
        let nodes = guard.nodes.clone();
        let hosts = guard.hosts.clone();
        let files_changed = Guard { nodes, hosts, ..(*before).clone() } != guard;
        self.bearer.set(guard.keys.as_ref());
        // Keep the user table of the current guard (`old`), not that of `before`: another task may
        // have fetched a newer table since `before` was read.
        self.guard.send_modify(|old| *old = Arc::new(Guard { users: old.users.clone(), ..guard }));
        certificates_changed || files_changed
    }
}

/// Starts the task that reloads the credential files until the node stops.
pub(super) fn start(shared: &Arc<Shared>, admitted: watch::Receiver<Admitted>) {
    shared.access.load_token_memory(&shared.config(), &shared.me);
    let node = shared.clone();
    let stop = shared.stop.clone();
    shared.tracker.spawn(async move {
        let _guard = node.failed.on_panic("watcher of the tokens");
        stop.run_until_cancelled(watch_credential_files(&node, admitted)).await;
        node.access.refused_calls().log_summary_and_reset();
    });
}

/// Reads the credential files every second, applies changes, and logs errors and certificates that
/// expire soon.
async fn watch_credential_files(shared: &Shared, mut admitted: watch::Receiver<Admitted>) {
    let mut changes = shared.config_changes();
    let mut last_error = None;
    let mut logged_error = None;
    let mut logged_warning = None;
    // Changed tokens or keys that have been read only once. They are applied when the next read
    // finds the same content.
    let mut unsettled = None;
    loop {
        if shared.access.refused_calls().is_period_over() {
            shared.access.refused_calls().log_summary_and_reset();
        }
        let in_use = shared.access.guard();
        let last_read = unsettled.take();
        let config = changes.borrow_and_update().clone();
        let me = shared.me.clone();
        let has_only_listed = admitted.borrow_and_update().has_only_listed();
        let unlisted = if config.machines.is_empty() {
            UnlistedPermissions::All
        } else if has_only_listed {
            UnlistedPermissions::Nothing
        } else {
            UnlistedPermissions::BetweenNodes
        };
        shared.access.set_unlisted_node_permissions(unlisted);
        shared.access.tls.set_alias(own_alias(&config, &me));
        let known = shared.access.certificates();
        // Without files nothing can block, so do not wake another thread every second.
        let may_block = names_credential_files(&config, &me);
        let removals = shared.access.removals();
        let read = move || read_valid_credentials(&config, &me, known, &removals);
        let outcome = if may_block { tokio::task::spawn_blocking(read).await } else { Ok(read()) };
        match outcome {
            // A half-written token or key file may happen to parse. So apply a change only after
            // two reads in a row have found the same content.
            Ok(Ok(found))
                if have_secrets_changed(&in_use, &found.guard)
                    && last_read.as_ref() != Some(&found.guard) =>
            {
                unsettled = Some(found.guard);
                tokio::time::sleep(FILE_SETTLE_TIME).await;
                continue;
            }
            Ok(Ok(mut found)) => {
                audit_token_changes(in_use.tokens.as_ref(), found.guard.tokens.as_ref());
                if shared.me.role == Role::Acceptor {
                    shared.access.observe_token_file(found.guard.tokens.as_ref());
                }
                found.guard.unlisted = unlisted;
                found.guard.nodes.extend(leaving::leaving_members(shared, &in_use.nodes));
                last_error = None;
                logged_error = None;
                if shared.access.replace_credentials(found) {
                    log_access_change(
                        shared,
                        "the tokens, keys and certificates of the files are valid now",
                    );
                }
            }
            Ok(Err(why)) => {
                shared.access.observe_token_file(None);
                // Log an error only when two reads in a row find it, because the files may be in
                // the middle of being written.
                let is_settled = last_error.as_ref() == Some(&why);
                if is_settled {
                    suspend_unlisted_tokens(shared).await;
                }
                if is_settled && logged_error.as_ref() != Some(&why) {
                    warn!("the tokens, keys and certificates stay as they were: {why}");
                    shared.ring.note("access-invalid", None, why.clone());
                    logged_error = Some(why.clone());
                }
                last_error = Some(why);
            }
            // The runtime is shutting down.
            Err(_) => return,
        }
        shared.access.set_running_config_error(logged_error.clone());
        let is_refused = shared.access.credential_file_error().is_some();
        shared.metrics.gauges().credentials_refused.set(i64::from(is_refused));
        let removed_count = shared.access.removed_names_in_file().len();
        shared.metrics.gauges().removed_tokens.set(removed_count.try_into().unwrap_or(i64::MAX));
        let refused_count = shared.neighbours.verifier.refusals.unlisted_callers().len();
        let refused_count = refused_count.try_into().unwrap_or(i64::MAX);
        shared.metrics.gauges().unlisted_nodes_refused.set(refused_count);
        // The warning is logged only when its text changes. The text counts the days left, so that
        // happens once a day.
        let warning = shared
            .access
            .certificates()
            .iter()
            .flatten()
            .find_map(|certificates| certificate_validity_warning(certificates));
        if let Some(text) = warning.as_ref().filter(|_| warning != logged_warning) {
            warn!("{text}");
        }
        logged_warning = warning;
        openings::check_impersonation_risks(shared);
        tokio::select! {
            () = sleep_until_next_second() => {}
            ended = changes.changed() => if ended.is_err() { return },
            Ok(()) = admitted.changed() => {}
            () = until_users_enabled(shared.access.guards()), if !in_use.are_users_enabled() => {}
        }
    }
}

/// Reads the credential files of the node `me`, without the tokens that are removed.
fn read_valid_credentials(
    config: &Config,
    me: &NodeConfig,
    known: [Option<Arc<Certificates>>; 2],
    removals: &Removals,
) -> Result<Credentials, String> {
    let mut found = read_reusing_certificates(config, Some(me), known)?;
    if let Some(tokens) = &mut found.guard.tokens {
        tokens.obey(removals);
    }
    Ok(found)
}

/// Stops accepting the tokens that the token file no longer has, while the node refuses its files.
/// Otherwise a mistake elsewhere would keep a removed token valid.
async fn suspend_unlisted_tokens(shared: &Shared) {
    let Some(file) = NamedFile::tokens(&shared.config()) else { return };
    let Ok(Some(text)) = tokio::task::spawn_blocking(move || file.lossy_text()).await else {
        return;
    };
    shared.access.guard.send_if_modified(|guard| {
        let kept = guard.tokens.as_ref().map(|tokens| tokens.mentioned_in(&text));
        let is_changed = kept != guard.tokens;
        if is_changed {
            audit_token_changes(guard.tokens.as_ref(), kept.as_ref());
            Arc::make_mut(guard).tokens = kept;
        }
        is_changed
    });
}

fn audit_token_changes(old: Option<&Tokens>, new: Option<&Tokens>) {
    let none = Tokens::default();
    for (name, how) in new.unwrap_or(&none).changes_since(old.unwrap_or(&none)) {
        audit::log_permissions_changed(name, how);
    }
}

async fn until_users_enabled(mut guard_receiver: watch::Receiver<Arc<Guard>>) {
    guard_receiver.wait_for(|guard| guard.are_users_enabled()).await.ok();
}

/// Returns whether the tokens or the node keys differ between `old` and `new`. Adding or removing a
/// token file or key file does not count as a difference.
fn have_secrets_changed(old: &Guard, new: &Guard) -> bool {
    matches!((&old.tokens, &new.tokens), (Some(old), Some(new)) if old != new)
        || matches!((&old.keys, &new.keys), (Some(old), Some(new)) if old != new)
}

/// Returns a warning if one of this node's certificates is not valid yet, or is due for renewal.
fn certificate_validity_warning(certificates: &Certificates) -> Option<String> {
    let (chain, _) = certificates.pem().own.as_ref()?;
    if is_not_valid_yet(chain) {
        return Some(NOT_VALID_YET_WARNING.to_owned());
    }
    Renewal::due(certificates.renewals()).map(expiry_warning)
}

fn expiry_warning(expiry: &Expiry) -> String {
    let position = &expiry.position;
    format!("the {position} of this node {}; {}", expiry.when(), position.cure())
}

fn log_access_change(shared: &Shared, text: &str) {
    info!("{text}");
    shared.ring.note("access-changed", None, text.to_owned());
}

#[cfg(test)]
mod tests {
    use std::fs;

    use paxosd_config::Env;
    use paxosd_http::Permission;

    use super::*;

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_its_setting() {
        let dir = tempfile::tempdir().unwrap();
        let (tokens, keys) = (dir.path().join("tokens.yaml"), dir.path().join("node.key"));
        let text = include_str!("../../../../config/cluster.yaml").to_owned();
        let mut config = Config::parse("cluster.yaml".to_owned(), text, &Env::new()).unwrap();
        let found = read(&config, None).unwrap();
        assert!(!found.guard.is_on() && found.certificates.is_none());
        config.api.tokens_file = tokens.display().to_string();
        config.api.node_key_file = keys.display().to_string();
        let error = read(&config, None).unwrap_err();
        assert!(error.starts_with("api.tokens_file: cannot read "), "{error}");
        fs::write(&tokens, Tokens::line("orders", "secret", &[Permission::Read])).unwrap();
        fs::write(&keys, "short").unwrap();
        let error = read(&config, None).unwrap_err();
        assert!(error.starts_with("api.node_key_file: ") && error.contains("line 1"), "{error}");
        fs::write(&keys, "k".repeat(32)).unwrap();
        let access = Access::new(read(&config, None).unwrap());
        assert!(
            access.guard().is_on() && !access.replace_credentials(read(&config, None).unwrap())
        );
    }
}
