//! The address of a node: a host, exactly as it was written, and a port.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

/// A host name or IP address, and a port. The name is resolved at each use, because the node may
/// have moved.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// A name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// The error for a string that is not a valid `host:port` address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an address; write host:port, 10.0.0.1:3001 or [::1]:3001")]
pub struct ParseAddressError(pub String);

impl Address {
    /// Creates the address `host`:`port`.
    #[must_use]
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// Resolves the host, and returns all its current socket addresses (at least one).
    ///
    /// # Errors
    /// When the name does not resolve.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let found: Vec<_> =
            tokio::net::lookup_host((self.host.as_str(), self.port)).await?.collect();
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
        }
        Ok(found)
    }

    /// Resolves the host, and connects to the first socket address that accepts the connection.
    ///
    /// Each socket address but the last gets an equal share of `time_limit`. The lookup and the
    /// last attempt have no timeout, so wrap this call in one if you need a hard limit.
    ///
    /// # Errors
    /// When the name does not resolve, or no address accepts.
    pub async fn connect(&self, time_limit: Duration) -> io::Result<TcpStream> {
        connect_to_first_reachable(&self.resolve().await?, time_limit).await
    }
}

/// Tries `addresses` in order, and returns the first connection that opens.
///
/// Each address but the last gets only a share of `time_limit`. An address may never respond, as
/// happens when a router drops IPv6, and there must be time left for the next address.
pub(crate) async fn connect_to_first_reachable(
    addresses: &[SocketAddr],
    time_limit: Duration,
) -> io::Result<TcpStream> {
    let Some((last, others)) = addresses.split_last() else {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    };
    let time_per_address = time_limit / u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    for address in others {
        if let Ok(Ok(stream)) = timeout(time_per_address, TcpStream::connect(address)).await {
            return Ok(stream);
        }
    }
    TcpStream::connect(last).await
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::new(address.ip().to_string(), address.port())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Address {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        let error = || ParseAddressError(text.to_owned());
        let (host, port) = text.rsplit_once(':').ok_or_else(error)?;
        let port = port.parse().map_err(|_| error())?;
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if bracketed.is_none() && host.contains(':') {
            return Err(error());
        }
        let host = bracketed.unwrap_or(host);
        if host.is_empty() || host.contains(['[', ']']) {
            return Err(error());
        }
        Ok(Self::new(host, port))
    }
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Socket, Type};

    use super::*;

    #[tokio::test]
    async fn an_address_that_is_silent_leaves_time_for_the_next() {
        // A listener with a full backlog drops new connections.
        let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        silent.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        silent.listen(0).unwrap();
        let silent_address = silent.local_addr().unwrap().as_socket().unwrap();
        let _waiting = std::net::TcpStream::connect(silent_address).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let after = Duration::from_secs(1);
        let dialled =
            timeout(after, connect_to_first_reachable(&[silent_address, address], after)).await;
        assert_eq!(dialled.unwrap().unwrap().peer_addr().unwrap(), address);
    }

    #[test]
    fn an_address_reads_back_as_it_is_written() {
        for text in ["acceptor1:4001", "127.0.0.1:80", "[::1]:3001"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        assert_eq!("[::1]:3001".parse(), Ok(Address::new("::1", 3001)));
    }

    #[test]
    fn a_text_without_host_or_port_is_not_an_address() {
        for text in [
            "acceptor1",
            ":4001",
            "acceptor1:x",
            "::1:3001",
            "a:70000",
            "[]:3001",
            "[[::1]]:3001",
            "[::1:3001",
        ] {
            assert_eq!(text.parse::<Address>(), Err(ParseAddressError(text.to_owned())));
        }
    }
}
