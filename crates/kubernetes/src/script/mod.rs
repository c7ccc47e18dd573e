//! The decisions of `deploy-paxos-k8s.sh`.
//!
//! The script renders the overlay, and then starts `paxosd deploy-steps` as a coprocess. That
//! process may run in a container without a network, so the script runs kubectl for it. The script
//! also has the image, and the messages in two languages.
//!
//! - `shell` is the pipe, whose other end is `scripts/lib/steps.sh`. `kubectl` makes calls over it.
//! - `manifests` sorts the rendered documents.
//! - `change` and `pods` find out what the manifests change. `refusals` stops at a change that
//!   would do harm, and `display` shows the plan. Nothing has changed up to then.
//! - `rollout` performs the planner's steps, and `waiting` handles the time between them. `records`
//!   stores what later runs need to know.
//! - `controller` pauses the controller during the run, and updates it at the end.

mod change;
mod controller;
mod display;
mod kubectl;
mod manifests;
mod pods;
mod records;
mod refusals;
mod rollout;
mod shell;
mod waiting;

use std::io;
use std::time::Duration;

use self::change::Change;
use self::rollout::Rollout;
use self::shell::Abort;

/// The options of the script that matter for its decisions.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of the script")]
pub struct Options {
    /// The namespace of the nodes.
    pub namespace: String,
    /// The name of the overlay, for messages.
    pub overlay: String,
    /// Whether the user has named the overlay, and so may take protection away.
    pub is_overlay_named: bool,
    /// How long to wait for each thing.
    pub timeout: Duration,
    /// Whether all nodes restart at the same time.
    pub is_at_once: bool,
    /// Whether the local file may undo edits of the `ConfigMap`.
    pub overwrites: bool,
    /// Whether to stop after the plan.
    pub is_dry_run: bool,
    /// Whether to install a controller if there is none.
    pub installs_controller: bool,
    /// The nodes that are lost, and are neither updated nor waited for.
    pub lost: Vec<String>,
    /// The nodes that may be removed although the script has not deployed them.
    pub removable: Vec<String>,
}

/// Runs one deployment for the script at the other end of standard input and output.
///
/// # Errors
/// When the script has ended. It does so whenever a command fails, after printing why.
pub async fn run(options: &Options) -> io::Result<()> {
    shell::finish(Box::pin(deploy(options)).await)
}

async fn deploy(options: &Options) -> shell::Result {
    let change = Change::find(options).await?;
    change.check()?;
    let mut rollout = Rollout::begin(&change).await?;
    change.check_pods(&rollout.observed)?;
    let [image, source] = rollout.running_image();
    shell::run(&["examine_image", image, source])?;
    rollout.find_outdated();
    rollout.show_plan()?;
    if options.is_dry_run {
        shell::say("dry_run_ends", &[])?;
        return Err(Abort::exit(0));
    }
    shell::run(&["prepare_change"])?;
    // The build has made the id of the image known.
    rollout.find_outdated();
    rollout.lease_renewal = controller::pause(&change).await?;
    // This is the first change, because a pod that restarts may get the new image from now on.
    shell::run(&["deliver_image"])?;
    shell::run(&["heading", "step_apply"])?;
    rollout.run().await?;
    controller::update(&rollout)?;
    let with_volume = change.removed.iter().filter(|name| change.claimed.contains(*name));
    shell::run(&shell::words(&["show_result", change.scheme], with_volume))
}
