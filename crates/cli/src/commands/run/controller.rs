//! `paxosd controller`: follows the edits of the `ConfigMap` from a pod, until a signal stops it.

use std::io::Cursor;

use anyhow::Context as _;
use paxosd_config::Log;
use paxosd_kubernetes::controller::{PreviewError, preview, run};
use paxosd_node::telemetry;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::kubernetes::ControllerArgs;
use crate::input::{Lines, read_stdin_bytes};
use crate::output::exit::{Exit, Failure};
use crate::output::{print_line, printable};
use crate::process::block_on;

/// Runs the controller. It may stop at any point, so a signal ends it at once.
pub(crate) fn controller(args: ControllerArgs) -> Result<(), Failure> {
    if args.dry_run {
        return print_preview();
    }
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

/// Prints what the controller would do with the file on standard input.
fn print_preview() -> Result<(), Failure> {
    let mut lines = Lines::new(Box::new(Cursor::new(read_stdin_bytes()?)));
    let mut file = String::new();
    while let Some(line) = lines.next_line_text()? {
        file.extend([&line, "\n"]);
    }
    if file.is_empty() {
        return Err(Failure::new(Exit::Usage, "standard input is empty")
            .hint("pass the file on standard input; `kubectl exec` needs -i for that"));
    }
    block_on(async {
        let steps = Box::pin(preview(&file)).await.map_err(|error| match error {
            PreviewError::Connect(_) => Failure::new(Exit::Error, error.to_string())
                .hint("run this in the pod paxos-controller-0, with `kubectl exec -i`"),
            PreviewError::Unavailable(_) => Failure::new(Exit::Unavailable, error.to_string()),
            PreviewError::Rejected(_) => Failure::new(Exit::Refused, error.to_string()),
        })?;
        steps.lines().try_for_each(|step| print_line(&printable(step)))
    })
}
