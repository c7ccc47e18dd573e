//! Removes whole machines by a call, and checks that a removal loses nothing.

use std::time::Duration;

use paxosd_config::Env;
use paxosd_core::paxos::machines::{CallRefusal, MemberCall};
use paxosd_core::types::Role;
use paxosd_core::types::machines::MemberId;
use paxosd_survey::cluster::Machine;
use paxosd_survey::{Kind, MembersResponse, TableMachine};

use super::change::acceptor_and_learner_of;
use super::display::is_voter;
use crate::connect::nodes::Nodes;
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::member_calls::{CallFailure, send_member_call};
use crate::services::survey::{UNRESPONSIVE_STATES, fetch_cluster_state};

/// A machine that `members remove` takes out of the table of machines.
pub(super) struct Leaving<'a> {
    /// The name by which the user has named the machine.
    name: &'a str,
    id: MemberId,
}

/// Why the removal of machines has failed.
pub(super) enum RemovalFailure {
    /// All machines are certainly still members.
    NothingChanged(Failure),
    /// Some machines have left, or may have left.
    Partway(Failure),
}

impl RemovalFailure {
    /// Classifies `failure`, and adds to it that the machines `removed` have already left.
    fn new(failure: Failure, removed: &[&str]) -> Self {
        if removed.is_empty() && failure.exit != Exit::Unknown {
            return Self::NothingChanged(failure);
        }
        if removed.is_empty() {
            return Self::Partway(failure);
        }
        let message = format!("{}\n  already removed: {}", failure.message, removed.join(", "));
        let hint = "next time, leave out the machines that are removed";
        Self::Partway(Failure { message, ..failure }.append_hint(hint))
    }
}

/// Returns the machines `names`, if a call can remove them all.
///
/// A cluster without a table of machines accepts the certificate and the address of every machine
/// that the files list. So a removal makes the first table, which revokes them.
pub(super) fn find_leaving_machines<'a>(
    names: &'a [String],
    current: &MembersResponse,
) -> Option<Vec<Leaving<'a>>> {
    let table = current.machines.as_ref().or(current.first_table.as_ref())?;
    let find = |name: &'a String| {
        let by_etcd_name = |machine: &&TableMachine| machine.member_name.as_ref() == Some(name);
        let by_name = table.iter().find(|machine| machine.name == *name);
        let machine = by_name.or_else(|| table.iter().find(by_etcd_name))?;
        Some(Leaving { name, id: MemberId(u64::from_str_radix(&machine.id, 16).ok()?) })
    };
    names.iter().map(find).collect()
}

/// Fails if every voting machine is among several `leaving` ones. A current leader refuses that
/// itself. But version 0.4.0 would remove the machines one at a time, and refuse only the last.
fn check_a_voter_remains(
    leaving: &[Leaving<'_>],
    current: &MembersResponse,
) -> Result<(), Failure> {
    let stays =
        |machine: &&TableMachine| leaving.iter().all(|gone| gone.id.to_string() != machine.id);
    let table = current.machines.iter().chain(&current.first_table).flatten();
    if leaving.len() == 1 || table.filter(stays).any(is_voter) {
        return Ok(());
    }
    Err(CallFailure::Refused(CallRefusal::LastMember.to_string()).into())
}

/// Removes the `leaving` machines from the table of machines. Returns the endpoints of all
/// proposers, with those that remain members first.
///
/// The leader removes all machines in one change, or none. But if the call passes through a machine
/// of version 0.4.0 or older, only the first is removed. So the call is repeated for those that are
/// left.
pub(super) async fn remove_machines(
    nodes: &Nodes,
    mut leaving: Vec<Leaving<'_>>,
    current: &MembersResponse,
    timeout: Duration,
) -> Result<Vec<Endpoint>, RemovalFailure> {
    check_a_voter_remains(&leaving, current).map_err(RemovalFailure::NothingChanged)?;
    let mut proposers: Vec<_> = nodes.with_role(Role::Proposer).collect();
    let mut removed = Vec::new();
    loop {
        let endpoints: Vec<_> = proposers.iter().map(|node| node.api.clone()).collect();
        if leaving.is_empty() {
            return Ok(endpoints);
        }
        let call = MemberCall::RemoveAll(leaving.iter().map(|machine| machine.id).collect());
        let epoch = send_member_call(&nodes.client, &endpoints, call, timeout).await;
        let epoch = epoch.map_err(|failure| RemovalFailure::new(failure.into(), &removed))?;
        let table = epoch.table();
        let gone = leaving.extract_if(.., |machine| table.member(machine.id).is_none());
        removed.extend(gone.map(|machine| machine.name));
        proposers.sort_by_key(|node| table.of_node(node.id).is_none());
    }
}

/// Warns that the machines among `names` keep their certificates, after a change that has taken
/// their votes without a table of machines.
pub(super) fn warn_if_certificates_stay_valid(
    names: &[String],
    before: &MembersResponse,
    machines: &[Machine],
) {
    let listed = names.iter().filter_map(|name| Machine::find(machines, name));
    let listed: Vec<&str> = listed.map(|machine| machine.name.as_str()).collect();
    if before.has_node_certificates && before.machines.is_none() && !listed.is_empty() {
        output::print_to_stderr(&format!(
            "warning: the other machines accept the certificate of {0} as long as their \
             configuration file lists it; give them a file without {0}",
            listed.join(", ")
        ));
    }
}

/// Fails if the cluster reports lost values, and one of the learners to remove (`names`) is down.
/// That learner may have the last copy of those values. The other learners can fetch the values
/// from it only while it runs.
pub(super) async fn check_no_last_copy_is_removed(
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
