//! The control socket of `paxosd dev`, over which other terminals send it commands. The socket is
//! in the directory of the cluster. An exchange is one line of JSON in each direction.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net as blocking;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::folder::DevFolder;
use crate::output::exit::{Exit, Failure};

/// How many commands may wait for the supervisor.
pub(crate) const PENDING_REQUESTS_MAX: usize = 16;

/// The maximum length of a line on the control socket, in bytes.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// How long a caller may take to send its command.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for the reply to a command. It is longer than stopping all nodes takes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause after a failed `accept`, for example when the process has run out of file descriptors.
const PAUSE_AFTER_FAILED_ACCEPT: Duration = Duration::from_millis(100);

/// A command for the supervisor of `paxosd dev`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Start a node.
    Start { node: String },
    /// Kill a node.
    Kill { node: String },
    /// Stop a node cleanly.
    Stop { node: String },
    /// Freeze a node. It keeps its ports open but does not respond, like a hung process.
    Pause { node: String },
    /// Resume a frozen node.
    Resume { node: String },
    /// Stop all nodes, and `paxosd dev` itself.
    StopAll,
    /// List the processes.
    Status,
}

/// The supervisor's reply to a command.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reply {
    /// Whether the command was carried out.
    pub(crate) done: bool,
    /// The message for the user. It may have several lines.
    pub(crate) text: String,
}

impl Reply {
    /// Creates the reply to a command that was carried out.
    pub(crate) fn done(text: impl Into<String>) -> Self {
        Self { done: true, text: text.into() }
    }

    /// Creates the reply to a command that was not carried out. `text` says why.
    pub(crate) fn refused(text: impl Into<String>) -> Self {
        Self { done: false, text: text.into() }
    }
}

/// A request, and the channel for its reply.
pub(crate) type PendingRequest = (Request, oneshot::Sender<Reply>);

/// Returns a path to the socket that is valid while `run_dir` is open. The path goes through /proc,
/// because a socket path is limited to 107 bytes and the directory's path may be longer.
fn socket_path(run_dir: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/dev.sock", run_dir.as_raw_fd()))
}

/// Opens the control socket of the cluster in `folder`. The caller must hold the folder's lock.
pub(crate) fn listen(folder: &DevFolder) -> Result<UnixListener, Failure> {
    let open = || {
        let run_dir = File::open(folder.run_dir())?;
        let path = socket_path(&run_dir);
        match fs::remove_file(&path) {
            // A `paxosd dev` that was killed leaves its socket behind.
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        UnixListener::bind(&path)
    };
    open().map_err(|error| {
        Failure::io(format_args!("open a socket in {}", folder.run_dir().display()), &error)
    })
}

/// Removes the socket.
pub(crate) fn remove_socket(folder: &DevFolder) {
    // If this fails, the next start removes the socket.
    drop(fs::remove_file(folder.run_dir().join("dev.sock")));
}

/// Accepts connections forever, and forwards their commands to the supervisor through `commands`.
pub(crate) async fn serve(
    listener: UnixListener,
    commands: mpsc::Sender<PendingRequest>,
    tasks: TaskTracker,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let commands = commands.clone();
                // Errors are ignored: they only mean that the caller has disconnected and gets no
                // reply.
                tasks.spawn(async move { drop(handle_connection(stream, commands).await) });
            }
            Err(_) => tokio::time::sleep(PAUSE_AFTER_FAILED_ACCEPT).await,
        }
    }
}

/// Reads one command from `stream`, forwards it to the supervisor, and writes the reply.
async fn handle_connection(
    stream: UnixStream,
    commands: mpsc::Sender<PendingRequest>,
) -> io::Result<()> {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    let mut read = tokio::io::BufReader::new(read.take(LINE_BYTES_MAX));
    timeout(REQUEST_TIMEOUT, read.read_line(&mut line)).await??;
    let reply = match serde_json::from_str(&line) {
        Ok(request) => {
            let (reply, replied) = oneshot::channel();
            let sent = commands.send((request, reply)).await;
            let replied = match sent {
                Ok(()) => replied.await.ok(),
                Err(_) => None,
            };
            replied.unwrap_or_else(|| Reply::refused("`paxosd dev` is stopping"))
        }
        Err(error) => Reply::refused(format!("the request is not understood: {error}")),
    };
    let mut line = serde_json::to_vec(&reply)?;
    line.push(b'\n');
    write.write_all(&line).await
}

/// Sends `request` to the `paxosd dev` that runs in `folder`, and returns its reply. Returns `None`
/// if none is running there.
pub(crate) fn send_request(
    folder: &DevFolder,
    request: &Request,
) -> Result<Option<Reply>, Failure> {
    let exchange = || -> io::Result<Reply> {
        let run_dir = File::open(folder.run_dir())?;
        let mut stream = blocking::UnixStream::connect(socket_path(&run_dir))?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        stream.write_all(&line)?;
        let mut line = String::new();
        BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    };
    match exchange() {
        Ok(reply) => Ok(Some(reply)),
        Err(error)
            if [ErrorKind::NotFound, ErrorKind::ConnectionRefused].contains(&error.kind()) =>
        {
            Ok(None)
        }
        Err(error) => {
            let message =
                format!("`paxosd dev` in {} does not answer: {error}", folder.display_path());
            Err(Failure::new(Exit::Error, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_gets_a_reply_however_long_the_path_is() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DevFolder::at(&dir.path().join("deep".repeat(40))).unwrap();
        assert_eq!(send_request(&folder, &Request::Status).unwrap(), None);
        let claim = folder.create_and_lock().unwrap();
        assert_eq!(send_request(&folder, &Request::Status).unwrap(), None);
        let (orders, mut asked) = mpsc::channel(PENDING_REQUESTS_MAX);
        let serving = tokio::spawn(serve(listen(&folder).unwrap(), orders, TaskTracker::new()));
        let kill = || Request::Kill { node: "a".to_owned() };
        let telling = {
            let folder = folder.clone();
            tokio::task::spawn_blocking(move || send_request(&folder, &kill()).unwrap())
        };
        let (heard, reply) = asked.recv().await.unwrap();
        assert_eq!(heard, kill());
        reply.send(Reply::refused("no\nsuch node")).unwrap();
        assert_eq!(telling.await.unwrap(), Some(Reply::refused("no\nsuch node")));
        serving.abort();
        remove_socket(&folder);
        drop(claim);
    }
}
