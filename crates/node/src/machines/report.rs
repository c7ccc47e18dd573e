//! Describes the table of machines and its pending changes, for operators and surveys.

use paxosd_core::paxos::machines::{LocalMemberTable, MACHINES_KEY};
use paxosd_core::types::Role;
use paxosd_core::types::machines::Entry;
use paxosd_survey::{MachineStage, PendingEdit, TableMachine, TableReport};

use crate::Shared;
use crate::gossip::{Call, GossipHandle};

/// Returns the table of machines as this node knows it, or `None` if the cluster has none.
pub fn table(shared: &Shared) -> Option<TableReport> {
    let member_table = shared.member_table()?;
    let config = shared.config();
    let entries = &member_table.table().entries;
    let describe = |entry: &Entry| TableMachine {
        id: entry.id.to_string(),
        name: entry.machine.name.clone(),
        member_name: entry.machine.member_name.clone(),
        peer_url: config.peer_url(&entry.machine.address).to_string(),
        stage: membership_stage(&member_table, entry),
        has_successor: entries.iter().any(|other| other.replaces.contains(&entry.machine.number)),
    };
    let machines = entries.iter().map(describe).collect();
    let settings = format!("{:016x}", config.settings_digest());
    let void_line = member_table.void_line().map(ToString::to_string);
    Some(TableReport { epoch: member_table.epoch().number(), machines, settings, void_line })
}

/// Returns the changes of the machines that this proposer's configuration file requests, and that
/// the cluster has not applied yet.
pub async fn pending_edit(shared: &Shared, gossip: &GossipHandle) -> Option<PendingEdit> {
    let member_table = shared.member_table().filter(|member_table| {
        !member_table.edit().is_empty() && shared.me.role == Role::Proposer
    })?;
    let view = gossip.ask(Call::View).await?;
    let unconfirmed =
        member_table.unconfirmed_by(member_table.edit(), &view.published(MACHINES_KEY));
    let unconfirmed_by =
        unconfirmed.iter().map(|machine| shared.name_of(machine.proposer().node())).collect();
    let mut edit = PendingEdit { unconfirmed_by, ..PendingEdit::default() };
    for (number, line) in member_table.edit() {
        let members = [Role::Acceptor, Role::Learner].map(|role| format!("{role}{number}"));
        match (line, member_table.table().numbered(*number)) {
            (None, _) => edit.removes.extend(members),
            (Some(_), None) => edit.adds.extend(members),
            (Some(line), Some(_)) => edit.moves.push(line.name.clone()),
        }
    }
    Some(edit)
}

/// Returns how many acceptors and learners are waiting to join, change their address or leave. Each
/// machine counts twice, because it runs one acceptor and one learner.
pub(super) fn pending_node_count(member_table: &LocalMemberTable) -> usize {
    let waiting = member_table
        .table()
        .entries
        .iter()
        .filter(|entry| membership_stage(member_table, entry) != MachineStage::Voting);
    2 * (waiting.count()
        + member_table.edit().len()
        + usize::from(member_table.void_line().is_some()))
}

/// Describes the table of machines in one line, for the log.
pub(super) fn describe_table(member_table: &LocalMemberTable) -> String {
    if member_table.table().numbered(member_table.own().number).is_none() {
        return "the cluster does not list this machine; if you have removed it, stop it"
            .to_owned();
    }
    let describe = |entry: &Entry| {
        format!("{} ({})", entry.machine.name, membership_stage(member_table, entry).words())
    };
    let machines: Vec<_> = member_table.table().entries.iter().map(describe).collect();
    format!("epoch {} has the machines {}", member_table.epoch().number(), machines.join(", "))
}

/// Returns how far the machine in `entry` is in becoming a voting member.
fn membership_stage(member_table: &LocalMemberTable, entry: &Entry) -> MachineStage {
    if !entry.has_started {
        MachineStage::Unstarted
    } else if entry.is_automatic {
        MachineStage::CatchingUp
    } else if entry.is_learner_in(member_table.epoch()) {
        MachineStage::NotVoting
    } else if member_table.moving().any(|machine| *machine == entry.machine) {
        MachineStage::Moving
    } else {
        MachineStage::Voting
    }
}
