//! Adds the time and the caller of a version to its JSON form.
//!
//! Whoever may read a key sees the name of its writer. The address of a caller without a name is
//! shown only to administrators.

use hyper::{Request, Uri};
use paxosd_core::kv::{Author, Writer};
use paxosd_http::access::{Admission, GUARDS_ADDRESSES};
use paxosd_http::{Caller, Problem, Query};
use paxosd_node::clock::rfc3339;
use serde_json::Value;

/// The query option with which a client node tells a learner to leave out addresses. The learner
/// cannot decide that itself, because it sees the permissions of the client node.
const ADDRESSES_OPTION: &str = "addresses";

/// How much of an author one reader may see.
#[derive(Debug, Clone, Copy)]
pub(super) struct AuthorView {
    shows_addresses: bool,
}

impl AuthorView {
    /// Returns the view of `caller` for a read with `query` at a client node.
    pub(super) fn at_client_node(caller: &Admission, query: Query<'_>) -> Result<Self, Problem> {
        let wants_addresses = query.flag(ADDRESSES_OPTION, true)?;
        Ok(Self { shows_addresses: caller.may_administer && wants_addresses })
    }

    /// Returns the view of `caller` for the read `request` at a learner, which a client node may
    /// have forwarded.
    pub(super) fn at_learner<B>(caller: &Admission, request: &Request<B>) -> Result<Self, Problem> {
        let Self { shows_addresses } = Self::at_client_node(caller, Query::of(request.uri()))?;
        let is_older_node = matches!(caller.caller, Caller::Node)
            && !request.headers().contains_key(GUARDS_ADDRESSES);
        Ok(Self { shows_addresses: shows_addresses && !is_older_node })
    }

    /// Adds the fields `time`, `caller` and `cause` to the JSON object of a `version`, as far as
    /// they are known and this reader may see them.
    pub(super) fn add(self, mut version: Value, author: &Author) -> Value {
        let Some(fields) = version.as_object_mut() else { return version };
        if let Some(time_ms) = author.time_ms() {
            fields.insert("time".to_owned(), rfc3339(time_ms).into());
        }
        let (name, text) = match author.writer() {
            Writer::Named(name) => ("caller", name),
            Writer::Address(address) if self.shows_addresses => ("caller", address),
            Writer::LeaseExpiry => ("cause", "lease_expiry"),
            Writer::Import => ("cause", "import"),
            Writer::Address(_) | Writer::Unknown => return version,
        };
        fields.insert(name.to_owned(), text.into());
        version
    }
}

/// Returns the path and query with which a client node forwards the read of `uri` to a learner.
pub(super) fn forwarding_path(caller: &Admission, uri: &Uri) -> String {
    if caller.may_administer {
        return uri.path_and_query().map_or("/keys", |path| path.as_str()).to_owned();
    }
    // If an option occurs twice, the first value counts. So the caller cannot override this one.
    format!("{}?{ADDRESSES_OPTION}=false&{}", uri.path(), uri.query().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_client_node_gets_no_addresses_whatever_its_caller_asks_for() {
        let shows_addresses = |request: hyper::http::request::Builder| {
            let request = request.uri("/keys?addresses=true").body(()).unwrap();
            AuthorView::at_learner(&Admission::of_node(), &request).unwrap().shows_addresses
        };
        assert!(!shows_addresses(Request::builder()));
        assert!(shows_addresses(Request::builder().header(GUARDS_ADDRESSES, "true")));
    }
}
