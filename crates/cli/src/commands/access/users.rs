//! `paxosd users`: adds, lists and revokes the users that the replicated log stores, and rotates
//! their tokens. Also readmits callers that were removed from the token file.

use std::path::Path;

use hyper::Method;
use paxosd_client::internal::{Call, Effect};
use paxosd_config::Env;
use paxosd_http::access::Entry;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::args::{Format, GatewayArgs, NewUser, UsersArgs, UsersCommand};
use crate::connect::connect;
use crate::output::changes::write_error_mapper;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, EMPTY_CELL, Table, escape_for_display};
use crate::services::token::{generate_secret, read_token_file};

/// The response to the calls below `/users`.
#[derive(Deserialize)]
struct UsersResponse {
    /// Whether the cluster requires callers to authenticate.
    in_force: bool,
    #[serde(default)]
    users: Vec<User>,
    /// The names of the callers in the token file.
    #[serde(default)]
    in_file: Vec<String>,
}

/// A user, as `GET /users` lists it.
#[derive(Deserialize)]
struct User {
    name: String,
    /// How the user authenticates, such as `token`, `password` or `certificate`.
    credential: String,
    roles: Vec<String>,
    /// The user's permissions, such as `read` and `write`.
    may: Vec<String>,
    /// Whether the user may access only some of the keys.
    is_limited: bool,
    /// The key prefixes that the user may write.
    prefixes: Vec<String>,
    /// The key prefixes that the user may only read.
    read_prefixes: Vec<String>,
}

/// Runs a subcommand of `paxosd users`.
pub(crate) async fn users(args: UsersArgs, env: &Env) -> Result<(), Failure> {
    match args.order {
        UsersCommand::Add(user) => add_user(&user, env).await,
        UsersCommand::List(gateways) => list_users(&gateways, env).await,
        UsersCommand::Rotate { name, finish, gateways } => {
            rotate_token(&name, finish, &gateways, env).await
        }
        UsersCommand::Readmit { names, file, gateways } => {
            readmit(&names, &file, &gateways, env).await
        }
        UsersCommand::Revoke { name, gateways } => {
            let path = format!("/users/{}", utf8_percent_encode(&name, NON_ALPHANUMERIC));
            let doubt = write_error_mapper("the user is revoked", "it is safe to try again");
            let text = |response: UsersResponse| {
                response.warn_if_auth_disabled();
                if response.in_file.contains(&name) {
                    output::print_to_stderr(
                        "warning: the token file still has a caller of that name",
                    );
                }
                format!("ok: {} is revoked", escape_for_display(name.as_bytes()))
            };
            let call = Call::new(Effect::Write, Method::DELETE, path);
            let revoked = connect(&gateways, env).await?.call(call).await;
            output::print_response(gateways.output, revoked.map_err(doubt), text)
        }
    }
}

/// Adds `user` and prints its new token. The cluster receives only the hash of the token.
async fn add_user(user: &NewUser, env: &Env) -> Result<(), Failure> {
    let token = user.common_name.is_none().then(generate_secret);
    let fields = [
        ("name", json!(user.name)),
        ("sha256", json!(token.as_deref().map(Entry::hash_of))),
        ("common_name", json!(user.common_name)),
        ("may", user.may.iter().map(|may| may.right().as_str()).collect()),
        ("prefixes", json!(user.prefixes)),
        ("read_prefixes", json!(user.read_prefixes)),
    ];
    let given = fields.into_iter().filter(|(_, value)| !value.is_null() && *value != json!([]));
    let entry: Map<_, _> = given.map(|(name, value)| (name.to_owned(), value)).collect();
    let call = Call::post(Effect::Write, "/users", &entry)?;
    let added = connect(&user.gateways, env).await?.call::<UsersResponse>(call).await;
    let hint = "revoke the user if `paxosd users list` shows it, and add it again";
    let response = match added.map_err(write_error_mapper("the user was added", hint)) {
        Err(failure) if user.gateways.output == Format::Json => {
            return output::print_response_body(Err(failure));
        }
        reply => reply?,
    };
    response.warn_if_auth_disabled();
    output::print_line(&match user.gateways.output {
        Format::Json => {
            json!({ "ok": true, "token": token, "in_force": response.in_force }).to_string()
        }
        Format::Text => token.unwrap_or_else(|| format!("ok: {} is added", user.name)),
    })
    .map_err(|failure| failure.hint("the user is added; revoke it, and add it again"))
}

/// Gives the user `name` a new token beside the old token. With `finish`, invalidates the old token
/// instead.
async fn rotate_token(
    name: &str,
    finish: bool,
    gateways: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let token = (!finish).then(generate_secret);
    let body = match &token {
        Some(token) => json!({ "sha256": Entry::hash_of(token) }),
        None => json!({ "finish": true }),
    };
    let path = format!("/users/{}/token", utf8_percent_encode(name, NON_ALPHANUMERIC));
    let done = connect(gateways, env)
        .await?
        .call::<UsersResponse>(Call::post(Effect::Write, &path, &body)?)
        .await;
    match done.map_err(write_error_mapper("the token has changed", "run the same command again")) {
        Err(failure) if gateways.output == Format::Json => {
            return output::print_response_body(Err(failure));
        }
        reply => reply?.warn_if_auth_disabled(),
    }
    if !finish {
        output::print_to_stderr(
            "the old token works until you run this command with --finish;\nwithout --finish, \
             another run invalidates this new token",
        );
    }
    output::print_line(&match gateways.output {
        Format::Json => json!({ "ok": true, "token": token }).to_string(),
        Format::Text => token.unwrap_or_else(|| "ok: only the newest token works".to_owned()),
    })
}

/// Undoes the removal of the tokens that the callers `names` have in the token file `file`.
async fn readmit(
    names: &[String],
    file: &Path,
    gateways: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let (_, tokens) = read_token_file(file)?;
    let path = file.display();
    let id_of = |name: &String| {
        tokens.id_of(name).ok_or_else(|| {
            Failure::new(Exit::Usage, format!("{path} has no caller `{}`", name.escape_debug()))
                .hint("put its line back first, or name an older copy of the file")
        })
    };
    let ids = names.iter().map(id_of).collect::<Result<Vec<_>, _>>()?;
    let client = connect(gateways, env).await?;
    for (name, id) in names.iter().zip(ids) {
        let call = Call::post(Effect::Write, "/tokens", &json!({ "sha256": id }))?;
        let doubt = write_error_mapper("the token is readmitted", "it is safe to try again");
        let text = |response: Value| {
            if response.get("changed") == Some(&Value::Bool(true)) {
                format!("ok: {name} works again on each machine whose token file has its line")
            } else {
                format!("ok: {name} is not removed")
            }
        };
        output::print_response(gateways.output, client.call(call).await.map_err(doubt), text)?;
    }
    Ok(())
}

async fn list_users(gateways: &GatewayArgs, env: &Env) -> Result<(), Failure> {
    let reply = connect(gateways, env).await?.call::<UsersResponse>(Call::get("/users")).await;
    if gateways.output == Format::Json {
        return output::print_json_response(reply);
    }
    let response = reply?;
    let mut table = Table::new([("NAME", 0), ("SHOWS", 1), ("MAY", 0), ("KEYS", 0)]);
    for user in &response.users {
        let may = if user.may.is_empty() { EMPTY_CELL.to_owned() } else { user.may.join(",") };
        let cells = [&user.name, &user.credential, &may, &user.describe_accessible_keys()];
        table.add_row(cells.map(|text| escape_for_display(text.as_bytes()).into()));
    }
    output::print_line(&table.render(output::should_use_colour(env), output::terminal_width()))?;
    if !response.in_file.is_empty() {
        output::print_to_stderr(&format!(
            "the token file also has {}",
            response.in_file.join(", ")
        ));
    }
    response.warn_if_auth_disabled();
    Ok(())
}

impl UsersResponse {
    /// Warns if the cluster does not require authentication, so that users have no effect yet.
    fn warn_if_auth_disabled(&self) {
        if !self.in_force {
            output::print_to_stderr(
                "warning: users are not in effect yet\n  hint: name a file in api.tokens_file, \
                 which may be empty, or run `etcdctl auth enable`",
            );
        }
    }
}

impl User {
    /// Returns the cell of the `KEYS` column: the keys that this user may access.
    fn describe_accessible_keys(&self) -> String {
        if !self.may.iter().any(|right| right == "read" || right == "write") {
            EMPTY_CELL.to_owned()
        } else if !self.is_limited {
            "all".to_owned()
        } else if self.roles == [format!("paxosd:{}", self.name)] {
            let read_only = self.read_prefixes.iter().map(|prefix| format!("{prefix} (read)"));
            self.prefixes.iter().cloned().chain(read_only).collect::<Vec<_>>().join(", ")
        } else {
            // A role that was created through etcd's API can have arbitrary key ranges, so show
            // only the names of the roles.
            format!("roles: {}", self.roles.join(", "))
        }
    }
}
