//! Translates the flags of etcd into a configuration, and runs one machine with that configuration.
//!
//! - `flags` reads the flags, and `table` lists whether each is translated, ignored or refused.
//! - `members` tracks the members of the cluster, and `directory` stores them in the data
//!   directory.
//! - `key` derives the key with which the nodes authenticate each other.
//! - `restored` imports a directory that etcd's tools have restored from a snapshot.
//! - `takeover` takes over a directory in which etcd has run, and `stopped` reads etcd's files.
//!   `fence` keeps etcd from starting afterwards.
//! - `facts` summarises all this for the core, which decides whether to form, join or resume a
//!   cluster.
//! - `urls` and `auto_tls` rewrite some flags. `ports` and `settings` then translate the flags into
//!   settings. `variables` adds the settings that the environment overrides.
//! - `container` prepares the start for what images expect, such as the conventions in `bitnami`.
//! - `new_flags` generates flags for the members of a restored cluster.

mod auto_tls;
mod bitnami;
mod config_file;
mod container;
mod directory;
mod facts;
mod fence;
mod flags;
mod key;
mod members;
mod new_flags;
mod ports;
mod restored;
mod settings;
mod stopped;
mod table;
mod takeover;
#[cfg(test)]
mod tests;
mod urls;
mod variables;

use std::fs::{self, File};

use paxosd_config::{Config, Env, MachineConfig};
use paxosd_core::paxos::machines::{Peers, Start, StartRefusal};

use self::directory::DataDir;
pub(crate) use self::flags::Flags;
use self::members::Members;
pub(crate) use self::new_flags::restored_member_flags;
use self::takeover::Takeover;
use crate::args::RunArgs;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::files::make_new_files_private;
use crate::services::join::JoiningMachine;
use crate::services::{daemon, start};

/// The comment at the top of the generated configuration file.
const GENERATED_CONFIG_HEADER: &str =
    "# Made from etcd's flags. Each machine has its own file, with its own URLs.";

/// Runs the machine that `flags` describe until it is told to stop. With `--print-config`, only
/// prints the configuration of that machine. With `--check`, only says whether it could take over.
pub(crate) fn run(mut flags: Flags, env: &Env) -> Result<(), Failure> {
    make_new_files_private();
    urls::replace_port_zero(&mut flags)?;
    let dir = DataDir::of(&flags)?.with_dir_from_env(env);
    container::prepare(&mut flags, &dir, env)?;
    // Keep only the `PAXOSD__` variables. Others, such as PORT and NODE_ID, were set for other
    // software, and must not configure the nodes.
    let mut env = env.clone();
    env.retain(|name, _| name.starts_with("PAXOSD__"));
    let takeover = Takeover::new(&flags, &dir, env.clone());
    let mut lock = None;
    let mut members = find_members(&mut flags, &dir, &takeover, &mut lock, &env)?;
    if flags.is_on("check") {
        return takeover.check(&flags, &members);
    }
    let given_flags = flags.clone();
    let config = config_from_flags(&mut flags, &members, &dir, &env)?;
    dir.resolve_data_dir_variable(&mut env, &mut flags, &config, &members.own_machine_name())?;
    let text = variables::text_with_variables(&config, &env);
    if flags.is_on("print-config") {
        for warning in &flags.warnings {
            output::print_to_stderr(&format!("warning: {warning}"));
        }
        return output::print_bytes(text.as_bytes());
    }
    if dir.is_before_first_start() {
        ports::check_listen_ports_are_free(&config)?;
    }
    let _lock = lock.map_or_else(|| dir.lock(), Ok)?;
    let own = config.machine(&members.own_machine_name());
    if facts::may_be_first_member_of_etcd(&flags, &members, &dir) {
        takeover.check_not_awaited(&given_flags, &members)?;
    }
    if let Some(line) = own.and_then(MachineConfig::line) {
        members.update_sole_member_address(line.address);
    }
    dir.write_startup_files(&members, &mut flags, &text, &env)?;
    takeover.clean_up();
    if let Some(own) = own {
        auto_tls::write_auto_certificates(&flags, &dir, own)
            .map_err(|error| Failure::io("make a certificate", &error))?;
    }
    let config = Some(dir.config_file());
    let name = vec![members.own_machine_name()];
    daemon::run(&RunArgs { config, name, host: None, parent: None }, &env, &flags.warnings)
}

/// Returns the member list to start with. Unless the flags only ask for a report, this takes over
/// from etcd or joins a cluster if that is necessary, and then leaves the directory's lock in
/// `lock`.
fn find_members(
    flags: &mut Flags,
    dir: &DataDir,
    takeover: &Takeover<'_>,
    lock: &mut Option<File>,
    env: &Env,
) -> Result<Members, Failure> {
    match (flags.only_inspects(), takeover.is_needed()?) {
        (true, true) => takeover.preview_members(flags),
        (true, false) => decide_start(flags, dir, |_, members| {
            // Other members must not be contacted. So simulate a response from them that lets this
            // member start with the member list in its flags.
            let has_data = dir.has_data(members.own_machine_number());
            Ok(if has_data { Peers::Silent } else { Peers::NoTable })
        }),
        (false, true) => {
            *lock = Some(dir.lock()?);
            takeover.run(flags)
        }
        (false, false) => decide_start(flags, dir, |flags, members| {
            request_join(flags.clone(), members, dir, lock, env)
        }),
    }
}

/// Decides whether this member may start, and returns the member list to start with. `query_peers`
/// is called if the decision depends on what the other members know.
fn decide_start(
    flags: &mut Flags,
    dir: &DataDir,
    mut query_peers: impl FnMut(&Flags, &mut Members) -> Result<Peers, Failure>,
) -> Result<Members, Failure> {
    let mut members = Members::load_or_derive(flags, dir)?;
    let lacks_list =
        flags.text("initial-cluster").is_none() && !dir.has_data(members.own_machine_number());
    if let Some(list) =
        dir.initial_cluster_from_join_marker().filter(|_| lacks_list && members.is_single_member())
    {
        flags.override_value("initial-cluster", list);
        members = Members::load_or_derive(flags, dir)?;
    }
    let (directory, order) = facts::gather_start_inputs(flags, &members, dir)?;
    members.apply_changed_addresses(flags)?;
    match start::decide_start_querying_peers(directory, order, || query_peers(flags, &mut members))?
    {
        // A restore needs the configuration before the member has data.
        Start::Refuse(StartRefusal::NobodyToAsk) if flags.only_inspects() => {}
        Start::Refuse(why) => return Err(facts::start_refusal_failure(why, &members, dir)),
        Start::Join => flags.override_value("initial-cluster-state", "existing".to_owned()),
        Start::ResumeAndAsk if !flags.only_inspects() => {
            let (_, others) = Members::from_flags(flags)?.own_and_other_addresses();
            members.peers_to_ask = others.into_iter().map(|(_, address)| address).collect();
            flags.add_warning(
                "this is the only member so far, and it serves its data unless a listed member \
                 belongs to another cluster; `etcdctl member add` adds the others",
            );
        }
        Start::Ask | Start::Form | Start::Resume | Start::ResumeAndAsk => {}
    }
    Ok(members)
}

/// Sends a join request to the other members, and records their table of machines in `members`.
///
/// A member without data retries until it gets a definite response. A member with data makes a
/// single attempt, to learn about new members that appear in its flags. This function writes to the
/// data directory, so it first locks the directory and leaves the lock in `lock`.
fn request_join(
    mut flags: Flags,
    members: &mut Members,
    dir: &DataDir,
    lock: &mut Option<File>,
    env: &Env,
) -> Result<Peers, Failure> {
    let has_data = dir.has_data(members.own_machine_number());
    let config = &config_from_flags(&mut flags, members, dir, env)?;
    let own =
        config.machine(&members.own_machine_name()).expect("the configuration has all members");
    let had_key = dir.node_key_file().exists();
    *lock = Some(lock.take().map_or_else(|| dir.lock(), Ok)?);
    if !has_data {
        dir.write_join_marker(&own.name, &flags)
            .map_err(|error| dir.cannot_write_failure(&error))?;
        if !flags.joins_existing_cluster()? {
            output::print_to_stderr(
                "this member has begun to join; a new cluster needs an empty --data-dir",
            );
        }
    }
    key::ensure_node_key_file(dir, members, &mut flags)
        .and_then(|()| auto_tls::write_auto_certificates(&flags, dir, own))
        .map_err(|error| dir.cannot_write_failure(&error))?;
    let derived_key = fs::read(dir.node_key_file()).ok().filter(|_| !had_key);
    let joining = JoiningMachine {
        config,
        own_machine: own,
        has_fixed_machine_number: has_data,
        peers: members.unknown_peers.clone(),
    };
    let mut received_table = None;
    let peers = if has_data {
        Ok(joining.try_join_once(&mut received_table))
    } else {
        joining.join(&mut received_table)
    };
    let has_failed = !has_data && !matches!(peers, Ok(Peers::Listed | Peers::NoTable));
    if has_failed && fs::read(dir.node_key_file()).is_ok_and(|stored| Some(stored) == derived_key) {
        // The join has failed, so remove the node key that this start has derived from
        // `--initial-cluster-token`. The token may have been wrong, and the next start may have the
        // right one.
        fs::remove_file(dir.node_key_file()).ok();
    }
    if let Some(table) = received_table {
        members.record_joined_table(table);
    }
    peers
}

/// Translates the flags, and parses the result as a configuration.
fn config_from_flags(
    flags: &mut Flags,
    members: &Members,
    dir: &DataDir,
    env: &Env,
) -> Result<Config, Failure> {
    Ok(Config::parse(
        "(made from the flags)".to_owned(),
        flags_to_config_yaml(flags, members, dir)?,
        env,
    )?)
}

/// Translates the flags into the YAML text of a configuration.
fn flags_to_config_yaml(
    flags: &mut Flags,
    members: &Members,
    dir: &DataDir,
) -> Result<String, Failure> {
    let mut document = settings::ConfigDocument::default();
    document.set_top_level("data_dir", dir.path());
    auto_tls::set_certificate_flags(flags, dir);
    ports::translate_address_flags(flags, members, dir, &mut document)?;
    settings::translate_setting_flags(flags, dir, &mut document)?;
    document.set("cluster", "name", members.cluster_name());
    if flags.joins_existing_cluster()? && flags.is_on("print-config") {
        let marker = Config::join_marker_name(&members.own_machine_name());
        flags.add_warning(format!("if `paxosd run` will use this file, create {marker} beside it"));
    } else if flags.joins_existing_cluster()? {
        // With `--initial-cluster-state existing`, the operator confirms that the data directory is
        // empty on purpose, and not because a mount has failed. So let an acceptor with an empty
        // directory vote again, even on the root file system.
        document.set("acceptor", "replace_on_root_disk", true);
    }
    let run = format!("# paxosd run --config FILE --name {}", members.own_machine_name());
    let is_https = flags.urls("listen-peer-urls")?.iter().any(|url| url.is_https);
    let peers: String = members
        .peers_to_ask
        .iter()
        .map(|peer| Config::listed_peer_comment(peer, is_https))
        .collect();
    Ok(format!("{GENERATED_CONFIG_HEADER}\n{run}\n{peers}{}", document.to_yaml()))
}

/// Returns the failure for an invalid flag, with exit code 2.
fn usage_error(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, message)
}
