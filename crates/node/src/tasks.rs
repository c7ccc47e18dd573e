//! Starts and tracks the async tasks of a node.
//!
//! Their log lines carry the node's name if the process runs several nodes.

use std::ops::Deref;

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span};

/// Spawns tasks in their node's tracing span, and tracks them so that the node can wait for them.
#[derive(Debug, Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    span: Span,
}

impl Tasks {
    /// Creates a tracker whose tasks log in the caller's current span.
    #[must_use]
    pub fn new() -> Self {
        Self { tracker: TaskTracker::new(), span: Span::current() }
    }

    /// Starts a task.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        // Box the future to reduce the amount of generated code: the compiler instantiates dozens
        // of tokio functions for each distinct type of task.
        let task: BoxFuture<'static, F::Output> = Box::pin(task);
        self.tracker.spawn(task.instrument(self.span.clone()))
    }

    /// Runs `work` on a thread that may block.
    pub fn spawn_blocking<F, T>(&self, work: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let span = self.span.clone();
        let work: Box<dyn FnOnce() -> T + Send> = Box::new(move || span.in_scope(work));
        self.tracker.spawn_blocking(work)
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
