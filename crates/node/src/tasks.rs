//! Starts and tracks the async tasks of a node.
//!
//! Their log lines carry the node's name if the process runs several nodes.

use std::ops::Deref;

use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span};

/// Starts tasks in the span of their node, and waits for them.
#[derive(Debug, Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    span: Span,
}

impl Tasks {
    /// Tasks that log as the caller does.
    #[must_use]
    pub fn new() -> Self {
        Self { tracker: TaskTracker::new(), span: Span::current() }
    }

    /// Starts a task.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.tracker.spawn(task.instrument(self.span.clone()))
    }

    /// Runs `work` on a thread that may block.
    pub fn spawn_blocking<F, T>(&self, work: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let span = self.span.clone();
        self.tracker.spawn_blocking(move || span.in_scope(work))
    }
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

impl Deref for Tasks {
    type Target = TaskTracker;

    fn deref(&self) -> &TaskTracker {
        &self.tracker
    }
}
