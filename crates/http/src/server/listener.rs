//! A port or a Unix socket at which connections arrive.

use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;
use std::{fs, io};

use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::time::{sleep, timeout};

/// A socket that accepts connections.
#[derive(Debug)]
pub enum Listener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A Unix socket.
    Unix(UnixListener),
}

impl Listener {
    /// Listens on a Unix socket at `path`. A stale socket that an exited process has left there is
    /// replaced, but no other file.
    ///
    /// # Errors
    /// When the path is taken, or the socket cannot be created there.
    pub fn unix(path: &str) -> io::Result<Self> {
        if fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket())
            && UnixStream::connect(path)
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        {
            fs::remove_file(path)?;
        }
        UnixListener::bind(path).map(Self::Unix)
    }

    /// Returns a second listener for the same socket, which stays open while either listener
    /// exists.
    ///
    /// # Errors
    /// When the process has no file descriptor left.
    pub fn try_clone(&self) -> io::Result<Self> {
        match self {
            Self::Tcp(listener) => {
                TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into()).map(Self::Tcp)
            }
            Self::Unix(listener) => {
                UnixListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
                    .map(Self::Unix)
            }
        }
    }

    /// Returns the TCP port, or 0 for a Unix socket.
    #[must_use]
    pub fn port(&self) -> u16 {
        let Self::Tcp(listener) = self else { return 0 };
        listener.local_addr().map_or(0, |address| address.port())
    }

    /// Accepts a connection. A Unix connection is wrapped in a `TcpStream` too, because both kinds
    /// are read and written alike. Such a stream has no address, and rejects TCP options.
    pub(super) async fn accept(&self) -> io::Result<TcpStream> {
        match self {
            Self::Tcp(listener) => Ok(listener.accept().await?.0),
            Self::Unix(listener) => {
                TcpStream::from_std(OwnedFd::from(listener.accept().await?.0.into_std()?).into())
            }
        }
    }
}

/// Completes when a Unix `socket` has not been writable for `limit`, because the caller has stopped
/// reading. For TCP, the kernel provides this timeout.
pub(super) async fn until_writes_stall(socket: OwnedFd, limit: Duration) {
    let mut socket = Ok(UnixStream::from(socket));
    // Register the socket anew in each round, so that tokio reports its current readiness and not a
    // cached one.
    while let Ok(polled) = socket.and_then(tokio::net::UnixStream::from_std)
        && timeout(limit, polled.writable()).await.is_ok()
    {
        socket = polled.into_std();
        sleep(limit / 4).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[tokio::test]
    async fn only_a_full_socket_is_stalled() {
        let (mut own, _caller) = UnixStream::pair().unwrap();
        let limit = Duration::from_millis(100);
        own.set_nonblocking(true).unwrap();
        let mut watched = Box::pin(until_writes_stall(own.try_clone().unwrap().into(), limit));
        assert!(timeout(3 * limit, &mut watched).await.is_err());
        while own.write(&[0; 4096]).is_ok() {}
        timeout(100 * limit, watched).await.unwrap();
    }
}
