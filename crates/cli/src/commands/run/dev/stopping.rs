//! Listens for the signals that stop a cluster, and stops its processes in order.

use std::time::Duration;

use paxosd_core::types::Role;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, timeout_at};

use super::child::Child;
use super::process::{self, Process};
use crate::output::exit::Failure;

/// How long all nodes may take to stop cleanly.
pub(super) const CLEAN_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the nodes of one role may take to stop before the next role is stopped.
const STOP_TIMEOUT_PER_ROLE: Duration = Duration::from_millis(2_500);

/// Nodes that accept requests stop first and those that store values last, so that requests in
/// progress can finish.
const STOP_ORDER: [Role; 4] = [Role::Client, Role::Proposer, Role::Learner, Role::Acceptor];

/// Asks `child` to stop cleanly. SIGCONT lets a paused process handle the SIGTERM.
pub(super) fn ask_to_stop(child: &Child) {
    child.signal(Signal::TERM);
    child.signal(Signal::CONT);
}

/// Stops the nodes, one role after the other, and waits for them.
pub(super) async fn stop_in_order(running: &[Child], processes: &[Process]) {
    let deadline = Instant::now() + CLEAN_STOP_TIMEOUT;
    for role in STOP_ORDER {
        let is_of_role = |child: &&Child| {
            let process = process::find_by_process_or_node_name(processes, &child.name);
            process.is_some_and(|process| process.nodes.iter().any(|node| node.role == role))
        };
        let stage: Vec<&Child> = running.iter().filter(is_of_role).collect();
        for child in &stage {
            ask_to_stop(child);
        }
        let until = (Instant::now() + STOP_TIMEOUT_PER_ROLE).min(deadline);
        for child in stage {
            // Stop waiting for a slow node at the timeout, and continue with the nodes of the next
            // role. The slow node is waited for again at the end.
            drop(timeout_at(until, child.wait_for_exit()).await);
        }
    }
    for child in running {
        drop(timeout_at(deadline, child.wait_for_exit()).await);
    }
}

/// The two signals that stop the cluster.
pub(super) struct StopSignals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl StopSignals {
    pub(super) fn new() -> Result<Self, Failure> {
        let listen =
            |kind| unix::signal(kind).map_err(|error| Failure::io("listen for signals", &error));
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal.
    pub(super) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
