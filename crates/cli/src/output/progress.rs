//! Shows that a long step goes on: in one line on a terminal, and otherwise every ten seconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use bytesize::ByteSize;
use indicatif::ProgressBar;

use crate::output;

/// Runs `work`, and shows `what` it does meanwhile. `moved` counts its bytes, if it moves any.
pub(crate) fn showing<T>(what: &str, moved: Option<&AtomicU64>, work: impl FnOnce() -> T) -> T {
    let bytes = || moved.map(|moved| moved.load(Ordering::Relaxed));
    let (bar, before) = (ProgressBar::new_spinner(), bytes().unwrap_or(0));
    let pause = Duration::from_millis(if bar.is_hidden() { 10_000 } else { 500 });
    thread::scope(|scope| {
        let (_working, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let size = bytes().map(|now| format!("{} in ", ByteSize(now - before)));
                let text =
                    format!("{what}: {}{} s", size.unwrap_or_default(), bar.elapsed().as_secs());
                if bar.is_hidden() {
                    output::complain(&text);
                }
                bar.set_message(text);
                bar.tick();
            }
            bar.finish_and_clear();
        });
        work()
    })
}
