//! Sets up logging to standard error. A separate thread writes the lines, so that the node never
//! waits for a slow reader of the log.

mod queue;
mod targets;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use paxosd_config::{Log, LogFormat, LogLevel};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::{Error, Handle};

pub use self::queue::LINES_DROPPED;
use self::queue::LogLineQueue;
use self::targets::{LegacyTargetFormatter, with_crate_name_targets};
use super::audit::AUDIT_LOG_TARGET;

/// How long the process waits, before it exits, for the last lines to be written.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Replaces the filter of the log.
type SetFilter = Box<dyn Fn(EnvFilter) -> Result<(), Error> + Send + Sync>;

/// Changes the level of the log.
pub struct LogControl {
    /// Replaces the filter. `None` if `RUST_LOG` sets the filter, or if another subscriber was
    /// installed first.
    set_filter: Option<SetFilter>,
}

impl LogControl {
    /// Sets the lowest level that is logged. Returns whether that worked: it does not if `RUST_LOG`
    /// is set, which has precedence.
    #[must_use]
    pub fn set_level(&self, level: LogLevel) -> bool {
        self.set_filter
            .as_ref()
            .is_some_and(|set| set(EnvFilter::new(with_audit_log_enabled(level.as_str()))).is_ok())
    }
}

impl fmt::Debug for LogControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogControl").field("is_free", &self.set_filter.is_some()).finish()
    }
}

/// A guard that flushes the log when it is dropped, so that the last lines are not lost. It waits
/// for at most a second.
#[derive(Debug)]
#[must_use = "keep it until the end: dropping it writes the last log lines"]
pub struct LastLines(Arc<LogLineQueue>);

impl Drop for LastLines {
    fn drop(&mut self) {
        self.0.flush(EXIT_FLUSH_TIMEOUT);
    }
}

/// Sets up the log as configured. `RUST_LOG` replaces the level with its own rules.
///
/// # Errors
/// When the log's thread cannot be started.
pub fn init(log: &Log) -> io::Result<(LogControl, LastLines)> {
    // Write to a duplicate of the standard error descriptor. The lock of `io::stderr()` would stay
    // held while a write blocks.
    let queue = LogLineQueue::start(File::from(io::stderr().as_fd().try_clone_to_owned()?))?;
    log_panics(queue.clone());
    // An empty variable counts as unset, because Docker Compose passes unset variables that way.
    let directives =
        std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|value| !value.trim().is_empty());
    let directives = directives.and_then(|directives| {
        EnvFilter::try_new(with_audit_log_enabled(&with_crate_name_targets(&directives))).ok()
    });
    let is_level_adjustable = directives.is_none();
    let filter =
        directives.unwrap_or_else(|| EnvFilter::new(with_audit_log_enabled(log.level.as_str())));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Use colours only on a terminal. In a file or pipe, the escape codes would be noise.
        .with_ansi(io::stderr().is_terminal())
        // Turn off the subscriber's own error messages. It would write them directly to standard
        // error, which may block.
        .log_internal_errors(false)
        .with_writer(queue.clone());
    let (set, installed) = match log.format {
        LogFormat::Text => {
            let builder = builder.with_target(false).with_filter_reloading();
            (filter_setter(builder.reload_handle()), builder.try_init())
        }
        LogFormat::Json => {
            let builder =
                builder.json().map_event_format(LegacyTargetFormatter).with_filter_reloading();
            (filter_setter(builder.reload_handle()), builder.try_init())
        }
    };
    if let Err(error) = &installed {
        tracing::debug!(%error, "another log is already set up");
    }
    Ok((
        LogControl { set_filter: (is_level_adjustable && installed.is_ok()).then_some(set) },
        LastLines(queue),
    ))
}

/// Enables the audit log in the `directives` of a filter, unless they already mention its target.
fn with_audit_log_enabled(directives: &str) -> String {
    if directives.contains(AUDIT_LOG_TARGET) {
        directives.to_owned()
    } else {
        format!("{directives},{AUDIT_LOG_TARGET}=info")
    }
}

/// Installs a panic hook that writes into `queue`, in Rust's usual format. Writing to standard
/// error could block the panicking thread forever, and the process would then never exit.
fn log_panics(queue: Arc<LogLineQueue>) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let backtrace = Backtrace::capture();
        let backtrace_text = if backtrace.status() == BacktraceStatus::Captured {
            format!("stack backtrace:\n{backtrace}\n")
        } else {
            String::new()
        };
        queue.push(format!("thread '{name}' {panic}\n{backtrace_text}").as_bytes());
    }));
}

fn filter_setter<S: 'static>(handle: Handle<EnvFilter, S>) -> SetFilter {
    Box::new(move |filter| handle.reload(filter))
}
