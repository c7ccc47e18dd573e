//! The decisions of `deploy-paxos-k8s.sh`.
//!
//! The script renders the overlay, and then starts `paxosd deploy-steps` as a coprocess. That
//! process may run in a container without a network, so it touches nothing itself. It asks the
//! script to call kubectl and to print messages, which the script has in two languages.
//!
//! - `shell` is the protocol, whose other end is `scripts/lib/steps.sh`.
//! - `manifests` sorts the rendered documents.
//! - `change` finds out what the manifests change. `refusals` stops at a change that would do harm,
//!   and `display` shows the plan. Nothing has changed up to then.
//! - `rollout` performs the planner's steps, and `waiting` handles the time between them.
//! - `controller` pauses the controller during the run, and updates it at the end.

mod change;
mod controller;
mod display;
mod manifests;
mod refusals;
mod rollout;
mod shell;
mod waiting;

use std::io::{self, BufRead, Write};
use std::time::Duration;

use self::change::Change;
use self::rollout::Rollout;
use self::shell::{Abort, Shell};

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

/// Runs one deployment. `requests` goes to the script, and `replies` comes from it.
///
/// # Errors
/// When the script has ended. It does so whenever the deployment fails, after printing why.
pub async fn run(
    options: &Options,
    replies: &mut dyn BufRead,
    requests: &mut dyn Write,
) -> io::Result<()> {
    let mut shell = Shell::new(replies, requests, &options.namespace);
    match Box::pin(deploy(&mut shell, options)).await {
        Ok(()) => shell.finish(),
        Err(abort) => shell.abort(abort),
    }
}

async fn deploy(shell: &mut Shell<'_>, options: &Options) -> Result<(), Abort> {
    let mut change = Change::find(shell, options).await?;
    refusals::check_change(shell, &change)?;
    let mut rollout = Rollout::begin(shell, &change).await?;
    refusals::check_pods(shell, &change, rollout.observed())?;
    let existing = change.existing_nodes();
    shell.run_with("examine_image", &existing)?;
    rollout.find_outdated(shell, &change)?;
    display::show_plan(shell, &change, &rollout)?;
    if options.is_dry_run {
        shell.say("dry_run_ends", &[])?;
        return Err(Abort::Exit(0));
    }
    shell.run(&["prepare_change"])?;
    // The build has made the id of the image known.
    rollout.find_outdated(shell, &change)?;
    change.has_controller = controller::pause(shell, options).await?;
    // This is the first change, because a pod that restarts may get the new image from now on.
    shell.run(&["deliver_image"])?;
    shell.run(&["heading", "step_apply"])?;
    rollout.run(shell, &change).await?;
    controller::update(shell, &change).await?;
    let with_volume = change.removed.iter().filter(|name| change.claimed.contains(*name));
    let mut words = vec!["show_result", change.scheme];
    words.extend(with_volume.map(String::as_str));
    shell.run(&words)
}
