//! Turns the flags of etcd into a configuration, and runs one machine with it.
//!
//! - `table` says what happens to each flag, and `flags` reads them.
//! - `members` has the list of the first start, and `directory` keeps it. `key` makes their key.
//! - `restored` takes over what etcd's tools have restored. `facts` tells the core all this.
//! - `ports` and `settings` translate the other flags, after `urls` and `auto_tls`.

mod auto_tls;
mod directory;
mod facts;
mod flags;
mod key;
mod members;
mod new_flags;
mod ports;
mod restored;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod urls;

use std::fs::{self, File};

use paxosd_config::{Config, Env, MachineConfig};
use paxosd_core::paxos::machines::{Peers, Start};

use self::directory::DataDir;
pub(crate) use self::flags::Flags;
use self::members::Members;
pub(crate) use self::new_flags::new_flags;
use crate::args::RunArgs;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::join::Joining;
use crate::services::{daemon, start};

/// The first lines of the file.
const HEAD: &str = "# Made from etcd's flags. Each machine has its own file, with its own URLs.";

/// Runs the machine that `flags` describe until it is told to stop. With `--print-config`, only
/// prints the configuration of that machine.
pub(crate) fn run(mut flags: Flags, env: &Env) -> Result<(), Failure> {
    // Variables such as PORT and NODE_ID were not meant for paxosd.
    let mut env = env.clone();
    env.retain(|name, _| name.starts_with("PAXOSD__"));
    urls::pick_ports(&mut flags)?;
    let dir = DataDir::of(&flags)?.with_variable(&env);
    let mut lock = None;
    let mut members = decide(&mut flags, &dir, |flags, members| {
        if flags.is_on("print-config") {
            // It calls nobody, and prints what the flags say.
            return Ok(if dir.has_data(members.own_number()) {
                Peers::Silent
            } else {
                Peers::NoTable
            });
        }
        ask_cluster(flags.clone(), members, (&dir, &mut lock), &env)
    })?;
    let config = configure(&mut flags, &members, &dir, &env)?;
    let text = config.text();
    dir.win_over_variable(&mut env, &mut flags, &config, &members.own_machine())?;
    if flags.is_on("print-config") {
        for warning in &flags.warnings {
            output::complain(&format!("warning: {warning}"));
        }
        return output::bytes(text.as_bytes());
    }
    if dir.is_new() {
        ports::check_free(&config)?;
    }
    let _lock = lock.map_or_else(|| dir.lock(), Ok)?;
    let own = config.machine(&members.own_machine());
    if let Some(line) = own.and_then(MachineConfig::line) {
        members.follow_listener(line.address);
    }
    dir.store(&members, &mut flags, (text, &env))?;
    if let Some(own) = own {
        auto_tls::store(&flags, &dir, own).map_err(|it| Failure::io("make a certificate", &it))?;
    }
    let (config, name) = (Some(dir.config_file()), vec![members.own_machine()]);
    daemon::run(&RunArgs { config, name, host: None, parent: None }, &env, &flags.warnings)
}

/// The members with which this one starts, if it may. `ask` calls them.
fn decide(
    flags: &mut Flags,
    dir: &DataDir,
    mut ask: impl FnMut(&Flags, &mut Members) -> Result<Peers, Failure>,
) -> Result<Members, Failure> {
    let mut members = Members::of(flags, dir)?;
    let lacks_list = flags.text("initial-cluster").is_none() && !dir.has_data(members.own_number());
    if let Some(list) = dir.join_list().filter(|_| lacks_list && members.is_alone()) {
        flags.replace("initial-cluster", list);
        members = Members::of(flags, dir)?;
    }
    let facts = facts::gather(flags, &members, dir)?;
    members.follow_flags(flags)?;
    match start::decide(facts, || ask(flags, &mut members))? {
        Start::Refuse(why) => return Err(facts::explain(why, &members, dir)),
        Start::Join => flags.replace("initial-cluster-state", "existing".to_owned()),
        Start::Ask | Start::Form | Start::Resume => {}
    }
    Ok(members)
}

/// Lets an empty member ask for its place, and one with data for members that it does not know.
/// It takes the `lock` of the directory first.
fn ask_cluster(
    mut flags: Flags,
    members: &mut Members,
    (dir, lock): (&DataDir, &mut Option<File>),
    env: &Env,
) -> Result<Peers, Failure> {
    let has_data = dir.has_data(members.own_number());
    let config = &configure(&mut flags, members, dir, env)?;
    let own = config.machine(&members.own_machine()).expect("the configuration has all members");
    let had_key = dir.key_file().exists();
    *lock = Some(lock.take().map_or_else(|| dir.lock(), Ok)?);
    if !has_data {
        dir.mark_joining(&own.name, &flags).map_err(|it| dir.unwritable(&it))?;
        if !flags.joins()? {
            output::complain(
                "this member has begun to join; a new cluster needs an empty --data-dir",
            );
        }
    }
    key::store(dir, members, &mut flags)
        .and_then(|()| auto_tls::store(&flags, dir, own))
        .map_err(|it| dir.unwritable(&it))?;
    let guessed = fs::read(dir.key_file()).ok().filter(|_| !had_key);
    let joining = Joining { config, own, has_number: has_data, peers: members.strangers.clone() };
    let mut told = None;
    let peers = if has_data { Ok(joining.try_once(&mut told)) } else { joining.join(&mut told) };
    let has_failed = !has_data && !matches!(peers, Ok(Peers::Listed | Peers::NoTable));
    if has_failed && fs::read(dir.key_file()).is_ok_and(|it| Some(it) == guessed) {
        // The next start may have the right token.
        fs::remove_file(dir.key_file()).ok();
    }
    if let Some(roster) = told {
        members.join(roster);
    }
    peers
}

fn configure(
    flags: &mut Flags,
    members: &Members,
    dir: &DataDir,
    env: &Env,
) -> Result<Config, Failure> {
    Ok(Config::parse("(made from the flags)".to_owned(), translate(flags, members, dir)?, env)?)
}

/// The text of the configuration.
fn translate(flags: &mut Flags, members: &Members, dir: &DataDir) -> Result<String, Failure> {
    let mut document = settings::Document::default();
    document.top("data_dir", dir.path());
    auto_tls::name_files(flags, dir);
    ports::translate(flags, members, dir, &mut document)?;
    settings::translate(flags, dir, &mut document)?;
    document.set("cluster", "name", members.cluster_name());
    if flags.joins()? && flags.is_on("print-config") {
        let marker = Config::join_marker_name(&members.own_machine());
        flags.warn(format!("for the state `existing`, create {marker} beside this file"));
    } else if flags.joins()? {
        // Whoever says so knows that the directory is empty on purpose.
        document.set("acceptor", "replace_on_root_disk", true);
    }
    let run = format!("# paxosd run --config FILE --name {}", members.own_machine());
    Ok(format!("{HEAD}\n{run}\n{}", document.text()))
}

fn wrong(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, message)
}
