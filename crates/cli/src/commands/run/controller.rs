//! `paxosd controller`: follows the edits of the `ConfigMap` from a pod, until a signal stops it.

use anyhow::Context as _;
use paxosd_config::Log;
use paxosd_kubernetes::controller::run;
use paxosd_node::telemetry;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::kubernetes::ControllerArgs;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;

/// Runs the controller. It may stop at any point, so a signal ends it at once.
pub(crate) fn controller(args: ControllerArgs) -> Result<(), Failure> {
    let (_control, _last_lines) = telemetry::init(&Log::default()).context("start the log")?;
    block_on(async {
        // The first process of a container ignores the signals that it does not handle.
        let mut terminate = signal(SignalKind::terminate()).context("handle SIGTERM")?;
        tokio::select! {
            Err(error) = Box::pin(run(args.monitoring_dir)) => {
                Err(Failure::new(Exit::Error, error.to_string())
                    .hint("./deploy-paxos-k8s.sh runs the controller in a pod beside the nodes"))
            }
            _ = terminate.recv() => Ok(()),
        }
    })
}
