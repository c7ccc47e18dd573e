//! Detects that the other end of a trunk (a connection that several links share) has gone silent.
//! TCP keep-alives are not enough, because a proxy in between replies to them itself.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::Checks;

/// If one end of the connection has written nothing for this long, it sends a keep-alive record.
const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(2);

/// The connection is closed after this many keep-alive periods without incoming data. Periods are
/// counted instead of time, so a pause of this process counts as only one period.
const SILENT_PERIODS_MAX: u32 = 5;

/// Records whether this end of the connection has read or written anything in the current
/// keep-alive period.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// Whether any data has arrived in the current keep-alive period.
    has_read_in_period: AtomicBool,
    /// Whether any data was sent in the current keep-alive period.
    has_written_in_period: AtomicBool,
}

impl Liveness {
    pub(super) fn on_read(&self) {
        self.has_read_in_period.store(true, Ordering::Relaxed);
    }

    pub(super) fn on_write(&self) {
        self.has_written_in_period.store(true, Ordering::Relaxed);
    }

    /// Calls `end_period` after each keep-alive period, with `true` if nothing was written in it,
    /// so that a keep-alive must be sent. Returns an error once the other end has been silent for
    /// too long. Never returns if the peer does not support keep-alives.
    pub(super) async fn until_silent(
        &self,
        checks: Checks,
        end_period: impl Fn(bool),
    ) -> io::Error {
        if checks == Checks::Nothing {
            return pending().await;
        }
        let mut silent_periods = 0;
        while silent_periods < SILENT_PERIODS_MAX {
            tokio::time::sleep(KEEP_ALIVE_PERIOD).await;
            end_period(!self.has_written_in_period.swap(false, Ordering::Relaxed));
            silent_periods = if self.has_read_in_period.swap(false, Ordering::Relaxed) {
                0
            } else {
                silent_periods + 1
            };
        }
        io::Error::new(io::ErrorKind::TimedOut, "the peer is silent")
    }
}
