//! Compares the token file in `admin` with the tokens of the running machines.
//!
//! `paxosd init` gives that file to the machines that it prepares. If a token was revoked only on
//! the running machines, it would work again there.

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::StatusCode;
use paxosd_config::{Config, Env, MachineConfig, NodeConfig};
use paxosd_core::kv::users::Removals;
use paxosd_core::types::Role;
use paxosd_http::HttpClient;
use paxosd_http::access::Entry;

use crate::connect::config::endpoint_of;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::init_dir::{ADMIN_TOKEN_FILE, InitDir, TOKENS_FILE};
use crate::services::token::read_token_file;

/// The request for a node's short state, which has the digest of its token file.
const STATE_PATH: &str = "/view-logs?limit=0&brief=true";

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a machine says when it is asked for its tokens.
enum MachineTokens {
    /// The digest of its token file.
    Digest(String),
    /// It does not accept the administrator's token.
    Refused,
    /// It does not respond, or has no token file.
    Unknown,
}

/// The result of comparing the token file in `admin` with the running machines.
enum Comparison {
    /// All machines that respond have these tokens.
    Same,
    /// The machines with these names have other tokens.
    Different(Vec<String>),
    /// No machine has told its tokens.
    Unknown,
}

/// Fails if a running machine of `config` has other tokens than `admin`, and warns if none can be
/// asked. The machine `replaced` is asked only if it is alone, because its tokens leave with it.
pub(super) fn check_before_adding(
    dir: &InitDir,
    config: &Config,
    replaced: Option<&str>,
) -> Result<(), Failure> {
    let skipped = replaced.filter(|_| config.machines.len() > 1);
    match compare(dir, config, skipped)? {
        Comparison::Same => {}
        Comparison::Different(machines) => return Err(difference(dir, &machines)),
        Comparison::Unknown => output::print_to_stderr(&format!(
            "warning: {} cannot be compared with the tokens of any machine\n  hint: if a token was \
             revoked only on the machines, delete it there too before you install new ones",
            dir.admin_file(TOKENS_FILE).display()
        )),
    }
    Ok(())
}

/// Fails if a machine of `config` still runs, and knows that a token in `admin` was removed. Other
/// differences only cause a warning, because the cluster that is replaced may be the one that is
/// wrong.
pub(super) fn check_before_restoring(dir: &InitDir, config: &Config) -> Result<(), Failure> {
    let Ok(Comparison::Different(machines)) = compare(dir, config, None) else { return Ok(()) };
    let (_, mut tokens) = read_token_file(&dir.admin_file(TOKENS_FILE))?;
    let client = dir.client(config, &Env::new())?;
    let requests =
        config.with_role(Role::Client).map(|node| ask_for_removals(&client, config, node));
    let mut removals = Removals::default();
    for known in block_on(async { Ok(join_all(requests).await) })?.iter().flatten() {
        removals.merge(known);
    }
    tokens.obey(&removals);
    let removed = tokens.removed_names().collect::<Vec<_>>().join(", ");
    if !removed.is_empty() {
        let file = dir.admin_file(TOKENS_FILE);
        let message = format!("{} has tokens that were removed: {removed}", file.display());
        return Err(Failure::new(Exit::Refused, message)
            .hint("delete their lines, and run the command again"));
    }
    output::print_to_stderr(&format!("warning: {}", difference(dir, &machines)));
    Ok(())
}

/// Describes that `machines` have other tokens than `admin`.
fn difference(dir: &InitDir, machines: &[String]) -> Failure {
    let file = dir.admin_file(TOKENS_FILE);
    let message = format!(
        "the tokens in {} differ from those of {}, so a revoked token could work again",
        file.display(),
        machines.join(", ")
    );
    Failure::new(Exit::Refused, message).hint(
        "if the machines are right, copy their token file over this one; otherwise install this \
         one on them. Then run the command again",
    )
}

/// Asks all machines of `config` but `skipped` at once. Fails if the token file in `admin` is
/// invalid.
fn compare(dir: &InitDir, config: &Config, skipped: Option<&str>) -> Result<Comparison, Failure> {
    if config.api.tokens_file.is_empty() {
        return Ok(Comparison::Same);
    }
    let (text, tokens) = read_token_file(&dir.admin_file(TOKENS_FILE))?;
    // A machine that refuses the administrator's token has other tokens, if this file lists it.
    let lists_own_token = fs::read_to_string(dir.admin_file(ADMIN_TOKEN_FILE))
        .is_ok_and(|token| text.contains(&Entry::hash_of(token.trim())));
    let Ok(client) = dir.client(config, &Env::new()) else { return Ok(Comparison::Unknown) };
    let machines: Vec<&MachineConfig> =
        config.machines.iter().filter(|machine| Some(&*machine.name) != skipped).collect();
    let requests = machines.iter().map(|machine| ask_for_tokens(&client, config, machine));
    let responses = block_on(async { Ok(join_all(requests).await) })?;
    let mut has_match = false;
    let mut different = Vec::new();
    for (machine, response) in machines.iter().zip(responses) {
        match response {
            MachineTokens::Digest(digest) if digest == tokens.digest() => has_match = true,
            MachineTokens::Refused if !lists_own_token => {}
            MachineTokens::Digest(_) | MachineTokens::Refused => {
                different.push(machine.name.clone());
            }
            MachineTokens::Unknown => {}
        }
    }
    Ok(match (different.is_empty(), has_match) {
        (false, _) => Comparison::Different(different),
        (true, true) => Comparison::Same,
        (true, false) => Comparison::Unknown,
    })
}

async fn ask_for_removals(
    client: &HttpClient,
    config: &Config,
    node: &NodeConfig,
) -> Option<Removals> {
    let endpoint = endpoint_of(node, config.api_entrance(node), &Env::new());
    let path = endpoint.prefixed_path("/tokens");
    let reply = client.get(&endpoint.address, &path, RESPONSE_TIMEOUT).await.ok()?;
    Removals::decode((reply.status == StatusCode::OK).then_some(reply.body)?).ok()
}

async fn ask_for_tokens(
    client: &HttpClient,
    config: &Config,
    machine: &MachineConfig,
) -> MachineTokens {
    let Some(node) = config.named(&machine.node_name(Role::Client)) else {
        return MachineTokens::Unknown;
    };
    let endpoint = endpoint_of(node, config.api_entrance(node), &Env::new());
    let path = endpoint.prefixed_path(STATE_PATH);
    let Ok(reply) = client.get(&endpoint.address, &path, RESPONSE_TIMEOUT).await else {
        return MachineTokens::Unknown;
    };
    if reply.status == StatusCode::UNAUTHORIZED {
        return MachineTokens::Refused;
    }
    let state: serde_json::Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    match state.pointer("/credentials/tokens").and_then(serde_json::Value::as_str) {
        Some(digest) if !digest.is_empty() => MachineTokens::Digest(digest.to_owned()),
        Some(_) | None => MachineTokens::Unknown,
    }
}
