//! Lists the TCP connections of the trunks that this process has dialled, so that their packet loss
//! can be measured.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use paxosd_core::types::NodeId;

use super::{SharedDialState, Trunks};
use crate::address::Address;

/// The two ends of the connection over which this process sends its messages to another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutboundConnection {
    /// One of the nodes of the other process.
    pub node: NodeId,
    /// The socket address of this process.
    pub local: SocketAddr,
    /// The socket address of the other process, or of a proxy before it.
    pub remote: SocketAddr,
}

impl Trunks {
    /// Returns the open connection to each address. An address that is being dialled is omitted.
    pub fn outbound_connections(&self) -> BTreeMap<Address, OutboundConnection> {
        let connection_of = |state: &SharedDialState| {
            let trunk = state.try_lock().ok()?.trunk.upgrade()?;
            let tcp = trunk.socket.tcp();
            Some(OutboundConnection {
                node: trunk.peer.node,
                local: tcp.local_addr().ok()?,
                remote: tcp.peer_addr().ok()?,
            })
        };
        let states = self.dial_states.lock();
        states
            .iter()
            .filter_map(|(address, state)| Some((address.clone(), connection_of(state)?)))
            .collect()
    }
}
