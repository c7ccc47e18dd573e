//! Replaces the administrator's token, in the running cluster and in `admin`.
//!
//! The cluster records the new token as the successor of the old one, so the machines need no new
//! file (ADR 0085). The new token is stored before the cluster hears of it. An interrupted run can
//! therefore be repeated, and never leaves the administrator without a token.

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::StatusCode;
use paxosd_client::internal::{Call, Effect};
use paxosd_config::{Config, Env};
use paxosd_core::types::Role;
use paxosd_http::HttpClient;
use paxosd_http::access::Entry;
use paxosd_node::access::NamedFile;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{ADMIN_TOKEN_FILE, CONFIG_FILE, InitDir, TOKENS_FILE};
use crate::connect::client::client_for_endpoints;
use crate::connect::config::endpoint_of;
use crate::connect::credentials::PAXOSD_TOKEN;
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::files::write_private_file;
use crate::services::token::generate_secret;

/// The file in `admin` that has the new token until the cluster has confirmed it.
const NEXT_TOKEN_FILE: &str = "next.token";

/// How long the cluster may take to record the new token.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the command waits for a node to accept the new token. Nodes look it up every second.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two questions to a node that does not accept the new token yet.
const POLL_PAUSE: Duration = Duration::from_millis(200);

impl InitDir {
    /// Replaces the administrator's token, and prints the result.
    pub(crate) fn rotate_admin_token(&self) -> Result<(), Failure> {
        let _lock = self.lock();
        let config =
            Config::load(&self.admin_file(CONFIG_FILE), &Env::new()).map_err(|errors| {
                Failure::from(errors).hint("name the directory that has `admin` in it")
            })?;
        self.replace_copies_with_links();
        let old = self.read_admin_file(ADMIN_TOKEN_FILE)?.trim().to_owned();
        let unfinished = self.read_admin_file(NEXT_TOKEN_FILE).map(|text| text.trim().to_owned());
        let new = unfinished.ok().filter(|new| *new != old).unwrap_or_else(generate_secret);
        let tokens = self.tokens_with_replacement(&old, &new)?;
        write_private_file(&self.admin(), NEXT_TOKEN_FILE, &format!("{new}\n"))?;
        let client_with = |token: &str| {
            self.client(&config, &[(PAXOSD_TOKEN.to_owned(), token.to_owned())].into())
        };
        let (old_client, new_client) = (client_with(&old)?, client_with(&new)?);
        let body = json!({ "sha256": Entry::hash_of(&old), "successor": Entry::hash_of(&new) });
        let call = Call::post(Effect::Write, "/tokens", &body)?;
        block_on(async {
            let mut recorded = send(&config, &old_client, call.clone()).await;
            // An earlier run may have replaced the token already.
            if recorded.as_ref().is_err_and(is_unauthorized) {
                recorded = send(&config, &new_client, call).await;
            }
            recorded.map_err(|it| it.append_hint("it is safe to run this command again"))?;
            let nodes = endpoints(&config, None);
            join_all(nodes.iter().map(|node| wait_until_accepted(&new_client, node))).await;
            Ok(())
        })?;
        write_private_file(&self.admin(), TOKENS_FILE, &tokens)?;
        write_private_file(&self.admin(), ADMIN_TOKEN_FILE, &format!("{new}\n"))?;
        // If the file stays, the next run ignores it, because it has the current token.
        fs::remove_file(self.admin_file(NEXT_TOKEN_FILE)).ok();
        output::print_line(&format!(
            "{} has the new token, and the old one no longer works.\nCopy {} to every \
             machine. Otherwise a restore of an earlier backup, without the old data, brings the \
             old token back.",
            self.admin_file(ADMIN_TOKEN_FILE).display(),
            self.admin_file(TOKENS_FILE).display()
        ))
    }

    /// Returns the text of the token file with the hash of `new` in place of that of `old`.
    fn tokens_with_replacement(&self, old: &str, new: &str) -> Result<String, Failure> {
        let [old, new] = [old, new].map(Entry::hash_of);
        let text = self.read_admin_file(TOKENS_FILE)?;
        let replaced = text.replace(&old, &new).replace(&old.to_ascii_uppercase(), &new);
        if replaced.contains(&new) {
            return Ok(replaced);
        }
        let [token, tokens] = [ADMIN_TOKEN_FILE, TOKENS_FILE].map(|name| self.admin_file(name));
        let message = format!("the token in {} is not in {}", token.display(), tokens.display());
        Err(Failure::new(Exit::Refused, message)
            .hint("`paxosd users rotate NAME` replaces the token of a user"))
    }

    fn read_admin_file(&self, name: &str) -> Result<String, Failure> {
        let file = NamedFile::new("", &self.admin_file(name).display().to_string(), None);
        file.text().map_err(|error| Failure::new(Exit::Error, error))
    }
}

/// Returns the API ports of the nodes with `role`, or of all nodes.
fn endpoints(config: &Config, role: Option<Role>) -> Vec<Endpoint> {
    let nodes = config.nodes.iter().filter(|node| role.is_none_or(|role| node.role == role));
    nodes.map(|node| endpoint_of(node, config.api_entrance(node), &Env::new())).collect()
}

async fn send(config: &Config, http: &HttpClient, call: Call) -> Result<(), Failure> {
    let client = client_for_endpoints(http, &endpoints(config, Some(Role::Client)), CALL_TIMEOUT)?;
    client.call::<IgnoredAny>(call).await?;
    Ok(())
}

fn is_unauthorized(failure: &Failure) -> bool {
    let problem = failure.cause.as_ref().and_then(|error| error.problem());
    problem.is_some_and(|problem| problem.http_status == StatusCode::UNAUTHORIZED)
}

/// Waits until `node` stops refusing the token of `http`. A node that is down gets the new token
/// when it returns.
async fn wait_until_accepted(http: &HttpClient, node: &Endpoint) {
    let path = node.prefixed_path("/view-logs?limit=0&brief=true");
    let polling = async {
        while let Ok(reply) = http.get(&node.address, &path, FOLLOW_TIMEOUT).await
            && reply.status == StatusCode::UNAUTHORIZED
        {
            sleep(POLL_PAUSE).await;
        }
    };
    timeout(FOLLOW_TIMEOUT, polling).await.ok();
}
