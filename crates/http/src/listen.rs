//! Opens the ports that a node listens on. If a port cannot be opened, the error says what to do.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tracing::debug;

use super::address::Address;

/// The number of connections that the kernel queues until the node accepts them.
const ACCEPT_BACKLOG: i32 = 1024;

/// How long a connection may be idle before the kernel sends a TCP keep-alive probe, and the time
/// between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// Why a node cannot listen on a port.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The host name does not resolve.
    #[error("cannot listen on {address}: the name does not resolve: {source}")]
    Resolve {
        /// The configured address.
        address: Address,
        /// The resolver's error.
        source: io::Error,
    },
    /// Another process uses the port.
    #[error(
        "cannot listen on {address}: the port is taken by another process; stop that process \
         (`ss -ltnp 'sport = :{}'` names it) or choose another port",
        address.port
    )]
    Taken {
        /// The configured address.
        address: Address,
    },
    /// The address belongs to another machine.
    #[error(
        "cannot listen on {address}: this machine does not have that address; 0.0.0.0 or [::] \
         listens on all that it has"
    )]
    NotThisMachine {
        /// The configured address.
        address: Address,
    },
    /// Opening the port failed for another reason.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The configured address.
        address: Address,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Listens on `port` on all addresses of this machine: IPv4 and IPv6, or only IPv4 if there is no
/// IPv6. Must run inside a tokio runtime.
///
/// # Errors
/// When the port cannot be opened.
pub async fn bind_all(port: u16) -> Result<TcpListener, BindError> {
    bind_with_fallback(&Address::new("::", port), &Address::new("0.0.0.0", port)).await
}

/// Listens on `preferred`, or on `fallback` if this machine does not have the preferred address.
async fn bind_with_fallback(
    preferred: &Address,
    fallback: &Address,
) -> Result<TcpListener, BindError> {
    match bind(preferred).await {
        Err(BindError::NotThisMachine { .. }) => bind(fallback).await,
        bound => bound,
    }
}

/// Resolves the host, and listens on the first of its addresses that this machine has. Port 0 picks
/// a free port. Must run inside a tokio runtime.
///
/// # Errors
/// When the name does not resolve, or the port cannot be opened.
pub async fn bind(address: &Address) -> Result<TcpListener, BindError> {
    let found = address
        .resolve()
        .await
        .map_err(|source| BindError::Resolve { address: address.clone(), source })?;
    let mut last_error = BindError::NotThisMachine { address: address.clone() };
    for socket_address in found {
        last_error = match open_listener(socket_address) {
            Ok(listener) => return Ok(listener),
            Err(error) if is_address_unavailable(&error) => continue,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                return Err(BindError::Taken { address: address.clone() });
            }
            Err(source) => BindError::Listen { address: address.clone(), source },
        };
    }
    Err(last_error)
}

/// Returns whether `error` means that this machine does not have the address, or does not support
/// its address family at all.
fn is_address_unavailable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT)
}

fn open_listener(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // A restarted node gets its port back even while old connections are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(ACCEPT_BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Sets the socket options of an accepted connection. A failure is only logged.
pub(super) fn set_socket_options(stream: &TcpStream, stall_timeout: Duration) {
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%error, "cannot set TCP_NODELAY");
    }
    // The kernel closes the connection when the caller has not read for this long. That also stops
    // the response, whichever task is writing it.
    if let Err(error) = SockRef::from(stream).set_tcp_user_timeout(Some(stall_timeout)) {
        debug!(%error, "cannot set TCP_USER_TIMEOUT");
    }
    // A streamed response may be silent for hours. Keep-alive probes detect a caller that has
    // disappeared meanwhile.
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    if let Err(error) = SockRef::from(stream).set_tcp_keepalive(&keepalive) {
        debug!(%error, "cannot set SO_KEEPALIVE");
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn the_error_for_a_port_in_use_says_what_to_do() {
        let first = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        let port = first.local_addr().unwrap().port();
        let error = bind(&Address::new("127.0.0.1", port)).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "cannot listen on 127.0.0.1:{port}: the port is taken by another process; stop \
                 that process (`ss -ltnp 'sport = :{port}'` names it) or choose another port"
            )
        );
    }

    #[tokio::test]
    async fn every_address_is_listened_on_also_where_there_is_no_ipv6() {
        let both = bind_all(0).await.unwrap();
        let port = both.local_addr().unwrap().port();
        for host in ["127.0.0.1", "::1"] {
            match TcpStream::connect((host, port)).await {
                // Not every machine has IPv6.
                Err(error) if is_address_unavailable(&error) && host == "::1" => {}
                connected => drop(connected.unwrap()),
            }
        }
        // A machine without IPv6 reports this error, which must also lead to the fallback.
        assert!(is_address_unavailable(&io::Error::from(Errno::AFNOSUPPORT)));
        let nowhere = Address::new("2001:db8::1", 0);
        let bound = bind_with_fallback(&nowhere, &Address::new("0.0.0.0", 0)).await.unwrap();
        assert!(bound.local_addr().unwrap().is_ipv4());
    }

    #[tokio::test]
    async fn names_and_both_kinds_of_addresses_can_be_listened_on() {
        for host in ["localhost", "127.0.0.1", "0.0.0.0"] {
            bind(&Address::new(host, 0)).await.unwrap();
        }
        let error = bind(&Address::new("192.0.2.1", 0)).await.unwrap_err();
        assert_matches!(error, BindError::NotThisMachine { .. });
        let error = bind(&Address::new("no such name", 0)).await.unwrap_err();
        assert_matches!(error, BindError::Resolve { .. });
    }
}
