//! Compares the configuration of a restored cluster with the newest members in the saved data.

use paxosd_config::Config;
use paxosd_core::backup::archive::is_drill;
use paxosd_core::types::machines::Machine;
use paxosd_core::types::{AcceptorId, Epoch, Role};

use crate::output::printable;

/// The note that is printed after a restore for a cluster that runs with etcd's flags. It states
/// two requirements that paxosd cannot check: each member sees only its own `--initial-cluster`,
/// and the data does not show whether the token is new.
pub(crate) const ETCD_FLAGS_NOTE: &str =
    "note: all members need the same --initial-cluster, and a new
  --initial-cluster-token. The old token brings back the nodes' first key.
  Flags from `paxosd init --restore` have both.";

/// Returns a warning if the machines in `config` differ from those that the saved `epoch` records.
/// `is_from_etcd_flags` is true if `config` was generated from etcd's flags.
pub(super) fn machine_mismatch_warning(
    config: &Config,
    is_from_etcd_flags: bool,
    epoch: &Epoch,
) -> Option<String> {
    let Some(table) = &epoch.machines else { return acceptor_mismatch_warning(config, epoch) };
    let saved: Vec<&Machine> =
        table.entries.iter().filter(|it| it.has_started).map(|it| &it.machine).collect();
    let found = describe_machine_differences(&saved, &config.lines().unwrap_or_default())?;
    let text = format!("the data knows other machines. The configuration {found}");
    if is_drill(&config.cluster.name) {
        return Some(format!("warning: {}", printable(&text)));
    }
    if !is_from_etcd_flags {
        return Some(format!(
            "warning: {}\n  hint: unless you mean that, correct paxosd-cluster/admin/cluster.yaml, \
             run `paxosd init --restore`, and install its files",
            printable(&text)
        ));
    }
    let list = saved
        .iter()
        .map(|machine| format!("{}={}", machine.etcd_name(), config.peer_url(&machine.address)));
    Some(format!(
        "warning: {}\n  hint: all need the same --initial-cluster, and a new \
         --initial-cluster-token. Unless they have that, restore with the flags from\n    \
         paxosd init --restore {}",
        printable(&text),
        printable(&list.collect::<Vec<_>>().join(","))
    ))
}

/// Describes how the `listed` machines differ from the `saved` ones, or returns `None` if they
/// match. If all addresses have changed, the move is taken to be intentional and is not reported.
fn describe_machine_differences(saved: &[&Machine], listed: &[Machine]) -> Option<String> {
    let line = |of: &Machine| listed.iter().find(|machine| machine.etcd_name() == of.etcd_name());
    let has_stayed =
        |machine: &Machine| line(machine).map(|line| line.address.is(&machine.address));
    let with = |wanted| saved.iter().copied().filter(move |machine| has_stayed(machine) == wanted);
    let is_added =
        |machine: &&Machine| saved.iter().all(|old| old.etcd_name() != machine.etcd_name());
    let moved = with(Some(false)).filter(|_| with(Some(true)).next().is_some());
    let parts: [(_, Vec<_>); 3] = [
        ("lacks", with(None).map(Machine::etcd_name).collect()),
        ("also lists", listed.iter().filter(is_added).map(Machine::etcd_name).collect()),
        ("has another address for", moved.map(Machine::etcd_name).collect()),
    ];
    let parts = parts.iter().filter(|(_, names)| !names.is_empty());
    let parts: Vec<_> = parts.map(|(how, names)| format!("{how} {}", names.join(", "))).collect();
    (!parts.is_empty()).then(|| parts.join("; it "))
}

/// Returns a warning if the acceptors of `config` and `epoch` differ. This is the fallback if the
/// saved data records only the ids of the members, and not their machines.
fn acceptor_mismatch_warning(config: &Config, epoch: &Epoch) -> Option<String> {
    let listed = || config.nodes.iter().filter(|node| node.role == Role::Acceptor);
    let more = listed().filter(|node| !epoch.acceptors.contains_key(&AcceptorId(node.id)));
    let lacking = epoch.acceptors.keys().filter(|id| listed().all(|node| node.id != id.node()));
    let lacking = lacking.map(|id| format!("the one with id {}", id.node()));
    let names: Vec<String> = more.map(|it| it.name.clone()).chain(lacking).collect();
    (epoch.number() > 1 && !names.is_empty()).then(|| {
        format!(
            "warning: the data and the configuration differ in these acceptors: {}\n  hint: unless \
             you mean that, give all machines the newest file before you start them",
            names.join(", ")
        )
    })
}
