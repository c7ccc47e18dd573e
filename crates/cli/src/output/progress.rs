//! Shows the progress of a long step: in one updating line on a terminal, and otherwise in a new
//! line every ten seconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use bytesize::ByteSize;
use indicatif::ProgressBar;

use crate::output;

/// Runs `work`, and meanwhile shows the label `what` with the elapsed time. If `work` transfers
/// data, `moved` is its counter of bytes.
pub(crate) fn with_progress<T>(
    what: &str,
    moved: Option<&AtomicU64>,
    work: impl FnOnce() -> T,
) -> T {
    let bytes = || moved.map(|moved| moved.load(Ordering::Relaxed));
    let bar = ProgressBar::new_spinner();
    let before = bytes().unwrap_or(0);
    let pause = Duration::from_millis(if bar.is_hidden() { 10_000 } else { 500 });
    thread::scope(|scope| {
        // The sender is dropped when `work` returns, which stops the thread.
        let (_working, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let size = bytes().map(|now| format!("{} in ", ByteSize(now - before)));
                let text =
                    format!("{what}: {}{} s", size.unwrap_or_default(), bar.elapsed().as_secs());
                if bar.is_hidden() {
                    output::print_to_stderr(&text);
                }
                bar.set_message(text);
                bar.tick();
            }
            bar.finish_and_clear();
        });
        work()
    })
}
