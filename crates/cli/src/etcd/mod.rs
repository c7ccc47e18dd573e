//! `paxosd etcd`: turns the flags of etcd into a configuration, and runs one machine with it.
//!
//! - `table` says what happens to each flag, and `flags` reads them.
//! - `members` has the list of the first start, and `directory` keeps it. `key` makes their key.
//! - `restored` takes over what etcd's tools have restored.
//! - `ports` and `settings` translate the other flags, after `urls` and `auto_tls`.

mod auto_tls;
mod directory;
mod flags;
mod key;
mod members;
mod ports;
mod restored;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod urls;

use std::fs::{self, File};

use paxosd_config::{Client, Config, Env, MachineConfig};

use self::directory::DataDir;
use self::flags::Flags;
use self::members::Members;
use super::args::{EtcdArgs, RunArgs};
use super::exit::{Exit, Failure};
use super::join::Joining;
use super::{daemon, output};

/// The first lines of the file.
const HEAD: &str = "# Made from etcd's flags. Each machine has its own file, with its own URLs.";

pub(super) fn etcd(args: &EtcdArgs, env: &Env) -> Result<(), Failure> {
    let mut flags = Flags::read(&args.flags, env)?;
    if flags.is_on("version") {
        let (api, own) = (Client::default().etcd_version, env!("CARGO_PKG_VERSION"));
        return output::line(&format!("etcd Version: {api}\npaxosd Version: {own}"));
    }
    // Variables such as PORT and NODE_ID were not meant for paxosd.
    let mut env = env.clone();
    env.retain(|name, _| name.starts_with("PAXOSD__"));
    urls::pick_ports(&mut flags)?;
    let dir = DataDir::of(&flags)?.with_variable(&env);
    let mut members = Members::of(&mut flags, &dir)?;
    let lock = if flags.is_on("print-config") {
        None
    } else {
        ask_cluster(flags.clone(), &mut members, &dir, &env)?
    };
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

/// Lets an empty member ask for its place, and one with data for members that it does not know.
/// Returns the lock of the directory if it has.
fn ask_cluster(
    mut flags: Flags,
    members: &mut Members,
    dir: &DataDir,
    env: &Env,
) -> Result<Option<File>, Failure> {
    let has_data = dir.has_data(members.own_number());
    let asks = if has_data {
        !members.strangers.is_empty()
    } else {
        flags.joins()? && !members.is_alone()
    };
    if !asks {
        return Ok(None);
    }
    let config = &configure(&mut flags, members, dir, env)?;
    let Some(own) = config.machine(&members.own_machine()) else { return Ok(None) };
    let (lock, had_key) = (dir.lock()?, dir.key_file().exists());
    key::store(dir, members, &mut flags)
        .and_then(|()| auto_tls::store(&flags, dir, own))
        .map_err(|it| dir.unwritable(&it))?;
    let guessed = fs::read(dir.key_file()).ok().filter(|_| !had_key);
    let joining = Joining { config, own, has_number: has_data, peers: members.strangers.clone() };
    let told = if has_data { Ok(joining.try_once()) } else { joining.join() };
    if told.is_err() && fs::read(dir.key_file()).is_ok_and(|it| Some(it) == guessed) {
        // The next start may have the right token.
        fs::remove_file(dir.key_file()).ok();
    }
    if let Some(roster) = told? {
        members.join(roster);
    }
    Ok(Some(lock))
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
