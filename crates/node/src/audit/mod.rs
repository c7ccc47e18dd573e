//! The audit trail: log lines that say who did what, from where, and how it ended. They name keys,
//! but no values and no secrets.
//!
//! The port runs each call [within](Origin::within) its origin, so no handler can change keys
//! without a trace. `changes` describes these changes, and `refusals` keeps a flood out of the log.
//! `objects` finds the key for which a request was refused.

mod changes;
mod objects;
mod refusals;

use std::net::IpAddr;
use std::sync::Arc;

use hyper::Method;
use paxosd_core::types::locks::Mutex;
use paxosd_http::Caller;
use tokio::task::futures::TaskLocalFuture;
use tracing::{field, info};

pub use self::changes::{quoted, range_of};
pub(super) use self::objects::{refused_by_change, refused_by_lookup};
pub(super) use self::refusals::Refusals;

/// The target of all lines, for `RUST_LOG` and for logs in JSON.
pub(super) const TARGET: &str = "paxosd::audit";

tokio::task_local! {
    static ORIGIN: Option<Origin>;
}

/// A call, and who makes it.
#[derive(Debug, Clone)]
pub struct Origin {
    pub caller: Caller,
    pub address: Option<IpAddr>,
    pub method: Method,
    pub route: &'static str,
    /// What the call is about, once a handler has said so. Absent if no line could need it.
    pub object: Option<Arc<Mutex<Option<String>>>>,
}

impl Origin {
    /// The origin of the call that this task serves.
    pub fn current() -> Option<Self> {
        ORIGIN.try_with(Clone::clone).ok()?
    }

    /// Runs `call` on behalf of `origin`.
    pub fn within<F: Future>(origin: Option<Self>, call: F) -> TaskLocalFuture<Option<Self>, F> {
        ORIGIN.scope(origin, call)
    }

    /// Says what the current call is about, for its next line.
    pub fn name_object(object: Option<String>) {
        if let Some(origin) = Self::current() {
            origin.replace_object(object);
        }
    }

    /// The same call, about `object` unless a handler has named one.
    #[must_use]
    pub fn or_about(self, object: Option<String>) -> Self {
        Self { object: Some(Arc::new(Mutex::new(self.replace_object(None).or(object)))), ..self }
    }

    /// Begins the line about an action of this call.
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

    fn replace_object(&self, new: Option<String>) -> Option<String> {
        let mut object = self.object.as_ref()?.lock();
        std::mem::replace(&mut object, new)
    }

    fn name(&self) -> &str {
        match &self.caller {
            Caller::Anybody => "(anonymous)",
            Caller::Node => "(a node)",
            Caller::Named(name) => name,
        }
    }
}

/// It is logged when it is dropped, so also if the caller does not wait for the outcome.
#[derive(Debug)]
pub struct Line {
    origin: Origin,
    action: &'static str,
    detail: Option<String>,
    pub outcome: &'static str,
    /// The revision that the action has written.
    revision: Option<u64>,
    /// Present if the condition of a transaction did not hold.
    branch: Option<&'static str>,
}

impl Drop for Line {
    fn drop(&mut self) {
        let Self { origin, action, detail, outcome, revision, branch } = &*self;
        let (caller, address) = (origin.name(), origin.address.map(field::display));
        let call = format!("{} {}", origin.method, origin.route);
        let object = origin.replace_object(None);
        info!(
            target: TARGET,
            caller, address, action, outcome, call, object, detail, branch, revision, "audit"
        );
    }
}

/// Logs that the token file has changed the rights of the caller `name`.
pub(super) fn rights_changed(name: &str, how: &str) {
    let (caller, detail) = ("(the file of tokens)", format!("{how} {name}"));
    info!(target: TARGET, caller, action = "change_rights", outcome = "done", detail, "audit");
}
