//! Reads the kernel's counters of a TCP connection, which show how many packets the network loses.
//!
//! The socket option `TCP_INFO` has these counters, but reading it would need `unsafe`. The netlink
//! interface `sock_diag(7)`, which `ss` uses, returns the same structure and needs no privileges.

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

/// The netlink message type `SOCK_DIAG_BY_FAMILY`, of both the request and its response.
const MESSAGE_TYPE: u16 = 20;

/// The netlink flag `NLM_F_REQUEST`.
const REQUEST_FLAG: u16 = 1;

/// The length of `struct nlmsghdr` and `struct inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 16 + 56;

/// The length of `struct nlmsghdr` and `struct inet_diag_msg`, which precede the attributes.
const RESPONSE_HEADER_BYTES: usize = 16 + 72;

/// The attribute `INET_DIAG_INFO`, which contains `struct tcp_info`.
const TCP_INFO_ATTRIBUTE: u16 = 2;

/// The offsets of fields in `struct tcp_info`. Linux only appends to that structure, and has had
/// all of these fields since version 4.19.
const TOTAL_RETRANS_OFFSET: usize = 100;
const BYTES_ACKED_OFFSET: usize = 120;
const DATA_SEGS_OUT_OFFSET: usize = 156;
const DSACK_DUPS_OFFSET: usize = 216;

/// What one end of a TCP connection has sent since the connection was opened. The counts of packets
/// wrap around.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TcpCounters {
    /// The packets with data, including retransmissions.
    pub sent_packets: u32,
    /// The packets that were sent again, because they seemed to be lost.
    pub retransmitted_packets: u32,
    /// The packets that the peer has received twice, because their retransmission was needless. A
    /// late acknowledgement causes that even on a loopback.
    pub duplicate_packets: u32,
    /// The bytes whose arrival the peer has confirmed.
    pub acknowledged_bytes: u64,
}

impl TcpCounters {
    /// Reads the counters of the connection from `local` to `remote`. Does not block, because the
    /// kernel queues its response while it handles the request.
    ///
    /// # Errors
    /// When the connection has closed, or when the kernel or a sandbox lacks `sock_diag`.
    pub fn read(local: SocketAddr, remote: SocketAddr) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = Some(netlink::SOCK_DIAG);
        let socket = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?;
        rustix::io::write(&socket, &request(local, remote))?;
        let mut buffer = [0; 2048];
        let length = rustix::io::read(&socket, &mut buffer)?;
        let counters = buffer.get(..length).and_then(tcp_info).and_then(Self::from_tcp_info);
        counters.ok_or_else(|| io::Error::other("the kernel has no counters for the connection"))
    }

    /// Returns how much the counters have grown since `earlier`.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            sent_packets: self.sent_packets.wrapping_sub(earlier.sent_packets),
            retransmitted_packets: self
                .retransmitted_packets
                .wrapping_sub(earlier.retransmitted_packets),
            duplicate_packets: self.duplicate_packets.wrapping_sub(earlier.duplicate_packets),
            acknowledged_bytes: self.acknowledged_bytes.wrapping_sub(earlier.acknowledged_bytes),
        }
    }

    fn from_tcp_info(info: &[u8]) -> Option<Self> {
        Some(Self {
            sent_packets: u32::from_ne_bytes(field(info, DATA_SEGS_OUT_OFFSET)?),
            retransmitted_packets: u32::from_ne_bytes(field(info, TOTAL_RETRANS_OFFSET)?),
            duplicate_packets: u32::from_ne_bytes(field(info, DSACK_DUPS_OFFSET)?),
            acknowledged_bytes: u64::from_ne_bytes(field(info, BYTES_ACKED_OFFSET)?),
        })
    }
}

/// Builds the request for the `struct tcp_info` of one connection.
fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    const AF_INET: u8 = 2;
    const AF_INET6: u8 = 10;
    const IPPROTO_TCP: u8 = 6;
    const ALL_STATES: [u8; 4] = [0xff; 4];
    const NO_COOKIE: [u8; 8] = [0xff; 8];

    let (family, interface) = match remote {
        SocketAddr::V4(_) => (AF_INET, 0),
        SocketAddr::V6(remote) => (AF_INET6, remote.scope_id()),
    };
    let sequence_number_and_port_id = [0; 8];
    let wanted_attributes = 1 << (TCP_INFO_ATTRIBUTE - 1);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &MESSAGE_TYPE.to_ne_bytes(),
        &REQUEST_FLAG.to_ne_bytes(),
        &sequence_number_and_port_id,
        &[family, IPPROTO_TCP, wanted_attributes, 0],
        &ALL_STATES,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded_address(local.ip()),
        &padded_address(remote.ip()),
        &interface.to_ne_bytes(),
        &NO_COOKIE,
    ]
    .concat()
}

/// Returns the bytes of `address`. An IPv4 address is followed by zeros.
fn padded_address(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Finds `struct tcp_info` in a `response`. Returns `None` if the response is an error.
fn tcp_info(response: &[u8]) -> Option<&[u8]> {
    if u16::from_ne_bytes(field(response, 4)?) != MESSAGE_TYPE {
        return None;
    }
    // An attribute has its length, its type and its value, and is padded to four bytes.
    let mut attributes = response.get(RESPONSE_HEADER_BYTES..)?;
    loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(field(attributes, 2)?) == TCP_INFO_ATTRIBUTE {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn field<const BYTES: usize>(bytes: &[u8], offset: usize) -> Option<[u8; BYTES]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_counters_are_those_of_the_requested_connection() {
        // Some containers have no IPv6.
        let ipv6 = TcpListener::bind("[::1]:0").ok();
        for listener in [TcpListener::bind("127.0.0.1:0").unwrap()].into_iter().chain(ipv6) {
            let remote = listener.local_addr().unwrap();
            let mut caller = TcpStream::connect(remote).unwrap();
            let (mut accepted, local) = listener.accept().unwrap();
            let before = TcpCounters::read(local, remote).unwrap();
            for _ in 0..3 {
                caller.write_all(b"hello").unwrap();
                accepted.read_exact(&mut [0; 5]).unwrap();
                accepted.write_all(b"!").unwrap();
                caller.read_exact(&mut [0]).unwrap();
            }
            let grown = TcpCounters::read(local, remote).unwrap().since(before);
            assert_eq!(grown.sent_packets - grown.retransmitted_packets, 3);
            assert_eq!(grown.acknowledged_bytes, 15);
            assert!(TcpCounters::read(local, local).is_err(), "no such connection exists");
        }
    }
}
