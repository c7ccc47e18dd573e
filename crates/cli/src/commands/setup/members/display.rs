//! Formats the response of `/members` for people.

use paxosd_survey::cluster::Machine;
use paxosd_survey::{MachineStage, MembersResponse, PendingEdit, TableMachine};

/// Returns the whole text of `paxosd members`. `machines` are those that this command knows.
pub(super) fn describe(members: &MembersResponse, machines: &[Machine]) -> String {
    let table = match &members.machines {
        Some(_) => "table of machines: in the log, so the configuration files may lag\n",
        None if machines.is_empty() => "",
        None => "table of machines: none, so the configuration files list the machines\n",
    };
    let machines = describe_machines(members, machines);
    format!("{machines}{}{table}epoch {}", describe_nodes(members), members.epoch)
}

/// Returns a line that names the leader's machine, or the leader itself if no machine has it.
pub(super) fn leader_line(members: &MembersResponse, machines: &[Machine]) -> String {
    let leader = members.leader.as_deref().unwrap_or_default();
    let machine = machines.iter().find(|machine| machine.nodes.iter().any(|node| node == leader));
    format!("leader: {}", machine.map_or(leader, |machine| &machine.name))
}

/// Returns the lines about machines: which are members (with both their acceptor and their
/// learner), and which are still joining or leaving.
fn describe_machines(members: &MembersResponse, machines: &[Machine]) -> String {
    if let Some(all) = &members.machines {
        let voting = all.iter().filter(|machine| is_voter(machine));
        let first = titled_name_line(
            "machines that are members",
            &voting.map(TableMachine::label).collect::<Vec<_>>(),
        );
        let waiting = all.iter().filter(|machine| machine.stage != MachineStage::Voting);
        return waiting.fold(first, |text, machine| format!("{text}{}\n", machine.sentence()));
    }
    let is_member = |Machine { nodes: [_, acceptor, learner, _], .. }: &&Machine| {
        members.acceptors.contains(acceptor) && members.learners.contains(learner)
    };
    let names: Vec<_> =
        machines.iter().filter(is_member).map(|machine| machine.name.clone()).collect();
    // If the user's configuration file omits some members, say so in the title. The plain title
    // would imply that the omitted machines are not members.
    let is_listed = |name: &String| machines.iter().any(|machine| machine.nodes.contains(name));
    let title = if members.acceptors.iter().all(is_listed) {
        "machines that are members"
    } else {
        "machines in your file that are members"
    };
    titled_name_line(title, &names)
}

/// Returns the lines about acceptors and learners, and about the pending edit.
fn describe_nodes(members: &MembersResponse) -> String {
    let adds = members.file.as_ref().map_or(&[][..], |edit| &edit.adds);
    // Earlier versions report an acceptor as unused even while an edit of the configuration
    // file is adding it. Such an acceptor must not be offered for deletion.
    let not_added = |names: &[String]| -> Vec<String> {
        names.iter().filter(|name| !adds.contains(name)).cloned().collect()
    };
    let unused = not_added(members.unused_acceptors.as_deref().unwrap_or_default());
    let mut lines = vec![
        titled_name_line("acceptors that vote", &members.acceptors),
        titled_name_line("learners that count", &members.learners),
        titled_name_line("acceptors that do not vote, and that you can delete", &unused),
        titled_name_line("acceptors that do not vote yet", &not_added(&members.waiting_acceptors)),
        titled_name_line("learners that do not count", &not_added(&members.other_learners)),
    ];
    lines.extend(members.file.as_ref().map(describe_pending_edit));
    lines.concat()
}

/// Returns the lines about an edit of the configuration file that is not applied yet.
fn describe_pending_edit(edit: &PendingEdit) -> String {
    let lines = [
        ("added in the configuration, not yet members", &edit.adds),
        ("removed in the configuration, still members", &edit.removes),
        ("moved in the configuration, not yet in the log", &edit.moves),
        ("the change waits for", &edit.waits_for),
        ("the change waits to see whether these machines restart", &edit.may_be_restarting),
    ];
    let confirmation = if edit.held.is_empty() {
        ("it needs `paxosd members apply`, or the same file at", &edit.unconfirmed_by)
    } else {
        (
            "it needs `paxosd members apply` or `members remove`, because a call has added",
            &edit.held,
        )
    };
    let lines = lines.into_iter().chain([confirmation]);
    lines.map(|(title, names)| titled_name_line(title, names)).collect()
}

pub(super) fn is_voter(machine: &TableMachine) -> bool {
    matches!(machine.stage, MachineStage::Voting | MachineStage::Moving)
}

/// A line with `names`, or nothing if there are none.
fn titled_name_line(title: &str, names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!("{title}: {}\n", names.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acceptor_that_the_file_adds_is_not_to_be_deleted_whatever_an_older_leader_says() {
        let file = PendingEdit { adds: vec!["a4".to_owned()], ..PendingEdit::default() };
        let members = MembersResponse {
            unused_acceptors: Some(vec!["a3".to_owned(), "a4".to_owned()]),
            file: Some(file),
            ..MembersResponse::default()
        };
        let text = describe(&members, &[]);
        assert!(text.contains("that you can delete: a3\n"), "{text}");
    }
}
