//! Takes over the terminal for the live view, and gives it back as it was.

use std::io::{self, Write as _};
use std::thread;

use console::{Key, Term};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

/// Switches to the alternate screen, and hides the cursor. Also turns line wrapping off, so that
/// wide characters in a name cannot shift the other lines.
const ENTER_SCREEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE_SCREEN: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

const MOVE_TO_TOP_LEFT: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";

/// The terminal of the live view. Dropping it restores the screen and the terminal's modes.
pub(super) struct Terminal {
    term: Term,
    original_modes: Termios,
    /// Each key comes with a sender. The next key is read only once that has been used.
    keys: mpsc::Receiver<(Key, oneshot::Sender<()>)>,
    /// Holds the reading thread back until the last key is handled. Reading changes the terminal's
    /// modes, so it must not begin again after the key that quits.
    hold_reader: Option<oneshot::Sender<()>>,
    resized: Signal,
    interrupted: Signal,
    terminated: Signal,
}

/// The size of the terminal, in characters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) lines: usize,
    pub(super) columns: usize,
}

impl Terminal {
    pub(super) fn take_over() -> io::Result<Self> {
        let (sender, keys) = mpsc::channel(1);
        let terminal = Self {
            term: Term::stdout(),
            original_modes: tcgetattr(io::stdin())?,
            keys,
            hold_reader: None,
            resized: signal(SignalKind::window_change())?,
            interrupted: signal(SignalKind::interrupt())?,
            terminated: signal(SignalKind::terminate())?,
        };
        // Otherwise a key that is typed between two reads would appear on the screen.
        let mut modes = terminal.original_modes.clone();
        modes.local_modes -= LocalModes::ECHO | LocalModes::ICANON;
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        terminal.term.write_str(ENTER_SCREEN)?;
        thread::Builder::new().name("keys".to_owned()).spawn(move || read_keys(&sender))?;
        Ok(terminal)
    }

    pub(super) fn size(&self) -> Size {
        let (lines, columns) = self.term.size();
        Size { lines: lines.into(), columns: columns.into() }
    }

    /// Replaces the screen with `lines`.
    pub(super) fn draw(&self, lines: &[String]) -> io::Result<()> {
        let text = lines.join(&format!("\r\n{CLEAR_LINE}"));
        let screen = format!("{MOVE_TO_TOP_LEFT}{CLEAR_LINE}{text}{CLEAR_BELOW}");
        (&self.term).write_all(screen.as_bytes())
    }

    /// Waits for the next key. A change of the terminal's size counts as [`Key::Unknown`]. Returns
    /// `None` if the terminal is gone, or the process is told to stop. Cancel-safe.
    pub(super) async fn next_key(&mut self) -> Option<Key> {
        if let Some(hold) = self.hold_reader.take() {
            hold.send(()).ok();
        }
        tokio::select! {
            read = self.keys.recv() => {
                let (key, hold) = read?;
                self.hold_reader = Some(hold);
                Some(key)
            }
            _ = self.resized.recv() => Some(Key::Unknown),
            _ = self.interrupted.recv() => None,
            _ = self.terminated.recv() => None,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        self.term.write_str(LEAVE_SCREEN).ok();
        tcsetattr(io::stdin(), OptionalActions::Now, &self.original_modes).ok();
    }
}

/// Sends each key to `keys`, until the view ends. Blocks.
fn read_keys(keys: &mpsc::Sender<(Key, oneshot::Sender<()>)>) {
    let term = Term::stdout();
    while let Ok(key) = term.read_key_raw() {
        let (hold, released) = oneshot::channel();
        if keys.blocking_send((key, hold)).is_err() || released.blocking_recv().is_err() {
            return;
        }
    }
}
