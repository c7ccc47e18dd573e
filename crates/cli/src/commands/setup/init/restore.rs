//! `paxosd init --restore`: prepares a cluster that will be restored from a backup. It writes the
//! current files for each machine, or prints the flags for each member that uses etcd's flags. It
//! needs no running cluster.

use std::path::{Path, PathBuf};
use std::{fs, io};

use paxosd_config::{Config, MachineConfig};
use paxosd_core::backup::archive::DRILL;

use super::restore_steps::restore_instructions;
use super::{
    CONFIG_FILE, JOIN_MARKER_TEXT, TOKENS_FILE, create_machine_dir, file, load_admin_config,
    write_admin_env_file,
};
use crate::args::InitArgs;
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::etcd::restored_member_flags;
use crate::services::files::{self, INSTALLED_CONFIG_DIR, create_private_dir};
use crate::services::restore::install::PREPARATION_LINE_PREFIX;
use crate::services::{certs, token};

/// The file in `admin` that keeps the configuration from before the last change of the hosts.
const PREVIOUS_CONFIG_FILE: &str = "before.yaml";

/// Writes the files, and prints the next commands.
pub(super) fn prepare_restore(args: &InitArgs, is_drill: bool) -> Result<(), Failure> {
    if args.hosts.iter().any(|host| host.contains('=')) {
        return output::print_line(&restored_member_flags(&args.hosts.join(","), is_drill)?);
    }
    let old = load_admin_config(&args.dir).map_err(|failure| {
        failure.append_hint("with etcd's flags, list each member as NAME=PEER_URL")
    })?;
    check_hosts(&old, &args.hosts, is_drill)?;
    let key = args.dir.join("admin/tls").join(certs::CA_KEY_FILE);
    if !key.exists() {
        return Err(Failure::new(Exit::Refused, format!("{} is missing", key.display()))
            .hint("put the key of the cluster's CA there"));
    }
    let name = is_drill.then(|| format!("{}{DRILL}", old.cluster.name));
    let config = file::config_for_restore(CONFIG_FILE, &old, &args.hosts, name.as_deref())?;
    let dir = if is_drill { copy_admin_dir_for_drill(&args.dir)? } else { args.dir.clone() };
    let admin = dir.join("admin");
    if !is_drill && config.machines != old.machines {
        files::write_private_file(&admin, PREVIOUS_CONFIG_FILE, old.text())?;
        output::print_line(&format!(
            "The machines have other hosts now. admin/{PREVIOUS_CONFIG_FILE} has the old ones."
        ))?;
    }
    // Write the configuration and the environment file first. In a test restore (`--drill`),
    // `admin` is a copy of the real cluster's directory. It must not keep pointing to the real
    // cluster if a later step fails.
    files::write_private_file(&admin, CONFIG_FILE, config.text())?;
    write_admin_env_file(&admin)?;
    certs::issue_for_machines(&admin.join("tls"), &config, &[])?;
    let extra = renew_node_key_and_read_extra_files(&admin, &config)?;
    let marker = format!("{JOIN_MARKER_TEXT}{PREPARATION_LINE_PREFIX}{}\n", uuid::Uuid::new_v4());
    for machine in &config.machines {
        let machine_dir = dir.join(&machine.name);
        create_machine_dir(&admin, &machine_dir, machine, &config)?;
        // The join marker file stops the machine from forming a new, empty cluster. Overwrite any
        // earlier marker with one that names no peers, so that the machine does not contact the old
        // cluster.
        files::write_private_file(&machine_dir, &Config::join_marker_name(&machine.name), &marker)?;
        extra
            .iter()
            .try_for_each(|(name, text)| files::write_private_file(&machine_dir, name, text))?;
    }
    output::print_line(&valid_tokens_notice(&admin)?)?;
    output::print_line(&restore_instructions(&dir, &config.machines))
}

/// Fails unless `hosts` has one host for each machine, or is empty. For a test restore
/// (`is_drill`), hosts are required, and none of them may belong to the real cluster.
fn check_hosts(old: &Config, hosts: &[String], is_drill: bool) -> Result<(), Failure> {
    let names: Vec<&str> = old.machines.iter().map(|it| &*it.name).collect();
    if hosts.len() != names.len() && (is_drill || !hosts.is_empty()) {
        return Err(Failure::new(
            Exit::Usage,
            format!("name one host each for {}", names.join(", ")),
        )
        .hint(format!("if one of them has left, delete its line in admin/{CONFIG_FILE}")));
    }
    let is_named =
        |machine: &&MachineConfig| hosts.iter().any(|new| new.eq_ignore_ascii_case(&machine.host));
    match old.machines.iter().find(is_named).filter(|_| is_drill) {
        Some(MachineConfig { name, host, .. }) => {
            Err(Failure::new(Exit::Usage, format!("{host} is the host of {name}"))
                .hint("a drill needs hosts of its own"))
        }
        None => Ok(()),
    }
}

/// Creates the directory for a test restore (`--drill`) beside `dir`, and copies the subdirectory
/// `admin` into it.
fn copy_admin_dir_for_drill(dir: &Path) -> Result<PathBuf, Failure> {
    let failed = |error| Failure::io(format_args!("copy {}", dir.display()), &error);
    let named: PathBuf = match dir.file_name() {
        Some(_) => dir.components().collect(),
        None => dir.canonicalize().map_err(failed)?,
    };
    let copy = PathBuf::from(format!("{}{DRILL}", named.display()));
    if copy.exists() {
        return Err(Failure::new(Exit::Refused, format!("{} exists", copy.display()))
            .hint("delete it if the last drill is over"));
    }
    for folder in ["admin", "admin/tls"] {
        create_private_dir(&copy.join(folder))?;
        copy_files(&dir.join(folder), &copy.join(folder)).map_err(failed)?;
    }
    files::ignore_secrets_in_git(&copy)?;
    Ok(copy)
}

/// Copies the files in the directory `from` into the directory `to`. Skips subdirectories.
fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// Returns the names and contents of the optional files that the configuration refers to: the
/// secret key with which nodes authenticate, and the CA of the callers. A new key is generated,
/// because the copy in `admin` may be out of date: the key may have been changed on the machines
/// since.
fn renew_node_key_and_read_extra_files(
    admin: &Path,
    config: &Config,
) -> Result<Vec<(String, String)>, Failure> {
    let name_of = |path: &str| {
        let is_beside =
            [INSTALLED_CONFIG_DIR, ".", ""].map(Path::new).contains(&Path::new(path).parent()?);
        path.rsplit('/').next().filter(|_| is_beside).map(str::to_owned)
    };
    if let Some(name) = name_of(&config.api.node_key_file) {
        files::write_private_file(admin, &name, &format!("{}\n", token::generate_secret()))?;
        output::print_line(&format!("{name} is new, so all machines need the files of this run."))?;
    }
    let mut files = Vec::new();
    for path in [&config.api.node_key_file, &config.tls.client_ca_file] {
        match name_of(path)
            .and_then(|name| Some((name.clone(), fs::read_to_string(admin.join(name)).ok()?)))
        {
            Some(file) => files.push(file),
            None if path.is_empty() || *path == config.tls.ca_file => {}
            None if *path == config.api.node_key_file => output::print_to_stderr(&format!(
                "warning: the key of the nodes is not renewed, so an old copy of it would work\n  \
                 hint: write one new key from `paxosd token` into {path} on all machines"
            )),
            None => {
                output::print_to_stderr(&format!("warning: give each machine today's {path} too"));
            }
        }
    }
    Ok(files)
}

/// Returns a notice that lists the callers in the token file of `admin`. The user must check it,
/// because a caller may have been removed only on the machines.
fn valid_tokens_notice(admin: &Path) -> Result<String, Failure> {
    let path = admin.join(TOKENS_FILE);
    let text = fs::read_to_string(&path).map_err(|error| Failure::io("read the tokens", &error))?;
    let list: serde_yaml::Value = serde_yaml::from_str(&text).unwrap_or_default();
    let entries = list.as_sequence().into_iter().flatten();
    let names: Vec<&str> = entries.filter_map(|entry| entry.get("name")?.as_str()).collect();
    let list = format!("These tokens will work: {}.\n", output::printable(&names.join(", ")));
    // A single token is the one with which the administrator works.
    if names.len() == 1 {
        return Ok(list);
    }
    Ok(format!("{list}If one was revoked, delete it in admin/{TOKENS_FILE}, and run this again.\n"))
}
