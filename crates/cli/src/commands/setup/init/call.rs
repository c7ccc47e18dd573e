//! Adds new machines by sending requests to the running cluster, so that the configuration files of
//! the existing machines need not change.

use std::fs;
use std::time::Duration;

use paxosd_config::{Config, Env, MachineConfig, NodeConfig};
use paxosd_core::paxos::machines::{MemberCall, NewMachine};
use paxosd_core::types::Role;
use paxosd_core::types::machines::{Machine, MemberId};
use paxosd_core::types::xxh3::xxh3_64;

use crate::connect::config::endpoint_of;
use crate::endpoint::Endpoint;
use crate::output;
use crate::output::exit::Failure;
use crate::process::block_on;
use crate::services::files;
use crate::services::init_dir::{InitDir, UNFINISHED_ADD_MARKER_FILE};
use crate::services::member_calls::{CallFailure, send_member_call};

const ADD_MACHINE_TIMEOUT: Duration = Duration::from_secs(20);

/// Updates the administrator's file, whose content is `config`, from the running cluster. The
/// machine `leaving` is asked last.
pub(super) fn follow_running_cluster(dir: &InitDir, config: &Config, leaving: Option<&str>) {
    let leaving = leaving.and_then(|name| config.machine(name)).map(MachineConfig::number);
    // The cluster may not answer. That is normal before a restore, and an attempt to add machines
    // reports it next.
    block_on(dir.follow_table(&proposer_endpoints(config, leaving), &Env::new())).ok();
}

/// Adds the `wanted` machines to the running cluster, whose configuration is `old`. The first
/// replaces the machine `leaving`, if given. Returns them with the numbers and ids that the cluster
/// has assigned, or `None` if the cluster has certainly added none.
pub(super) fn add_to_running_cluster(
    dir: &InitDir,
    old: &Config,
    wanted: &[MachineConfig],
    leaving: Option<&str>,
) -> Result<Option<Vec<Machine>>, Failure> {
    let wanted: Option<Vec<_>> = wanted.iter().map(MachineConfig::line).collect();
    let Some(wanted) = wanted else { return Ok(None) };
    let marker = dir.admin_file(UNFINISHED_ADD_MARKER_FILE);
    let is_repeated = marker.exists();
    let mut added = Vec::new();
    files::write_private_file(
        &dir.admin(),
        UNFINISHED_ADD_MARKER_FILE,
        "The last `init` has not finished. Run it again.\n",
    )?;
    let mut replaces = leaving.and_then(|name| old.machine(name)).map(MachineConfig::number);
    for line in wanted {
        // Derive the member id from the inputs. If the command is run again, the cluster then
        // recognizes the machine instead of adding it twice.
        let id = MemberId::from_random(xxh3_64(
            format!("{} {replaces:?} {}", line.address.host, old.text()).as_bytes(),
        ));
        let new = NewMachine {
            id,
            address: line.address,
            is_learner: false,
            replaces: replaces.take(),
            number_min: line.number,
        };
        // If this request fails, the cluster is certainly unchanged only if it was the first
        // request. An earlier request, in this run or an interrupted one, may have added a machine.
        let is_first = !is_repeated && added.is_empty();
        let failure = match block_on(async { Ok(add_one_machine(dir, old, new).await) })? {
            Ok(machine) => {
                added.push(machine);
                continue;
            }
            Err(failure) => failure,
        };
        if is_first && !matches!(failure, CallFailure::Unknown(_)) {
            fs::remove_file(&marker).ok();
        }
        let CallFailure::NotApplied(why) = failure else { return Err(failure.into()) };
        if !is_first {
            let hint = format!("if the cluster is lost, delete {} first", marker.display());
            return Err(Failure::from(CallFailure::Unknown(why)).append_hint(&hint));
        }
        output::print_line(&format!(
            "The cluster has not changed: {why}.\nSo all machines need the new file.\n"
        ))?;
        return Ok(None);
    }
    Ok(Some(added))
}

async fn add_one_machine(
    dir: &InitDir,
    old: &Config,
    new: NewMachine,
) -> Result<Machine, CallFailure> {
    let client = dir.client(old, &Env::new()).map_err(|_| {
        CallFailure::NotApplied(format!("{} has no usable token or CA", dir.admin().display()))
    })?;
    let proposers = proposer_endpoints(old, new.replaces);
    let id = new.id;
    let add =
        |new| send_member_call(&client, &proposers, MemberCall::Add(new), ADD_MACHINE_TIMEOUT);
    let epoch = match add(new.clone()).await {
        // The machine to be replaced has already been removed, so only add the new one.
        Err(CallFailure::NoSuchMachine) => add(NewMachine { replaces: None, ..new }).await?,
        added => added?,
    };
    let machine = epoch.table().member(id).map(|member| member.machine.clone());
    machine.ok_or_else(|| CallFailure::Unknown("the response lacks the new machine".to_owned()))
}

/// Returns the endpoints of the proposers in `config`. That of the machine with the number
/// `leaving` comes last, because the machine is probably down.
fn proposer_endpoints(config: &Config, leaving: Option<u64>) -> Vec<Endpoint> {
    let is_leaving =
        |node: &&NodeConfig| config.machine_of(&node.name).map(MachineConfig::number) == leaving;
    let mut proposers: Vec<_> = config.with_role(Role::Proposer).collect();
    proposers.sort_by_key(is_leaving);
    proposers.iter().map(|node| endpoint_of(node, config.api_entrance(node), &Env::new())).collect()
}
