//! `paxosd members`: shows and changes which acceptors and learners are members of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_client::internal::{Call, Effect, RawResponse};
use paxosd_config::Env;
use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::types::Role;
use paxosd_core::types::machines::MemberId;
use paxosd_survey::cluster::Machine;
use paxosd_survey::{Kind, MachineStage, PendingEdit, TableMachine, id_in};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::args::{Format, MembersCommand, MembersOptions};
use crate::connect::client::client_for_endpoints;
use crate::connect::nodes::{Node, Nodes};
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::member_calls::{self, CallFailure};
use crate::services::survey::{UNRESPONSIVE_STATES, fetch_cluster_state};

const MEMBERS_PATH: &str = "/members";

/// How long the proposers may take to respond to `GET /members`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The fields of the response to `/members` that this command uses.
#[derive(Debug, Default, Deserialize)]
struct MembersResponse {
    /// The number of the current epoch, which increases with each change of the members.
    epoch: u64,
    /// The names of the acceptors that vote.
    acceptors: Vec<String>,
    /// The names of the learners that are members.
    learners: Vec<String>,
    /// The acceptors that do not vote and can be deleted. Only the leader reports them, and only in
    /// newer versions.
    #[serde(default)]
    unused_acceptors: Option<Vec<String>>,
    /// The acceptors that may be about to join. Earlier versions do not send this field.
    #[serde(default)]
    waiting_acceptors: Vec<String>,
    /// The learners that are not members. Earlier versions do not send this field.
    #[serde(default)]
    other_learners: Vec<String>,
    /// The ids of the nodes that the proposer's configuration does not list, by name.
    #[serde(default)]
    unlisted: BTreeMap<String, u64>,
    #[serde(default)]
    leader: Option<String>,
    /// The change of members that the proposer's configuration file requests, if it is not yet in
    /// effect.
    #[serde(default)]
    file: Option<PendingEdit>,
    /// The cluster's table of machines, if the replicated log records one.
    #[serde(default)]
    machines: Option<Vec<TableMachine>>,
}

/// The body of the request that changes the members.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct MembersChange {
    /// All acceptors that are members after the change.
    acceptors: Vec<String>,
    /// All learners that are members after the change.
    learners: Vec<String>,
    /// The acceptors that remain members, but start again with an empty directory.
    renewed: Vec<String>,
    /// The epoch (the version of the membership) on which the change is based. The change fails if
    /// the members have changed since.
    epoch: u64,
}

/// The name, id and role of each node that this command knows from its configuration or from
/// querying the cluster.
type KnownNodes<'n> = [(&'n str, u64, Role)];

/// What one run of `paxosd members` does.
enum Action<'a> {
    /// Changes nothing.
    Show,
    /// Applies the member changes in the leader's configuration file.
    ApplyFile,
    /// Makes the proposer or the machine `to` the leader.
    MoveLeader { to: &'a str },
    /// Removes the machines `names` from the cluster's table of machines. `ids` are their member
    /// ids in that table.
    RemoveMachines { names: &'a [String], ids: Vec<MemberId> },
    /// Adds, removes or replaces acceptors and learners in one request. `leaving` names the nodes
    /// or machines that `command` takes out of the cluster.
    ChangeNodes { command: &'a MembersCommand, leaving: &'a [String] },
}

impl<'a> Action<'a> {
    /// Returns the action for `command`. `remove` removes whole machines if all its names are in
    /// the table of machines in `current`. Otherwise it removes single acceptors and learners.
    fn resolve(command: Option<&'a MembersCommand>, current: &MembersResponse) -> Self {
        let Some(command) = command else { return Self::Show };
        match command {
            MembersCommand::Apply => Self::ApplyFile,
            MembersCommand::Lead { name } => Self::MoveLeader { to: name },
            MembersCommand::Remove { names } => match current.member_ids(names) {
                Some(ids) => Self::RemoveMachines { names, ids },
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
            post_to_leader("/members/apply", json!({})).await?
        }
        Action::MoveLeader { to } => {
            let response = post_to_leader("/members/leader", json!({ "leader": to })).await?;
            return print_response(&response, args.output, |members| {
                members.leader_line(&machines)
            });
        }
        Action::RemoveMachines { names, ids } => {
            if !force {
                check_no_last_copy_is_removed(names, &current, &nodes, env).await?;
            }
            check_a_voter_remains(&ids, &current)?;
            let staying = remove_machines(&nodes, names, ids, timeout).await?;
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
            post_to_leader(MEMBERS_PATH, json!(next)).await?
        }
    };
    print_response(&response, args.output, |members| {
        members.describe_machines(&machines) + &members.describe_members()
    })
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

/// Warns if `command` replaces an acceptor with another that is already a member.
fn warn_if_replacement_is_already_member(
    command: &MembersCommand,
    current: &MembersResponse,
    next: &MembersChange,
) {
    if let MembersCommand::Replace { new: Some(new), .. } = command
        && next.acceptors.len() < current.acceptors.len()
    {
        output::print_to_stderr(&format!(
            "warning: {new} votes already, so the cluster gets one acceptor fewer"
        ));
    }
}

/// Fails if the cluster reports lost values, and one of the learners to remove (`names`) is down.
/// That learner may have the last copy of those values. The other learners can fetch the values
/// from it only while it runs.
async fn check_no_last_copy_is_removed(
    names: &[String],
    current: &MembersResponse,
    nodes: &Nodes,
    env: &Env,
) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let cluster = fetch_cluster_state(nodes, env).await?;
    let Some(lost) =
        cluster.findings.iter().find(|finding| finding.kind == Kind::ValuesLost.word())
    else {
        return Ok(());
    };
    for name in names {
        let member = current
            .machines
            .iter()
            .flatten()
            .find(|machine| machine.member_name.as_ref() == Some(name));
        let on_machine =
            acceptor_and_learner_of(member.map_or(name, |it| &it.name), &cluster.machines);
        let learner = on_machine.map_or_else(|| name.clone(), |[_, learner]| learner);
        let node = cluster
            .nodes
            .iter()
            .find(|node| node.name == learner || node.id.to_string() == learner);
        if node.is_some_and(|node| {
            node.role == Role::Learner && UNRESPONSIVE_STATES.contains(&&*node.state)
        }) {
            let message = format!("{name} is down, and may have the last copy. {}", lost.text);
            return Err(Failure::new(Exit::Refused, message)
                .hint("start it, so that the others can repair; if it is lost, add --force"));
        }
    }
    Ok(())
}

/// Fails if `ids` has several machines, and every voting machine is among them. The leader sees one
/// removal at a time, so it would refuse only the last, after the others had taken effect.
fn check_a_voter_remains(ids: &[MemberId], current: &MembersResponse) -> Result<(), Failure> {
    let stays = |machine: &&TableMachine| member_id_of(machine).is_none_or(|id| !ids.contains(&id));
    if ids.len() == 1 || current.machines.iter().flatten().filter(stays).any(is_voter) {
        return Ok(());
    }
    Err(CallFailure::Refused(CallRefusal::LastMember.to_string()).into())
}

fn member_id_of(machine: &TableMachine) -> Option<MemberId> {
    u64::from_str_radix(&machine.id, 16).ok().map(MemberId)
}

fn is_voter(machine: &TableMachine) -> bool {
    matches!(machine.stage, MachineStage::Voting | MachineStage::Moving)
}

/// Removes the machines `names`, which have the member `ids`, from the table of machines, one at a
/// time. Returns the endpoints of all proposers, with those that remain members first. If a removal
/// fails, the error names the machines that were removed before it.
async fn remove_machines(
    nodes: &Nodes,
    names: &[String],
    ids: Vec<MemberId>,
    timeout: Duration,
) -> Result<Vec<Endpoint>, Failure> {
    let mut proposers: Vec<_> = nodes.with_role(Role::Proposer).collect();
    let endpoints = |nodes: &[&Node]| nodes.iter().map(|node| node.api.clone()).collect::<Vec<_>>();
    for (removed_count, id) in ids.into_iter().enumerate() {
        let epoch = member_calls::send_member_call(
            &nodes.client,
            &endpoints(&proposers),
            MemberCall::Remove(id),
            timeout,
        )
        .await
        .map_err(|failure| with_progress(failure.into(), names, removed_count))?;
        proposers.sort_by_key(|node| epoch.table().of_node(node.id).is_none());
    }
    Ok(endpoints(&proposers))
}

/// Adds to `failure` that the first `removed_count` of the machines `names` are already removed.
fn with_progress(failure: Failure, names: &[String], removed_count: usize) -> Failure {
    let (removed, remaining) = names.split_at(removed_count);
    if removed.is_empty() {
        return failure;
    }
    let message = format!("{}\n  already removed: {}", failure.message, removed.join(", "));
    // The same command would now fail on the names that are gone.
    let hint = format!(
        "`paxosd members` shows the machines; to continue, name only {}",
        remaining.join(" ")
    );
    Failure { message, ..failure }.hint(hint)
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

/// Returns the members that result from applying `commands`. If that fails, queries the cluster for
/// more node names, and tries again. The user may have taken a name from `paxosd why`, which also
/// shows names that only some nodes know.
async fn build_members_change(
    commands: &[MembersCommand],
    current: &MembersResponse,
    nodes: &Nodes,
    env: &Env,
) -> Result<MembersChange, Failure> {
    let mut known: Vec<_> =
        nodes.all.iter().map(|node| (&*node.name, node.id.get().into(), node.role)).collect();
    let failure = match MembersChange::of(commands, current, &known) {
        Ok(change) => return Ok(change),
        Err(failure) => failure,
    };
    let Ok(cluster) = fetch_cluster_state(nodes, env).await else { return Err(failure) };
    known.extend(cluster.nodes.iter().map(|node| (&*node.name, node.id.into(), node.role)));
    MembersChange::of(commands, current, &known)
}

/// Expands each machine name in `command` to the names of its acceptor and its learner.
fn expand_machines(
    command: &MembersCommand,
    machines: &[Machine],
) -> Result<Vec<MembersCommand>, Failure> {
    let members = |name: &String| acceptor_and_learner_of(name, machines);
    let expand = |names: &[String]| {
        names
            .iter()
            .flat_map(|name| members(name).map_or_else(|| vec![name.clone()], Vec::from))
            .collect()
    };
    let replace = |old, new| MembersCommand::Replace { old, new };
    Ok(match command {
        MembersCommand::Apply | MembersCommand::Lead { .. } => Vec::new(),
        MembersCommand::Add { names } => vec![MembersCommand::Add { names: expand(names) }],
        MembersCommand::Remove { names } => vec![MembersCommand::Remove { names: expand(names) }],
        MembersCommand::Replace { old, new } => match (members(old), new.as_ref().map(members)) {
            (None, None | Some(None)) => vec![replace(old.clone(), new.clone())],
            // To replace a machine in place, only its acceptor needs a change of the members. A
            // learner with an empty directory catches up by itself.
            (Some([acceptor, _]), None) => vec![replace(acceptor, None)],
            (Some(old), Some(Some(new))) => {
                old.into_iter().zip(new).map(|(old, new)| replace(old, Some(new))).collect()
            }
            (Some(_), Some(None)) | (None, Some(Some(_))) => {
                return Err(Failure::new(Exit::Usage, "only a machine can replace a machine")
                    .hint("name two machines of the configuration, or two nodes"));
            }
        },
    })
}

/// Returns the names of the acceptor and the learner of the machine `name`, or `None` if it is no
/// machine. A `machineN` that is no longer listed is assumed to have the default names, unless a
/// listed machine uses them.
fn acceptor_and_learner_of(name: &str, machines: &[Machine]) -> Option<[String; 2]> {
    if let Some(machine) = machines.iter().find(|machine| machine.name == name) {
        let [_, acceptor, learner, _] = &machine.nodes;
        return Some([acceptor.clone(), learner.clone()]);
    }
    let number: u32 = name.strip_prefix("machine")?.parse().ok()?;
    let default_names = [Role::Acceptor, Role::Learner].map(|role| format!("{role}{number}"));
    let is_taken =
        machines.iter().flat_map(|it| &it.nodes).any(|node| default_names.contains(node));
    (!machines.is_empty() && !is_taken).then_some(default_names)
}

fn parse_members_response(reply: &RawResponse) -> Result<MembersResponse, Failure> {
    serde_json::from_slice(&reply.body).map_err(|error| {
        Failure::new(Exit::Error, format!("the answer is not understood: {error}"))
    })
}

impl MembersResponse {
    /// Returns the ids of the machines `names`, or `None` unless the table of machines has all of
    /// them.
    fn member_ids(&self, names: &[String]) -> Option<Vec<MemberId>> {
        let all = self.machines.as_ref()?;
        let id = |name: &String| {
            let by_member =
                || all.iter().find(|machine| machine.member_name.as_ref() == Some(name));
            let machine = all.iter().find(|machine| machine.name == *name).or_else(by_member)?;
            member_id_of(machine)
        };
        names.iter().map(id).collect()
    }

    /// Returns a line that names the leader's machine, or the leader itself if no machine has it.
    fn leader_line(&self, machines: &[Machine]) -> String {
        let leader = self.leader.as_deref().unwrap_or_default();
        let machine =
            machines.iter().find(|machine| machine.nodes.iter().any(|node| node == leader));
        format!("leader: {}", machine.map_or(leader, |machine| &machine.name))
    }

    /// Returns the lines about machines: which are members (with both their acceptor and their
    /// learner), and which are still joining or leaving.
    fn describe_machines(&self, machines: &[Machine]) -> String {
        if let Some(all) = &self.machines {
            let voting = all.iter().filter(|machine| is_voter(machine));
            let first = titled_name_line(
                "machines that are members",
                &voting.map(TableMachine::label).collect::<Vec<_>>(),
            );
            let waiting = all.iter().filter(|machine| machine.stage != MachineStage::Voting);
            return waiting.fold(first, |text, machine| format!("{text}{}\n", machine.sentence()));
        }
        let is_member = |Machine { nodes: [_, acceptor, learner, _], .. }: &&Machine| {
            self.acceptors.contains(acceptor) && self.learners.contains(learner)
        };
        let names: Vec<_> =
            machines.iter().filter(is_member).map(|machine| machine.name.clone()).collect();
        // If the user's configuration file omits some members, say so in the title. The plain title
        // would imply that the omitted machines are not members.
        let is_listed = |name: &String| machines.iter().any(|machine| machine.nodes.contains(name));
        let title = if self.acceptors.iter().all(is_listed) {
            "machines that are members"
        } else {
            "machines in your file that are members"
        };
        titled_name_line(title, &names)
    }

    /// Returns the lines about acceptors and learners, the pending edit, and the epoch.
    fn describe_members(&self) -> String {
        let adds = self.file.as_ref().map_or(&[][..], |edit| &edit.adds);
        // Earlier versions report an acceptor as unused even while an edit of the configuration
        // file is adding it. Such an acceptor must not be offered for deletion.
        let not_added = |names: &[String]| -> Vec<String> {
            names.iter().filter(|name| !adds.contains(name)).cloned().collect()
        };
        let unused = not_added(self.unused_acceptors.as_deref().unwrap_or_default());
        let mut lines = vec![
            titled_name_line("acceptors that vote", &self.acceptors),
            titled_name_line("learners that count", &self.learners),
            titled_name_line("acceptors that do not vote, and that you can delete", &unused),
            titled_name_line("acceptors that do not vote yet", &not_added(&self.waiting_acceptors)),
            titled_name_line("learners that do not count", &not_added(&self.other_learners)),
        ];
        if let Some(PendingEdit { adds, removes, moves, waits_for, unconfirmed_by }) = &self.file {
            lines.extend([
                titled_name_line("added in the configuration, not yet members", adds),
                titled_name_line("removed in the configuration, still members", removes),
                titled_name_line("moved in the configuration, not yet in the log", moves),
                titled_name_line("the change waits for", waits_for),
                titled_name_line(
                    "it needs `paxosd members apply`, or the same file at",
                    unconfirmed_by,
                ),
            ]);
        }
        format!("{}epoch {}", lines.concat(), self.epoch)
    }
}

/// A line with `names`, or nothing if there are none.
fn titled_name_line(title: &str, names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!("{title}: {}\n", names.join(", ")) }
}

/// Returns whether `one` and `other` refer to the same node. A proposer shows a node whose name it
/// does not know as `acceptor 11` or `node 11`. The user may refer to it as 11, or by its name in
/// the user's own file.
fn is_same_node(one: &str, other: &str, known: &KnownNodes<'_>) -> bool {
    let id = |word: &str| {
        let listed = known.iter().find(|(name, ..)| *name == word);
        listed.map(|(_, id, _)| *id).or_else(|| id_in(word)).or_else(|| word.parse().ok())
    };
    one == other || id(one).is_some_and(|one_id| id(other) == Some(one_id))
}

impl MembersChange {
    /// Returns the members after all `commands`, which the cluster applies as one change.
    fn of(
        commands: &[MembersCommand],
        current: &MembersResponse,
        known: &KnownNodes<'_>,
    ) -> Result<Self, Failure> {
        // Add the nodes that the proposer's configuration does not list. `Role::Acceptor` is only a
        // placeholder: their real roles are looked up in `current.acceptors` and
        // `current.learners`.
        let unlisted = current.unlisted.iter().map(|(name, id)| (&**name, *id, Role::Acceptor));
        let known = &known.iter().copied().chain(unlisted).collect::<Vec<_>>();
        let acceptors = current.acceptors.clone();
        let learners = current.learners.clone();
        let mut next = Self { acceptors, learners, renewed: Vec::new(), epoch: current.epoch };
        for command in commands {
            next.apply(command, current, known)?;
        }
        // Send ids instead of names for the nodes that the proposer's configuration does not list.
        // Another proposer may receive the request, and may know those nodes by different names.
        for name in next.acceptors.iter_mut().chain(&mut next.learners).chain(&mut next.renewed) {
            if let Some(id) = id_in(name).or_else(|| current.unlisted.get(name).copied()) {
                *name = id.to_string();
            }
        }
        Ok(next)
    }

    /// Edits the member lists of this change as `command` requests.
    fn apply(
        &mut self,
        command: &MembersCommand,
        current: &MembersResponse,
        known: &KnownNodes<'_>,
    ) -> Result<(), Failure> {
        match command {
            MembersCommand::Apply | MembersCommand::Lead { .. } => {}
            MembersCommand::Replace { old, new: None } => {
                if role_of_member(old, current, known)? == Role::Learner {
                    return Err(Failure::new(Exit::Usage, format!("{old} is a learner"))
                        .hint("start it with an empty directory; it catches up by itself"));
                }
                self.renewed.extend(
                    self.acceptors.iter().find(|member| is_same_node(member, old, known)).cloned(),
                );
            }
            MembersCommand::Replace { old, new: Some(new) } => {
                let names = self.members_with_role(role_of_member(old, current, known)?);
                names.retain(|member| {
                    !is_same_node(member, old, known) && !is_same_node(member, new, known)
                });
                names.push(new.clone());
            }
            MembersCommand::Add { names } => {
                for name in names {
                    let names = self.members_with_role(role_of_new_member(name, current, known));
                    names.retain(|member| !is_same_node(member, name, known));
                    names.push(name.clone());
                }
            }
            MembersCommand::Remove { names } => {
                for name in names {
                    let names = self.members_with_role(role_of_member(name, current, known)?);
                    names.retain(|member| !is_same_node(member, name, known));
                }
            }
        }
        Ok(())
    }

    fn members_with_role(&mut self, role: Role) -> &mut Vec<String> {
        if role == Role::Learner { &mut self.learners } else { &mut self.acceptors }
    }
}

/// Returns whether the member `name` is an acceptor or a learner. Fails if it is not a member.
fn role_of_member(
    name: &str,
    current: &MembersResponse,
    known: &KnownNodes<'_>,
) -> Result<Role, Failure> {
    let is_among = |names: &[String]| names.iter().any(|member| is_same_node(member, name, known));
    if is_among(&current.acceptors) {
        return Ok(Role::Acceptor);
    }
    if is_among(&current.learners) {
        return Ok(Role::Learner);
    }
    let members = [current.acceptors.join(", "), current.learners.join(", ")].join(", ");
    Err(Failure::new(Exit::Usage, format!("{name} is not a member; the members are {members}")))
}

/// Returns the role of a node that is being added. A node that is not known to be a learner is
/// assumed to be an acceptor; the proposer verifies that.
fn role_of_new_member(name: &str, current: &MembersResponse, known: &KnownNodes<'_>) -> Role {
    let listed = known.iter().filter(|(.., role)| *role == Role::Learner).map(|(name, ..)| *name);
    let reported = current.learners.iter().chain(&current.other_learners).map(String::as_str);
    let is_learner = listed.chain(reported).any(|member| is_same_node(member, name, known));
    if is_learner { Role::Learner } else { Role::Acceptor }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &str) -> Vec<String> {
        list.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect()
    }

    /// The acceptors, learners and renewed acceptors after `command`, or why it is refused.
    fn applied(command: &MembersCommand) -> String {
        let current = MembersResponse {
            acceptors: names("a1,a2,acceptor 11"),
            learners: names("l1,node 12"),
            other_learners: names("learner 13"),
            ..MembersResponse::default()
        };
        let known =
            [("a1", 4, Role::Acceptor), ("l2", 12, Role::Learner), ("l4", 14, Role::Learner)];
        let machine = |name: &str, nodes: [&str; 4]| Machine {
            name: name.to_owned(),
            nodes: nodes.map(str::to_owned),
        };
        let machines =
            [machine("m1", ["p1", "a1", "l1", "c1"]), machine("m4", ["p4", "a4", "l4", "c4"])];
        match expand_machines(command, &machines)
            .and_then(|commands| MembersChange::of(&commands, &current, &known))
        {
            Ok(next) => {
                [next.acceptors, next.learners, next.renewed].map(|it| it.join(",")).join(" ")
            }
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn a_command_yields_the_next_members() {
        let replace = |old: &str, new: &str| MembersCommand::Replace {
            old: old.to_owned(),
            new: names(new).pop(),
        };
        let add = |list| MembersCommand::Add { names: names(list) };
        let remove = |list| MembersCommand::Remove { names: names(list) };
        let members = "the members are a1, a2, acceptor 11, l1, node 12";
        for (command, expected) in [
            (replace("a1", "a4"), "a2,11,a4 l1,12 "),
            (replace("4", ""), "a1,a2,11 l1,12 a1"),
            (replace("l1", "l4"), "a1,a2,11 12,l4 "),
            (replace("l1", ""), "l1 is a learner"),
            (replace("a9", ""), &format!("a9 is not a member; {members}")),
            (add("a4,l4,13"), "a1,a2,11,a4 l1,12,l4,13 "),
            (add("m4"), "a1,a2,11,a4 l1,12,l4 "),
            (remove("m1"), "a2,11 12 "),
            (replace("m1", "m4"), "a2,11,a4 12,l4 "),
            (replace("m1", ""), "a1,a2,11 l1,12 a1"),
            (replace("m1", "a4"), "only a machine can replace a machine"),
            (remove("11,l2"), "a1,a2 l1 "),
            (remove("a1,1"), &format!("1 is not a member; {members}")),
        ] {
            assert_eq!(applied(&command), expected, "{command:?}");
        }
    }

    #[test]
    fn a_machine_that_has_left_the_file_never_means_the_nodes_of_a_listed_one() {
        let nodes = ["proposer2", "acceptor2", "learner2", "client2"].map(str::to_owned);
        let machines = [Machine { name: "west".to_owned(), nodes }];
        assert_eq!(
            acceptor_and_learner_of("machine3", &machines).unwrap(),
            ["acceptor3", "learner3"]
        );
        assert_eq!(
            (
                acceptor_and_learner_of("machine2", &machines),
                acceptor_and_learner_of("machine3", &[])
            ),
            (None, None)
        );
    }

    #[test]
    fn an_acceptor_that_the_file_adds_is_not_to_be_deleted_whatever_an_older_leader_says() {
        let file = PendingEdit { adds: names("a4"), ..PendingEdit::default() };
        let current = MembersResponse {
            unused_acceptors: Some(names("a3,a4")),
            file: Some(file),
            ..MembersResponse::default()
        };
        assert!(
            current.describe_members().contains("that you can delete: a3\n"),
            "{}",
            current.describe_members()
        );
    }
}
