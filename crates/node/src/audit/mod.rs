//! The audit log: lines that record who did what, from where, and with what outcome. They contain
//! keys, but never values or secrets.
//!
//! The server runs each call [within](Origin::within) a task-local [`Origin`], which identifies the
//! caller, so no handler can change keys without a trace. `changes` describes these changes,
//! `refusals` rate-limits the lines about refused calls, and `objects` finds the key for which a
//! request was refused.

mod changes;
mod objects;
mod refusals;

use std::net::IpAddr;
use std::sync::Arc;

use hyper::Method;
use parking_lot::Mutex;
use paxosd_http::{Caller, QuotaOwner};
use tokio::task::futures::TaskLocalFuture;
use tracing::{field, info};

pub use self::changes::{quoted, range_of};
pub(super) use self::objects::{forbidden_keys_in_change, forbidden_keys_in_lookup};
pub(super) use self::refusals::Refusals;

/// The tracing target of all audit lines, as `RUST_LOG` and JSON logs show it.
pub(super) const AUDIT_LOG_TARGET: &str = "paxosd::audit";

tokio::task_local! {
    /// Who has made the API call that this task serves.
    static ORIGIN: Option<Origin>;
}

/// The caller, address and route of the call that a task serves.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Who makes the call.
    pub caller: Caller,
    /// Whether the name of `caller` comes from a certificate that no permission check has used.
    pub is_unchecked_name: bool,
    /// The caller's address, if it is known.
    pub address: Option<IpAddr>,
    /// The HTTP method of the call.
    pub method: Method,
    /// The name of the route.
    pub route: &'static str,
    /// The key or other object that the call concerns, for the audit line. The inner `Option` is
    /// set once a handler has named the object. The outer `Option` is `None` if no audit line could
    /// need it.
    pub object: Option<Arc<Mutex<Option<String>>>>,
}

impl Origin {
    /// Returns who has made the API call that this task serves, or `None` outside such a call.
    pub fn current() -> Option<Self> {
        ORIGIN.try_with(Clone::clone).ok()?
    }

    /// Returns whose share of the node's memory the call uses. Without permission checks, each
    /// address has its own share, even if several addresses present the same certificate.
    pub(crate) fn quota_owner(&self) -> QuotaOwner {
        let caller = if self.is_unchecked_name { &Caller::Anybody } else { &self.caller };
        QuotaOwner::of(caller, self.address)
    }

    /// Runs `call` on behalf of `origin`.
    pub fn within<F: Future>(origin: Option<Self>, call: F) -> TaskLocalFuture<Option<Self>, F> {
        ORIGIN.scope(origin, call)
    }

    /// Records the key or other object that the current API call concerns, so that the call's next
    /// audit line shows it.
    pub fn name_object(object: Option<String>) {
        if let Some(origin) = Self::current() {
            origin.replace_object(object);
        }
    }

    /// Sets `object` as the key or other object that the audit line shows, unless a handler has
    /// already named one.
    #[must_use]
    pub fn or_about(self, object: Option<String>) -> Self {
        Self { object: Some(Arc::new(Mutex::new(self.replace_object(None).or(object)))), ..self }
    }

    /// Creates the audit line for an `action` of this call. The line is logged when it is dropped.
    #[must_use]
    pub fn line(self, action: &'static str, detail: Option<String>) -> Box<Line> {
        Box::new(Line {
            origin: self,
            action,
            detail,
            outcome: "unknown",
            revision: None,
            branch: None,
        })
    }

    /// Sets the key or other object that the call concerns, and returns the previous one.
    fn replace_object(&self, new: Option<String>) -> Option<String> {
        let mut object = self.object.as_ref()?.lock();
        std::mem::replace(&mut object, new)
    }

    fn caller_name(&self) -> &str {
        match &self.caller {
            Caller::Anybody => "(anonymous)",
            Caller::Node => "(a node)",
            Caller::Named(name) => name,
        }
    }
}

/// A pending audit line. It is logged on drop, so it appears even if the caller disconnects before
/// the outcome is known.
#[derive(Debug)]
pub struct Line {
    /// Who made the call, from where, and on which route.
    origin: Origin,
    /// The kind of action, such as `write`.
    action: &'static str,
    /// Further text that describes the action, such as the keys that it writes.
    detail: Option<String>,
    /// The word for how the action has ended.
    pub outcome: &'static str,
    /// The revision that the action has written.
    revision: Option<u64>,
    /// `Some("else")` if the action was a transaction whose condition did not hold.
    branch: Option<&'static str>,
}

impl Drop for Line {
    fn drop(&mut self) {
        let Self { origin, action, detail, outcome, revision, branch } = &*self;
        let caller = origin.caller_name();
        let address = origin.address.map(field::display);
        let call = format!("{} {}", origin.method, origin.route);
        let object = origin.replace_object(None);
        info!(
            target: AUDIT_LOG_TARGET,
            caller, address, action, outcome, call, object, detail, branch, revision, "audit"
        );
    }
}

/// Logs that an edit of the token file has changed the permissions of the caller `name`.
pub(super) fn log_permissions_changed(name: &str, how: &str) {
    let caller = "(the file of tokens)";
    let detail = format!("{how} {name}");
    info!(
        target: AUDIT_LOG_TARGET,
        caller, action = "change_rights", outcome = "done", detail, "audit"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_share_a_quota_only_if_their_name_was_checked() {
        let share_a_quota = |is_unchecked_name| {
            let [first, second] = [1, 2].map(|host| Origin {
                caller: Caller::Named("apiserver".into()),
                is_unchecked_name,
                address: Some([10, 0, 0, host].into()),
                method: Method::POST,
                route: "/v3/watch",
                object: None,
            });
            first.quota_owner() == second.quota_owner()
        };
        assert_eq!([false, true].map(share_a_quota), [true, false]);
    }
}
