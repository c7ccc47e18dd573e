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

use super::child::{Child, Exited};
use super::page::{self, Paused};
use super::ports;
use super::process::{self, Process};
use super::readiness::{wait_until_healthy, wait_until_rejoined, wait_until_serving};
use super::stopping::{STOP_TIMEOUT, Signals, ask_to_stop, stop_in_order};
use crate::connect::config::{built_in_dev_config, no_such_node};
use crate::connect::dev::control::{self, PendingRequest, Reply, Request};
use crate::connect::dev::folder::{self, Folder};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::certs;
use crate::services::survey::{headline, table};

/// How long the other nodes may take to reconnect to a restarted node after it has become healthy.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a process may take to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The capacity of the channel for exit notices, enough for all nodes to exit at once.
const EXITS_MAX: usize = 99;

/// The inputs of the supervisor, prepared before any process starts.
pub(super) struct Parts {
    pub(super) folder: Folder,
    pub(super) config: Config,
    pub(super) processes: Vec<Process>,
    pub(super) client: HttpClient,
}

/// A cluster of child processes.
struct Supervisor {
    folder: Folder,
    config: Config,
    /// Publishes changes of `config` to the web page.
    config_updates: watch::Sender<Config>,
    processes: Vec<Process>,
    colour: bool,
    /// The most recently started child for each process name.
    children: BTreeMap<String, Child>,
    /// The ids of the processes that the user has asked to stop or kill. Their exit is not reported
    /// as unexpected.
    expected_exits: BTreeSet<u32>,
    paused: Paused,
    /// The address of the cluster's web page.
    page: Option<Address>,
    ended: mpsc::Sender<Exited>,
    client: HttpClient,
    tasks: TaskTracker,
}

/// Why the supervisor stops.
enum Stop {
    Signal,
    /// `paxosd dev stop` was run, and waits for this reply.
    Order(oneshot::Sender<Reply>),
    /// All nodes exited before the cluster served.
    Failed,
}

/// Runs the processes `names` until a signal or a command stops the cluster. The caller must hold
/// the lock on the folder.
pub(super) async fn run(
    Parts { folder, config, processes, client }: Parts,
    names: Vec<String>,
    colour: bool,
) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    let tasks = TaskTracker::new();
    let (orders, requests) = mpsc::channel(control::PENDING_REQUESTS_MAX);
    let listener = control::listen(&folder)?;
    let serving = tokio::spawn(control::serve(listener, orders.clone(), tasks.clone()));
    let (ended, exits) = mpsc::channel(EXITS_MAX);
    let closing = CancellationToken::new();
    let paused = Paused::default();
    let (config_updates, live) = watch::channel(config.clone());
    let page = page::start(live, &client, paused.clone(), orders, closing.clone(), &tasks).await;
    let mut supervisor = Supervisor {
        folder,
        config,
        config_updates,
        processes,
        colour,
        children: BTreeMap::new(),
        expected_exits: BTreeSet::new(),
        paused,
        page,
        ended,
        client,
        tasks,
    };

    let outcome = match supervisor.start_all(&names) {
        Ok(()) => Ok(supervisor.watch(&mut signals, requests, exits).await),
        Err(failure) => Err(failure),
    };
    let survivors = supervisor.stop_all(&mut signals).await;
    control::close(&supervisor.folder);
    let stopped = if survivors.is_empty() {
        Reply::done("All nodes have stopped. Their data is kept.")
    } else {
        Reply::refused(format!(
            "these nodes did not stop in time and were killed: {}",
            survivors.join(", ")
        ))
    };
    say(&stopped.text);
    let ended = match outcome {
        Ok(Stop::Signal) if stopped.done => Ok(()),
        Ok(Stop::Signal) => Err(Failure::new(Exit::Error, stopped.text)),
        Ok(Stop::Order(reply)) => {
            drop(reply.send(stopped));
            Ok(())
        }
        Ok(Stop::Failed) => Err(Failure::new(Exit::Error, "all nodes ended right after the start")
            .hint(format!("their logs are in {}", supervisor.folder.shown_logs()))),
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
    fn start_all(&mut self, names: &[String]) -> Result<(), Failure> {
        let wanted = self.processes.iter().filter(|process| names.contains(&process.name));
        let wanted: Vec<Process> = wanted.cloned().collect();
        let count = wanted.iter().map(|process| process.nodes.len()).sum::<usize>();
        let shared = if count > wanted.len() {
            format!(" in {} processes", wanted.len())
        } else {
            String::new()
        };
        say(&format!(
            "Starting {count} of {} nodes{shared}. Data: {}, logs: {}.",
            self.config.nodes.len(),
            self.folder.shown(),
            self.folder.shown_logs()
        ));
        wanted.iter().try_for_each(|process| {
            self.spawn(process).map(drop).map_err(|text| Failure::new(Exit::Error, text))
        })
    }

    fn spawn(&mut self, process: &Process) -> Result<Child, String> {
        let name = &process.name;
        let child = Child::start(process, &self.folder, self.ended.clone(), &self.tasks);
        let child = child.map_err(|error| {
            let log = self.folder.log_file(name);
            format!("cannot start {name} with its log {}: {error}", log.display())
        })?;
        self.children.insert(name.clone(), child.clone());
        Ok(child)
    }

    /// Handles commands, exits and signals until there is a reason to stop.
    async fn watch(
        &mut self,
        signals: &mut Signals,
        mut requests: mpsc::Receiver<PendingRequest>,
        mut exits: mpsc::Receiver<Exited>,
    ) -> Stop {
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
                () = signals.next() => return Stop::Signal,
                Some((request, reply)) = requests.recv() => match request {
                    Request::StopAll => return Stop::Order(reply),
                    Request::Start { node } => self.for_each(&node, reply, Self::start),
                    Request::Kill { node } => self.for_each(&node, reply, Self::kill),
                    Request::Stop { node } => self.for_each(&node, reply, Self::stop),
                    Request::Pause { node } => drop(reply.send(self.pause(&node))),
                    Request::Resume { node } => drop(reply.send(self.resume(&node))),
                    Request::Status => drop(reply.send(Reply::done(self.processes()))),
                },
                Some(end) = exits.recv() => {
                    self.on_exit(&end);
                    if !has_started && self.children.is_empty() {
                        return Stop::Failed;
                    }
                }
                survey = &mut startup, if !has_started => {
                    has_started = true;
                    // Print without wrapping: the text already fits the terminal, and its commands
                    // must stay on one line each.
                    drop(output::line(&self.welcome(&survey, started.elapsed())));
                }
            }
        }
    }

    /// Forgets a child that has exited, and reports the exit. An unexpected exit is shown with the
    /// end of its log.
    fn on_exit(&mut self, end: &Exited) {
        let Exited { name, pid, log_start, status } = end;
        // The node may have been started again in the meantime.
        if self.children.get(name).is_some_and(|child| child.pid == *pid) {
            self.children.remove(name);
            self.set_paused(name, false);
            // Delete the pid file, which would otherwise name a process that no longer exists.
            drop(fs::remove_file(self.folder.pid_file(name)));
        }
        if self.expected_exits.remove(pid) {
            return say(&format!("{name} (pid {pid}) has ended, as requested: {status}"));
        }
        let mut text = format!("{name} (pid {pid}) has ended unexpectedly: {status}");
        for line in self.folder.log_tail(name, *log_start) {
            text = format!("{text}\n    {line}");
        }
        let flag = self.folder.flag();
        say(&format!("{text}\n  start it again with `paxosd dev start {name}{flag}`"));
    }

    /// Runs `order` for each process that `name` selects, and sends one combined reply.
    fn for_each(
        &mut self,
        name: &str,
        reply: oneshot::Sender<Reply>,
        order: fn(&mut Self, &str, oneshot::Sender<Reply>),
    ) {
        let mut parts = Vec::new();
        for name in process::resolve_name(&self.processes, name) {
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
    fn start(&mut self, name: &str, reply: oneshot::Sender<Reply>) {
        match self.try_spawn(name) {
            Ok((child, process)) => {
                say(&format!("{} (pid {}) has started", child.name, child.pid));
                let client = self.client.clone();
                let folder = self.folder.clone();
                let config = self.config.clone();
                self.tasks.spawn(async move {
                    let started = wait_until_healthy(&client, &process, &child, &folder).await;
                    tokio::select! {
                        () = wait_until_rejoined(&client, &config) => {}
                        _ = child.end() => {}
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
        folder::check_names(&config)?;
        certs::for_added(&self.folder.dir().join(folder::TLS), &config)?;
        process::follow(&mut self.processes, &config);
        self.config_updates.send_replace(config.clone());
        self.config = config;
        Ok(())
    }

    /// Spawns the process of `name`. The error is the reply if nothing is spawned, which is a
    /// success if the process already runs.
    fn try_spawn(&mut self, name: &str) -> Result<(Child, Process), Reply> {
        // An invalid file is a refusal, because the node could not start with it either.
        self.reload_config().map_err(|failure| Reply::refused(failure.to_string()))?;
        let Some(process) = process::find(&self.processes, name).cloned() else {
            return Err(Reply::refused(no_such_node(&self.config, name)));
        };
        if let Some(child) = self.running(name) {
            return Err(Reply::done(format!("{name} is already running (pid {})", child.pid)));
        }
        let taken = ports::taken(&process.nodes);
        if !taken.is_empty() {
            return Err(Reply::refused(format!("in use by another process: {}", taken.join(", "))));
        }
        let child = self.spawn(&process).map_err(Reply::refused)?;
        Ok((child, process))
    }

    fn kill(&mut self, name: &str, reply: oneshot::Sender<Reply>) {
        let child = match self.expect_exit(name) {
            Ok(child) => child,
            Err(refusal) => return drop(reply.send(refusal)),
        };
        child.signal(Signal::KILL);
        self.tasks.spawn(async move {
            child.end().await;
            let text = format!("{} (pid {}) was killed", child.name, child.pid);
            drop(reply.send(Reply::done(text)));
        });
    }

    fn stop(&mut self, name: &str, reply: oneshot::Sender<Reply>) {
        let child = match self.expect_exit(name) {
            Ok(child) => child,
            Err(refusal) => return drop(reply.send(refusal)),
        };
        ask_to_stop(&child);
        self.tasks.spawn(async move {
            let label = format!("{} (pid {})", child.name, child.pid);
            let in_time = tokio::time::timeout(STOP_TIMEOUT, child.end()).await.is_ok();
            if !in_time {
                child.signal(Signal::KILL);
                child.end().await;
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
        if process::find(&self.processes, name).is_none() {
            return Err(Reply::refused(no_such_node(&self.config, name)));
        }
        let child = self.running(name).cloned();
        let child = child.ok_or_else(|| Reply::refused(format!("{name} is not running")))?;
        self.expected_exits.insert(child.pid);
        Ok(child)
    }

    fn pause(&self, name: &str) -> Reply {
        let Some(child) = self.running(name) else {
            return Reply::refused(format!("{name} is not running"));
        };
        child.signal(Signal::STOP);
        self.set_paused(name, true);
        Reply::done(format!("{name} (pid {}) is paused", child.pid))
    }

    fn resume(&self, name: &str) -> Reply {
        let Some(child) = self.running(name) else {
            return Reply::refused(format!("{name} is not running"));
        };
        child.signal(Signal::CONT);
        self.set_paused(name, false);
        Reply::done(format!("{name} (pid {}) goes on", child.pid))
    }

    fn set_paused(&self, name: &str, is_paused: bool) {
        let mut paused = self.paused.lock();
        for node in process::find(&self.processes, name).into_iter().flat_map(|it| &it.nodes) {
            if is_paused {
                paused.insert(node.name.clone());
            } else {
                paused.remove(&node.name);
            }
        }
    }

    /// Returns the running child that is called `name`, or that runs the node `name`.
    fn running(&self, name: &str) -> Option<&Child> {
        let process = process::find(&self.processes, name)?;
        self.children.get(&process.name).filter(|child| child.is_running())
    }

    /// Returns the output of `paxosd dev status`: a table of the nodes and their process ids.
    fn processes(&self) -> String {
        let mut table = output::Table::new([("NAME", 0), ("PID", 0)]);
        for node in &self.config.nodes {
            let pid = self.running(&node.name).map(|child| u64::from(child.pid));
            table.row([node.name.as_str().into(), output::Cell::number(pid)]);
        }
        let is_shared = self.processes.iter().any(|process| process.nodes.len() > 1);
        let (whose, name) = if is_shared { ("host", "HOST") } else { ("node", "NAME") };
        let logs = self.folder.log_file(name).display().to_string();
        let page = match &self.page {
            Some(page) => format!("\n\nThe cluster in a browser:\nhttp://{page}/"),
            None => String::new(),
        };
        format!("{}\n\nThe log of each {whose} is in\n{logs}{page}", table.render(false, None))
    }

    /// Stops all nodes, cleanly if possible, and returns the names of those that had to be killed.
    /// A second signal kills them at once.
    async fn stop_all(&mut self, signals: &mut Signals) -> Vec<String> {
        let running: Vec<Child> =
            self.children.values().filter(|child| child.is_running()).cloned().collect();
        if !running.is_empty() {
            let processes =
                running.iter().filter_map(|child| process::find(&self.processes, &child.name));
            let count = processes.map(|process| process.nodes.len()).sum::<usize>();
            say(&format!("Stopping {count} nodes."));
        }
        tokio::select! {
            () = stop_in_order(&running, &self.processes) => {}
            () = signals.next() => {}
        }
        let survivors: Vec<&Child> = running.iter().filter(|child| child.is_running()).collect();
        for child in &survivors {
            child.signal(Signal::KILL);
        }
        let deadline = Instant::now() + KILL_TIMEOUT;
        for child in &survivors {
            drop(timeout_at(deadline, child.end()).await);
        }
        for child in self.children.values() {
            drop(fs::remove_file(self.folder.pid_file(&child.name)));
        }
        survivors.into_iter().map(|child| child.name.clone()).collect()
    }

    /// Returns the text that is shown when the cluster is ready, or when the wait for that has
    /// timed out.
    fn welcome(&self, survey: &Cluster, after: Duration) -> String {
        let colour = self.colour;
        let width = output::width();
        let readiness = if survey.serves() {
            format!("The cluster is ready after {:.1} s.", after.as_secs_f64())
        } else {
            format!("The cluster is not ready after {:.0} s:", after.as_secs_f64())
        };
        let headline = output::wrapped(&headline(survey, colour), width);
        let mut text = format!("{readiness}\n{headline}\n\n{}\n", table(survey, colour, width));
        if let Some(page) = &self.page {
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
        let flag = self.folder.flag();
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
fn say(text: &str) {
    drop(output::line(&output::wrapped(text, output::width())));
}
