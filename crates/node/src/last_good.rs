//! Tells the commands beside a node which configuration it runs with.
//!
//! A node keeps its last good file when the new one has a mistake, and so must its health check.
//! A pod may have no writable directory, and without the file no command knows a port. So each node
//! listens at an abstract Unix socket, whose name follows from the place of the file.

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

/// How long either side waits for the other.
const TIMEOUT: Duration = Duration::from_secs(1);

/// On an installed machine, this belongs to the user of the nodes.
const INSTALLED_DATA: &str = "/var/lib/paxosd";

/// The configuration of a running node.
#[derive(Debug, Serialize, Deserialize)]
pub struct LastGood {
    /// The text of the last file that the node has accepted.
    pub text: String,
    /// Why it refuses the present file, if it does.
    pub refusal: Option<String>,
    /// The node's name, API port and monitor port. It keeps the ports until it restarts.
    pub ports: Option<(String, u16, u16)>,
}

/// Answers the commands that use `file`, for as long as it is polled.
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
            // The process has run out of descriptors.
            sleep(TIMEOUT).await;
            continue;
        };
        if stream.peer_cred().is_ok_and(|peer| is_trusted(peer.uid(), file) || is_public(file)) {
            let (text, refusal) = (config.borrow().text().to_owned(), refusal.borrow().clone());
            let ports = Some((me.name.clone(), me.api_port, me.monitor_port));
            let json = serde_json::to_vec(&LastGood { text, refusal, ports })?;
            // The command reports a failure itself.
            drop(timeout(TIMEOUT, stream.write_all(&json)).await);
        }
    }
}

/// Asks the nodes on this machine that follow `file`.
#[must_use]
pub fn ask(file: &Path) -> Vec<LastGood> {
    let Ok(prefix) = socket_prefix(file) else { return Vec::new() };
    let began = Instant::now();
    (1..=NodeId::MAX)
        .take_while(|_| began.elapsed() < 2 * TIMEOUT)
        .filter_map(|id| ask_at(&format!("{prefix}{id}"), file).ok())
        .collect()
}

fn ask_at(name: &str, file: &Path) -> io::Result<LastGood> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.connect(&SockAddr::unix(name)?)?;
    // Any user can open such a socket, and a command sends its token where the answer says.
    if !is_trusted(socket_peercred(&socket)?.uid.as_raw(), file) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(serde_json::from_str(&io::read_to_string(socket)?)?)
}

/// Names the directory by its inode: containers that share a network have other files at one path.
fn socket_prefix(file: &Path) -> io::Result<String> {
    let directory = file.with_file_name(".").metadata()?;
    let name = xxh3_64(file.file_name().unwrap_or_default().as_encoded_bytes());
    Ok(format!("\0paxosd/{:x}/{:x}/{name:x}/", directory.dev(), directory.ino()))
}

fn is_trusted(user: u32, file: &Path) -> bool {
    let owns = |path: &Path| path.metadata().is_ok_and(|it| it.uid() == user);
    user == 0 || user == geteuid().as_raw() || owns(file) || owns(Path::new(INSTALLED_DATA))
}

/// Whether all users can read `file`.
fn is_public(file: &Path) -> bool {
    let allows = |path: &Path, bit| path.metadata().is_ok_and(|it| it.mode() & bit != 0);
    let is_reachable = |path: &Path| path.ancestors().skip(1).all(|it| allows(it, 0o001));
    allows(file, 0o004) && file.canonicalize().is_ok_and(|path| is_reachable(&path))
}
