//! Lets the health check of a container find the member that `paxosd etcd` runs in that container.
//!
//! The image runs `paxosd health` without arguments, and sets `PAXOSD_CONFIG`. A member with etcd's
//! flags does not use that file, and the health check does not know the flags. The member cannot
//! write its address to a fixed path, because only its data directory may be writable. So it sends
//! the address to each process that connects to an abstract Unix socket.

use std::io::{self, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::time::Duration;
use std::{fs, thread};

use paxosd_config::{Env, variable};
use paxosd_core::types::xxh3::xxh3_64;
use paxosd_http::Address;
use rustix::process::geteuid;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::endpoint::Endpoint;

/// How long the health check waits for the address, and the pause after a failure to accept.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a thread that sends `address` to health checks until the process exits. Does nothing
/// unless `PAXOSD_CONFIG` is set.
pub(crate) fn publish(address: &Address, env: &Env) -> io::Result<()> {
    let Some(name) = socket_name(env) else { return Ok(()) };
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    let text = address.to_string();
    let serve = move || {
        for stream in listener.incoming() {
            match stream {
                // The text fits into the socket's buffer, so the write does not block. If it fails,
                // the health check reports its own error.
                Ok(mut stream) => drop(stream.write_all(text.as_bytes())),
                // Probably the process has run out of file descriptors.
                Err(_) => thread::sleep(SOCKET_TIMEOUT),
            }
        }
    };
    thread::Builder::new().name("health-address".to_owned()).spawn(serve).map(drop)
}

/// Returns the endpoint of the member that runs in this container, or `None` if there is none.
pub(crate) async fn find(env: &Env) -> Option<Endpoint> {
    let mut stream = UnixStream::connect(format!("\0{}", socket_name(env)?)).await.ok()?;
    // Any local user could create a socket with this name, so check which user is listening.
    let user = stream.peer_cred().ok()?.uid();
    if user != 0 && user != geteuid().as_raw() {
        return None;
    }
    let mut address = String::new();
    timeout(SOCKET_TIMEOUT, stream.read_to_string(&mut address)).await.ok()?.ok()?;
    address.parse().ok()
}

/// Returns the name of the socket, or `None` if `PAXOSD_CONFIG` is not set.
///
/// Containers that share a network namespace also share abstract sockets. So the name includes the
/// mount namespace, which is different for each container.
fn socket_name(env: &Env) -> Option<String> {
    let file = xxh3_64(variable(env, "PAXOSD_CONFIG")?.as_bytes());
    let container = fs::metadata("/proc/self/ns/mnt").map_or(0, |namespace| namespace.ino());
    Some(format!("paxosd/etcd/{container:x}/{file:x}"))
}
