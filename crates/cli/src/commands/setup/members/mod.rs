//! `paxosd members`: shows and changes which acceptors and learners are members of the cluster.

mod apply;
mod change;
mod display;
mod removal;

use std::time::Duration;

use paxosd_client::internal::{Call, Effect, RawResponse};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_survey::MembersResponse;
use serde_json::{Value, json};

use self::apply::Application;
use self::change::{build_members_change, expand_machines, warn_if_replacement_is_already_member};
use self::removal::{
    Leaving, RemovalFailure, check_no_last_copy_is_removed, find_leaving_machines, remove_machines,
    warn_if_certificates_stay_valid,
};
use crate::args::{Format, MembersArgs, MembersCommand};
use crate::connect::client::client_for_endpoints;
use crate::connect::config::{given_urls, has_cluster_file, load_cluster_config_as_written};
use crate::connect::nodes::{Node, Nodes};
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::init_dir::update_admin_file;

const MEMBERS_PATH: &str = "/members";
const LEADER_PATH: &str = "/members/leader";

/// How long the proposers may take to respond to `GET /members`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What one run of `paxosd members` does.
enum Action<'a> {
    /// Changes nothing.
    Show,
    /// Applies the member changes in the leader's configuration file.
    ApplyFile,
    /// Makes the proposer or the machine `to` the leader.
    MoveLeader { to: &'a str },
    /// Ends the operator's choice of the leader.
    Unpin,
    /// Removes the machines `names` from the cluster's table of machines.
    RemoveMachines { command: &'a MembersCommand, names: &'a [String], leaving: Vec<Leaving<'a>> },
    /// Adds, removes or replaces acceptors and learners in one request. `leaving` names the nodes
    /// or machines that `command` takes out of the cluster.
    ChangeNodes { command: &'a MembersCommand, leaving: &'a [String] },
}

impl<'a> Action<'a> {
    /// Returns the action for `command`. `remove` removes whole machines by a call if
    /// that is possible. Otherwise it removes single acceptors and learners.
    fn resolve(command: Option<&'a MembersCommand>, current: &MembersResponse) -> Self {
        let Some(command) = command else { return Self::Show };
        match command {
            MembersCommand::Apply => Self::ApplyFile,
            MembersCommand::Lead { name: Some(name), .. } => Self::MoveLeader { to: name },
            MembersCommand::Lead { name: None, .. } => Self::Unpin,
            MembersCommand::Remove { names } => match find_leaving_machines(names, current) {
                Some(leaving) => Self::RemoveMachines { command, names, leaving },
                None => Self::ChangeNodes { command, leaving: names },
            },
            MembersCommand::Replace { old, new: Some(_) } => {
                Self::ChangeNodes { command, leaving: std::slice::from_ref(old) }
            }
            MembersCommand::Replace { new: None, .. } | MembersCommand::Add { .. } => {
                Self::ChangeNodes { command, leaving: &[] }
            }
        }
    }
}

/// Makes the change that `options` request, if any, and prints the members or the new leader.
pub(crate) async fn members(args: MembersArgs, env: &Env) -> Result<(), Failure> {
    let force = args.force;
    let found = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let first_response = get_members(&found, &proposer_endpoints(&found)).await?;
    let current = parse_members_response(&first_response)?;
    // A file may lag behind the table of machines, and so lack the leader.
    let is_known = |name: &String| found.all.iter().any(|node| node.name == *name);
    let lacks_leader = current.machines.is_some() && !current.leader.iter().all(is_known);
    let rediscovered = if lacks_leader {
        found.rediscover(&args.at.urls, args.config.as_deref(), env).await
    } else {
        None
    };
    let nodes = rediscovered.as_ref().unwrap_or(&found);
    let proposers = proposer_endpoints(nodes);
    let machines = nodes.machines();
    let timeout = Duration::from_millis(args.timeout_ms);
    let post_to_leader = async |path: &str, body: Value| {
        send_to_leader(nodes, &proposers, path, &body, timeout).await
    };
    let change_nodes = async |command: &MembersCommand, leaving: &[String]| {
        let commands = expand_machines(command, &machines)?;
        let next = build_members_change(&commands, &current, nodes, env).await?;
        warn_if_replacement_is_already_member(command, &current, &next);
        let response = post_to_leader(MEMBERS_PATH, json!(next)).await?;
        warn_if_certificates_stay_valid(leaving, &current, &machines);
        Ok::<_, Failure>(response)
    };
    let print_leader = |response: &RawResponse| {
        print_response(response, args.output, |members| display::leader_line(members, &machines))
    };
    let response = match Action::resolve(args.order.as_ref(), &current) {
        Action::Show => {
            get_members_from_leader_if_needed(nodes, &current).await?.unwrap_or(first_response)
        }
        Action::ApplyFile => {
            let flag = args.config.as_deref();
            // With neither a file nor a URL, this is the cluster of `paxosd dev`, which has a file.
            let is_dev = given_urls(&args.at.urls, flag, env)?.is_none();
            let has_file = has_cluster_file(flag, env) || is_dev;
            let own_file = has_file.then(|| load_cluster_config_as_written(flag, env));
            let own_file = own_file.transpose()?;
            let own_file = own_file.as_ref();
            let application = Application { nodes, proposers: &proposers, own_file, timeout };
            application.run(current.clone()).await?
        }
        Action::MoveLeader { to } => {
            return print_leader(&pin_leader(nodes, &proposers, to, timeout).await?);
        }
        Action::Unpin => {
            return print_leader(&post_to_leader(LEADER_PATH, json!({ "unpin": true })).await?);
        }
        Action::RemoveMachines { command, names, leaving } => {
            if !force {
                check_no_last_copy_is_removed(names, &current, nodes, env).await?;
            }
            match remove_machines(nodes, leaving, &current, timeout).await {
                Ok(staying) => get_members(nodes, &staying).await?,
                // Without a table, taking the votes is enough to shrink the cluster. That request
                // also explains better why it fails.
                Err(RemovalFailure::NothingChanged(_)) if current.machines.is_none() => {
                    change_nodes(command, names).await?
                }
                Err(RemovalFailure::NothingChanged(failure) | RemovalFailure::Partway(failure)) => {
                    return Err(failure);
                }
            }
        }
        Action::ChangeNodes { command, leaving } => {
            if !force {
                check_no_last_copy_is_removed(leaving, &current, nodes, env).await?;
            }
            change_nodes(command, leaving).await?
        }
    };
    if args.order.is_some() || current.machines.is_some() {
        update_admin_file(args.config.as_deref(), &proposers, env).await;
    }
    print_response(&response, args.output, |members| display::describe(members, &machines))
}

fn proposer_endpoints(nodes: &Nodes) -> Vec<Endpoint> {
    nodes.with_role(Role::Proposer).map(|node| node.api.clone()).collect()
}

/// Posts `body` to `path` at whichever of the `proposers` leads.
async fn send_to_leader(
    nodes: &Nodes,
    proposers: &[Endpoint],
    path: &str,
    body: &Value,
    timeout: Duration,
) -> Result<RawResponse, Failure> {
    let post = Call::post(Effect::Write, path, body)?.for_leader();
    Ok(client_for_endpoints(&nodes.client, proposers, timeout)?.ask(&post).await?)
}

/// Makes `name` the leader, and returns that leader's own confirmation.
///
/// A proposer can miss its appointment and still win the election, for example just after its
/// start. Only a request that it handles as the leader is sure to pin it.
async fn pin_leader(
    nodes: &Nodes,
    proposers: &[Endpoint],
    name: &str,
    timeout: Duration,
) -> Result<RawResponse, Failure> {
    const ATTEMPTS: usize = 4;
    let body = json!({ "leader": name });
    for _ in 0..ATTEMPTS {
        let response = send_to_leader(nodes, proposers, LEADER_PATH, &body, timeout).await?;
        if parse_members_response(&response)?.is_leader {
            return Ok(response);
        }
    }
    Err(Failure::new(Exit::Unavailable, format!("{name} has not stayed the leader"))
        .hint("`paxosd why` says why the leader changes"))
}

/// Requests the current members from the first of `proposers` that responds.
async fn get_members(nodes: &Nodes, proposers: &[Endpoint]) -> Result<RawResponse, Failure> {
    Ok(client_for_endpoints(&nodes.client, proposers, RESPONSE_TIMEOUT)?
        .ask(&Call::get(MEMBERS_PATH).untimed())
        .await?)
}

/// Requests the members again, this time from the leader, if `current` lacks `unused_acceptors`.
/// Only the leader reports that field. Returns `None` if `current` has the field, or if the leader
/// is unknown or does not respond.
async fn get_members_from_leader_if_needed(
    nodes: &Nodes,
    current: &MembersResponse,
) -> Result<Option<RawResponse>, Failure> {
    if current.unused_acceptors.is_some() {
        return Ok(None);
    }
    let is_leader = |node: &&Node| Some(&node.name) == current.leader.as_ref();
    let Some(leader) = nodes.with_role(Role::Proposer).find(is_leader) else { return Ok(None) };
    let client = client_for_endpoints(&nodes.client, [&leader.api], RESPONSE_TIMEOUT)?;
    Ok(client.ask(&Call::get(MEMBERS_PATH).untimed()).await.ok())
}

/// Prints `response` unchanged for JSON output, and otherwise as `describe` formats it.
fn print_response(
    response: &RawResponse,
    format: Format,
    describe: impl FnOnce(&MembersResponse) -> String,
) -> Result<(), Failure> {
    match format {
        Format::Json => output::print_response_body(Ok(&response.body)),
        Format::Text => output::print_line(&describe(&parse_members_response(response)?)),
    }
}

fn parse_members_response(reply: &RawResponse) -> Result<MembersResponse, Failure> {
    serde_json::from_slice(&reply.body).map_err(|error| {
        Failure::new(Exit::Error, format!("the answer is not understood: {error}"))
    })
}
