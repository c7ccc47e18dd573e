//! Notices that the other end of a trunk is silent. A proxy answers TCP's keep-alives by itself.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::Checks;

/// An end that has written nothing for so long says that it is alive.
const PERIOD: Duration = Duration::from_secs(2);

/// The trunk ends after so many silent periods. If this process stands still, that is one period.
const SILENT_MAX: u32 = 5;

/// What one end has done in this period.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    has_read: AtomicBool,
    has_written: AtomicBool,
}

impl Pulse {
    pub(super) fn on_read(&self) {
        self.has_read.store(true, Ordering::Relaxed);
    }

    pub(super) fn on_write(&self) {
        self.has_written.store(true, Ordering::Relaxed);
    }

    /// Calls `say_alive` after each idle period, until the other end is silent.
    pub(super) async fn until_silent(&self, checks: Checks, say_alive: impl Fn()) -> io::Error {
        if checks == Checks::Nothing {
            return pending().await;
        }
        let mut silent = 0;
        while silent < SILENT_MAX {
            tokio::time::sleep(PERIOD).await;
            if !self.has_written.swap(false, Ordering::Relaxed) {
                say_alive();
            }
            silent = if self.has_read.swap(false, Ordering::Relaxed) { 0 } else { silent + 1 };
        }
        io::Error::new(io::ErrorKind::TimedOut, "the peer is silent")
    }
}
