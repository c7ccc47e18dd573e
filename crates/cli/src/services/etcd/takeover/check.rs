//! `--check`: says whether a takeover would work, while etcd still runs. It changes no file.

use bytesize::ByteSize;
use paxosd_config::Env;
use paxosd_core::kv::Store;
use paxosd_core::takeover::{EtcdLog, Obstacle};
use paxosd_node::capacity::memory_bytes;
use paxosd_storage::free_bytes;
use paxosd_survey::capacity::memory_needed;

use super::member_list::{check_own_url, learners_warning, members_of};
use super::reasons;
use super::setup::Setup;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::etcd::stopped::StoppedEtcd;
use crate::services::etcd::{DataDir, Flags};

/// How many journal segments the nodes of a machine allocate when they start: an acceptor and a
/// learner each have one in use and one in reserve.
const SEGMENTS_AT_START: u64 = 4;

/// Checks all that this member can know about a takeover of `etcd`, and prints the result.
pub(super) fn check_takeover(
    etcd: &StoppedEtcd,
    flags: &Flags,
    dir: &DataDir,
    env: &Env,
) -> Result<(), Failure> {
    let log = etcd.log();
    check_own_url(log, flags)?;
    if let Some(member) = log.members.iter().find(|member| member.name.is_empty()) {
        let message = reasons::describe(&Obstacle::NeverStarted(member.clone()), false);
        return Err(Failure::new(Exit::Refused, message));
    }
    let setup = Setup::new(flags, &members_of(&log.members, log.member_id, flags)?, dir, env)?;
    setup.check_format()?;
    check_flags(&setup)?;
    let warn = |text: String| output::print_to_stderr(&format!("warning: {text}"));
    learners_warning(&log.members).into_iter().for_each(warn);
    let store = etcd.replay(&setup.config, &mut { warn })?;
    output::print_line(&describe_data(log, &store))?;
    check_space(&store, &setup, dir)?;
    output::print_line(&match (log.members.len(), setup.has_peer_ca()) {
        (1, _) => "paxosd can take over this member.".to_owned(),
        (_, has_peer_ca) => format!(
            "paxosd can take over this member. Check the other members too, and change all of them \
             together.{}",
            if has_peer_ca { "" } else { " All need the same --initial-cluster-token." }
        ),
    })
}

/// Prints the warnings about the flags, and checks the certificates that they name.
pub(super) fn check_flags(setup: &Setup) -> Result<(), Failure> {
    for warning in &setup.flags.warnings {
        output::print_to_stderr(&format!("warning: {warning}"));
    }
    // Automatic certificates do not exist before the first start.
    if setup.flags.is_on("auto-tls") || setup.flags.is_on("peer-auto-tls") {
        return Ok(());
    }
    setup.read_access().map(drop)
}

fn describe_data(log: &EtcdLog, store: &Store) -> String {
    format!(
        "members: {}\ndata:    {} keys at revision {}, {} leases, {} users",
        reasons::names(&log.members),
        store.len(),
        store.revision(),
        store.leases().count(),
        store.users().users.len()
    )
}

/// Prints the memory and the disk space that `store` needs, and fails if either is missing.
fn check_space(store: &Store, setup: &Setup, dir: &DataDir) -> Result<(), Failure> {
    let bytes = store.bytes() + store.history_bytes();
    let segments = SEGMENTS_AT_START * setup.config.journal.segment_bytes;
    for (resource, needed, available, hint) in [
        (
            "memory",
            memory_needed(bytes),
            memory_bytes(),
            "paxosd keeps all keys in memory; add memory, or compact etcd's history",
        ),
        (
            "disk",
            bytes + segments,
            free_bytes(dir.path()),
            "etcd's files stay beside paxosd's until you delete them; enlarge the disk",
        ),
    ] {
        let amounts = format!("needs {}, has {}", ByteSize(needed), ByteSize(available));
        output::print_line(&format!("{:8} {amounts}", format!("{resource}:")))?;
        if needed > available {
            let message = format!("the data does not fit: the {resource} is too small");
            return Err(Failure::new(Exit::Refused, message).hint(hint));
        }
    }
    Ok(())
}
