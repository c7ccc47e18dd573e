//! Tells people and surveys what the table of machines has, and what waits.

use paxosd_core::paxos::machines::{MACHINES_KEY, Roster};
use paxosd_core::types::Role;
use paxosd_core::types::machines::Entry;
use paxosd_survey::{MachineStage, PendingEdit, TableMachine, TableReport};

use crate::Shared;
use crate::gossip::{Call, GossipHandle};

/// The table as this node knows it.
pub fn table(shared: &Shared) -> Option<TableReport> {
    let (roster, config) = (shared.roster()?, shared.config());
    let entries = &roster.table().entries;
    let shown = |entry: &Entry| TableMachine {
        id: entry.id.to_string(),
        name: entry.machine.name.clone(),
        member_name: entry.machine.member_name.clone(),
        peer_url: config.peer_url(&entry.machine.address).to_string(),
        stage: stage(&roster, entry),
        has_successor: entries.iter().any(|it| it.replaces.contains(&entry.machine.number)),
    };
    let machines = entries.iter().map(shown).collect();
    let settings = format!("{:016x}", config.settings_digest());
    let void_line = roster.void_line().map(ToString::to_string);
    Some(TableReport { epoch: roster.epoch().number(), machines, settings, void_line })
}

/// The edit that this proposer's file has, and the table lacks.
pub async fn pending_edit(shared: &Shared, gossip: &GossipHandle) -> Option<PendingEdit> {
    let roster =
        shared.roster().filter(|it| !it.edit().is_empty() && shared.me.role == Role::Proposer)?;
    let view = gossip.ask(Call::View).await?;
    let lacking = roster.unconfirmed_by(roster.edit(), &view.published(MACHINES_KEY));
    let unconfirmed_by = lacking.iter().map(|it| shared.name_of(it.proposer().node())).collect();
    let mut edit = PendingEdit { unconfirmed_by, ..PendingEdit::default() };
    for (number, line) in roster.edit() {
        let members = [Role::Acceptor, Role::Learner].map(|role| format!("{role}{number}"));
        match (line, roster.table().numbered(*number)) {
            (None, _) => edit.removes.extend(members),
            (Some(_), None) => edit.adds.extend(members),
            (Some(line), Some(_)) => edit.moves.push(line.name.clone()),
        }
    }
    Some(edit)
}

/// How many acceptors and learners wait to join, to move or to leave.
pub(super) fn pending_nodes(roster: &Roster) -> usize {
    let waiting =
        roster.table().entries.iter().filter(|it| stage(roster, it) != MachineStage::Voting);
    2 * (waiting.count() + roster.edit().len() + usize::from(roster.void_line().is_some()))
}

/// A line for the log.
pub(super) fn described(roster: &Roster) -> String {
    if roster.table().numbered(roster.own().number).is_none() {
        return "the cluster does not list this machine; if you have removed it, stop it"
            .to_owned();
    }
    let word = |it: &Entry| format!("{} ({})", it.machine.name, stage(roster, it).words());
    let machines: Vec<_> = roster.table().entries.iter().map(word).collect();
    format!("epoch {} has the machines {}", roster.epoch().number(), machines.join(", "))
}

fn stage(roster: &Roster, entry: &Entry) -> MachineStage {
    if !entry.has_started {
        MachineStage::Unstarted
    } else if entry.is_automatic {
        MachineStage::CatchingUp
    } else if entry.is_learner_in(roster.epoch()) {
        MachineStage::NotVoting
    } else if roster.moving().any(|it| *it == entry.machine) {
        MachineStage::Moving
    } else {
        MachineStage::Voting
    }
}
