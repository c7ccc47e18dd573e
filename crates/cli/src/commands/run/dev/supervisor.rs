//! Starts the processes, reports when one exits, and stops them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use paxosd_config::{Config, Env};
use paxosd_core::types::Role;
use paxosd_http::{Address, HttpClient};
use paxosd_survey::Cluster;
use rustix::process::Signal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::child::{Child, ChildExit};
use super::page::{self, PausedNodes};
use super::ports;
use super::process::{self, Process};
use super::readiness::{wait_until_healthy, wait_until_rejoined, wait_until_serving};
use super::stopping::{CLEAN_STOP_TIMEOUT, StopSignals, ask_to_stop, stop_in_order};
use crate::connect::config::{built_in_dev_config, no_such_node_message};
use crate::connect::dev::control::{self, PendingRequest, Reply, Request};
use crate::connect::dev::folder::{self, DevFolder};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::certs;
use crate::services::survey::{format_node_table, status_headline};

/// How long the other nodes may take to reconnect to a restarted node after it has become healthy.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a process may take to exit after SIGKILL.
const EXIT_TIMEOUT_AFTER_SIGKILL: Duration = Duration::from_secs(5);

/// The capacity of the channel for exit notices, enough for all nodes to exit at once.
const QUEUED_CHILD_EXITS_MAX: usize = 99;

/// The inputs of the supervisor, prepared before any process starts.
pub(super) struct SupervisorInputs {
    /// The directory with the local cluster's data, logs and control socket.
    pub(super) folder: DevFolder,
    pub(super) config: Config,
    /// The processes of the cluster, each with the nodes that it runs.
    pub(super) processes: Vec<Process>,
    /// The HTTP client with which the nodes' status is queried.
    pub(super) client: HttpClient,
}

/// Runs the child processes of a local cluster, and tracks their state.
struct Supervisor {
    /// The directory with the local cluster's data, logs and control socket.
    folder: DevFolder,
    config: Config,
    /// Publishes changes of `config` to the web page.
    config_updates: watch::Sender<Config>,
    /// All processes of the cluster, running or not, each with its nodes.
    processes: Vec<Process>,
    use_colour: bool,
    /// The most recently started child for each process name.
    children: BTreeMap<String, Child>,
    /// The ids of the processes that the user has asked to stop or kill. Their exit is not reported
    /// as unexpected.
    pids_expected_to_exit: BTreeSet<u32>,
    /// The names of the nodes that the user has paused. The web page shows them.
    paused_nodes: PausedNodes,
    /// The address of the cluster's web page.
    web_page_address: Option<Address>,
    /// Each child gets a clone of this sender, through which it reports its exit.
    child_exit_sender: mpsc::Sender<ChildExit>,
    /// The HTTP client with which the nodes' status is queried.
    client: HttpClient,
    /// The background tasks, which the supervisor waits for briefly before it exits.
    tasks: TaskTracker,
}

/// Why the supervisor stops.
enum StopReason {
    Signal,
    /// The user ran `paxosd dev stop`, which waits for a reply through this sender.
    Order(oneshot::Sender<Reply>),
    /// All nodes exited before the cluster served.
    Failed,
}

/// Runs the processes `names` until a signal or a command stops the cluster. The caller must hold
/// the lock on the folder.
pub(super) async fn supervise_cluster(
    SupervisorInputs { folder, config, processes, client }: SupervisorInputs,
    names: Vec<String>,
    colour: bool,
) -> Result<(), Failure> {
    let mut signals = StopSignals::new()?;
    let tasks = TaskTracker::new();
    let (orders, requests) = mpsc::channel(control::PENDING_REQUESTS_MAX);
    let listener = control::listen(&folder)?;
    let serving = tokio::spawn(control::serve(listener, orders.clone(), tasks.clone()));
    let (ended, exits) = mpsc::channel(QUEUED_CHILD_EXITS_MAX);
    let closing = CancellationToken::new();
    let paused = PausedNodes::default();
    let (config_updates, live) = watch::channel(config.clone());
    let page =
        page::start_page_server(live, &client, paused.clone(), orders, closing.clone(), &tasks)
            .await;
    let mut supervisor = Supervisor {
        folder,
        config,
        config_updates,
        processes,
        use_colour: colour,
        children: BTreeMap::new(),
        pids_expected_to_exit: BTreeSet::new(),
        paused_nodes: paused,
        web_page_address: page,
        child_exit_sender: ended,
        client,
        tasks,
    };

    let outcome = match supervisor.start_processes(&names) {
        Ok(()) => Ok(supervisor.handle_events_until_stop(&mut signals, requests, exits).await),
        Err(failure) => Err(failure),
    };
    let survivors = supervisor.stop_all(&mut signals).await;
    control::remove_socket(&supervisor.folder);
    let stopped = if survivors.is_empty() {
        Reply::done("All nodes have stopped. Their data is kept.")
    } else {
        Reply::refused(format!(
            "these nodes did not stop in time and were killed: {}",
            survivors.join(", ")
        ))
    };
    print_wrapped(&stopped.text);
    let ended = match outcome {
        Ok(StopReason::Signal) if stopped.done => Ok(()),
        Ok(StopReason::Signal) => Err(Failure::new(Exit::Error, stopped.text)),
        Ok(StopReason::Order(reply)) => {
            drop(reply.send(stopped));
            Ok(())
        }
        Ok(StopReason::Failed) => {
            Err(Failure::new(Exit::Error, "all nodes ended right after the start")
                .hint(format!("their logs are in {}", supervisor.folder.display_logs_path())))
        }
        Err(failure) => Err(failure),
    };
    serving.abort();
    closing.cancel();
    supervisor.tasks.close();
    // Let the last replies be sent, but do not hang on a caller that does not read its reply.
    drop(tokio::time::timeout(Duration::from_secs(1), supervisor.tasks.wait()).await);
    ended
}

impl Supervisor {
    /// Starts the processes with these `names`, and prints how many nodes are starting.
    fn start_processes(&mut self, names: &[String]) -> Result<(), Failure> {
        let wanted = self.processes.iter().filter(|process| names.contains(&process.name));
        let wanted: Vec<Process> = wanted.cloned().collect();
        let count = wanted.iter().map(|process| process.nodes.len()).sum::<usize>();
        let shared = if count > wanted.len() {
            format!(" in {} processes", wanted.len())
        } else {
            String::new()
        };
        print_wrapped(&format!(
            "Starting {count} of {} nodes{shared}. Data: {}, logs: {}.",
            self.config.nodes.len(),
            self.folder.display_path(),
            self.folder.display_logs_path()
        ));
        wanted.iter().try_for_each(|process| {
            self.spawn_child(process).map(drop).map_err(|text| Failure::new(Exit::Error, text))
        })
    }

    /// Starts `process` and records it in `children`. The error is a message for the user.
    fn spawn_child(&mut self, process: &Process) -> Result<Child, String> {
        let name = &process.name;
        let child =
            Child::start(process, &self.folder, self.child_exit_sender.clone(), &self.tasks);
        let child = child.map_err(|error| {
            let log = self.folder.log_file(name);
            format!("cannot start {name} with its log {}: {error}", log.display())
        })?;
        self.children.insert(name.clone(), child.clone());
        Ok(child)
    }

    /// Handles commands, exits and signals until there is a reason to stop.
    async fn handle_events_until_stop(
        &mut self,
        signals: &mut StopSignals,
        mut requests: mpsc::Receiver<PendingRequest>,
        mut exits: mpsc::Receiver<ChildExit>,
    ) -> StopReason {
        let started = Instant::now();
        let client = self.client.clone();
        let config = self.config.clone();
        let running =
            self.processes.iter().filter(|process| self.children.contains_key(&process.name));
        let count = running.map(|process| process.nodes.len()).sum();
        let mut startup = std::pin::pin!(wait_until_serving(&client, &config, count));
        let mut has_started = false;
        loop {
            tokio::select! {
                () = signals.next() => return StopReason::Signal,
                Some((request, reply)) = requests.recv() => match request {
                    Request::StopAll => return StopReason::Order(reply),
                    Request::Start { node } => {
                        self.run_for_selected_processes(&node, reply, Self::start_process);
                    }
                    Request::Kill { node } => {
                        self.run_for_selected_processes(&node, reply, Self::kill_process);
                    }
                    Request::Stop { node } => {
                        self.run_for_selected_processes(&node, reply, Self::stop_process);
                    }
                    Request::Pause { node } => drop(reply.send(self.pause_process(&node))),
                    Request::Resume { node } => drop(reply.send(self.resume_process(&node))),
                    Request::Status => drop(reply.send(Reply::done(self.format_process_table()))),
                },
                Some(end) = exits.recv() => {
                    self.on_child_exit(&end);
                    if !has_started && self.children.is_empty() {
                        return StopReason::Failed;
                    }
                }
                survey = &mut startup, if !has_started => {
                    has_started = true;
                    // Print without wrapping: the text already fits the terminal, and its commands
                    // must stay on one line each.
                    drop(output::print_line(&self.startup_message(&survey, started.elapsed())));
                }
            }
        }
    }

    /// Forgets a child that has exited, and reports the exit. An unexpected exit is shown with the
    /// end of its log.
    fn on_child_exit(&mut self, end: &ChildExit) {
        let ChildExit { name, pid, log_start_offset: log_start, status } = end;
        // The node may have been started again in the meantime.
        if self.children.get(name).is_some_and(|child| child.pid == *pid) {
            self.children.remove(name);
            self.record_paused_state(name, false);
            // Delete the pid file, which would otherwise name a process that no longer exists.
            drop(fs::remove_file(self.folder.pid_file(name)));
        }
        if self.pids_expected_to_exit.remove(pid) {
            return print_wrapped(&format!("{name} (pid {pid}) has ended, as requested: {status}"));
        }
        let mut text = format!("{name} (pid {pid}) has ended unexpectedly: {status}");
        for line in self.folder.log_tail(name, *log_start) {
            text = format!("{text}\n    {line}");
        }
        let flag = self.folder.data_option_suffix();
        print_wrapped(&format!("{text}\n  start it again with `paxosd dev start {name}{flag}`"));
    }

    /// Runs `order` for each process that `name` selects, and sends one combined reply.
    fn run_for_selected_processes(
        &mut self,
        name: &str,
        reply: oneshot::Sender<Reply>,
        order: fn(&mut Self, &str, oneshot::Sender<Reply>),
    ) {
        let mut parts = Vec::new();
        for name in process::expand_machine_name(&self.processes, name) {
            let (reply, replied) = oneshot::channel();
            order(self, &name, reply);
            parts.push(replied);
        }
        self.tasks.spawn(async move {
            let parts: Vec<Reply> = join_all(parts).await.into_iter().flatten().collect();
            let done = parts.iter().all(|part| part.done);
            let texts: Vec<String> = parts.into_iter().map(|part| part.text).collect();
            drop(reply.send(Reply { done, text: texts.join("\n") }));
        });
    }

    /// Starts the process of `name`. Replies when it has rejoined the cluster, has exited, or a
    /// timeout has passed.
    fn start_process(&mut self, name: &str, reply: oneshot::Sender<Reply>) {
        match self.try_spawn(name) {
            Ok((child, process)) => {
                print_wrapped(&format!("{} (pid {}) has started", child.name, child.pid));
                let client = self.client.clone();
                let folder = self.folder.clone();
                let config = self.config.clone();
                self.tasks.spawn(async move {
                    let started = wait_until_healthy(&client, &process, &child, &folder).await;
                    tokio::select! {
                        () = wait_until_rejoined(&client, &config) => {}
                        _ = child.wait_for_exit() => {}
                        () = sleep(REJOIN_TIMEOUT) => {}
                    }
                    drop(reply.send(started));
                });
            }
            Err(refusal) => drop(reply.send(refusal)),
        }
    }

    /// Reloads the configuration file, because the user may have added a node.
    fn reload_config(&mut self) -> Result<(), Failure> {
        let config = Config::load(&self.folder.config_file(), &Env::new())?;
        folder::check_no_reserved_node_names(&config)?;
        certs::issue_for_added_dev_nodes(&self.folder.dir().join(folder::TLS_DIR), &config)?;
        process::update_from_config(&mut self.processes, &config);
        self.config_updates.send_replace(config.clone());
        self.config = config;
        Ok(())
    }

    /// Spawns the process of `name`. If nothing is spawned, returns the reply for the user as the
    /// error. That reply reports success if the process is already running.
    fn try_spawn(&mut self, name: &str) -> Result<(Child, Process), Reply> {
        // Refuse the command if the configuration file is invalid, because the node could not start
        // with it either.
        self.reload_config().map_err(|failure| Reply::refused(failure.to_string()))?;
        let Some(process) = process::find_by_process_or_node_name(&self.processes, name).cloned()
        else {
            return Err(Reply::refused(no_such_node_message(&self.config, name)));
        };
        if let Some(child) = self.running_child(name) {
            return Err(Reply::done(format!("{name} is already running (pid {})", child.pid)));
        }
        let taken = ports::ports_in_use(&process.nodes);
        if !taken.is_empty() {
            return Err(Reply::refused(format!("in use by another process: {}", taken.join(", "))));
        }
        let child = self.spawn_child(&process).map_err(Reply::refused)?;
        Ok((child, process))
    }

    /// Sends SIGKILL to the process of `name`, and replies once the process has exited.
    fn kill_process(&mut self, name: &str, reply: oneshot::Sender<Reply>) {
        let child = match self.expect_exit(name) {
            Ok(child) => child,
            Err(refusal) => return drop(reply.send(refusal)),
        };
        child.signal(Signal::KILL);
        self.tasks.spawn(async move {
            child.wait_for_exit().await;
            let text = format!("{} (pid {}) was killed", child.name, child.pid);
            drop(reply.send(Reply::done(text)));
        });
    }

    /// Stops the process of `name` cleanly, and kills it if that takes longer than
    /// `CLEAN_STOP_TIMEOUT`.
    fn stop_process(&mut self, name: &str, reply: oneshot::Sender<Reply>) {
        let child = match self.expect_exit(name) {
            Ok(child) => child,
            Err(refusal) => return drop(reply.send(refusal)),
        };
        ask_to_stop(&child);
        self.tasks.spawn(async move {
            let label = format!("{} (pid {})", child.name, child.pid);
            let in_time =
                tokio::time::timeout(CLEAN_STOP_TIMEOUT, child.wait_for_exit()).await.is_ok();
            if !in_time {
                child.signal(Signal::KILL);
                child.wait_for_exit().await;
            }
            drop(reply.send(if in_time {
                Reply::done(format!("{label} has stopped"))
            } else {
                Reply::refused(format!("{label} did not stop in time and was killed"))
            }));
        });
    }

    /// Records that the process of `name` is expected to exit, and returns its child.
    fn expect_exit(&mut self, name: &str) -> Result<Child, Reply> {
        if process::find_by_process_or_node_name(&self.processes, name).is_none() {
            return Err(Reply::refused(no_such_node_message(&self.config, name)));
        }
        let child = self.running_child(name).cloned();
        let child = child.ok_or_else(|| Reply::refused(format!("{name} is not running")))?;
        self.pids_expected_to_exit.insert(child.pid);
        Ok(child)
    }

    fn pause_process(&self, name: &str) -> Reply {
        let Some(child) = self.running_child(name) else {
            return Reply::refused(format!("{name} is not running"));
        };
        child.signal(Signal::STOP);
        self.record_paused_state(name, true);
        Reply::done(format!("{name} (pid {}) is paused", child.pid))
    }

    fn resume_process(&self, name: &str) -> Reply {
        let Some(child) = self.running_child(name) else {
            return Reply::refused(format!("{name} is not running"));
        };
        child.signal(Signal::CONT);
        self.record_paused_state(name, false);
        Reply::done(format!("{name} (pid {}) goes on", child.pid))
    }

    /// Adds the nodes of the process `name` to `paused_nodes`, or removes them. Sends no signal.
    fn record_paused_state(&self, name: &str, is_paused: bool) {
        let mut paused = self.paused_nodes.lock();
        for node in process::find_by_process_or_node_name(&self.processes, name)
            .into_iter()
            .flat_map(|it| &it.nodes)
        {
            if is_paused {
                paused.insert(node.name.clone());
            } else {
                paused.remove(&node.name);
            }
        }
    }

    /// Returns the running child that is called `name`, or that runs the node `name`.
    fn running_child(&self, name: &str) -> Option<&Child> {
        let process = process::find_by_process_or_node_name(&self.processes, name)?;
        self.children.get(&process.name).filter(|child| child.is_running())
    }

    /// Returns the output of `paxosd dev status`: a table of the nodes and their process ids.
    fn format_process_table(&self) -> String {
        let mut table = output::Table::new([("NAME", 0), ("PID", 0)]);
        for node in &self.config.nodes {
            let pid = self.running_child(&node.name).map(|child| u64::from(child.pid));
            table.add_row([node.name.as_str().into(), output::Cell::number(pid)]);
        }
        let is_shared = self.processes.iter().any(|process| process.nodes.len() > 1);
        let (whose, name) = if is_shared { ("host", "HOST") } else { ("node", "NAME") };
        let logs = self.folder.log_file(name).display().to_string();
        let page = match &self.web_page_address {
            Some(page) => format!("\n\nThe cluster in a browser:\nhttp://{page}/"),
            None => String::new(),
        };
        format!("{}\n\nThe log of each {whose} is in\n{logs}{page}", table.render(false, None))
    }

    /// Stops all nodes, cleanly if possible, and returns the names of those that had to be killed.
    /// A second signal kills them at once.
    async fn stop_all(&mut self, signals: &mut StopSignals) -> Vec<String> {
        let running: Vec<Child> =
            self.children.values().filter(|child| child.is_running()).cloned().collect();
        if !running.is_empty() {
            let processes = running.iter().filter_map(|child| {
                process::find_by_process_or_node_name(&self.processes, &child.name)
            });
            let count = processes.map(|process| process.nodes.len()).sum::<usize>();
            print_wrapped(&format!("Stopping {count} nodes."));
        }
        tokio::select! {
            () = stop_in_order(&running, &self.processes) => {}
            () = signals.next() => {}
        }
        let survivors: Vec<&Child> = running.iter().filter(|child| child.is_running()).collect();
        for child in &survivors {
            child.signal(Signal::KILL);
        }
        let deadline = Instant::now() + EXIT_TIMEOUT_AFTER_SIGKILL;
        for child in &survivors {
            drop(timeout_at(deadline, child.wait_for_exit()).await);
        }
        for child in self.children.values() {
            drop(fs::remove_file(self.folder.pid_file(&child.name)));
        }
        survivors.into_iter().map(|child| child.name.clone()).collect()
    }

    /// Returns the text that is shown when the cluster is ready, or when the wait for that has
    /// timed out.
    fn startup_message(&self, survey: &Cluster, after: Duration) -> String {
        let colour = self.use_colour;
        let width = output::terminal_width();
        let readiness = if survey.serves() {
            format!("The cluster is ready after {:.1} s.", after.as_secs_f64())
        } else {
            format!("The cluster is not ready after {:.0} s:", after.as_secs_f64())
        };
        let headline = output::wrapped(&status_headline(survey, colour), width);
        let mut text =
            format!("{readiness}\n{headline}\n\n{}\n", format_node_table(survey, colour, width));
        if let Some(page) = &self.web_page_address {
            text = format!(
                "{text}\nWatch the cluster in a browser, and stop and start its nodes there:\
                 \n  http://{page}/\n"
            );
        }
        text.push_str("\nIn another terminal:");
        // Suggest `PAXOSD_CONFIG` only for a custom configuration. The other subcommands find the
        // default nodes without that variable.
        if built_in_dev_config().is_ok_and(|shipped| shipped.nodes != self.config.nodes) {
            let file = self.folder.config_file();
            text = format!("{text}\n  export PAXOSD_CONFIG={}", file.display());
        }
        let flag = self.folder.data_option_suffix();
        let name = self.config.with_role(Role::Acceptor).next().map_or("NAME", |node| &node.name);
        text = format!(
            "{text}\n  paxosd send hello; paxosd read; paxosd status\
             \n  paxosd dev kill {name}{flag}\
             \n  paxosd dev start {name}{flag}"
        );
        if let Some(client) = self.config.with_role(Role::Client).next() {
            let client = format!("http://{}", Address::new(&client.host, client.api_port));
            text = format!(
                "{text}\nWith curl:\
                 \n  curl -s {client}/send -H 'Content-Type: application/json' \\\
                 \n    -d '{{\"value\": \"hello\"}}'\
                 \n  curl -s {client}/read"
            );
        }
        format!("{text}\nCtrl-C stops all nodes. Their data is kept.")
    }
}

/// Prints `text`, wrapped to the terminal. Errors are ignored, so that the cluster keeps running if
/// standard output is closed.
fn print_wrapped(text: &str) {
    drop(output::print_line(&output::wrapped(text, output::terminal_width())));
}
