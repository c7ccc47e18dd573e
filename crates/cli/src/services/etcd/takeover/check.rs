//! `--check`: says whether a takeover would work, while etcd still runs. It changes no file.

use bytesize::ByteSize;
use futures_util::future::join_all;
use paxosd_config::Env;
use paxosd_core::kv::Store;
use paxosd_core::takeover::EtcdLog;
use paxosd_node::access::Access;
use paxosd_node::capacity::memory_bytes;
use paxosd_storage::free_bytes;
use paxosd_survey::Opening;
use paxosd_survey::capacity::memory_needed;

use super::member_list::{check_own_url, members_of, warnings};
use super::peers::{Peers, ask};
use super::setup::Setup;
use super::{disk, reasons};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::etcd::stopped::StoppedEtcd;
use crate::services::etcd::{DataDir, Flags};

/// The warning for a member whose callers show certificates. The files do not tell which ones.
const CERTIFICATE_WARNING: &str = "paxosd refuses some client certificates that etcd accepts: \
    those of X.509 version 1, which `openssl x509 -req` makes without -extfile; those with \
    CA:TRUE, which `openssl req -x509` sets; and those whose extended key usage lacks clientAuth, \
    also if it is `any`. `openssl x509 -text` shows all three";

/// The warning for a member whose certificates lie where kubeadm puts them.
const KUBEADM_WARNING: &str = "`kubeadm upgrade` and `kubeadm join` bring etcd's image back, \
    unless you set etcd.local.imageRepository and imageTag in the ConfigMap kubeadm-config; see \
    docs/operate/takeover.md";

/// Checks all that this member can know about a takeover of `etcd`, and prints the result.
pub(super) fn check_takeover(
    etcd: &StoppedEtcd,
    flags: &Flags,
    dir: &DataDir,
    env: &Env,
) -> Result<(), Failure> {
    let log = etcd.log();
    check_own_url(log, flags)?;
    etcd.check_v2_keys(flags)?;
    if let Some(member) = log.members.iter().find(|member| member.name.is_empty()) {
        let message = reasons::never_started(member);
        return Err(Failure::new(Exit::Refused, message).hint("start or remove that member"));
    }
    let setup = Setup::new(flags, &members_of(&log.members, log.member_id, flags)?, dir, env)?;
    setup.check_format()?;
    let access = check_flags(&setup)?;
    let warn = |text: String| output::print_to_stderr(&format!("warning: {text}"));
    warnings(&log.members, flags).into_iter().for_each(warn);
    if flags.text("trusted-ca-file").is_some() {
        warn(CERTIFICATE_WARNING.to_owned());
    }
    if flags.text("cert-file").is_some_and(|file| file.ends_with("/pki/etcd/server.crt")) {
        warn(KUBEADM_WARNING.to_owned());
    }
    let store = etcd.replay(&setup.config, &mut { warn })?;
    // etcd's peer port gives no access to the keys, so this risk would begin with the takeover.
    if store.users().is_enabled
        && let Some(access) = &access
        && let Some(Opening { text, advice }) = access.shared_ca_risk(store.users())
    {
        warn(format!("{text} {advice}"));
    }
    output::print_line(&describe_data(log, &store))?;
    check_space(&store, &setup)?;
    if log.members.len() == 1 {
        return output::print_line("paxosd can take over this member.");
    }
    match &access {
        Some(access) => check_others_run(log, access)?,
        None => {
            warn("with automatic certificates, this check cannot call the other members".into());
        }
    }
    if !setup.has_peer_ca() {
        let digest = setup.node_key_digest();
        output::print_line(&format!("token:   has the digest {digest}, and must on all members"))?;
    }
    output::print_line(
        "paxosd can take over this member. Run this on each of the others, and change them \
         together.",
    )
}

/// Fails if another member does not respond, because the takeover would wait for it for ever.
fn check_others_run(log: &EtcdLog, access: &Access) -> Result<(), Failure> {
    let others = log.members.iter().filter(|member| member.id != log.member_id);
    let client = Peers::client(access);
    let calls = others.map(async |member| (member, ask(&client, member, "").await));
    let responses = block_on(async { Ok(join_all(calls).await) })?;
    let Some((member, why)) =
        responses.into_iter().find_map(|(it, reply)| Some((it, reply.err()?)))
    else {
        return Ok(());
    };
    Err(Failure::new(Exit::Refused, format!("the member {} does not respond: {why}", member.name))
        .hint("a takeover needs all members; start that one, or remove it from etcd"))
}

/// Prints the warnings about the flags, and checks the certificates that they name. Returns
/// the member's credentials, or `None` if the member has automatic certificates.
pub(super) fn check_flags(setup: &Setup) -> Result<Option<Access>, Failure> {
    for warning in &setup.flags.warnings {
        output::print_to_stderr(&format!("warning: {warning}"));
    }
    // Automatic certificates do not exist before the first start.
    if setup.flags.is_on("auto-tls") || setup.flags.is_on("peer-auto-tls") {
        return Ok(None);
    }
    setup.read_access().map(Some)
}

fn describe_data(log: &EtcdLog, store: &Store) -> String {
    let counted = |count: usize, noun| output::count_with_noun(count.try_into().unwrap_or(0), noun);
    format!(
        "members: {}\ndata:    {} at revision {}, {}, {}",
        reasons::names(&log.members),
        counted(store.len(), "key"),
        store.revision(),
        counted(store.leases().count(), "lease"),
        counted(store.users().users.len(), "user"),
    )
}

/// Prints the memory and the disk space that `store` needs, and fails if either is missing.
fn check_space(store: &Store, setup: &Setup) -> Result<(), Failure> {
    let bytes = store.bytes() + store.history_bytes();
    let dir = &setup.config.data_dir;
    let (memory, has_memory) = (memory_needed(bytes), memory_bytes());
    let disk = disk::bytes_needed(bytes, &setup.config);
    output::print_line(&format!(
        "memory:  needs {}, has {}\ndisk:    needs {}, has {}",
        ByteSize(memory),
        ByteSize(has_memory),
        ByteSize(disk),
        ByteSize(free_bytes(dir))
    ))?;
    if memory > has_memory {
        return Err(Failure::new(Exit::Refused, "the data does not fit into the memory")
            .hint("paxosd keeps all keys in memory; add memory, or compact etcd's history"));
    }
    disk::check_free_space(dir, disk)
}
