//! Refuses the parts of a request that its call would ignore: unknown query options, conditional
//! headers, and a body where the call takes none. `parse_request` checks the bodies of the other
//! calls.

use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_RANGE, HeaderMap, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use paxosd_config::Config;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_http::body::parse_request;
use paxosd_http::{Problem, Query};
use serde::Deserialize;

use super::kv::{Overview, key_in_path};
use super::list::{IDEMPOTENCY_KEY_HEADER, LINES_HEADER};
use super::request::read_raw_body;
use super::routes::Endpoint;

/// The options that every call takes.
const COMMON_OPTIONS: [&str; 2] = ["timeout_ms", "pretty"];

/// The option that a client node adds when it forwards a read of keys to a learner.
const FORWARDED_OPTION: &str = "addresses";

/// What one call takes.
struct Rules {
    /// The names of its query options, separated by spaces.
    options: &'static str,
    has_body: bool,
    /// Where to find what callers often expect of this call, for example from Consul or etcd v2.
    advice: Option<&'static str>,
}

/// The body of a call that takes none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EmptyBody {}

/// Checks the query options and the headers of a call. The query must be canonical. Returns whether
/// the request has a body that [`check_unexpected_body`] must check.
///
/// # Errors
/// 400, which names the option or the header.
pub(super) fn check(endpoint: Endpoint, request: &Request<Incoming>) -> Result<bool, Problem> {
    let Some(rules) = rules_of(endpoint, request) else { return Ok(false) };
    rules.check_head(endpoint, request)?;
    Ok(!rules.has_body && !request.body().is_end_stream())
}

/// Reads the body of a call that takes none.
///
/// # Errors
/// 400 unless the body is empty, `{}` or `null`.
pub(super) async fn check_unexpected_body(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    let body = read_raw_body(config, request).await?;
    // Some HTTP libraries encode the absence of a body like this.
    if body.trim_ascii() == b"null" {
        return Ok(());
    }
    parse_request::<EmptyBody>(&body)
        .map(drop)
        .map_err(|problem| problem.hint("this call takes no body; options go into the query"))
}

/// Returns the rules for `endpoint`, or `None` if it ignores what it does not know.
#[rustfmt::skip]
fn rules_of<B>(endpoint: Endpoint, request: &Request<B>) -> Option<Rules> {
    use Endpoint as E;
    let takes = |options| Rules { options, has_body: false, advice: None };
    let is_one_key = endpoint == E::Key
        || endpoint == E::ReadKeys && !key_in_path(request.uri()).is_empty();
    Some(match endpoint {
        E::PutKey => takes("lease").and_body().or(
            "the value is the body, and a condition is the header If-Match: \"REVISION\" or \
             If-None-Match: *; POST /leases grants a lease, which lets the key expire",
        ),
        E::DeleteKey => takes("").or(
            "a condition is the header If-Match: \"REVISION\"; DELETE /keys?prefix=TEXT deletes \
             all keys with a prefix",
        ),
        E::DeleteKeys => takes("prefix").or("POST /txn deletes chosen keys, also on a condition"),
        E::Key | E::ReadKeys if is_one_key => takes("raw revision consistency")
            .or("GET /keys?prefix=TEXT lists keys, and GET /watch/keys waits for changes"),
        E::Key | E::Keys | E::ReadKeys => {
            takes("prefix after limit folders values revision consistency")
                .or("etcd's API can also sort and filter; GET /keys/KEY reads one key")
        }
        E::KeyEvents => takes("key prefix from progress_ms"),
        E::Txn => takes("").and_body().or("conditions, prefixes and leases go into the body"),
        E::Overview(overview) | E::ReadOverview(overview) => takes(match overview {
            Overview::Size => "counts consistency",
            Overview::Leases | Overview::Locks => "prefix after limit consistency",
            Overview::Usage => "prefix limit folders writer history consistency",
            Overview::History => "key before limit consistency",
        }),
        E::Top => takes("prefix caller sort limit"),
        E::GrantLease => takes("").and_body().or("send the body {\"ttl\": SECONDS}"),
        E::RenewLease | E::RevokeLease => takes("").or("a lease keeps its ttl"),
        E::Leases => takes("consistency").or("GET /store/leases selects leases"),
        E::Lease | E::Backup => takes("consistency"),
        E::Send => takes("wait").and_body().or(APPEND_ADVICE),
        E::Propose => takes("wait forward").and_body().or(APPEND_ADVICE),
        E::AppendEvent => takes("").and_body()
            .or("send the body {\"key\": NAME, \"value\": …}; POST /txn appends on a condition"),
        E::Read | E::GetValues => takes("from after filter limit consistency")
            .or("GET /watch follows the list, and GET /events selects values by name or time"),
        E::Watch | E::ForwardWatch => {
            takes("from cursor cursors caught_up progress_ms filter resumed")
                .or("this call follows the list, and GET /watch/keys follows keys")
        }
        E::Events => takes(
            "prefix key from cursor since until last reverse complete cursors caught_up wait_ms \
             progress_ms stream values limit consistency resumed",
        ),
        E::GetResponses => takes("filter"),
        E::ViewLogs => takes("limit since follow brief typed state from_slot every wait_ms"),
        E::Cluster => takes("fresh"),
        E::Compact | E::RaiseRevision | E::PruneLeases | E::AddUser | E::RotateToken
        | E::ChangeMembers | E::MoveLeader | E::Prepare | E::Accept | E::Learn | E::Heartbeat
        | E::Notify | E::ChangeToken => takes("").and_body(),
        E::Value | E::Outcome | E::Request | E::Caller | E::Users | E::RevokeUser | E::Members
        | E::ApplyFile | E::Files | E::Scrub | E::ClusterEvents | E::GossipNodes
        | E::OpenApi | E::RemovedTokens => takes(""),
        // Probes, scrapers and browsers add options of their own.
        E::Health | E::Livez | E::Readyz | E::Metrics | E::Page | E::PageFile
        // etcd's API keeps etcd's rules.
        | E::EtcdVersion | E::Etcd(_)
        // Nodes and the archiver may run a newer version.
        | E::Gossip | E::Peer | E::ChangeMachines | E::Join | E::CompareEpochs | E::TakeEpoch
        | E::Takeover | E::Deliveries | E::Base | E::Increment | E::Retire | E::LookUpKeys
        | E::ScanRange | E::RebuildResult | E::SaveKeys | E::StoreSummary | E::ListSizes
        | E::WatchKeys | E::OpenChannel | E::OwnLoad | E::UsersSupport
        | E::TokenReport | E::Proof | E::TakeTickets => return None,
    })
}

const APPEND_ADVICE: &str = "POST /events appends with a name, POST /txn on a condition, and the \
                             header Idempotency-Key makes a retry safe";

impl Rules {
    const fn and_body(self) -> Self {
        Self { has_body: true, ..self }
    }

    const fn or(self, advice: &'static str) -> Self {
        Self { advice: Some(advice), ..self }
    }

    fn check_head<B>(&self, endpoint: Endpoint, request: &Request<B>) -> Result<(), Problem> {
        let checked = self.check_options(endpoint, Query::of(request.uri()));
        if request.method().is_safe() {
            return checked;
        }
        checked
            .and_then(|()| check_write_headers(endpoint, request.headers()))
            .map_err(|problem| problem.outcome(Outcome::NotApplied))
    }

    /// Refuses an unknown option, and an option with two different values.
    fn check_options(&self, endpoint: Endpoint, query: Query<'_>) -> Result<(), Problem> {
        let is_forwarded =
            matches!(endpoint, Endpoint::Key | Endpoint::Keys | Endpoint::Overview(_));
        for (name, value) in query.options() {
            if COMMON_OPTIONS.contains(&name) || is_forwarded && name == FORWARDED_OPTION {
                continue;
            }
            if !self.options.split(' ').any(|option| option == name) {
                return Err(Problem::bad_request("Unsupported option")
                    .detail(format!("this call has no option `{name}`"))
                    .member("option", name)
                    .hint(self.hint()));
            }
            if query.get(name) != Some(value) {
                return Err(Problem::bad_request("Bad query")
                    .detail(format!("`{name}` has two values, and this call takes one"))
                    .member("option", name)
                    .hint("make a call for each"));
            }
        }
        Ok(())
    }

    fn hint(&self) -> String {
        let options: Vec<&str> = self.options.split_whitespace().chain(COMMON_OPTIONS).collect();
        let advice = self.advice.map_or_default(|advice| format!("; {advice}"));
        format!("its options are {}{advice}", options.join(", "))
    }
}

/// Refuses the conditional headers that a write would ignore, and a second value of those that it
/// obeys. Only a write of a single key supports `If-Match` and `If-None-Match`.
fn check_write_headers(endpoint: Endpoint, headers: &HeaderMap) -> Result<(), Problem> {
    let is_single_key = matches!(endpoint, Endpoint::PutKey | Endpoint::DeleteKey);
    let is_append = matches!(endpoint, Endpoint::Send | Endpoint::Propose);
    let once = "send it once";
    let elsewhere = "only PUT and DELETE of one key take it; POST /txn has conditions in its body";
    let condition = if is_single_key { (1, once) } else { (0, elsewhere) };
    // The other writes obey the key, or have no further effect when they are repeated.
    let idempotency_key = if endpoint == Endpoint::GrantLease {
        (0, "a retry grants another lease, and the unused one expires")
    } else {
        (1, once)
    };
    for (name, (count_max, hint)) in [
        (IF_MATCH, condition),
        (IF_NONE_MATCH, condition),
        (IF_UNMODIFIED_SINCE, (0, "keys have revisions, not times; send If-Match: \"REVISION\"")),
        (CONTENT_RANGE, (0, "send the whole value")),
        (IDEMPOTENCY_KEY_HEADER, idempotency_key),
        (LINES_HEADER, if is_append { (1, once) } else { (0, "only POST /send takes it") }),
    ] {
        if headers.get_all(&name).iter().nth(count_max).is_some() {
            return Err(Problem::bad_request("Unsupported option")
                .detail(format!("this call would not obey the header {name}"))
                .member("option", name.as_str())
                .hint(hint));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use paxosd_core::types::Role;

    use super::*;
    use crate::routes::api_routes;

    /// Returns the hint with which a client node rejects `call`, or `None` if it accepts the call.
    /// `call` has a method, a URI and header names, as in `GET /keys?a=b if-match`.
    #[expect(clippy::unwrap_in_result, reason = "a wrong call is a mistake of the test")]
    fn refusal(call: &str) -> Option<String> {
        let mut words = call.split(' ');
        let request = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
        let request =
            words.fold(request, |request, header| request.header(header, "1")).body(()).unwrap();
        let router = api_routes(Role::Client).unwrap();
        let endpoint =
            router.find(request.method(), request.uri().path()).unwrap().endpoint.endpoint;
        let problem = rules_of(endpoint, &request)?.check_head(endpoint, &request).err()?;
        assert_eq!(problem.status(), 400);
        let problem: serde_json::Value = serde_json::from_slice(&problem.to_json()).unwrap();
        Some(problem["hint"].as_str().unwrap().to_owned())
    }

    #[test]
    fn an_option_that_would_be_ignored_is_refused_with_an_alternative() {
        for (call, alternative) in [
            ("PUT /keys/a?ttl=1", "POST /leases"),
            ("PUT /keys/a?Lease=7", "are lease, timeout_ms"),
            ("PUT /keys/a?prevExist=false", "If-None-Match"),
            ("PUT /keys/a if-unmodified-since", "If-Match"),
            ("PUT /keys/a content-range", "whole value"),
            ("PUT /keys/a if-match if-match", "once"),
            ("DELETE /keys/a?recurse", "DELETE /keys?prefix="),
            ("DELETE /keys?prefix=a&limit=1", "POST /txn"),
            ("DELETE /keys?prefix=a&prefix=b", "a call for each"),
            ("DELETE /keys?prefix=a if-match", "POST /txn"),
            ("GET /keys/a?rev=7", "revision"),
            ("GET /keys/a?prefix=a", "GET /keys?prefix="),
            ("GET /keys/?raw", "reads one key"),
            ("GET /keys?addresses=true", "its options"),
            ("GET /watch/keys?caught_up", "progress_ms"),
            ("GET /events?direction=backwards", "reverse"),
            ("POST /leases/7?ttl=60", "keeps its ttl"),
            ("POST /events paxos-lines", "POST /send"),
            ("POST /leases idempotency-key", "another lease"),
            ("POST /send?request_id=7", "Idempotency-Key"),
            ("POST /send?wait=false&wait=true", "a call for each"),
            ("POST /send idempotency-key idempotency-key", "once"),
        ] {
            let hint = refusal(call).unwrap_or_else(|| panic!("{call} is taken"));
            assert!(hint.contains(alternative), "{call}: {hint}");
        }
    }

    #[test]
    fn known_options_and_those_of_probes_pass() {
        for call in [
            "PUT /keys/a?lease=7&timeout_ms=1&pretty if-match idempotency-key",
            "DELETE /keys?prefix=a&prefix=a",
            "GET /keys/a?raw&revision=7&consistency=stale if-none-match",
            "GET /health?ttl=1",
            "POST /v3/kv/range?pretty=1&unknown",
        ] {
            assert_eq!(refusal(call), None, "{call}");
        }
    }
}
