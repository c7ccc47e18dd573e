//! Catches the signals that would terminate `paxosd lock` or its guard.

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::output::exit::Failure;

/// The signals that are passed on to the command.
pub(super) const FORWARDED_SIGNALS: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// A queue of the signals that this process has caught.
#[derive(Debug)]
pub(super) struct Signals(mpsc::Receiver<Signal>);

impl Signals {
    /// Installs handlers for `kinds`, so that these signals no longer terminate or suspend this
    /// process.
    ///
    /// A signal that this process ignores gets no handler. The command then inherits that it is
    /// ignored, so `nohup` works as usual.
    pub(super) fn listen(kinds: &[Signal]) -> Result<Self, Failure> {
        let (sender, signals) = mpsc::channel(kinds.len());
        let ignored = ignored_signals_mask();
        for kind in kinds.iter().copied().filter(|kind| ignored >> (kind.as_raw() - 1) & 1 == 0) {
            let mut arrivals = signal(SignalKind::from_raw(kind.as_raw()))
                .map_err(|error| Failure::io("listen for signals", &error))?;
            let sender = sender.clone();
            tokio::spawn(async move {
                while arrivals.recv().await.is_some() {
                    if sender.send(kind).await.is_err() {
                        return;
                    }
                }
            });
        }
        Ok(Self(signals))
    }

    /// Waits for the next signal. Never returns if no handler was installed.
    pub(super) async fn next(&mut self) -> Signal {
        match self.0.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }
}

/// Returns the mask of the signals that this process ignores. Signal `n` is bit `n - 1`.
fn ignored_signals_mask() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
