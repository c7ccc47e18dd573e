//! `paxosd members`: shows and changes which acceptors and learners are members of the cluster.

mod change;
mod display;
mod removal;

use std::time::Duration;

use paxosd_client::internal::{Call, Effect, RawResponse};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_survey::MembersResponse;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use self::change::{build_members_change, expand_machines, warn_if_replacement_is_already_member};
use self::removal::{
    Leaving, check_no_last_copy_is_removed, find_leaving_machines, remove_machines,
    warn_if_certificates_stay_valid,
};
use crate::args::{Format, MembersCommand, MembersOptions};
use crate::connect::client::client_for_endpoints;
use crate::connect::nodes::{Node, Nodes};
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::init_dir::update_admin_file;

const MEMBERS_PATH: &str = "/members";

/// How long the proposers may take to respond to `GET /members`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the next leader may take to be elected after a handover.
const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(3);

/// The pause between two attempts to find that leader.
const HANDOVER_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What one run of `paxosd members` does.
enum Action<'a> {
    /// Changes nothing.
    Show,
    /// Applies the member changes in the leader's configuration file.
    ApplyFile,
    /// Makes the proposer or the machine `to` the leader.
    MoveLeader { to: &'a str },
    /// Removes the machines `names` from the cluster's table of machines.
    RemoveMachines { names: &'a [String], leaving: Vec<Leaving<'a>> },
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
            MembersCommand::Lead { name } => Self::MoveLeader { to: name },
            MembersCommand::Remove { names } => match find_leaving_machines(names, current) {
                Some(leaving) => Self::RemoveMachines { names, leaving },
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
pub(crate) async fn members(options: MembersOptions, env: &Env) -> Result<(), Failure> {
    let MembersOptions { released: args, force } = options;
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let proposers: Vec<Endpoint> =
        nodes.with_role(Role::Proposer).map(|it| it.api.clone()).collect();
    let machines = nodes.machines();
    let timeout = Duration::from_millis(args.timeout_ms);
    let first_response = get_members(&nodes, &proposers).await?;
    let current = parse_members_response(&first_response)?;
    let post_to_leader = async |path: &str, body: Value| {
        let post = Call::post(Effect::Write, path, &body)?.for_leader();
        Ok::<_, Failure>(
            client_for_endpoints(&nodes.client, &proposers, timeout)?.ask(&post).await?,
        )
    };
    let response = match Action::resolve(args.order.as_ref(), &current) {
        Action::Show => {
            get_members_from_leader_if_needed(&nodes, &current).await?.unwrap_or(first_response)
        }
        Action::ApplyFile => {
            let response = get_members_from_leader_if_needed(&nodes, &current)
                .await?
                .unwrap_or(first_response);
            if args.config.is_some() && args.at.urls.is_empty() {
                check_leader_file_matches_own(&parse_members_response(&response)?, &nodes)?;
            }
            let apply = async || post_to_leader("/members/apply", json!({})).await;
            if current.machines.is_some() {
                repeat_after_handover(apply).await?
            } else {
                apply().await?
            }
        }
        Action::MoveLeader { to } => {
            let response = post_to_leader("/members/leader", json!({ "leader": to })).await?;
            return print_response(&response, args.output, |members| {
                display::leader_line(members, &machines)
            });
        }
        Action::RemoveMachines { names, leaving } => {
            if !force {
                check_no_last_copy_is_removed(names, &current, &nodes, env).await?;
            }
            let staying = remove_machines(&nodes, leaving, timeout).await?;
            get_members(&nodes, &staying).await?
        }
        Action::ChangeNodes { command, leaving } => {
            if !force {
                check_no_last_copy_is_removed(leaving, &current, &nodes, env).await?;
            }
            let next =
                build_members_change(&expand_machines(command, &machines)?, &current, &nodes, env)
                    .await?;
            warn_if_replacement_is_already_member(command, &current, &next);
            let response = post_to_leader(MEMBERS_PATH, json!(next)).await?;
            warn_if_certificates_stay_valid(leaving, &current, &machines);
            response
        }
    };
    if args.order.is_some() || current.machines.is_some() {
        update_admin_file(args.config.as_deref(), &proposers, env).await;
    }
    print_response(&response, args.output, |members| display::describe(members, &machines))
}

/// Sends a request to the leader, and repeats it for a moment while no proposer leads. The leader
/// hands over before it applies an edit that removes it, or that only other machines have.
async fn repeat_after_handover(
    send: impl AsyncFn() -> Result<RawResponse, Failure>,
) -> Result<RawResponse, Failure> {
    let mut deadline = None;
    loop {
        let result = send().await;
        let deadline = *deadline.get_or_insert(Instant::now() + HANDOVER_WAIT_MAX);
        let lacks_leader = result.as_ref().is_err_and(|failure| failure.exit == Exit::Unavailable);
        if !lacks_leader || Instant::now() >= deadline {
            return result;
        }
        sleep(HANDOVER_RETRY_PAUSE).await;
    }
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

/// Fails if the leader's configuration file removes a node that the user's own file (`nodes`) still
/// lists. `members apply` applies the leader's file, but the user expects their own file to take
/// effect.
fn check_leader_file_matches_own(current: &MembersResponse, nodes: &Nodes) -> Result<(), Failure> {
    let is_listed = |name: &String| nodes.all.iter().any(|node| node.name == *name);
    let Some(edit) = current.file.as_ref().filter(|edit| edit.removes.iter().any(is_listed)) else {
        return Ok(());
    };
    let message = format!("the file of the leader {}, but yours does not", edit.described());
    Err(Failure::new(Exit::Refused, message)
        .hint("give the leader your file; if its own is right, name that with --config"))
}

fn parse_members_response(reply: &RawResponse) -> Result<MembersResponse, Failure> {
    serde_json::from_slice(&reply.body).map_err(|error| {
        Failure::new(Exit::Error, format!("the answer is not understood: {error}"))
    })
}
