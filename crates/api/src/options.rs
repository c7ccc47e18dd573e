//! Rejects query options that request a condition, a lifetime or a range which the call would
//! ignore.
//!
//! Callers bring such options from Consul and etcd v2, or misspell ours. The call would report
//! success but do something else. All other unknown options are ignored.

use hyper::Request;
use hyper::header::{CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_http::{Problem, Query};

use super::kv::{Overview, key_in_path};
use super::routes::Endpoint;

// Each of the following constants lists option names, separated by spaces. The names are in lower
// case, without `_` and `-`. An entry that ends in `=false` matches only a false value.

/// Options that make a write conditional.
pub(super) const CONDITION_OPTIONS: &str = "\
    cas prevvalue previndex prevexist prevexists prevrevision revision rev modrevision \
    createrevision createdrevision modifyindex index version etag if ifmatch ifnonematch \
    ifrevision ifversion ifvalue ifabsent ifexists ifnotexists exists absent nx xx expected \
    expectedrevision expectedversion expectedindex compare ifindex overwrite=false replace=false \
    create=false prevrev modrev ifmodrevision modifiedindex iflastindex expectedlastindex";
/// Options with which Consul takes and releases locks.
const CONSUL_LOCK_OPTIONS: &str = "acquire release session";
/// Options that give a key a lifetime.
const LIFETIME_OPTIONS: &str = "\
    ttl ttlms ttls ttlseconds lease leaseid expire expires expiry expiration expireat expiresat \
    expirein expiresin ex px maxage lifetime refresh expirationttl keeplease keepttl ignorelease \
    ttlsec ttlsecs";
/// Options that address many keys instead of one.
const MANY_KEYS_OPTIONS: &str = "\
    prefix prefixes recurse recursive dir keys separator delimiter rangeend fromkey all";
/// Options that select some of many keys or values.
const SELECTION_OPTIONS: &str = "\
    key keybase64 prefixbase64 start startkey startafter startswith from after \
    since offset skip page cursor continue end endkey to until before limit max \
    count match pattern glob filter";
/// Options that choose an order, or the end to start from.
const ORDER_OPTIONS: &str = "\
    order orderby sort sortby sortorder sorttarget reverse desc descending last tail newest \
    latest";
/// Options that filter keys by the revision of their creation or last change.
const REVISION_FILTER_OPTIONS: &str = "\
    minmodrevision maxmodrevision mincreaterevision maxcreaterevision minrevision maxrevision";
/// Options that select an earlier revision.
const PAST_REVISION_OPTIONS: &str = "revision rev modrevision startrevision fromrevision at asof";
/// Options that make a read wait for a change.
const WAIT_OPTIONS: &str = "wait waitindex index watch";

/// The hint for a caller that puts a condition into the query of a write.
const HINT_USE_IF_MATCH: &str = "\
    send the header If-Match: \"REVISION\", or If-None-Match: * to only create a key; POST /txn \
    also compares values";
/// The hint for a caller that tries to give a key a lifetime with a query option.
const HINT_USE_LEASE: &str = "\
    create a lease with POST /leases and {\"ttl\": SECONDS}, and write the key with ?lease=ID";
const HINT_USE_TXN: &str = "put conditions, prefixes and leases into the body of POST /txn";
const HINT_USE_WATCH: &str = "GET /watch/keys waits for changes";
const HINT_KEY_PAGE_OPTIONS: &str =
    "choose keys with prefix=TEXT, after=KEY, limit=N and folders=true";
const HINT_EVENT_OPTIONS: &str =
    "choose events with key=NAME or prefix=TEXT, and from=INDEX, since=TIME, last=N or cursor=";
const HINT_HISTORY_OPTIONS: &str = "choose versions with key=KEY, before=REVISION and limit=N";

/// Which query options one call supports, and which it rejects.
struct OptionRules {
    /// The options that the call supports, in their exact spelling. They take precedence over
    /// `rejected`.
    supported: &'static [&'static str],
    /// Lists of options that the call would ignore, each with the hint that names the alternative.
    rejected: &'static [(&'static str, &'static str)],
}

/// The rules that apply to every write, in addition to its own.
const ANY_WRITE_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[("dryrun dry validateonly", "writes have no dry run; read the data first")],
};

/// The query options that `PUT /keys/{key}` supports and rejects.
const PUT_KEY_RULES: OptionRules = OptionRules {
    supported: &["lease"],
    rejected: &[
        (CONDITION_OPTIONS, HINT_USE_IF_MATCH),
        (REVISION_FILTER_OPTIONS, HINT_USE_IF_MATCH),
        (
            CONSUL_LOCK_OPTIONS,
            "take a lock by writing a key with ?lease=ID and the header If-None-Match: *",
        ),
        (LIFETIME_OPTIONS, HINT_USE_LEASE),
        (
            MANY_KEYS_OPTIONS,
            "this call writes one key, and keys need no directories; POST /txn writes several",
        ),
        ("value", "send the value as the body"),
        ("ignorevalue", "this call always writes its body; etcd's API can keep the value"),
    ],
};

/// The query options that `DELETE /keys/{key}` supports and rejects.
const DELETE_KEY_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (CONDITION_OPTIONS, HINT_USE_IF_MATCH),
        (REVISION_FILTER_OPTIONS, HINT_USE_IF_MATCH),
        ("value", HINT_USE_IF_MATCH),
        (CONSUL_LOCK_OPTIONS, HINT_USE_IF_MATCH),
        (
            LIFETIME_OPTIONS,
            "DELETE /leases/ID deletes the keys of a lease; this call deletes at once",
        ),
        (MANY_KEYS_OPTIONS, "DELETE /keys?prefix=TEXT deletes all keys with a prefix"),
        ("end endkey to until", "DELETE /keys?prefix=TEXT deletes all keys with a prefix"),
    ],
};

/// The query options that `DELETE /keys` supports and rejects.
const DELETE_KEYS_RULES: OptionRules = OptionRules {
    supported: &["prefix"],
    rejected: &[
        (CONDITION_OPTIONS, HINT_USE_TXN),
        (REVISION_FILTER_OPTIONS, HINT_USE_TXN),
        (ORDER_OPTIONS, HINT_USE_TXN),
        (
            LIFETIME_OPTIONS,
            "DELETE /leases/ID deletes the keys of a lease; this call deletes at once",
        ),
        (
            SELECTION_OPTIONS,
            "this call deletes all keys with prefix=TEXT; POST /txn deletes chosen ones",
        ),
        ("prefix rangeend fromkey folders separator delimiter value suffix", HINT_USE_TXN),
        ("recursive=false recurse=false", "DELETE /keys/KEY deletes one key"),
    ],
};

/// The query options that `GET /keys/{key}` supports and rejects.
const GET_KEY_RULES: OptionRules = OptionRules {
    supported: &["revision", "raw"],
    rejected: &[
        (PAST_REVISION_OPTIONS, "write revision=N"),
        ("version", "write revision=N"),
        (WAIT_OPTIONS, HINT_USE_WATCH),
        (MANY_KEYS_OPTIONS, "GET /keys?prefix=TEXT lists all keys with a prefix"),
        ("raw", "write raw"),
    ],
};

/// The query options that `GET /keys` supports and rejects.
const GET_KEYS_RULES: OptionRules = OptionRules {
    supported: &["prefix", "after", "limit", "revision"],
    rejected: &[
        (PAST_REVISION_OPTIONS, "write revision=N"),
        (WAIT_OPTIONS, HINT_USE_WATCH),
        (SELECTION_OPTIONS, HINT_KEY_PAGE_OPTIONS),
        (
            "prefix prefixes separator delimiter rangeend fromkey lease suffix value",
            HINT_KEY_PAGE_OPTIONS,
        ),
        (ORDER_OPTIONS, "keys come in the order of their bytes; etcd's API can sort"),
        (REVISION_FILTER_OPTIONS, "etcd's API chooses keys by their revisions"),
        ("raw", "GET /keys/KEY?raw returns the value of one key; this path has no key"),
    ],
};

/// The query options that a watch of keys supports and rejects.
const WATCH_KEYS_RULES: OptionRules = OptionRules {
    supported: &["key", "prefix", "from"],
    rejected: &[
        (PAST_REVISION_OPTIONS, "write from=REVISION, the first revision to get"),
        ("index waitindex lasteventid", "write from=REVISION, the first revision to get"),
        (MANY_KEYS_OPTIONS, "write key=KEY or prefix=TEXT"),
        (SELECTION_OPTIONS, "choose changes with key=KEY or prefix=TEXT, and from=REVISION"),
    ],
};

/// The query options that `POST /txn` supports and rejects.
const TXN_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (CONDITION_OPTIONS, HINT_USE_TXN),
        (LIFETIME_OPTIONS, HINT_USE_TXN),
        (MANY_KEYS_OPTIONS, HINT_USE_TXN),
    ],
};

/// The query options that the grant of a lease supports and rejects.
const GRANT_LEASE_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[(LIFETIME_OPTIONS, "send the body {\"ttl\": SECONDS}")],
};

/// The query options that a change of an existing lease supports and rejects.
const CHANGE_LEASE_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (LIFETIME_OPTIONS, "a lease keeps its ttl; create another one with POST /leases"),
        (CONDITION_OPTIONS, "calls for a lease have no conditions"),
    ],
};

/// The query options that a listing of the leases supports and rejects.
const LIST_LEASES_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (SELECTION_OPTIONS, "GET /store/leases takes prefix=TEXT, after=ID and limit=N"),
        ("prefix", "GET /store/leases takes prefix=TEXT, after=ID and limit=N"),
    ],
};

/// The query options that the reports below `/store` support and reject.
const STORE_OVERVIEW_RULES: OptionRules = OptionRules {
    supported: &["prefix", "after", "limit"],
    rejected: &[
        (PAST_REVISION_OPTIONS, "this call shows only the present"),
        (SELECTION_OPTIONS, "choose with prefix=TEXT, after= and limit=N"),
        ("prefix name", "choose with prefix=TEXT, after= and limit=N"),
    ],
};

/// The query options that a read of a key's history supports and rejects.
const KEY_HISTORY_RULES: OptionRules = OptionRules {
    supported: &["key", "before", "limit"],
    rejected: &[
        (PAST_REVISION_OPTIONS, HINT_HISTORY_OPTIONS),
        (SELECTION_OPTIONS, HINT_HISTORY_OPTIONS),
        (MANY_KEYS_OPTIONS, "this call shows one key; GET /watch/keys has the changes of a prefix"),
        (ORDER_OPTIONS, "the newest version comes first"),
    ],
};

/// The query options that calls on the whole key-value store support and reject.
const WHOLE_STORE_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (MANY_KEYS_OPTIONS, "this call always covers all keys"),
        (PAST_REVISION_OPTIONS, "this call takes no revision in its query"),
    ],
};

/// The query options that an append to the list of values supports and rejects.
const APPEND_TO_LIST_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (
            CONDITION_OPTIONS,
            "POST /txn appends on a condition; the header Idempotency-Key makes a retry safe",
        ),
        ("idempotencykey key requestid", "send Idempotency-Key as a header"),
        ("after before at", "this call appends at the end of the list"),
        (LIFETIME_OPTIONS, "values of the list have no lifetime of their own; keys have leases"),
    ],
};

/// The query options that a read of the list of values supports and rejects.
const READ_LIST_RULES: OptionRules = OptionRules {
    supported: &["from", "after", "limit", "filter"],
    rejected: &[
        (SELECTION_OPTIONS, "choose values with from=INDEX and limit=N"),
        ("index fromindex firstindex nextindex", "choose values with from=INDEX and limit=N"),
        (
            ORDER_OPTIONS,
            "values come in the order of the list; choose them with from=INDEX and limit=N",
        ),
        (PAST_REVISION_OPTIONS, "the list has indices, not revisions; write from=INDEX"),
        ("waitindex watch", "after=INDEX waits for a value, and GET /watch follows the list"),
    ],
};

/// The query options that a change of a user supports and rejects.
const CHANGE_USER_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        (LIFETIME_OPTIONS, "a user lasts until DELETE /users/NAME revokes it"),
        (MANY_KEYS_OPTIONS, "the body of POST /users has the `prefixes` of one user"),
    ],
};

/// The query options that a watch of the list of values supports and rejects.
const WATCH_LIST_RULES: OptionRules = OptionRules {
    supported: &["from", "cursor", "filter"],
    rejected: &[
        (SELECTION_OPTIONS, "write from=INDEX, the first value to get; the stream has no end"),
        ("index fromindex waitindex lasteventid", "write from=INDEX, the first value to get"),
        (ORDER_OPTIONS, "write from=INDEX, the first value to get"),
        (MANY_KEYS_OPTIONS, "this call follows the list; GET /watch/keys follows keys"),
        (PAST_REVISION_OPTIONS, "this call follows the list; GET /watch/keys follows keys"),
    ],
};

/// The query options that `GET /events` supports and rejects.
const READ_EVENTS_RULES: OptionRules = OptionRules {
    supported: &["key", "prefix", "from", "cursor", "limit", "since", "last", "reverse"],
    rejected: &[
        (SELECTION_OPTIONS, HINT_EVENT_OPTIONS),
        (MANY_KEYS_OPTIONS, HINT_EVENT_OPTIONS),
        ("name names fromindex nextindex lasteventid", HINT_EVENT_OPTIONS),
        (ORDER_OPTIONS, "reverse=true returns the newest event first, and last=N the newest N"),
        (PAST_REVISION_OPTIONS, "the list has indices, not revisions; write from=INDEX"),
        (WAIT_OPTIONS, "wait_ms=N waits for an event, and stream=true follows them"),
    ],
};

/// The query options that `POST /events` supports and rejects.
const APPEND_EVENT_RULES: OptionRules = OptionRules {
    supported: &[],
    rejected: &[
        ("key keybase64 name prefix value", "send the body {\"key\": NAME, \"value\": …}"),
        (CONDITION_OPTIONS, "POST /txn appends on a condition"),
        ("idempotencykey requestid", "send Idempotency-Key as a header"),
        (LIFETIME_OPTIONS, "values of the list have no lifetime of their own; keys have leases"),
    ],
};

/// Checks the query options and the conditional headers of a call. The query must be canonical.
///
/// # Errors
/// 400, which names the option and the supported alternative.
pub(super) fn check<B>(endpoint: Endpoint, request: &Request<B>) -> Result<(), Problem> {
    let is_write = !request.method().is_safe();
    if !is_write && request.uri().query().is_none() {
        return Ok(());
    }
    let Some(rules) = rules_of(endpoint, request) else { return Ok(()) };
    let checked = rules.check(Query::of(request.uri()));
    if !is_write {
        return checked;
    }
    let checked = checked.and_then(|()| ANY_WRITE_RULES.check(Query::of(request.uri())));
    let checked = checked.and_then(|()| reject_ignored_conditional_headers(endpoint, request));
    checked.map_err(|problem| problem.outcome(Outcome::NotApplied))
}

/// Returns the rules for `endpoint`, or `None` if its options are not checked.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other calls touch no keys and no values")]
fn rules_of<B>(endpoint: Endpoint, request: &Request<B>) -> Option<&'static OptionRules> {
    Some(match endpoint {
        Endpoint::PutKey => &PUT_KEY_RULES,
        Endpoint::DeleteKey => &DELETE_KEY_RULES,
        Endpoint::DeleteKeys => &DELETE_KEYS_RULES,
        Endpoint::Key => &GET_KEY_RULES,
        Endpoint::ReadKeys if !key_in_path(request.uri()).is_empty() => &GET_KEY_RULES,
        Endpoint::Keys | Endpoint::ReadKeys => &GET_KEYS_RULES,
        Endpoint::KeyEvents => &WATCH_KEYS_RULES,
        Endpoint::Txn => &TXN_RULES,
        Endpoint::GrantLease => &GRANT_LEASE_RULES,
        Endpoint::RenewLease | Endpoint::RevokeLease => &CHANGE_LEASE_RULES,
        Endpoint::Leases => &LIST_LEASES_RULES,
        Endpoint::Overview(Overview::Size)
        | Endpoint::ReadOverview(Overview::Size)
        | Endpoint::Compact
        | Endpoint::RaiseRevision
        | Endpoint::PruneLeases
        | Endpoint::Backup => &WHOLE_STORE_RULES,
        Endpoint::Overview(Overview::History) | Endpoint::ReadOverview(Overview::History) => {
            &KEY_HISTORY_RULES
        }
        Endpoint::Overview(_) | Endpoint::ReadOverview(_) => &STORE_OVERVIEW_RULES,
        Endpoint::AddUser | Endpoint::RevokeUser | Endpoint::RotateToken => &CHANGE_USER_RULES,
        Endpoint::Send | Endpoint::Propose => &APPEND_TO_LIST_RULES,
        Endpoint::Read | Endpoint::GetValues => &READ_LIST_RULES,
        Endpoint::Watch | Endpoint::ForwardWatch => &WATCH_LIST_RULES,
        Endpoint::Events => &READ_EVENTS_RULES,
        Endpoint::AppendEvent => &APPEND_EVENT_RULES,
        _ => return None,
    })
}

impl OptionRules {
    /// Rejects the first option that `rejected` lists, or a supported option with two different
    /// values.
    fn check(&self, query: Query<'_>) -> Result<(), Problem> {
        for (name, value) in query.options() {
            if name == "timeout_ms" {
                continue;
            }
            if self.supported.contains(&name) {
                if query.get(name) != Some(value) {
                    return Err(Problem::bad_request("Bad query")
                        .detail(format!("`{name}` has two values, and this call takes one"))
                        .hint("make a call for each"));
                }
                continue;
            }
            let folded = name.to_ascii_lowercase().replace(['_', '-'], "");
            let is_listed_in = |names: &str| names.split(' ').any(|entry| entry == folded);
            // Clients of etcd v2 send `dir=false` or an empty `ttl=` for a feature that they do not
            // use, so accept these. But in a condition or a selection, as in `prevExist=false`,
            // `false` is a real value.
            let takes_any_text = || {
                [CONDITION_OPTIONS, SELECTION_OPTIONS, "prefix suffix value"]
                    .into_iter()
                    .any(is_listed_in)
            };
            let is_switched_off = value.eq_ignore_ascii_case("false") && !takes_any_text()
                || value.is_empty() && is_listed_in("ttl");
            let is_false = ["false", "no", "0"].iter().any(|word| value.eq_ignore_ascii_case(word));
            let is_requested_by = |names: &str| {
                let mut false_only =
                    names.split(' ').filter_map(|entry| entry.strip_suffix("=false"));
                is_listed_in(names) && !is_switched_off
                    || is_false && false_only.any(|entry| entry == folded)
            };
            if let Some((_, alternative)) =
                self.rejected.iter().find(|(names, _)| is_requested_by(names))
            {
                return Err(Problem::bad_request("Unsupported option")
                    .detail(format!("this call has no option `{name}`, and would not obey it"))
                    .member("option", name)
                    .hint(*alternative));
            }
        }
        Ok(())
    }
}

/// Rejects conditional headers that the call would ignore. Only a write of a single key supports
/// `If-Match` and `If-None-Match`.
fn reject_ignored_conditional_headers<B>(
    endpoint: Endpoint,
    request: &Request<B>,
) -> Result<(), Problem> {
    let is_single_key = matches!(endpoint, Endpoint::PutKey | Endpoint::DeleteKey);
    let elsewhere = "only PUT and DELETE of one key take it; POST /txn has conditions in its body";
    for (name, is_supported, alternative) in [
        (IF_MATCH, is_single_key, elsewhere),
        (IF_NONE_MATCH, is_single_key, elsewhere),
        (IF_UNMODIFIED_SINCE, false, "keys have revisions, not times; send If-Match: \"REVISION\""),
        (CONTENT_RANGE, false, "send the whole value"),
    ] {
        if !is_supported && request.headers().contains_key(&name) {
            return Err(Problem::bad_request("Unsupported option")
                .detail(format!("this call would not obey the header {name}"))
                .member("option", name.as_str())
                .hint(alternative));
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
        let problem = check(endpoint, &request).err()?;
        assert_eq!(problem.status(), 400);
        let problem: serde_json::Value = serde_json::from_slice(&problem.to_json()).unwrap();
        Some(problem["hint"].as_str().unwrap().to_owned())
    }

    #[test]
    fn an_option_that_would_be_ignored_is_refused_with_an_alternative() {
        for (call, alternative) in [
            ("PUT /keys/a?ttl=1", "POST /leases"),
            ("PUT /keys/a?lease_id=7", "?lease=ID"),
            ("PUT /keys/a?Lease=7", "?lease=ID"),
            ("PUT /keys/a?cas=0", "If-None-Match"),
            ("PUT /keys/a?prevExist=false", "If-None-Match"),
            ("PUT /keys/a?if-revision=7", "If-Match"),
            ("PUT /keys/a?acquire=x", "take a lock"),
            ("PUT /keys/a?value=x", "as the body"),
            ("PUT /keys/a if-unmodified-since", "If-Match"),
            ("PUT /keys/a content-range", "whole value"),
            ("DELETE /keys/a?revision=7", "If-Match"),
            ("DELETE /keys/a?recurse", "DELETE /keys?prefix="),
            ("DELETE /keys?prefix=a&limit=1", "deletes all keys"),
            ("DELETE /keys?prefix=a&prefix=b", "a call for each"),
            ("DELETE /keys?prefix=a if-match", "POST /txn"),
            ("GET /keys/a?rev=7", "revision=N"),
            ("GET /keys/a?recursive=true", "GET /keys?prefix="),
            ("GET /keys/a?index=7&wait=1m", "/watch/keys"),
            ("GET /keys?start_after=a", "after=KEY"),
            ("GET /keys/?raw", "has no key"),
            ("GET /watch/keys?start_revision=7", "from=REVISION"),
            ("POST /txn?cas=7", "into the body"),
            ("POST /leases/7?ttl=60", "keeps its ttl"),
            ("GET /leases?prefix=a", "/store/leases"),
            ("POST /send?ttl=1", "no lifetime"),
            ("POST /send if-match", "one key"),
            ("GET /read?offset=7", "from=INDEX"),
            ("GET /watch?prefix=a", "/watch/keys"),
            ("GET /watch?start_revision=7", "/watch/keys"),
            ("PUT /keys/a?overwrite=False", "If-None-Match"),
            ("PUT /keys/a?ignore_value=true", "always writes"),
            ("PUT /keys/a?keep_lease", "?lease=ID"),
            ("PUT /keys/a?dry_run=1", "no dry run"),
            ("DELETE /keys?prefix=a&dry-run", "no dry run"),
            ("DELETE /keys?prefix=a&recursive=0", "one key"),
            ("GET /keys?order=desc&limit=1", "can sort"),
            ("GET /keys?min_mod_revision=7", "by their revisions"),
            ("POST /send?request_id=7", "as a header"),
            ("PUT /keys/a?value=false", "as the body"),
            ("DELETE /keys/a?max_mod_revision=1", "If-Match"),
            ("DELETE /keys?prefix=a&last=1", "POST /txn"),
            ("GET /read?last=7", "from=INDEX"),
        ] {
            let hint = refusal(call).unwrap_or_else(|| panic!("{call} is taken"));
            assert!(hint.contains(alternative), "{call}: {hint}");
        }
    }

    #[test]
    fn our_options_unknown_ones_and_those_that_ask_for_nothing_pass() {
        for call in [
            "PUT /keys/a?lease=7&timeout_ms=1&pretty&trace=1&_=17 if-match",
            "PUT /keys/a?ttl=&dir=false&overwrite=true&dry_run=false",
            "DELETE /keys/a?recursive=False if-none-match",
            "DELETE /keys?prefix=a&prefix=a&recurse",
            "GET /keys/a?raw&revision=7&consistency=stale&quorum=true",
            "GET /keys?prefix=a&after=b&limit=1&folders=true&values=false&recursive=true",
            "GET /watch/keys?prefix=a&from=7&progress_ms=250",
            "GET /store/locks?prefix=a&after=b&limit=1",
            "POST /send?wait=false",
            "GET /read?from=1&after=2&limit=3",
            "GET /health?ttl=1",
        ] {
            assert_eq!(refusal(call), None, "{call}");
        }
    }
}
