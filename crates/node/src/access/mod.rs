//! Keeps the tokens, keys and certificates of a node, and follows their files.
//!
//! The files are read every second, like the configuration (see `reload.rs`).
//!
//! - `files` reads them, and says what is wrong with them; `callers` those of a separate port.
//! - `inspection` does that for all nodes, for `paxosd check`.
//! - `users` keeps the copy of the users in the log, and `passwords` checks theirs.
//! - `failures` counts wrong passwords, and `openings` finds ways around the users.

mod callers;
mod failures;
mod files;
mod inspection;
mod openings;
mod passwords;
mod users;

use std::sync::{Arc, MutexGuard};
use std::time::Instant;

use paxosd_core::gossip::Admitted;
use paxosd_core::types::locks::{Mutex, RwLock};
use paxosd_http::access::{Tokens, UnlistedRights};
use paxosd_http::tls::{Expiry, Renewal, is_not_valid_yet};
use paxosd_http::{Bearer, Certificates, Guard, Tls};
use paxosd_survey::Opening;
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::{info, warn};

#[doc(hidden)]
pub use self::failures::LoginFailures;
use self::files::read_again;
pub use self::files::{NamedFile, ReadError, authorities, certificates, read, showing};
pub use self::inspection::Inspection;
#[doc(hidden)]
pub use self::openings::guessable_key_file;
#[doc(hidden)]
pub use self::passwords::{Busy, PASSWORD_BYTES_MAX, Passwords};
use self::users::Confirmations;
use super::audit::{self, Origin};
use super::clock::next_second;
use super::reload::SETTLE;
use super::{Shared, own_alias};

const NOT_VALID_YET: &str = "the certificate of this node is not valid yet; compare the clocks";

/// Who may call this node now, and what it shows to others.
#[derive(Debug, Default)]
pub struct Access {
    guard: watch::Sender<Arc<Guard>>,
    bearer: Bearer,
    tls: Tls,
    /// The certificates of a separate port for callers.
    #[doc(hidden)]
    pub callers_tls: Tls,
    refusals: RwLock<RefusedFiles>,
    refused_calls: Mutex<audit::Refusals>,
    /// Whether the node has started with `api.users`.
    #[doc(hidden)]
    pub obeys_users: bool,
    pub(super) confirmations: Confirmations,
    #[doc(hidden)]
    pub login_failures: LoginFailures,
    openings: watch::Sender<Vec<Opening>>,
}

/// Why the node does not use files as they are.
#[derive(Debug, Default)]
struct RefusedFiles {
    /// Of the files that the configuration in use names.
    current: Option<String>,
    /// Of those that a changed configuration names.
    next: Option<String>,
}

/// What the files say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Who may call this node.
    pub guard: Guard,
    /// Its certificates, if there is TLS.
    pub certificates: Option<Arc<Certificates>>,
    /// The certificates of a separate port for callers.
    pub callers: Option<Arc<Certificates>>,
}

impl Access {
    /// Starts with what was `found`.
    #[must_use]
    pub fn new(found: Credentials) -> Self {
        let users = found.guard.users.clone();
        let access = Self {
            obeys_users: users.is_some(),
            bearer: Bearer::default().checking_users(users.is_some()),
            guard: watch::Sender::new(Arc::new(Guard { users, ..Guard::default() })),
            ..Self::default()
        };
        access.replace(found);
        access
    }

    /// Who may call this node now.
    #[must_use]
    pub fn guard(&self) -> Arc<Guard> {
        self.guard.borrow().clone()
    }

    /// The same, and each change of it.
    #[must_use]
    pub fn guards(&self) -> watch::Receiver<Arc<Guard>> {
        self.guard.subscribe()
    }

    /// What this node shows in its own calls. It follows the file of keys.
    #[must_use]
    pub fn bearer(&self) -> Bearer {
        self.bearer.clone()
    }

    /// The certificates. They follow their files.
    #[must_use]
    pub fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// When the first certificate of this node's chain expires, if there is TLS.
    fn expiry(&self) -> Option<Expiry> {
        self.renewals().into_iter().map(|it| it.expiry).min_by_key(|expiry| expiry.at_s)
    }

    /// The same in seconds since 1970; 0 without TLS.
    #[must_use]
    pub fn certificate_ends_s(&self) -> i64 {
        self.expiry().map_or(0, |expiry| i64::try_from(expiry.at_s).unwrap_or(i64::MAX))
    }

    fn renewals(&self) -> Vec<Renewal> {
        self.certificates().iter().flatten().flat_map(|it| it.renewals().to_vec()).collect()
    }

    fn certificates(&self) -> [Option<Arc<Certificates>>; 2] {
        [self.tls.now(), self.callers_tls.now()]
    }

    /// From when a certificate of the chain is due, in seconds since 1970; 0 without TLS.
    #[doc(hidden)]
    pub fn certificate_due_s(&self) -> i64 {
        let first = self.renewals().iter().map(|it| it.due_s).min();
        first.map_or(0, |due_s| i64::try_from(due_s).unwrap_or(i64::MAX))
    }

    /// What surveys need to know about the files.
    #[must_use]
    pub fn report(&self) -> Value {
        json!({
            "refused": self.refusal(),
            "expiry": self.expiry(),
            "renewals": self.renewals(),
            "tokens": self.guard().tokens.as_ref().map(Tokens::digest).unwrap_or_default(),
            "users": self.guard().table().map(|table| table.users.len()),
            "obeys_users": self.obeys_users,
            "openings": *self.openings.borrow(),
            "failing_logins": self.login_failures.report(Instant::now()),
        })
    }

    /// Puts a refused `action` into the audit trail.
    #[doc(hidden)]
    pub fn audit_refusal(&self, origin: Option<Origin>, action: &'static str, why: &str) {
        if let Some(origin) = origin.filter(|origin| self.refused_calls().add(origin)) {
            origin.line(action, Some(why.to_owned())).outcome = "refused";
        }
    }

    fn refused_calls(&self) -> MutexGuard<'_, audit::Refusals> {
        self.refused_calls.lock()
    }

    /// Notes why the files that a changed configuration names cannot be used, or that they can.
    pub(super) fn refuse_next(&self, why: Option<String>) {
        self.refusals.write().next = why;
    }

    fn refuse_current(&self, why: Option<String>) {
        self.refusals.write().current = why;
    }

    fn refusal(&self) -> Option<String> {
        let refusals = self.refusals.read();
        refusals.current.clone().or_else(|| refusals.next.clone())
    }

    /// Gives unlisted nodes these rights, whatever the files say.
    fn set_unlisted(&self, unlisted: UnlistedRights) {
        if self.guard().unlisted != unlisted {
            self.guard.send_modify(|guard| Arc::make_mut(guard).unlisted = unlisted);
        }
    }

    /// Uses what was `found` from now on. Returns whether it differs from before.
    fn replace(&self, found: Credentials) -> bool {
        let Credentials { guard, certificates, callers } = found;
        let mut is_certified_anew = false;
        for (tls, found) in [(&self.tls, certificates), (&self.callers_tls, callers)] {
            if tls.now() != found {
                tls.set(found);
                is_certified_anew = true;
            }
        }
        let before = self.guard();
        let guard = Guard { users: before.users.clone(), ..guard };
        if *before == guard {
            return is_certified_anew;
        }
        // The list of nodes comes from the configuration, which reports its own changes.
        let (nodes, hosts) = (guard.nodes.clone(), guard.hosts.clone());
        let has_other_files = Guard { nodes, hosts, ..(*before).clone() } != guard;
        self.bearer.set(guard.keys.as_ref());
        // Another task may just have fetched newer users.
        self.guard.send_modify(|old| *old = Arc::new(Guard { users: old.users.clone(), ..guard }));
        is_certified_anew || has_other_files
    }
}

/// Follows the files until the node stops.
pub(super) fn start(shared: &Arc<Shared>, admitted: watch::Receiver<Admitted>) {
    let (its, stop) = (shared.clone(), shared.stop.clone());
    shared.tracker.spawn(async move {
        let _guard = its.failed.on_panic("watcher of the tokens");
        stop.run_until_cancelled(follow(&its, admitted)).await;
        its.access.refused_calls().flush();
    });
}

async fn follow(shared: &Shared, mut admitted: watch::Receiver<Admitted>) {
    let mut changes = shared.config_changes();
    let (mut wrong, mut complaint, mut told, mut unsettled) = (None, None, None, None);
    loop {
        if shared.access.refused_calls().is_due() {
            shared.access.refused_calls().flush();
        }
        let (in_use, last_read) = (shared.access.guard(), unsettled.take());
        let (config, me) = (changes.borrow_and_update().clone(), shared.me.clone());
        let has_only_listed = admitted.borrow_and_update().has_only_listed();
        let unlisted = if config.machines.is_empty() {
            UnlistedRights::All
        } else if has_only_listed {
            UnlistedRights::Nothing
        } else {
            UnlistedRights::BetweenNodes
        };
        shared.access.set_unlisted(unlisted);
        shared.access.tls.set_alias(own_alias(&config, &me));
        let known = shared.access.certificates();
        match tokio::task::spawn_blocking(move || read_again(&config, Some(&me), known)).await {
            // Half of a token file or keys is a valid file too.
            Ok(Ok(found))
                if is_edited(&in_use, &found.guard) && last_read.as_ref() != Some(&found.guard) =>
            {
                unsettled = Some(found.guard);
                tokio::time::sleep(SETTLE).await;
                continue;
            }
            Ok(Ok(mut found)) => {
                let none = Tokens::default();
                let [old, new] =
                    [&*in_use, &found.guard].map(|it| it.tokens.as_ref().unwrap_or(&none));
                for (name, how) in new.changes_since(old) {
                    audit::rights_changed(name, how);
                }
                found.guard.unlisted = unlisted;
                (wrong, complaint) = (None, None);
                if shared.access.replace(found) {
                    note(shared, "the tokens, keys and certificates of the files are valid now");
                }
            }
            Ok(Err(why)) => {
                // Somebody may be writing the files. Then the next look finds them complete.
                if wrong.as_ref() == Some(&why) && complaint.as_ref() != Some(&why) {
                    warn!("the tokens, keys and certificates stay as they were: {why}");
                    shared.ring.note("access-invalid", None, why.clone());
                    complaint = Some(why.clone());
                }
                wrong = Some(why);
            }
            // The runtime is shutting down.
            Err(_) => return,
        }
        shared.access.refuse_current(complaint.clone());
        let is_refused = shared.access.refusal().is_some();
        shared.metrics.gauges().credentials_refused.set(i64::from(is_refused));
        // The text changes once a day.
        let warning = shared.access.certificates().iter().flatten().find_map(|it| date_warning(it));
        if let Some(text) = warning.as_ref().filter(|_| warning != told) {
            warn!("{text}");
        }
        told = warning;
        openings::update(shared).await;
        tokio::select! {
            () = next_second() => {}
            ended = changes.changed() => if ended.is_err() { return },
            Ok(()) = admitted.changed() => {}
            () = until_enabled(shared.access.guards()), if !in_use.are_users_enabled() => {}
        }
    }
}

async fn until_enabled(mut guards: watch::Receiver<Arc<Guard>>) {
    guards.wait_for(|guard| guard.are_users_enabled()).await.ok();
}

/// Whether a token file or keys that both guards use has changed.
fn is_edited(old: &Guard, new: &Guard) -> bool {
    matches!((&old.tokens, &new.tokens), (Some(old), Some(new)) if old != new)
        || matches!((&old.keys, &new.keys), (Some(old), Some(new)) if old != new)
}

/// What is wrong with the dates of this node's chain, or soon will be.
fn date_warning(certificates: &Certificates) -> Option<String> {
    let (chain, _) = certificates.pem().own.as_ref()?;
    if is_not_valid_yet(chain) {
        return Some(NOT_VALID_YET.to_owned());
    }
    Renewal::due(certificates.renewals()).map(expiry_warning)
}

fn expiry_warning(expiry: &Expiry) -> String {
    let position = &expiry.position;
    format!("the {position} of this node {}; {}", expiry.when(), position.cure())
}

fn note(shared: &Shared, text: &str) {
    info!("{text}");
    shared.ring.note("access-changed", None, text.to_owned());
}

/// The former name of [`Credentials`].
#[deprecated = "use `Credentials`"]
pub type Found = Credentials;

#[cfg(test)]
mod tests {
    use std::fs;

    use paxosd_config::{Config, Env};
    use paxosd_http::Right;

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
        fs::write(&tokens, Tokens::line("orders", "secret", &[Right::Read])).unwrap();
        fs::write(&keys, "short").unwrap();
        let error = read(&config, None).unwrap_err();
        assert!(error.starts_with("api.node_key_file: ") && error.contains("line 1"), "{error}");
        fs::write(&keys, "k".repeat(32)).unwrap();
        let access = Access::new(read(&config, None).unwrap());
        assert!(access.guard().is_on() && !access.replace(read(&config, None).unwrap()));
    }
}
