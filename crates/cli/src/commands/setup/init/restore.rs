//! `paxosd init --restore`: gives each machine today's files, or each member of etcd its flags, for
//! a cluster that begins with a backup. It calls nobody.

use std::path::{Path, PathBuf};
use std::{fs, io};

use paxosd_config::{Config, MachineConfig};
use paxosd_core::backup::archive::DRILL;

use super::{CONFIG, ENABLE, JOINS, TOKENS, create_machine, file, load, write_env};
use crate::args::InitArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, for_shell};
use crate::services::etcd::new_flags;
use crate::services::files::{self, ETC, create_dir};
use crate::services::{certs, token};

/// Keeps the configuration from before the last change of the hosts.
const BEFORE: &str = "before.yaml";

/// Writes the files, and prints the next commands.
pub(super) fn prepare(args: &InitArgs, is_drill: bool) -> Result<(), Failure> {
    if args.hosts.iter().any(|it| it.contains('=')) {
        return output::line(&new_flags(&args.hosts.join(","), is_drill)?);
    }
    let old = load(&args.dir)
        .map_err(|it| it.also_hint("with etcd's flags, list each member as NAME=PEER_URL"))?;
    check_hosts(&old, &args.hosts, is_drill)?;
    let key = args.dir.join("admin/tls").join(certs::CA_KEY_FILE);
    if !key.exists() {
        return Err(Failure::new(Exit::Refused, format!("{} is missing", key.display()))
            .hint("put the key of the cluster's CA there"));
    }
    let name = is_drill.then(|| format!("{}{DRILL}", old.cluster.name));
    let config = file::restored(CONFIG, &old, &args.hosts, name.as_deref())?;
    let dir = if is_drill { copy_for_drill(&args.dir)? } else { args.dir.clone() };
    let admin = dir.join("admin");
    if !is_drill && config.machines != old.machines {
        files::write(&admin, BEFORE, old.text())?;
        output::line(&format!(
            "The machines have other hosts now. admin/{BEFORE} has the old ones."
        ))?;
    }
    // First, so that the copy for a drill never leads to the real cluster.
    files::write(&admin, CONFIG, config.text())?;
    write_env(&admin)?;
    certs::for_machines(&admin.join("tls"), &config, &[])?;
    let more = further_files(&admin, &config)?;
    for machine in &config.machines {
        let own = dir.join(&machine.name);
        create_machine(&admin, &own, machine, &config)?;
        // It names no peers, so it replaces a marker that would call the old cluster.
        files::write(&own, &Config::join_marker_name(&machine.name), JOINS)?;
        more.iter().try_for_each(|(name, text)| files::write(&own, name, text))?;
    }
    output::line(&callers(&admin)?)?;
    output::line(&next_steps(&dir, &config.machines))
}

fn check_hosts(old: &Config, hosts: &[String], is_drill: bool) -> Result<(), Failure> {
    let names: Vec<&str> = old.machines.iter().map(|it| &*it.name).collect();
    if hosts.len() != names.len() && (is_drill || !hosts.is_empty()) {
        return Err(Failure::new(
            Exit::Usage,
            format!("name one host each for {}", names.join(", ")),
        )
        .hint(format!("if one of them has left, delete its line in admin/{CONFIG}")));
    }
    let is_named = |it: &&MachineConfig| hosts.iter().any(|new| new.eq_ignore_ascii_case(&it.host));
    match old.machines.iter().find(is_named).filter(|_| is_drill) {
        Some(MachineConfig { name, host, .. }) => {
            Err(Failure::new(Exit::Usage, format!("{host} is the host of {name}"))
                .hint("a drill needs hosts of its own"))
        }
        None => Ok(()),
    }
}

/// Makes a directory beside `dir` with a copy of its `admin`.
fn copy_for_drill(dir: &Path) -> Result<PathBuf, Failure> {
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
        create_dir(&copy.join(folder))?;
        copy_files(&dir.join(folder), &copy.join(folder)).map_err(failed)?;
    }
    Ok(copy)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// The names and texts of files that the administrator has added to the configuration. The key of
/// the nodes is a new one, because `admin` may have one that was replaced.
fn further_files(admin: &Path, config: &Config) -> Result<Vec<(String, String)>, Failure> {
    let name_of = |path: &str| {
        let is_beside = [ETC, ".", ""].map(Path::new).contains(&Path::new(path).parent()?);
        path.rsplit('/').next().filter(|_| is_beside).map(str::to_owned)
    };
    if let Some(name) = name_of(&config.api.node_key_file) {
        files::write(admin, &name, &format!("{}\n", token::secret()))?;
        output::line(&format!("{name} is new, so all machines need the files of this run."))?;
    }
    let mut files = Vec::new();
    for path in [&config.api.node_key_file, &config.tls.client_ca_file] {
        match name_of(path)
            .and_then(|it| Some((it.clone(), fs::read_to_string(admin.join(it)).ok()?)))
        {
            Some(file) => files.push(file),
            None if path.is_empty() || *path == config.tls.ca_file => {}
            None => output::complain(&format!("warning: give each machine today's {path} too")),
        }
    }
    Ok(files)
}

/// Names the callers of `admin`, because one may have been removed only on the machines.
fn callers(admin: &Path) -> Result<String, Failure> {
    let path = admin.join(TOKENS);
    let text = fs::read_to_string(&path).map_err(|it| Failure::io("read the tokens", &it))?;
    let list: serde_yaml::Value = serde_yaml::from_str(&text).unwrap_or_default();
    let entries = list.as_sequence().into_iter().flatten();
    let names: Vec<&str> = entries.filter_map(|it| it.get("name")?.as_str()).collect();
    Ok(format!(
        "These tokens will work: {}.\nIf one was revoked, delete it in admin/{TOKENS}, and run \
         this again.\n",
        output::printable(&names.join(", "))
    ))
}

fn next_steps(dir: &Path, machines: &[MachineConfig]) -> String {
    let mut lines = vec![
        format!(
            "{} has today's files. With them, no machine forms an empty cluster.",
            dir.display()
        ),
        "First stop paxosd on ALL these hosts, and move its data away. A cluster that\nstill runs \
         would take the empty machines back."
            .to_owned(),
    ];
    for (place, MachineConfig { name, host, .. }) in machines.iter().enumerate() {
        lines.push(format!("\nCopy {} to {host}, and run there:", for_shell(&dir.join(name))));
        lines.push(format!("  sudo install -o paxosd -m 400 -t {ETC} {name}/*"));
        let restore = format!("paxosd restore BACKUP --skip-to auto --name {name}");
        lines.extend((place == 0).then(|| format!("  sudo -u paxosd {restore}")));
    }
    lines.push("\nWhen all are ready, start each on its host, and then any archiver:".to_owned());
    lines.extend(machines.iter().map(|it| format!("  {} paxosd@{}", ENABLE.join(" "), it.name)));
    let env = for_shell(&dir.join("admin/env"));
    lines.push(format!("\nThen, on this machine:\n  . {env}\n  paxosd status"));
    lines.join("\n")
}
