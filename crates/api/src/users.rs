//! Lists and changes the users that are stored in the log. Serves `/users`, and provides the
//! operations on which etcd's Auth service builds.

use std::sync::Arc;

use futures_util::future::join_all;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_config::NodeConfig;
use paxosd_core::kv::users::{Edit, Table, User};
use paxosd_core::kv::{Refusal, Request as Change};
use paxosd_core::types::{Revision, Role};
use paxosd_http::access::{Admission, Entry, Tokens, permissions_of};
use paxosd_http::body::{json as json_response, parse_request};
use paxosd_http::{Address, Guard, HttpClient, Permission, Problem};
use paxosd_node::Shared;
use paxosd_node::access::Access;
use paxosd_node::client::{CallError, KvClient, confirm_users};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};

use super::admission::USERS_REFRESH_TIMEOUT;
use super::kv::prefixes_of;
use super::request::read_json_body;
use super::response::HttpResult;

/// The maximum number of key prefixes of a new user. The number is limited because each lease
/// request of the user writes all its prefixes into the log.
const PREFIXES_PER_USER_MAX: usize = 1000;

/// Lists and changes the cluster's users, on a client node.
#[derive(Debug, Clone)]
pub(super) struct UsersService {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    /// Sends edits of the users through the replicated log.
    kv: KvClient,
}

/// The body of `POST /users/{id}/token`. It must have exactly one of the two fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `sha256` or `finish`")]
struct TokenRotationBody {
    /// Starts a rotation: the hash of the new token. Both tokens are valid until it finishes.
    sha256: Option<String>,
    /// Finishes the rotation, which invalidates the old token.
    #[serde(default)]
    finish: bool,
}

/// Why the users cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum UsersError {
    /// This node runs without `api.users`.
    #[error("users need `api.users: true` in the configuration of all nodes, and their restart")]
    Off,
    #[error(
        "users need format version 8: start and upgrade all nodes, and check cluster.format_max"
    )]
    OldFormat,
    /// These nodes run without `api.users`.
    #[error("all nodes must run with `api.users: true`, and these do not: {}", .0.join(", "))]
    Unsupported(Vec<String>),
    /// These nodes did not respond.
    #[error("all nodes must run for this, and these do not answer: {}", .0.join(", "))]
    Unreachable(Vec<String>),
    #[error(transparent)]
    Call(#[from] CallError),
}

impl From<UsersError> for Problem {
    fn from(error: UsersError) -> Self {
        if let UsersError::Call(error) = error {
            return error.into();
        }
        not_ready_error(&error)
    }
}

impl UsersService {
    pub(super) const fn new(shared: Arc<Shared>, kv: KvClient) -> Self {
        Self { shared, kv }
    }

    /// Handles `GET /users`: lists the users in the log, and the names in the token file.
    pub(super) async fn list(&self) -> HttpResult {
        let guard = self.guard_with_fresh_users().await?;
        let all = |table: &Table| {
            table.users.iter().map(|user| user_json(table, user)).collect::<Value>()
        };
        let body = json!({
            "in_force": guard.users_in_force().is_some(),
            "users": guard.table().map(all),
            "in_file": guard.tokens.iter().flat_map(Tokens::names).collect::<Value>(),
        });
        Ok(json_response(StatusCode::OK, &body))
    }

    /// Handles `POST /users`: adds a user. The body has the same form as an entry of the token
    /// file.
    pub(super) async fn add(
        &self,
        caller: &Admission,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let entry: Entry =
            parse_request(&read_json_body(&self.shared.config(), &mut request).await?)?;
        let name = entry.name.clone();
        let wrong = |why| Problem::bad_request("Bad user").detail(why);
        if entry.prefixes.iter().chain(&entry.read_prefixes).flatten().count()
            > PREFIXES_PER_USER_MAX
        {
            return Err(wrong(format!("a user can have at most {PREFIXES_PER_USER_MAX} prefixes")));
        }
        let edit = entry.into_edit().map_err(|error| wrong(error.to_string()))?;
        if self.is_in_token_file(&name) {
            return Err(token_file_conflict(&name).hint("choose another name"));
        }
        let taken = || {
            Problem::conflict("The user exists")
                .detail(format!(
                    "a user has the name `{name}` already, or this token or common name"
                ))
                .hint("choose other ones, or revoke that user first")
        };
        self.respond_to_edit(self.edit(caller, edit).await, Refusal::UserExists, taken)
    }

    /// Handles `DELETE /users/{id}`: deletes a user.
    pub(super) async fn revoke(&self, caller: &Admission, name: &str) -> HttpResult {
        let name = percent_decode_str(name).decode_utf8_lossy();
        let missing = || self.not_found_error(&name, "delete its line");
        let edited = self.edit(caller, Edit::DeleteUser(name.to_string())).await;
        self.respond_to_edit(edited, Refusal::UserNotFound, missing)
    }

    /// Handles `POST /users/{id}/token`: starts or finishes the rotation of a user's token.
    pub(super) async fn rotate_token(
        &self,
        caller: &Admission,
        name: &str,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let name = percent_decode_str(name).decode_utf8_lossy();
        let TokenRotationBody { sha256, finish } =
            parse_request(&read_json_body(&self.shared.config(), &mut request).await?)?;
        let new = match (sha256.as_deref().map(Entry::parse_hash), finish) {
            (Some(new @ Some(_)), false) => new,
            (None, true) => None,
            _ => {
                let why = "send either the `sha256` of the new token, or `finish`";
                return Err(Problem::bad_request("Bad user").detail(why));
            }
        };
        let edited = if new.is_some() && self.may_have_client_without_rotation().await {
            Err(UsersError::OldFormat)
        } else {
            self.edit(caller, Edit::Rotate(name.to_string(), new)).await
        };
        let why = match edited {
            Err(UsersError::OldFormat) => {
                "two tokens need format version 10: start and upgrade all nodes, and check \
                 cluster.format_max"
            }
            Err(UsersError::Call(CallError::Refused(Refusal::InvalidUsers))) => {
                "this user has a password or a certificate, and no token"
            }
            edited => {
                let missing = || self.not_found_error(&name, "change its sha256");
                return self.respond_to_edit(edited, Refusal::UserNotFound, missing);
            }
        };
        Err(Problem::conflict("Not possible").detail(why))
    }

    /// Returns whether some client node may be too old for token rotation, during which a user has
    /// two tokens. The cluster's data format version cannot show this, because it rises without
    /// waiting for client nodes.
    async fn may_have_client_without_rotation(&self) -> bool {
        // Tests whether the node at `to` is too old for token rotation. The result is `None` if the
        // node does not respond.
        let is_older = async |to: Address| {
            let reply =
                self.shared.http.get(&to, "/peer/users", 2 * USERS_REFRESH_TIMEOUT).await.ok()?;
            let features: Value = serde_json::from_slice(&reply.body).ok()?;
            Some(reply.status == StatusCode::OK && features.get("rotates_tokens").is_none())
        };
        let queries: Vec<_> = self
            .shared
            .peers
            .known()
            .with_role(Role::Client)
            .map(|peer| is_older(peer.address.clone()))
            .collect();
        let are_older = join_all(queries).await;
        // Assume that a client node which does not respond is too old, unless the configuration
        // lists machines. On a machine, the client node runs the same binary as the learner. The
        // cluster's data format version already shows that the learners are new enough.
        are_older.contains(&Some(true))
            || are_older.contains(&None) && self.shared.config().machines.is_empty()
    }

    /// Returns the error for a name that is not in the replicated user table. If the token file has
    /// the name, the hint tells the operator to do `action` in that file.
    fn not_found_error(&self, name: &str, action: &str) -> Problem {
        if self.is_in_token_file(name) {
            return token_file_conflict(name)
                .hint(format!("{action} in that file, on all machines"));
        }
        Problem::not_found("this name")
            .detail(format!("there is no user `{name}`"))
            .hint("`paxosd users list` shows the users")
    }

    /// Updates this node's copy of the user table with every change that was confirmed before, and
    /// returns the resulting access rules.
    pub(super) async fn guard_with_fresh_users(&self) -> Result<Arc<Guard>, UsersError> {
        check_users_supported(&self.shared.access)?;
        self.kv.confirm_users().await?;
        Ok(self.shared.access.guard())
    }

    /// Applies `edit` to the table of users. Returns the revision of the keys, which an edit of the
    /// users does not change.
    pub(super) async fn edit(
        &self,
        caller: &Admission,
        edit: Edit,
    ) -> Result<Revision, UsersError> {
        check_users_supported(&self.shared.access)?;
        if edit == Edit::Enable(true) && !self.guard_with_fresh_users().await?.are_users_enabled() {
            self.check_all_support_users().await?;
        }
        let change = Change::Users(Box::new(edit));
        let changed = match self.kv.change_for(caller, change, self.shared.client_timeout()).await {
            Err(CallError::Refused(Refusal::Malformed)) => return Err(UsersError::OldFormat),
            changed => changed?,
        };
        // Update this node's copy now, so that its status and its streams reflect the edit at once.
        confirm_users(&self.shared, None, USERS_REFRESH_TIMEOUT).await.ok();
        Ok(changed.after)
    }

    /// Checks, before authentication is enabled, that all other nodes run with `api.users`.
    async fn check_all_support_users(&self) -> Result<(), UsersError> {
        let shared = &self.shared;
        let config = self.shared.config();
        let others = config.nodes.iter().filter(|node| !shared.neighbours.has(node.id));
        let queries: Vec<_> = others.map(|node| query_users_support(&shared.http, node)).collect();
        let replies = join_all(queries).await;
        let [unsupported, unreachable] = [Some(false), None].map(|wanted| {
            let nodes = replies.iter().filter(|(_, is_supported)| *is_supported == wanted);
            nodes.map(|(name, _)| name.clone()).collect::<Vec<_>>()
        });
        if !unsupported.is_empty() {
            return Err(UsersError::Unsupported(unsupported));
        }
        // In a cluster that was started with etcd's flags, every member runs with `api.users`. So
        // an unreachable node need not be asked.
        if unreachable.is_empty() || config.is_from_flags() {
            Ok(())
        } else {
            Err(UsersError::Unreachable(unreachable))
        }
    }

    fn is_in_token_file(&self, name: &str) -> bool {
        self.shared
            .access
            .guard()
            .tokens
            .iter()
            .flat_map(Tokens::names)
            .any(|listed| listed == name)
    }

    /// Returns the response to an edit of the users. If the edit was refused with `expected`, the
    /// error comes from `explain`.
    fn respond_to_edit(
        &self,
        edited: Result<Revision, UsersError>,
        expected: Refusal,
        explain: impl FnOnce() -> Problem,
    ) -> HttpResult {
        if let Err(UsersError::Call(CallError::Refused(refusal))) = edited {
            if refusal == expected {
                return Err(explain());
            } else if refusal == Refusal::RoleExists {
                let hint = "choose another name, or delete the role `paxosd:NAME` with etcdctl";
                return Err(Problem::conflict("Not possible")
                    .detail("the role of this user exists already")
                    .hint(hint));
            } else if refusal == Refusal::InvalidUsers {
                let why = "the user `root` must stay while `auth enable` is in force";
                return Err(Problem::conflict("Not possible").detail(why));
            }
        }
        edited?;
        let guard = self.shared.access.guard();
        let in_file: Value = guard.tokens.iter().flat_map(Tokens::names).collect();
        let body = json!({ "in_force": guard.users_in_force().is_some(), "in_file": in_file });
        Ok(json_response(StatusCode::OK, &body))
    }
}

/// Handles `GET /peer/users`, which another node calls before it enables authentication or rotates
/// a token. A joining machine calls it to test its node key. Fails unless this node runs with
/// `api.users`.
pub(super) async fn report_users_support(shared: &Shared) -> HttpResult {
    check_users_supported(&shared.access)?;
    // The calling node may be about to enable authentication. Fetch the replicated user table now,
    // so that this node is then ready to authorize the callers from the token file.
    confirm_users(shared, None, USERS_REFRESH_TIMEOUT).await.ok();
    Ok(json_response(StatusCode::OK, &json!({ "obeys_users": true, "rotates_tokens": true })))
}

/// Fails unless this node was started with `api.users`.
const fn check_users_supported(access: &Access) -> Result<(), UsersError> {
    if access.obeys_users { Ok(()) } else { Err(UsersError::Off) }
}

/// Asks `node` whether it runs with `api.users`. Returns the node's name, and its reply, or `None`
/// if it did not respond.
async fn query_users_support(http: &HttpClient, node: &NodeConfig) -> (String, Option<bool>) {
    let address = Address::new(&node.host, node.api_port);
    let reply = http.get(&address, "/peer/users", 6 * USERS_REFRESH_TIMEOUT).await;
    let status = reply.ok().map(|reply| reply.status).filter(|status| !status.is_server_error());
    (node.name.clone(), status.map(|status| status == StatusCode::OK))
}

fn not_ready_error(error: &UsersError) -> Problem {
    Problem::conflict("The cluster is not ready for users").detail(error.to_string())
}

/// Returns the error for a name that belongs to the token file, and not to the replicated user
/// table.
fn token_file_conflict(name: &str) -> Problem {
    Problem::conflict("Not possible").detail(format!("`{name}` is a caller of the token file"))
}

/// Returns one user as an entry of `GET /users`.
fn user_json(table: &Table, (name, user): (&String, &User)) -> Value {
    let scope = table.scope_of(user);
    let may = permissions_of(table, user, scope.reaches_any());
    let (prefixes, read_prefixes) = prefixes_of(&scope);
    json!({
        "name": name,
        "credential": user.credential.kind(),
        "roles": user.roles,
        "may": may.into_iter().map(Permission::as_str).collect::<Value>(),
        "is_limited": scope.reaches_any() != scope.reaches_all(),
        "prefixes": prefixes,
        "read_prefixes": read_prefixes,
    })
}
