//! Turns `members add`, `remove` and `replace` into the list of all members after the change, which
//! `POST /members` takes.

use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_survey::cluster::Machine;
use paxosd_survey::{MembersResponse, id_in};
use serde::Serialize;

use crate::args::MembersCommand;
use crate::connect::nodes::Nodes;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::survey::fetch_cluster_state;

/// The body of the request that changes the members.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct MembersChange {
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

/// Returns the members that result from applying `commands`. If that fails, queries the cluster for
/// more node names, and tries again. The user may have taken a name from `paxosd why`, which also
/// shows names that only some nodes know.
pub(super) async fn build_members_change(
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
pub(super) fn expand_machines(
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
pub(super) fn acceptor_and_learner_of(name: &str, machines: &[Machine]) -> Option<[String; 2]> {
    if let Some(machine) = Machine::find(machines, name) {
        let [_, acceptor, learner, _] = &machine.nodes;
        return Some([acceptor.clone(), learner.clone()]);
    }
    let number: u32 = name.strip_prefix("machine")?.parse().ok()?;
    let default_names = [Role::Acceptor, Role::Learner].map(|role| format!("{role}{number}"));
    let is_taken =
        machines.iter().flat_map(|it| &it.nodes).any(|node| default_names.contains(node));
    (!machines.is_empty() && !is_taken).then_some(default_names)
}

/// Warns if `command` replaces an acceptor with another that is already a member.
pub(super) fn warn_if_replacement_is_already_member(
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
    // No configuration may list the learner of a removed machine, but its name is the default one.
    let number = name.strip_prefix(Role::Learner.as_str());
    let is_unknown = known.iter().all(|(listed, ..)| *listed != name);
    let has_learner_name = is_unknown && number.is_some_and(|number| number.parse::<u64>().is_ok());
    if is_learner || has_learner_name { Role::Learner } else { Role::Acceptor }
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
            member_name: None,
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
            (add("machine7"), "a1,a2,11,acceptor7 l1,12,learner7 "),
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
        let machines = [Machine { name: "west".to_owned(), nodes, member_name: None }];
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
}
