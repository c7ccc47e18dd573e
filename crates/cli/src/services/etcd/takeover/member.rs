//! Carries out the steps that the core decides for one member, until the member may finish.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use paxosd_config::Env;
use paxosd_core::takeover::{
    Decision, EtcdMember, Import, Obstacle, Report, Responses, Step, members_to_ask, newest_report,
    next_step,
};
use paxosd_core::types::Role;
use paxosd_http::Guard;
use paxosd_node::readiness::notify_systemd;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::member_list::{members_of, peer_url, removed_failure};
use super::peers::{Peers, ReportRoute};
use super::setup::Setup;
use super::staging::{Progress, Staging};
use super::{disk, reasons};
use crate::output;
use crate::output::exit::{Exit, Failure};
use crate::services::etcd::stopped::StoppedEtcd;
use crate::services::etcd::{DataDir, Flags, fence};
use crate::services::waiting_ports::serve_ports_while_waiting;

/// The pause between two rounds of requests to the other members.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// A new reason for waiting is printed at most this often.
const NEW_REASON_INTERVAL: Duration = Duration::from_secs(1);

/// An unchanged reason for waiting is printed again after this time.
const SAME_REASON_INTERVAL: Duration = Duration::from_secs(30);

/// Moves systemd's start timeout to ten minutes from now. Once the import is done, the other
/// members need that time to copy the data.
const MORE_START_TIME: &str = "EXTEND_TIMEOUT_USEC=600000000";

/// How often a running import asks systemd for more time.
const MORE_START_TIME_INTERVAL: Duration = Duration::from_secs(1);

/// What a member needs to take part in a takeover.
pub(super) struct Inputs<'a> {
    pub(super) flags: &'a Flags,
    pub(super) env: &'a Env,
    pub(super) dir: &'a DataDir,
    pub(super) staging: &'a Staging,
    /// etcd's files, which stay locked for as long as this member reports on them.
    pub(super) etcd: Arc<StoppedEtcd>,
    /// The configuration for the members in this member's own log.
    pub(super) setup: Arc<Setup>,
}

/// A member that takes part in a takeover.
pub(super) struct Member<'a> {
    inputs: Inputs<'a>,
    /// The report that the peer port serves. It changes only after the files have changed.
    report: watch::Sender<Report>,
    /// Decides who may read the report.
    guard: watch::Sender<Guard>,
    /// Why the member waits, for `/health` and for callers.
    reason: watch::Sender<String>,
    /// The reason that was printed last, and when.
    printed: (String, Instant),
    peers: Peers,
    /// The members that the next round asks.
    others: Vec<EtcdMember>,
    /// The members in the most up-to-date log that is known.
    newest_members: Vec<EtcdMember>,
    /// The name of a cluster that consists of `newest_members`.
    cluster_name: String,
}

impl<'a> Member<'a> {
    /// Opens the member's ports. They are served until the runtime is dropped.
    pub(super) async fn open(inputs: Inputs<'a>, progress: Progress) -> Result<Self, Failure> {
        let setup = inputs.setup.clone();
        let access = setup.load_access(inputs.dir)?;
        let report = Report {
            log: inputs.etcd.log().clone(),
            import: progress.import.filter(|_| inputs.staging.has_import()),
            is_fenced: fence::exists(inputs.dir.path()),
            decision: progress.decision,
        };
        let member = Self {
            others: members_to_ask(&report, &Responses::new()),
            newest_members: report.log.members.clone(),
            cluster_name: setup.config.cluster.name.clone(),
            report: watch::Sender::new(report),
            guard: watch::Sender::new(Guard::clone(&access.guard())),
            reason: watch::Sender::new("it asks the other members".to_owned()),
            printed: (String::new(), Instant::now()),
            peers: Peers::new(&access),
            inputs,
        };
        let route =
            ReportRoute { report: member.report.subscribe(), guard: member.guard.subscribe() };
        let Setup { config, own, .. } = &*setup;
        serve_ports_while_waiting(config, own, &access, Arc::new(route), &member.reason).await?;
        Ok(member)
    }

    /// Takes one step after the other, and returns the decision with which the member finishes.
    pub(super) async fn run(mut self) -> Result<Decision, Failure> {
        loop {
            let own = self.report.borrow().clone();
            let responses = self.peers.ask_all(&self.others, &self.cluster_name).await;
            match next_step(&own, &responses) {
                Step::Wait(obstacle) => {
                    if matches!(obstacle, Obstacle::Importing(_)) {
                        notify_systemd(MORE_START_TIME);
                    }
                    self.report_obstacle(&obstacle);
                    sleep(ROUND_INTERVAL).await;
                }
                Step::Import(term) => self.import(term).await?,
                Step::Fence => {
                    let Inputs { dir, flags, setup, .. } = &self.inputs;
                    // The source has stored its import by now, and the others get the data later.
                    let needed = disk::bytes_needed(0, &setup.config);
                    disk::check_free_space(dir.nodes_dir(flags), needed)?;
                    fence::create_provisional(dir.path())
                        .map_err(|error| dir.cannot_write_failure(&error))?;
                    self.report.send_modify(|report| report.is_fenced = true);
                }
                Step::Decide(decision) => self.store(own.import, Some(decision))?,
                Step::Withdraw => self.store(own.import, None)?,
                Step::Finish(decision) => {
                    self.store(own.import, Some(decision.clone()))?;
                    return Ok(decision);
                }
                Step::RefuseRemoved => return Err(removed_failure()),
            }
            self.learn_members(&own, &responses);
        }
    }

    /// Imports etcd's data. The ports are served meanwhile, and a signal ends the process at once.
    async fn import(&mut self, term: u64) -> Result<(), Failure> {
        self.reason.send_replace("it imports the data".to_owned());
        let started = Instant::now();
        let etcd = self.inputs.etcd.clone();
        let setup = self.inputs.setup.clone();
        let warn = |text: String| output::print_to_stderr(&format!("warning: {text}"));
        let store = on_own_thread(move || etcd.replay(&setup.config, &mut { warn })).await?;
        let (keys, revision) = (store.len(), store.revision().get());
        self.store(None, None)?;
        let staging = self.inputs.staging.clone();
        let setup = self.inputs.setup.clone();
        let write =
            move || staging.write_import(store, term, &setup.config, setup.node(Role::Learner));
        on_own_thread(write).await?;
        let position = self.inputs.etcd.log().position;
        self.store(Some(Import { position, term, revision }), None)?;
        output::print_to_stderr(&format!(
            "imported etcd's data in {:.1} s: {keys} keys at revision {revision}, from the log \
             through index {}",
            started.elapsed().as_secs_f64(),
            position.index
        ));
        Ok(())
    }

    /// Stores the member's progress, and then reports it.
    fn store(&self, import: Option<Import>, decision: Option<Decision>) -> Result<(), Failure> {
        let member_id = self.inputs.etcd.log().member_id;
        let progress = Progress { import, decision, member_id };
        self.inputs.staging.store_progress(&progress)?;
        self.report.send_modify(|report| {
            report.import = progress.import;
            report.decision = progress.decision;
        });
        Ok(())
    }

    /// Adopts the members in the logs of the others, some of which this member's log may lack.
    fn learn_members(&mut self, own: &Report, responses: &Responses) {
        self.others = members_to_ask(own, responses);
        self.guard.send_modify(|guard| {
            for url in self.others.iter().flat_map(peer_url) {
                if !guard.hosts.contains(&url.host) {
                    guard.hosts.push(url.host);
                }
            }
        });
        let members = &newest_report(own, responses).log.members;
        if *members == self.newest_members {
            return;
        }
        self.newest_members.clone_from(members);
        let Inputs { flags, env, dir, .. } = self.inputs;
        let setup = members_of(members, own.log.member_id, flags)
            .and_then(|members| Setup::new(flags, &members, dir, env));
        // A list that has no configuration is reported when the member finishes or is refused.
        if let Ok(setup) = setup {
            self.cluster_name = setup.config.cluster.name;
        }
    }

    /// Publishes the reason for waiting, and prints it unless that would flood the log.
    fn report_obstacle(&mut self, obstacle: &Obstacle) {
        let reason = reasons::describe(obstacle, self.inputs.setup.has_peer_ca());
        let (printed, printed_at) = &self.printed;
        let pause = if *printed == reason { SAME_REASON_INTERVAL } else { NEW_REASON_INTERVAL };
        if printed_at.elapsed() >= pause {
            output::print_to_stderr(&format!("waiting to take over from etcd: {reason}"));
            self.printed = (reason.clone(), Instant::now());
        }
        self.reason.send_replace(reason);
    }
}

/// Runs `work` on a new thread. Unlike a blocking task, the thread does not delay the exit of the
/// process.
async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (sender, mut result) = oneshot::channel();
    let thread = thread::Builder::new().name("import".to_owned());
    thread
        .spawn(move || drop(sender.send(work())))
        .map_err(|it| Failure::io("start a thread", &it))?;
    loop {
        notify_systemd(MORE_START_TIME);
        if let Ok(result) = timeout(MORE_START_TIME_INTERVAL, &mut result).await {
            return result.map_err(|_| Failure::new(Exit::Error, "the import has crashed"))?;
        }
    }
}
