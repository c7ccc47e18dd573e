//! Fatal failures: errors and panics in essential tasks, which make the process exit.

use tokio::sync::mpsc;
use tracing::debug;

/// Reports a failure that must make the process exit. Only the first failure is reported.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The channel to the task that stops the process.
    pub to: mpsc::Sender<anyhow::Error>,
    /// The name of the node, if the process runs several.
    pub node: Option<String>,
}

impl Failure {
    /// Makes the process exit with `error`.
    pub fn fail(&self, error: anyhow::Error) {
        let error = self.named(error);
        if self.to.try_send(error).is_err() {
            debug!("an earlier failure is already ending the process");
        }
    }

    /// Adds the name of the node to `error`.
    #[must_use]
    pub fn named(&self, error: anyhow::Error) -> anyhow::Error {
        match &self.node {
            Some(node) => error.context(node.clone()),
            None => error,
        }
    }

    /// Returns a guard that makes the process exit if its holder panics. `what` names the holder in
    /// the error message.
    ///
    /// Without the guard, the node would look alive although its role has died. Exiting is safe,
    /// because the next start replays what is on disk.
    #[must_use]
    pub fn on_panic(&self, what: &'static str) -> PanicGuard {
        PanicGuard { failure: self.clone(), task_name: what }
    }
}

/// Held by tasks and threads that the node cannot run without; see [`Failure::on_panic`].
#[derive(Debug)]
pub struct PanicGuard {
    /// Makes the process exit if this guard is dropped during a panic.
    failure: Failure,
    task_name: &'static str,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.failure.fail(anyhow::anyhow!("the {} panicked", self.task_name));
        }
    }
}
