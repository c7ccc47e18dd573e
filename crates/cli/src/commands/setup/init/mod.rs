//! `paxosd init`: writes the files of a secured cluster, with a directory for each machine.
//!
//! ```text
//!  admin/      cluster.yaml, tokens.yaml, token, env, last-number, last-table.json,
//!              and tls/ with all certificates
//!  machine1/   cluster.yaml, ca.crt, machine1.crt, machine1.key, and a link to admin/tokens.yaml
//!  machine4/   the same, and machine4.joins if it was added later
//! ```
//!
//! `admin` has the originals. The module `file` generates and edits the configuration, `call` adds
//! new machines to a running cluster, `tokens` compares the tokens with that cluster's, and
//! `restore` rewrites all directories for a restore.

mod call;
mod file;
mod numbers;
mod ports;
mod restore;
mod restore_steps;
mod tokens;

use std::fs;
use std::path::{self, Path};

use paxosd_config::{Config, Env, MachineConfig};
use paxosd_http::Permission;
use paxosd_http::access::Tokens;
use paxosd_storage::directory_of;

use crate::args::InitArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, shell_quoted};
use crate::services::certs::{self, CA_FILE};
use crate::services::files::{self, INSTALLED_CONFIG_DIR, create_private_dir};
use crate::services::init_dir::{
    ADMIN_ENV_FILES, ADMIN_TOKEN_FILE, CONFIG_FILE, InitDir, TOKENS_FILE,
    UNFINISHED_ADD_MARKER_FILE,
};
use crate::services::start::PEER_LINE_PREFIX;
use crate::services::token;

/// The command that starts a machine, without the name of the systemd unit.
const SYSTEMCTL_ENABLE_COMMAND: [&str; 4] = ["sudo", "systemctl", "enable", "--now"];

/// The text of the join marker, the file that stops a machine from founding a new cluster.
const JOIN_MARKER_TEXT: &str = "While this file lies beside the configuration, this machine only \
                                joins a cluster.\nIt forms no empty one. A backup can be restored \
                                on it.\n";

/// Writes the files, and prints the next commands.
pub(crate) fn init(args: &InitArgs) -> Result<(), Failure> {
    let dir = InitDir::at(&args.dir);
    let _lock = dir.lock();
    if !args.restore {
        return create_or_extend_cluster(args, &dir);
    }
    // A drill leaves the real cluster and its files alone, and members with etcd's flags
    // (`NAME=PEER_URL`) have no files.
    if args.drill || args.hosts.iter().any(|host| host.contains('=')) {
        return restore::prepare_restore(args, args.drill);
    }
    if let Ok(config) = load_admin_config(&args.dir) {
        tokens::check_before_restoring(&dir, &config)?;
        call::follow_running_cluster(&dir, &config, None);
    }
    restore::prepare_restore(args, false)?;
    dir.replace_copies_with_links();
    Ok(())
}

/// Writes the files of a new cluster, or of the machines that `--add` or `--replace` adds.
fn create_or_extend_cluster(args: &InitArgs, init_dir: &InitDir) -> Result<(), Failure> {
    let admin = init_dir.admin();
    let file = admin.join(CONFIG_FILE).display().to_string();
    let is_new = !args.add && args.replace.is_none();
    let old = if is_new { None } else { Some(update_before_adding(args, init_dir)?) };
    let (config, peers) = if let Some(old) = &old {
        add_or_replace_machines(args, init_dir, old)?
    } else {
        let config = file::new_cluster_config(&file, &args.cluster, &args.hosts)?;
        create_admin_dir(&args.dir, &admin)?;
        init_dir.record_new_cluster(&config)?;
        (config, None)
    };
    let (kept, added) = config.machines.split_at(config.machines.len() - args.hosts.len());
    let names: Vec<String> = added.iter().map(|machine| machine.name.clone()).collect();
    certs::issue_for_machines(&admin.join("tls"), &config, &names)?;
    for machine in added {
        let dir = args.dir.join(&machine.name);
        create_machine_dir(&admin, &dir, machine, &config)?;
        if !is_new {
            let text = format!("{JOIN_MARKER_TEXT}{}", peers.as_deref().unwrap_or_default());
            files::write_private_file(&dir, &Config::join_marker_name(&machine.name), &text)?;
        }
    }
    // If the cluster had a single machine, that machine's configuration may still list only itself.
    // After losing its disk, the machine would then form a new, empty cluster. So it also gets a
    // join marker, the file that makes a machine join instead.
    let lone = kept.first().filter(|_| kept.len() == 1);
    if let Some(MachineConfig { name, .. }) = lone {
        let dir = args.dir.join(name);
        let others = if peers.is_some() { added } else { &[] };
        create_private_dir(&dir)?;
        let text = format!("{JOIN_MARKER_TEXT}{}", join_marker_peer_lines(&config, others));
        files::write_private_file(&dir, &Config::join_marker_name(name), &text)?;
    }
    for dir in kept.iter().map(|machine| args.dir.join(&machine.name)).filter(|dir| dir.is_dir()) {
        files::write_private_file(&dir, CONFIG_FILE, config.text())?;
    }
    numbers::store_highest_machine_number(&args.dir, &config)?;
    // Write the administrator's configuration last. If the command is interrupted, that
    // configuration then lists no machine whose files are missing.
    files::write_private_file(&admin, CONFIG_FILE, config.text())?;
    fs::remove_file(admin.join(UNFINISHED_ADD_MARKER_FILE)).ok();
    if let Some(old) = &old {
        init_dir.record_added_machines(old, &config, args.replace.as_deref(), peers.is_some())?;
    }
    // If the running cluster has added the machines itself, the existing machines need no new
    // configuration file.
    let outdated = if peers.is_some() { &[] } else { kept };
    output::print_line(&install_instructions(&args.dir, lone, outdated, added, is_new))
}

/// Brings the files in `dir` up to date with the running cluster, and returns the administrator's
/// configuration. Fails if the machine to replace is unknown, or if the cluster has other tokens.
fn update_before_adding(args: &InitArgs, dir: &InitDir) -> Result<Config, Failure> {
    let replaced = args.replace.as_deref();
    call::follow_running_cluster(dir, &load_admin_config(&args.dir)?, replaced);
    let config = load_admin_config(&args.dir)?;
    let is_unknown = |name: &&str| config.machine(name).is_none() && !dir.has_departed(name);
    if let Some(name) = replaced.filter(is_unknown) {
        let file = dir.admin_file(CONFIG_FILE);
        let message = format!("{} lists no machine `{name}`", file.display());
        let prepared = config.machines.iter().rfind(|machine| {
            let marker = args.dir.join(&machine.name).join(Config::join_marker_name(&machine.name));
            args.hosts.contains(&machine.host) && marker.exists()
        });
        let hint = match prepared {
            Some(MachineConfig { name: new, host, .. }) => format!(
                "{new} is listed at {host} already. If it is the replacement of {name}, install {} \
                 there, and start it. `paxosd members` shows the machines",
                shell_quoted(&args.dir.join(new))
            ),
            None => "`paxosd members` shows the machines. If it has left, use --add".to_owned(),
        };
        return Err(Failure::new(Exit::Usage, message).hint(hint));
    }
    dir.replace_copies_with_links();
    tokens::check_before_adding(dir, &config, replaced)?;
    Ok(config)
}

/// Returns the configuration `old`, edited to add and replace the machines that `args` name.
///
/// If the running cluster has accepted the change, also returns the lines that name the peers to
/// contact. They go into each new machine's join marker, the file that makes it join the cluster.
fn add_or_replace_machines(
    args: &InitArgs,
    dir: &InitDir,
    old: &Config,
) -> Result<(Config, Option<String>), Failure> {
    let file = &dir.admin_file(CONFIG_FILE).display().to_string();
    let last = numbers::highest_machine_number_ever(&args.dir, old);
    // If the machine to replace has already left the cluster, the new ones are only added.
    let replaced = args.replace.as_deref().filter(|name| old.machine(name).is_some());
    let planned = file::with_new_hosts(file, old, last + 1, &args.hosts, replaced)?;
    let (_, wanted) = planned.machines.split_at(planned.machines.len() - args.hosts.len());
    let Some(added) = call::add_to_running_cluster(dir, old, wanted, replaced)? else {
        // Add a comment to the configuration file that names the replaced machine. Removing the
        // machine's entry would not signal the change: if the machine was added through the API,
        // the other machines' files may never have had that entry.
        let Some(machine) = replaced.and_then(|name| old.machine(name)) else {
            return Ok((planned, None));
        };
        let text = format!("{}{}{}\n", planned.text(), Config::REPLACED, machine.number());
        return Ok((Config::parse(file.to_owned(), text, &Env::new())?, None));
    };
    Ok((
        file::with_machines_added_by_cluster(file, old, &added, replaced)?,
        Some(join_marker_peer_lines(old, &old.machines)),
    ))
}

/// Loads the administrator's configuration in `dir`. Fails if the certificate of the CA is missing.
fn load_admin_config(dir: &Path) -> Result<Config, Failure> {
    let old =
        Config::load(&dir.join("admin").join(CONFIG_FILE), &Env::new()).map_err(|errors| {
            Failure::from(errors).hint("--dir names the directory with the files of the cluster")
        })?;
    // Without this check a new CA would be created, which the running machines do not trust.
    let ca = dir.join("admin/tls").join(CA_FILE);
    if !ca.exists() {
        return Err(Failure::new(Exit::Refused, format!("{} is missing", ca.display()))
            .hint("put the certificate and the key of the cluster's CA there"));
    }
    Ok(old)
}

/// Returns the lines that name `machines` as the peers to contact. They go into a join marker, the
/// file that makes a machine join a cluster instead of founding one.
fn join_marker_peer_lines(config: &Config, machines: &[MachineConfig]) -> String {
    let urls =
        machines.iter().filter_map(MachineConfig::line).map(|line| config.peer_url(&line.address));
    urls.map(|url| format!("{PEER_LINE_PREFIX}{url}\n")).collect::<Vec<_>>().concat()
}

/// Writes the token of the administrator, and the variables with which commands find the cluster.
fn create_admin_dir(dir: &Path, admin: &Path) -> Result<(), Failure> {
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::new(Exit::Refused, format!("{} is not empty", dir.display()))
            .hint("name another directory with --dir, or add machines to its cluster with --add"));
    }
    create_private_dir(admin)?;
    files::ignore_secrets_in_git(dir)?;
    let secret = token::generate_secret();
    let rights = [Permission::Read, Permission::Write, Permission::Administer];
    // Create the file first, so that it is private. Its copies on the machines inherit that.
    files::write_private_file(admin, TOKENS_FILE, "")?;
    token::append_to_token_file(
        &admin.join(TOKENS_FILE),
        &Tokens::line("admin", &secret, &rights),
    )?;
    files::write_private_file(admin, ADMIN_TOKEN_FILE, &format!("{secret}\n"))?;
    write_admin_env_file(admin)
}

fn write_admin_env_file(admin: &Path) -> Result<(), Failure> {
    let full = path::absolute(admin).map_err(|error| Failure::io("find the directory", &error))?;
    let export =
        |(name, file)| format!("export PAXOSD_{name}={}\n", shell_quoted(&full.join(file)));
    // Unset `PAXOSD_ENDPOINTS`, which takes precedence over the configuration file. It would direct
    // the commands of a test restore (`--drill`) to the real cluster.
    files::write_private_file(
        admin,
        "env",
        &(ADMIN_ENV_FILES.map(export).concat() + "unset PAXOSD_ENDPOINTS\n"),
    )
}

/// Writes the files of one machine into `dir`. The machine gets no private key but its own.
fn create_machine_dir(
    admin: &Path,
    dir: &Path,
    MachineConfig { name, .. }: &MachineConfig,
    config: &Config,
) -> Result<(), Failure> {
    create_private_dir(dir)?;
    InitDir::at(directory_of(admin)).link_to_admin(dir, TOKENS_FILE)?;
    for file in [CA_FILE, &format!("{name}.crt"), &format!("{name}.key")] {
        files::copy_private_file(&admin.join("tls").join(file), dir, file)?;
    }
    files::write_private_file(dir, CONFIG_FILE, config.text())
}

/// Returns the instructions for the operator: start the `added` machines, and give the new
/// configuration to the `kept` machines. `lone` is the machine of a former one-machine cluster,
/// which must install a join marker file.
fn install_instructions(
    dir: &Path,
    lone: Option<&MachineConfig>,
    kept: &[MachineConfig],
    added: &[MachineConfig],
    is_new: bool,
) -> String {
    let inside = |name: &str| shell_quoted(&dir.join(name));
    let install = format!("sudo install -o paxosd -m 400 -t {INSTALLED_CONFIG_DIR}");
    let enable = SYSTEMCTL_ENABLE_COMMAND.join(" ");
    let mut lines = vec![format!(
        "{} has the files. Keep {} secret: it has the CA's key and your token.\n\
         The machines' directories contain links. Copy them with `scp -r`, `rsync -rL`, `cp -rL` \
         or `tar -h`.",
        dir.display(),
        inside("admin")
    )];
    let admin_config = inside(&format!("admin/{CONFIG_FILE}"));
    if !is_new {
        let names: Vec<&str> = added.iter().map(|machine| &*machine.name).collect();
        lines.push(format!("Your configuration {admin_config} now lists {}.", names.join(", ")));
    }
    if let Some(MachineConfig { name, host, .. }) = lone {
        let marker = Config::join_marker_name(name);
        lines.push(format!(
            "\n{name} must never form a cluster alone again, even with an empty disk."
        ));
        lines.push(format!(
            "Copy {} to {host}, and run there:",
            inside(&format!("{name}/{marker}"))
        ));
        lines.push(format!("  {install} {marker}"));
    }
    for MachineConfig { name, host, .. } in added {
        lines.push(format!("\nCopy {} to {host}, and run there:", inside(name)));
        lines.push(format!("  {install} {name}/*\n  {enable} paxosd@{name}"));
    }
    if !kept.is_empty() {
        let hosts: Vec<&str> = kept.iter().map(|machine| &*machine.host).collect();
        lines.push(format!("\nThen copy {admin_config} to {}, and run there:", hosts.join(", ")));
        lines.push(format!("  {install} {CONFIG_FILE}"));
    }
    if let Some(first) = added.first().filter(|_| is_new) {
        let callers = first.caller_port();
        let peers = first.open_peer_port().unwrap_or_default();
        lines.push(format!("\nOpen port {callers} for callers, and {peers} between the machines."));
    }
    let check = if is_new { "status" } else { "members" };
    lines.push(format!("\nThen, on this machine:\n  . {}\n  paxosd {check}", inside("admin/env")));
    lines.join("\n")
}
