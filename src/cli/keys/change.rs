//! Sends a change of the key-value store at most once, and prints what it has done.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::{Method, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{nodes, read};
use crate::cli::args::{Format, GatewayArgs};
use crate::cli::ask::Effect;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::config::Env;

/// A request that must not be applied twice.
pub(in crate::cli) struct Change {
    path: String,
    request: Request<Full<Bytes>>,
}

/// What the user is told if no node knows the outcome: what is in doubt, and what to do.
type Doubt = (&'static str, &'static str);

/// The answer to most changes.
#[derive(Deserialize)]
pub(in crate::cli) struct Changed {
    revision: u64,
}

#[derive(Deserialize)]
struct Deletion {
    revision: u64,
    results: [Deleted; 1],
}

#[derive(Deserialize)]
struct Deleted {
    deleted: u64,
}

impl Change {
    pub(in crate::cli) fn new(method: Method, path: String, body: impl Into<Bytes>) -> Self {
        let mut request = Request::new(Full::new(body.into()));
        *request.method_mut() = method;
        Self { path, request }
    }

    /// Adds the condition that the key is absent, or that it has this revision.
    pub(super) fn only_if(mut self, is_absent: bool, revision: Option<u64>) -> Self {
        let headers = self.request.headers_mut();
        headers.extend(is_absent.then_some((IF_NONE_MATCH, HeaderValue::from_static("*"))));
        headers.extend(revision.map(|revision| (IF_MATCH, HeaderValue::from(revision))));
        self
    }

    /// Sends the change of one key, and prints the revision.
    pub(super) async fn apply_to_key(self, args: &GatewayArgs, env: &Env) -> Result<(), Failure> {
        let doubt = ("the key was changed", "read the key before you try again");
        self.apply(doubt, Changed::text, args, env).await
    }

    /// Sends the change, and prints the answer or its `text`.
    pub(in crate::cli) async fn apply<T: DeserializeOwned>(
        self,
        (what, hint): Doubt,
        text: impl FnOnce(T) -> String,
        args: &GatewayArgs,
        env: &Env,
    ) -> Result<(), Failure> {
        let reply = nodes(args, env).await?.send(Effect::Write, &self.path, &self.request).await;
        let reply = reply.map_err(|failure| {
            if failure.exit == Exit::Unknown {
                failure.about(&format!("it is not known whether {what}")).first_hint(hint.into())
            } else if failure.status() == Some(412) {
                failure.about("the condition does not hold, so nothing was changed")
            } else {
                failure
            }
        });
        match args.output {
            Format::Json => output::raw(reply),
            Format::Text => output::line(&text(read(&reply?)?)),
        }
    }
}

impl Changed {
    pub(in crate::cli) fn text(self) -> String {
        format!("ok: revision {}", self.revision)
    }
}

/// Deletes all keys that begin with `prefix`, and prints how many they were.
pub(super) async fn delete_prefix(
    prefix: &str,
    args: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let txn = json!({ "then": [{ "delete": { "prefix": prefix } }] });
    let text = |Deletion { revision, results: [Deleted { deleted }] }| {
        let keys = if deleted == 1 { "key" } else { "keys" };
        format!("ok: revision {revision}, {deleted} {keys} deleted")
    };
    let doubt = ("the keys were deleted", "list the keys before you try again");
    let change = Change::new(Method::POST, "/txn".to_owned(), txn.to_string());
    change.apply(doubt, text, args, env).await
}

/// Drops the history before `revision`.
pub(super) async fn compact(revision: u64, args: &GatewayArgs, env: &Env) -> Result<(), Failure> {
    let body = json!({ "revision": revision });
    let text = |_: Changed| format!("ok: the history begins at revision {revision}");
    let doubt = ("the history was compacted", "it is safe to try again");
    let change = Change::new(Method::POST, "/compact".to_owned(), body.to_string());
    change.apply(doubt, text, args, env).await
}
