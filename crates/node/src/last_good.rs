//! Lets commands on the same machine ask a running node which configuration it uses.
//!
//! A node keeps its last valid configuration when the file is changed to an invalid one. Its health
//! check must then use that same configuration. The node cannot publish it in a file, because a pod
//! may have no writable directory, nor at a TCP port, because a command needs the configuration to
//! know the port. So each node listens on an abstract Unix socket, whose name is derived from the
//! location of the configuration file.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use paxosd_config::{Config, NodeConfig};
use paxosd_core::types::NodeId;
use paxosd_core::types::xxh3::xxh3_64;
use rustix::net::sockopt::socket_peercred;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The timeout for both ends of the Unix socket: the node, and the command that queries it.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(1);

/// The data directory of a system-wide installation of paxosd. The user that owns it runs the
/// nodes.
const INSTALLED_DATA_DIR: &str = "/var/lib/paxosd";

/// The configuration of a running node.
#[derive(Debug, Serialize, Deserialize)]
pub struct LastGood {
    /// The text of the last file that the node has accepted.
    pub text: String,
    /// Why the node has rejected the current file, or `None` if it has accepted the file.
    pub refusal: Option<String>,
    /// The node's name, API port and monitor port. The ports do not change until the node restarts.
    pub ports: Option<(String, u16, u16)>,
}

/// Sends the node's configuration to each command that connects to the socket for `file`. Runs
/// until the future is dropped.
///
/// # Errors
/// When the socket cannot be opened.
pub(super) async fn serve(
    file: &Path,
    me: NodeConfig,
    config: watch::Receiver<Arc<Config>>,
    refusal: watch::Receiver<Option<String>>,
) -> io::Result<()> {
    let listener = UnixListener::bind(format!("{}{}", socket_prefix(file)?, me.id))?;
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            // Probably the process has run out of file descriptors, so pause before retrying.
            sleep(SOCKET_TIMEOUT).await;
            continue;
        };
        if stream
            .peer_cred()
            .is_ok_and(|peer| is_trusted_user(peer.uid(), file) || is_world_readable(file))
        {
            let text = config.borrow().text().to_owned();
            let refusal = refusal.borrow().clone();
            let ports = Some((me.name.clone(), me.api_port, me.monitor_port));
            let json = serde_json::to_vec(&LastGood { text, refusal, ports })?;
            // Ignore a failed write, because the command at the other end reports its own error.
            drop(timeout(SOCKET_TIMEOUT, stream.write_all(&json)).await);
        }
    }
}

/// Returns the configurations of all running nodes on this machine that were started with `file`.
#[must_use]
pub fn ask(file: &Path) -> Vec<LastGood> {
    let Ok(prefix) = socket_prefix(file) else { return Vec::new() };
    let began = Instant::now();
    (1..=NodeId::MAX)
        .take_while(|_| began.elapsed() < 2 * SOCKET_TIMEOUT)
        .filter_map(|id| query_node_socket(&format!("{prefix}{id}"), file).ok())
        .collect()
}

fn query_node_socket(name: &str, file: &Path) -> io::Result<LastGood> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_write_timeout(Some(SOCKET_TIMEOUT))?;
    socket.set_read_timeout(Some(SOCKET_TIMEOUT))?;
    socket.connect(&SockAddr::unix(name)?)?;
    // Any local user could create a socket with this name and return a forged configuration. This
    // process would then send its token to the addresses in it. So check which user is listening.
    if !is_trusted_user(socket_peercred(&socket)?.uid.as_raw(), file) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(serde_json::from_str(&io::read_to_string(socket)?)?)
}

/// Returns the socket name for `file`, without the node id at its end.
///
/// The directory is identified by its inode, not its path: containers that share a network
/// namespace also share abstract sockets, but have different files at the same path.
fn socket_prefix(file: &Path) -> io::Result<String> {
    let directory = file.with_file_name(".").metadata()?;
    let name = xxh3_64(file.file_name().unwrap_or_default().as_encoded_bytes());
    Ok(format!("\0paxosd/{:x}/{:x}/{name:x}/", directory.dev(), directory.ino()))
}

/// Returns whether `user` is root, this process's user, or the owner of `file` or of the installed
/// data directory.
fn is_trusted_user(user: u32, file: &Path) -> bool {
    let owns = |path: &Path| path.metadata().is_ok_and(|entry| entry.uid() == user);
    user == 0 || user == geteuid().as_raw() || owns(file) || owns(Path::new(INSTALLED_DATA_DIR))
}

/// Whether all users can read `file`.
fn is_world_readable(file: &Path) -> bool {
    let allows = |path: &Path, bit| path.metadata().is_ok_and(|entry| entry.mode() & bit != 0);
    let is_reachable = |path: &Path| path.ancestors().skip(1).all(|entry| allows(entry, 0o001));
    allows(file, 0o004) && file.canonicalize().is_ok_and(|path| is_reachable(&path))
}
