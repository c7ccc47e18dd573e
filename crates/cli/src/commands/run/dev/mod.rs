//! `paxosd dev`: runs a whole cluster on this machine, for development and tests.
//!
//! ```text
//!  paxosd dev ──spawns──► paxosd run --name proposer1 --parent PID      one child a process
//!      ▲  │                   …
//!      │  └──SIGTERM, SIGKILL─► paxosd run --name client2 --parent PID
//!      │
//!  DIR/run/dev.sock ◄── paxosd dev start|kill|stop|status               from another terminal
//! ```
//!
//! Each child process runs one node, or all nodes of one host if the configuration has several
//! hosts. Every process is a child of the same `paxosd dev`, even after a restart, so the kernel
//! can kill it when `paxosd dev` dies.
//!
//! - `process` decides which nodes share a process, and `child` runs one such process.
//! - `ports` checks that their ports are free.
//! - `supervisor` starts and watches the processes.
//! - `readiness` waits until they serve, and `stopping` stops them in order.
//! - `page` serves the cluster's web page.
//!
//! The directory and the control socket are in `connect::dev`, because other commands use them to
//! find the cluster.

mod child;
mod page;
mod ports;
mod process;
mod readiness;
mod stopping;
mod supervisor;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use paxosd_config::{Config, Env};
use paxosd_http::HttpClient;
use paxosd_node::access::{self, Access};
use paxosd_storage::replace_private;

use self::process::Process;
use crate::args::{DevArgs, Order};
use crate::connect::client::anonymous_client;
use crate::connect::config::{load_dev_base_config, no_such_node_message};
use crate::connect::dev::control::{self, Reply, Request};
use crate::connect::dev::folder::{self, DevFolder};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::{certs, files, token};

/// How long it may take until the ports of a killed cluster are free.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts a cluster and runs until it stops, or sends a command to a running one.
pub(crate) fn dev(args: &DevArgs, env: &Env) -> Result<(), Failure> {
    let folder = DevFolder::at(&args.data)?;
    let Some(order) = &args.order else { return run_cluster(args, folder, env) };
    if args.config.is_some() || !args.nodes.is_empty() {
        return Err(Failure::new(
            Exit::Usage,
            "--config and --nodes only work when a cluster is started",
        ));
    }
    send_control_command(order, &folder)
}

/// Sends `order` to the cluster that runs at `folder`.
fn send_control_command(order: &Order, folder: &DevFolder) -> Result<(), Failure> {
    let (request, stops_all) = match order {
        Order::Start { name } => (Request::Start { node: name.clone() }, false),
        Order::Kill { name } => (Request::Kill { node: name.clone() }, false),
        Order::Stop { name: Some(name) } => (Request::Stop { node: name.clone() }, false),
        Order::Stop { name: None } => (Request::StopAll, true),
        Order::Status => (Request::Status, false),
    };
    let Some(Reply { done, text }) = control::send_request(folder, &request)? else {
        let message = format!("no `paxosd dev` runs in {}", folder.display_path());
        if stops_all {
            return output::print_line(&message);
        }
        let hint = format!("start one with `paxosd dev{}`", folder.data_option_suffix());
        return Err(Failure::new(Exit::Unavailable, message).hint(hint));
    };
    if !done {
        return Err(Failure::new(Exit::Refused, text));
    }
    if stops_all {
        // Wait for the directory's lock, so that the cluster can be started again as soon as this
        // command returns.
        folder.wait_until_unlocked()?;
    }
    output::print_line(&text)
}

/// Starts the cluster, and supervises it until a signal or a command stops it.
fn run_cluster(args: &DevArgs, folder: DevFolder, env: &Env) -> Result<(), Failure> {
    let base = load_dev_base_config(args.config.as_deref(), env)?;
    let mut config = local_config_for_folder(&base, &folder)?;
    let mut processes = process::group_nodes_into_processes(&base, &config);
    let claim = folder.create_and_lock()?;
    if config.api.node_key_file.is_empty() {
        config.api.node_key_file = ensure_node_key(&folder)?;
    }
    let tls_dir = folder.dir().join(folder::TLS_DIR);
    if args.tls {
        config.tls = certs::issue_for_dev_cluster(&tls_dir, &config)?;
    }
    let edited = folder.edited_config(&config)?;
    let is_edited = edited.is_some();
    if let Some(edited) = edited {
        let file = folder.config_file();
        output::print_to_stderr(&format!("keeping the edits in {}", file.display()));
        config = edited;
        certs::issue_for_added_dev_nodes(&tls_dir, &config)?;
        for process in &mut processes {
            process.nodes.retain(|node| config.named(&node.name).is_some());
        }
        processes.retain(|process| !process.nodes.is_empty());
        process::update_from_config(&mut processes, &config);
    }
    let names = selected_processes(&config, &processes, &args.nodes)?;
    let client = client_with_node_credentials(&config)?;
    let started = Instant::now();
    loop {
        let wanted = processes.iter().filter(|process| names.contains(&process.name));
        let taken = ports::ports_in_use(wanted.flat_map(|process| &process.nodes));
        if taken.is_empty() {
            break;
        }
        if started.elapsed() >= PORT_RELEASE_TIMEOUT {
            let mut message = "these ports are in use by other processes:".to_owned();
            for port in taken {
                message = format!("{message}\n  {port}");
            }
            return Err(Failure::new(Exit::Refused, message).hint(
                "`ss -ltnp` shows these processes; stop them, or use a --config with other ports",
            ));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    if !is_edited {
        folder.write_config(&config)?;
    }
    // The nodes must be spawned on this thread, because the kernel kills them when the thread that
    // spawned them exits.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start the runtime", &error))?;
    let cluster = supervisor::SupervisorInputs { folder, config, processes, client };
    let ended = runtime.block_on(supervisor::supervise_cluster(
        cluster,
        names,
        output::should_use_colour(env),
    ));
    drop(claim);
    ended
}

/// Creates the cluster's node key if it is missing, and returns the path of its file. With the key,
/// commands change the members, and nodes that the configuration does not list join the cluster.
fn ensure_node_key(folder: &DevFolder) -> Result<String, Failure> {
    let file = folder.dir().join("node.key");
    if !file.exists() {
        files::ignore_secrets_in_git(folder.dir())?;
        replace_private(&file, format!("{}\n", token::generate_secret()).as_bytes())
            .map_err(|error| Failure::io("store the key of the nodes", &error))?;
    }
    Ok(file.display().to_string())
}

/// Returns a client with the nodes' own credentials, so that `paxosd dev` needs no token.
fn client_with_node_credentials(config: &Config) -> Result<HttpClient, Failure> {
    let found = access::read(config, None).map_err(|why| Failure::new(Exit::Error, why))?;
    let access = Access::new(found);
    Ok(anonymous_client(access.tls()).showing(access.bearer()))
}

/// The configuration `base`, changed so that all nodes run on this machine and keep their data at
/// `folder`.
///
/// If no two nodes of `base` share a port, the nodes keep their monitor ports. This lets the user
/// run a second local cluster on other ports.
fn local_config_for_folder(base: &Config, folder: &DevFolder) -> Result<Config, Failure> {
    let mut config = base.for_dev()?;
    let ports: BTreeSet<u16> =
        base.nodes.iter().flat_map(|node| [node.api_port, node.monitor_port]).collect();
    if ports.len() == 2 * base.nodes.len() {
        for (node, original) in config.nodes.iter_mut().zip(&base.nodes) {
            node.monitor_port = original.monitor_port;
        }
    }
    folder::check_no_reserved_node_names(&config)?;
    // Clear the name, because each child process gets its own with `--name`. Clear the gossip
    // seeds, because a local cluster has no other nodes.
    config.name = None;
    config.seeds.clear();
    folder.dir().clone_into(&mut config.data_dir);
    Ok(config)
}

/// Returns the names of the processes to start: those that `only` selects by process, machine or
/// node, or all if `only` is empty. Fails if `only` names just some nodes of a process.
fn selected_processes(
    config: &Config,
    processes: &[Process],
    only: &[String],
) -> Result<Vec<String>, Failure> {
    if only.is_empty() {
        return Ok(processes.iter().map(|process| process.name.clone()).collect());
    }
    let only: Vec<String> =
        only.iter().flat_map(|name| process::expand_machine_name(processes, name)).collect();
    let mut names = Vec::new();
    for name in &only {
        let Some(process) = process::find_by_process_or_node_name(processes, name) else {
            return Err(Failure::new(Exit::Usage, no_such_node_message(config, name)));
        };
        let is_named = |name: &String| only.contains(name);
        if !is_named(&process.name) && !process.nodes.iter().all(|node| is_named(&node.name)) {
            let message = format!("{name} shares a process with others: {}", process.node_names());
            let hint = format!("start all of them with `--nodes {}`", process.name);
            return Err(Failure::new(Exit::Usage, message).hint(hint));
        }
        if !names.contains(&process.name) {
            names.push(process.name.clone());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::connect::config::built_in_dev_config;

    #[test]
    fn the_derived_file_reads_back_as_what_it_was_derived_from() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DevFolder::at(&dir.path().join("data")).unwrap();
        let mut base = built_in_dev_config().unwrap();
        base.name = Some("acceptor1".to_owned());
        base.journal.max_bytes = 1 << 30;
        let config = local_config_for_folder(&base, &folder).unwrap();
        let claim = folder.create_and_lock().unwrap();
        folder.write_config(&config).unwrap();
        let read = Config::load(&folder.config_file(), &Env::new()).unwrap();
        assert_eq!(read.nodes, config.nodes);
        assert_eq!(read.journal, config.journal);
        assert_eq!(read.data_dir, dir.path().join("data"));
        assert!(read.name.is_none() && read.api.protocol_calls);
        assert_eq!(read.identify(Some("client1"), &Env::new()).unwrap().api_port, 6001);
        drop(claim);
    }

    #[test]
    fn an_edited_file_is_kept_or_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DevFolder::at(dir.path()).unwrap();
        let config = local_config_for_folder(&built_in_dev_config().unwrap(), &folder).unwrap();
        let mut changed = config.clone();
        changed.journal.max_bytes = 1 << 30;
        let _claim = folder.create_and_lock().unwrap();
        folder.write_config(&config).unwrap();
        for generated in [&config, &changed] {
            assert!(folder.edited_config(generated).unwrap().is_none());
        }

        let text = std::fs::read_to_string(folder.config_file()).unwrap();
        let released = DevFolder::at(&dir.path().join("released")).unwrap();
        std::fs::create_dir(released.dir()).unwrap();
        let old_text = text.replace("format_max: 12", "format_max: 11");
        std::fs::write(released.config_file(), old_text).unwrap();
        assert!(released.edited_config(&config).unwrap().is_none());

        let text = text.replace("protocol_calls: true", "protocol_calls: false");
        std::fs::write(folder.config_file(), text).unwrap();
        assert!(!folder.edited_config(&config).unwrap().unwrap().api.protocol_calls);
        assert_eq!(folder.edited_config(&changed).unwrap_err().exit, Exit::Refused);
    }

    #[test]
    fn unshared_monitor_ports_are_kept() {
        let folder = DevFolder::at(Path::new("data")).unwrap();
        let mut base = built_in_dev_config().unwrap();
        let ports = |config: &Config| -> Vec<u16> {
            config.nodes.iter().map(|node| node.monitor_port).collect()
        };
        for (node, port) in base.nodes.iter_mut().zip(9000..) {
            node.monitor_port = port;
        }
        assert_eq!(
            ports(&local_config_for_folder(&base, &folder).unwrap())[..3],
            [9000, 9001, 9002]
        );
        base.nodes[1].monitor_port = 9000;
        assert_eq!(
            ports(&local_config_for_folder(&base, &folder).unwrap())[..3],
            [8001, 8002, 8003]
        );
    }

    #[test]
    fn a_node_named_like_a_directory_of_ours_is_refused() {
        let mut base = built_in_dev_config().unwrap();
        "logs".clone_into(&mut base.nodes[3].name);
        let failure =
            local_config_for_folder(&base, &DevFolder::at(Path::new("data")).unwrap()).unwrap_err();
        assert_eq!(failure.exit, Exit::Refused);
    }

    #[test]
    fn a_subset_names_nodes_that_are_there() {
        let config = built_in_dev_config().unwrap();
        let processes = process::group_nodes_into_processes(&config, &config);
        let selected_processes = |only: &[&str]| {
            let only: Vec<String> = only.iter().map(ToString::to_string).collect();
            selected_processes(&config, &processes, &only)
        };
        assert_eq!(selected_processes(&[]).unwrap().len(), 10);
        assert_eq!(selected_processes(&["client1"]).unwrap(), ["client1"]);
        let failure = selected_processes(&["client9"]).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.message.contains("the nodes are proposer1, proposer2"), "{failure}");
    }

    #[test]
    fn nodes_that_share_a_process_start_together() {
        let config = built_in_dev_config().unwrap();
        let mut original = config.clone();
        for node in &mut original.nodes {
            node.host = format!("machine{}", node.name.chars().last().unwrap());
        }
        let processes = process::group_nodes_into_processes(&original, &config);
        let selected_processes = |only: &[&str]| {
            let only: Vec<String> = only.iter().map(ToString::to_string).collect();
            selected_processes(&config, &processes, &only)
        };
        assert_eq!(selected_processes(&["machine1", "learner1"]).unwrap(), ["machine1"]);
        assert_eq!(selected_processes(&["acceptor3", "proposer3"]).unwrap(), ["machine3"]);
        let failure = selected_processes(&["machine1", "acceptor3"]).unwrap_err();
        assert!(failure.hint.unwrap().contains("--nodes machine3"));
    }
}
