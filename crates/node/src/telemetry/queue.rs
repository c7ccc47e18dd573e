//! A queue of log lines for a file, pipe or terminal that may be slow, or blocked for ever.

use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use prometheus_client::metrics::counter::Counter;
use tracing::warn;

/// The maximum number of queued bytes of log lines. In addition, the writer thread may hold as many
/// bytes that it is currently writing.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// How long the writer thread waits before it retries a write that failed with `WouldBlock`.
const WOULD_BLOCK_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Counts the log lines that were dropped because the process that reads standard error was too
/// slow.
pub static LINES_DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);

/// A queue of log lines that a separate thread writes, so that threads that log never wait.
///
/// Once a line has been dropped, all further lines are dropped until the earlier ones are written.
/// The gap is thus contiguous, and the log then says how many lines are missing there.
#[derive(Debug, Default)]
pub(super) struct LogLineQueue {
    state: Mutex<State>,
    /// Signals that there is something to write.
    line_queued: Condvar,
    /// Signals that everything is written.
    all_written: Condvar,
}

/// The contents of a `LogLineQueue`, guarded by its lock.
#[derive(Debug, Default)]
struct State {
    /// The queued lines, each complete.
    text: Vec<u8>,
    /// How many lines were dropped after those in `text`.
    dropped_lines: u64,
    /// Whether the writer thread has written everything and is waiting.
    is_writer_idle: bool,
}

/// What the thread that writes the log lines does next.
#[derive(Debug, PartialEq, Eq)]
enum WriterAction {
    Write(Vec<u8>),
    ReportGap { dropped: u64 },
}

impl LogLineQueue {
    /// Starts the thread that writes to `to`.
    pub(super) fn start(to: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let waiting = queue.clone();
        thread::Builder::new().name("stderr".to_owned()).spawn(move || waiting.run(to))?;
        Ok(queue)
    }

    /// Adds a line, or counts it as dropped if the queue is full.
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.dropped_lines > 0 || state.text.len() + line.len() > QUEUED_BYTES_MAX {
            state.dropped_lines += 1;
            LINES_DROPPED.inc();
            return;
        }
        state.text.extend_from_slice(line);
        if std::mem::take(&mut state.is_writer_idle) {
            self.line_queued.notify_one();
        }
    }

    /// Waits until everything is written, but no longer than `timeout`.
    pub(super) fn flush(&self, timeout: Duration) {
        let is_busy = |state: &mut State| !state.is_writer_idle;
        self.all_written.wait_while_for(&mut self.state.lock(), is_busy, timeout);
    }

    /// The writer thread's main loop, which writes the queued lines to `to`.
    fn run(&self, mut to: impl Write) {
        loop {
            match self.wait_for_next_action() {
                WriterAction::Write(text) => write_all_or_discard(&mut to, &text),
                WriterAction::ReportGap { dropped } => {
                    warn!(dropped, "log lines are missing here: nobody read the log in time");
                }
            }
        }
    }

    fn wait_for_next_action(&self) -> WriterAction {
        let mut state = self.state.lock();
        loop {
            if !state.text.is_empty() {
                return WriterAction::Write(std::mem::take(&mut state.text));
            }
            if state.dropped_lines > 0 {
                return WriterAction::ReportGap {
                    dropped: std::mem::take(&mut state.dropped_lines),
                };
            }
            state.is_writer_idle = true;
            self.all_written.notify_all();
            self.line_queued.wait(&mut state);
        }
    }
}

/// Each call of `write` is one line, because the subscriber writes each event in one call.
impl Write for &LogLineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes all of `text`. After an error, such as a full disk or a closed pipe, the rest is
/// discarded.
fn write_all_or_discard(to: &mut impl Write, mut text: &[u8]) {
    while !text.is_empty() {
        match to.write(text) {
            Ok(0) => return,
            Ok(count) => text = text.get(count..).unwrap_or_default(),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // Another process that shares the terminal or pipe has made it non-blocking.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                thread::sleep(WOULD_BLOCK_RETRY_PAUSE);
            }
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn lines_are_written_in_their_order_and_a_flush_waits_for_them() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogLineQueue::start(writer).unwrap();
        for line in ["one\n", "two\n", "three\n"] {
            queue.push(line.as_bytes());
        }
        queue.flush(TIMEOUT);
        let mut read = [0; 14];
        BufReader::new(reader).read_exact(&mut read).unwrap();
        assert_eq!(&read, b"one\ntwo\nthree\n");
    }

    #[test]
    fn without_a_reader_no_caller_waits_and_dropped_lines_are_counted() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogLineQueue::start(writer).unwrap();
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let sent = 3 * QUEUED_BYTES_MAX / line.len();
        for _ in 0..sent {
            queue.push(&line);
        }
        queue.flush(Duration::from_millis(1));
        let dropped = queue.state.lock().dropped_lines;
        assert!(queue.state.lock().text.len() <= QUEUED_BYTES_MAX && dropped > 0);
        queue.push(b"short\n");
        assert_eq!(queue.state.lock().dropped_lines, dropped + 1, "a gap has no lines in it");
        // Once somebody reads, the kept lines come first, and then new ones.
        let kept = sent - usize::try_from(dropped).unwrap();
        let mut lines = BufReader::new(reader).lines();
        for _ in 0..kept {
            assert_eq!(lines.next().unwrap().unwrap().len(), line.len() - 1);
        }
        queue.flush(TIMEOUT);
        queue.push(b"new\n");
        assert_eq!(lines.next().unwrap().unwrap(), "new");
    }

    #[test]
    fn a_gap_is_reported_after_the_lines_before_it() {
        let queue = LogLineQueue::default();
        queue.push(b"one\n");
        queue.push(&vec![b'x'; QUEUED_BYTES_MAX]);
        queue.push(b"two\n");
        assert_eq!(queue.wait_for_next_action(), WriterAction::Write(b"one\n".to_vec()));
        assert_eq!(queue.wait_for_next_action(), WriterAction::ReportGap { dropped: 2 });
        queue.push(b"three\n");
        assert_eq!(queue.wait_for_next_action(), WriterAction::Write(b"three\n".to_vec()));
    }
}
