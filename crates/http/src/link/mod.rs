//! Links between nodes. A link is a long-lived, one-way channel of frames from one node to another,
//! so two nodes that exchange messages have one link in each direction.
//!
//! ```text
//!  dialler (Links)                                     listener (InboundLinks)
//!     GET /peer, Upgrade: paxosd/1, identity  ────────►  checks cluster, version, id
//!     ◄──────────────────────  101, identity (or a problem that says why not)
//!     frame, frame, frame, …                  ────────►  delivers frames in batches
//! ```
//!
//! After the upgrade, the dialler only writes and the listener only reads. So when one side exits,
//! the other immediately sees the end of its stream. A frame is a length (32 bits, little endian)
//! followed by that many opaque bytes. A link never resends a frame: frames can be lost when a link
//! breaks, and the protocol above must recover.
//!
//! The above describes a link with its own connection, which older releases need. Between current
//! releases, all links from one process to one address share a connection, called a trunk: see
//! `trunk`.
//!
//! If two processes use the same node id, [`DuplicateDetector`] decides which of them gets the
//! link.

mod connection;
mod duplicates;
mod inbound;
mod outbound;
mod socket;
mod tcp_counters;
mod trunk;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

pub use duplicates::{CalledFrom, Claimant, DuplicateDetector, DuplicateProcess, Unwelcome};
use hyper::Request;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::rt::{Read, Write};
use hyper::upgrade::Upgraded;
pub use inbound::{BadFrame, Deliver, InboundConfig, InboundLinks};
pub use outbound::{Links, LinksConfig, SendError};
use paxosd_core::gossip::Admitted;
use paxosd_core::paxos::machines::LocalMemberTable;
use paxosd_core::types::{FormatVersion, Incarnation, NodeId, Role};
use socket2::{SockRef, TcpKeepalive};
pub use tcp_counters::TcpCounters;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::bytes::Bytes;
use tokio_util::codec::LengthDelimitedCodec;
pub use trunk::{OutboundConnection, Trunks, damaged_records};

use super::address::Address;
use super::identity::CLUSTER_NAME_HEADER;
use super::problem::Problem;
use super::shared_ports::SharedPorts;
use super::stream::Stream;
use crate::access::Proofs;
use crate::{Guard, Needs};

// Aliases that keep the names of earlier releases working after a rename.

/// The path of the upgrade request that opens a link.
pub const PATH: &str = "/peer";

/// The value of the `Upgrade` header for a link.
const UPGRADE_PROTOCOL: HeaderValue = HeaderValue::from_static("paxosd/1");

/// The header with the sender's node id.
const NODE_HEADER: HeaderName = HeaderName::from_static("paxos-node");
/// The header with the sender's role.
const ROLE_HEADER: HeaderName = HeaderName::from_static("paxos-role");
/// The header with the sender's incarnation, a random number that changes with each start.
const INCARNATION_HEADER: HeaderName = HeaderName::from_static("paxos-incarnation");
/// The header with the version of the message encoding.
const VERSION_HEADER: HeaderName = HeaderName::from_static("paxos-version");
/// The header with the highest format version that the sender's binary can read.
const FORMAT_HEADER: HeaderName = HeaderName::from_static("paxos-format");

/// The header with the id of the node that the dialler wants to reach. Older releases do not send
/// it.
const CALLED_NODE_HEADER: HeaderName = HeaderName::from_static("paxos-called");

/// The header with the unique number of the machine (host) on which the calling node runs. Older
/// releases do not send it.
const MACHINE_HEADER: HeaderName = HeaderName::from_static("paxos-machine");

/// How long a peer may be unresponsive. The connection is closed if, for this long, the peer does
/// not acknowledge data, does not read pending data, or does not reply to keep-alive probes. If
/// only the peer's process dies, its kernel closes the connection immediately.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of a frame's length field, in bytes.
const FRAME_LENGTH_FIELD_BYTES: usize = 4;

/// The identity that each node sends in the handshake of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The node's id.
    pub node: NodeId,
    /// The node's role.
    pub role: Role,
    /// A number that changes with each start of the node.
    pub incarnation: Incarnation,
    /// The version of the message encoding. A link opens only between nodes with equal versions.
    pub version: u32,
    /// The highest format version that the node's binary can read. The first release does not send
    /// it.
    pub format: FormatVersion,
}

/// Looks up the names of nodes, for log messages.
#[derive(Clone)]
pub struct NodeNames(Arc<dyn Fn(NodeId) -> String + Send + Sync>);

impl NodeNames {
    /// Wraps the function `look_up`, which returns the name of a node.
    pub fn new(look_up: impl Fn(NodeId) -> String + Send + Sync + 'static) -> Self {
        Self(Arc::new(look_up))
    }

    fn of(&self, node: NodeId) -> String {
        (self.0)(node)
    }
}

impl fmt::Debug for NodeNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeNames")
    }
}

/// The membership information that links need: the nodes that the configuration lists, the names
/// that their certificates must have, the ports that they share, and the nodes that may take part
/// in the cluster.
#[derive(Clone)]
pub struct Listed {
    /// Returns the nodes that the configuration lists, each with the name that its certificate must
    /// have.
    look_up_listed_nodes: Arc<dyn Fn() -> BTreeMap<NodeId, String> + Send + Sync>,
    /// Finds the port and path at which to dial a node that shares a port with other nodes.
    shared_ports: SharedPorts,
    /// The nodes that may currently take part in the cluster.
    admitted: watch::Receiver<Admitted>,
    /// Two things for refusing calls from removed machines: this node's machine number, which it
    /// sends as a header, and its copy of the table of member machines, against which it checks the
    /// numbers of callers.
    machine_number_and_table: Option<(HeaderValue, watch::Receiver<Option<LocalMemberTable>>)>,
    /// The trunks of this process: connections that several links share. If this is `None`, each
    /// link has its own connection.
    trunks: Option<Arc<Trunks>>,
    /// Yields the node's current `Guard`, which authenticates and authorizes requests; it is
    /// replaced when the access settings change. A peer can open a link inside an existing shared
    /// connection, without a new HTTP request. The HTTP server never sees such a link, so the link
    /// code must check it with this guard. `None` refuses all such links.
    guard_receiver: Option<watch::Receiver<Arc<Guard>>>,
    /// The verified address proofs of this process. If this is `None`, links need no proof, and
    /// every node is trusted.
    proofs: Option<Arc<Proofs>>,
    /// For each node that has opened a link to this node, the request with which it has last done
    /// so. `None` once that link has failed a check of its credentials or its proof.
    handshakes: watch::Sender<BTreeMap<NodeId, Option<Arc<Request<()>>>>>,
}

impl Listed {
    /// Creates the membership information from `look_up`, which returns the nodes in the
    /// configuration with their names.
    pub fn new(look_up: impl Fn() -> BTreeMap<NodeId, String> + Send + Sync + 'static) -> Self {
        let (_, admitted) = watch::channel(Admitted::default());
        Self {
            look_up_listed_nodes: Arc::new(look_up),
            shared_ports: SharedPorts::default(),
            admitted,
            machine_number_and_table: None,
            trunks: None,
            guard_receiver: None,
            proofs: None,
            handshakes: watch::Sender::default(),
        }
    }

    /// Makes links without credentials depend on the address `proofs` that have been verified.
    #[must_use]
    pub fn verifying(self, proofs: Arc<Proofs>) -> Self {
        Self { proofs: Some(proofs), ..self }
    }

    /// Returns whether `node` may be sent messages. Where an address is enough to be a node, a
    /// listed node may, until one of its links fails a check. Any other node must first open a
    /// link, and so show its credentials.
    fn is_trusted(&self, node: NodeId) -> bool {
        let needs_key = self.guard_receiver.as_ref().is_some_and(|it| it.borrow().needs_node_key());
        let handshake = self.handshakes.borrow().get(&node).cloned();
        self.proofs.is_none()
            || match handshake {
                Some(Some(handshake)) => !needs_key || self.authenticates(&handshake),
                Some(None) => false,
                None => !needs_key && self.nodes().contains_key(&node),
            }
    }

    fn set_handshake(&self, node: NodeId, handshake: Option<Arc<Request<()>>>) {
        self.handshakes.send_modify(|all| drop(all.insert(node, handshake)));
    }

    /// Completes when [`Self::is_trusted`] returns `wanted` for `node`.
    async fn until_trust_is(&self, node: NodeId, wanted: bool) {
        let mut handshakes = self.handshakes.subscribe();
        let mut guards = self.guard_receiver.clone();
        while self.is_trusted(node) != wanted {
            let guard_change = async { guards.as_mut()?.changed().await.ok() };
            tokio::select! {
                // Waiting cannot fail, because `self` has the sender.
                _ = handshakes.changed() => {}
                Some(()) = guard_change => {}
            }
        }
    }

    /// Returns whether `handshake` has a node's credentials, or an address proof that is verified.
    fn authenticates(&self, handshake: &Request<()>) -> bool {
        let guard = self.guard_receiver.as_ref().map(|receiver| receiver.borrow().clone());
        let admission = guard.and_then(|guard| guard.authorize(Needs::Node, handshake).ok());
        let is_proven = || self.proofs.as_ref().is_none_or(|it| it.accepts(handshake.headers()));
        admission.is_some_and(|admission| !admission.needs_address_proof || is_proven())
    }

    /// Completes when the link that was opened with `handshake` would no longer be accepted.
    async fn until_unauthenticated(&self, handshake: &Request<()>) {
        if let Some((mut guards, proofs)) = self.guard_receiver.clone().zip(self.proofs.as_ref()) {
            let mut verified = proofs.verified();
            loop {
                if !self.authenticates(handshake) {
                    return;
                }
                tokio::select! {
                    Ok(()) = guards.changed() => {}
                    Ok(()) = verified.changed() => {}
                    else => break,
                }
            }
        }
        std::future::pending::<()>().await;
    }

    /// Restricts links and calls to the `admitted` nodes.
    #[must_use]
    pub fn admitting(self, admitted: watch::Receiver<Admitted>) -> Self {
        Self { admitted, ..self }
    }

    /// Makes links to the same address share one connection from `trunks`, if the peer supports
    /// that. A link that opens inside a shared connection bypasses the HTTP server's access check,
    /// so it is checked with the current `Guard` from `guard_receiver` instead.
    #[must_use]
    pub fn sharing(self, trunks: Arc<Trunks>, guard_receiver: watch::Receiver<Arc<Guard>>) -> Self {
        Self { trunks: Some(trunks), guard_receiver: Some(guard_receiver), ..self }
    }

    /// Sets the `number` of this node's machine, which is sent with each call. Callers send their
    /// machine's number too, and are refused if `member_table` shows that their machine was
    /// removed.
    #[must_use]
    pub fn on_machine(
        self,
        number: Option<u64>,
        member_table: watch::Receiver<Option<LocalMemberTable>>,
    ) -> Self {
        Self {
            machine_number_and_table: number.map(|number| (number.into(), member_table)),
            ..self
        }
    }

    fn write_machine_header(&self, headers: &mut HeaderMap) {
        if let Some((number, _)) = &self.machine_number_and_table {
            headers.insert(MACHINE_HEADER, number.clone());
        }
    }

    /// Returns the error for a call from `node` if that node may not take part in the cluster, or
    /// if its machine was removed and another machine now has its node id.
    fn refusal_if_not_admitted(&self, node: NodeId, headers: &HeaderMap) -> Option<Problem> {
        let refuses = |member_table: &LocalMemberTable| {
            !member_table.accepts(node, parse_header(headers, MACHINE_HEADER, str::parse).ok())
        };
        let is_removed = self
            .machine_number_and_table
            .as_ref()
            .is_some_and(|(_, members)| members.borrow().as_ref().is_some_and(refuses));
        (is_removed || !self.admitted.borrow().contains(node)).then(|| {
            // Use 503, because a client node forwards this error, and its callers should try
            // another node.
            Problem::unavailable("This machine is not listed", Duration::from_secs(1))
                .detail(
                    "the configuration of the called node does not list the calling machine; give \
                     it the new file, or stop paxosd on a machine that was removed",
                )
                .hint("call another machine")
        })
    }

    /// Completes when `node` is no longer admitted to the cluster.
    async fn until_not_admitted(&self, node: NodeId) {
        if self.admitted.clone().wait_for(|admitted| !admitted.contains(node)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Makes links dial through `shared_ports`. That is needed for nodes that share one port with
    /// the other nodes of their machine.
    #[must_use]
    pub fn through(self, shared_ports: SharedPorts) -> Self {
        Self { shared_ports, ..self }
    }

    /// Returns the nodes that the configuration currently lists, with their names.
    fn nodes(&self) -> BTreeMap<NodeId, String> {
        (self.look_up_listed_nodes)()
    }

    /// Returns the address and the path at which the node with `address` accepts links.
    fn locate(&self, address: &Address) -> (Address, String) {
        self.shared_ports.locate(address, PATH)
    }
}

impl fmt::Debug for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listed")
    }
}

/// Identifies an inbound link. No two inbound links of a node have the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// A change in the state of a link. Events are never dropped: a link waits until its event has been
/// queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkEvent {
    /// The link to the given peer is up, and accepts frames from now on.
    OutboundUp(NodeId),
    /// The link to the given peer is down, and refuses frames from now on. Frames that it accepted
    /// earlier may be lost.
    OutboundDown(NodeId),
    /// A link from a peer is up.
    InboundUp {
        /// The peer that has opened the link.
        node: NodeId,
        /// The role that the node has declared.
        role: Role,
        /// The node's incarnation, which changes with each start.
        incarnation: Incarnation,
        /// The id of the link, which its `InboundDown` event repeats.
        link: LinkId,
    },
    /// A link from a peer is down, and no more frames arrive over it. This event precedes the
    /// `InboundUp` of a newer link from the same peer.
    InboundDown {
        /// The peer that had opened the link.
        node: NodeId,
        /// The id of the link, as in its `InboundUp` event.
        link: LinkId,
    },
}

/// Why a peer's identity cannot be read from its headers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum IdentityError {
    #[error("the header {0} is missing")]
    Missing(HeaderName),
    #[error("the header {name} is `{text}`: {why}")]
    Bad { name: HeaderName, text: String, why: String },
}

impl Identity {
    /// Writes the identity into `headers`.
    ///
    /// # Errors
    /// When the cluster's name has characters that a header cannot contain.
    fn write(&self, headers: &mut HeaderMap) -> Result<(), hyper::http::Error> {
        headers.insert(CLUSTER_NAME_HEADER, HeaderValue::from_str(&self.cluster)?);
        headers.insert(NODE_HEADER, HeaderValue::from(u16::from(self.node.get())));
        headers.insert(ROLE_HEADER, HeaderValue::from_static(self.role.as_str()));
        headers.insert(INCARNATION_HEADER, HeaderValue::from(self.incarnation.0));
        headers.insert(VERSION_HEADER, HeaderValue::from(self.version));
        headers.insert(FORMAT_HEADER, HeaderValue::from(self.format.get()));
        Ok(())
    }

    /// Reads an identity from `headers`.
    fn read(headers: &HeaderMap) -> Result<Self, IdentityError> {
        Ok(Self {
            cluster: parse_header(headers, CLUSTER_NAME_HEADER, |text| {
                Ok::<_, String>(text.to_owned())
            })?,
            node: parse_header(headers, NODE_HEADER, |text| {
                let number = text.parse::<u64>().map_err(|error| error.to_string())?;
                NodeId::new(number).map_err(|error| error.to_string())
            })?,
            role: parse_header(headers, ROLE_HEADER, str::parse)?,
            incarnation: Incarnation(parse_header(headers, INCARNATION_HEADER, str::parse)?),
            version: parse_header(headers, VERSION_HEADER, str::parse)?,
            format: match headers.get(&FORMAT_HEADER) {
                Some(_) => FormatVersion::new(parse_header(headers, FORMAT_HEADER, str::parse)?),
                None => FormatVersion::FIRST,
            },
        })
    }
}

/// Returns the node id that the headers of a link request claim. The id is not verified.
#[must_use]
pub fn caller(headers: &HeaderMap) -> Option<NodeId> {
    Identity::read(headers).ok().map(|identity| identity.node)
}

/// Parses the value of the header `name` with `parse`.
fn parse_header<T, E: ToString>(
    headers: &HeaderMap,
    name: HeaderName,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, IdentityError> {
    let Some(value) = headers.get(&name) else { return Err(IdentityError::Missing(name)) };
    let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
    parse(&text).map_err(|why| IdentityError::Bad { name, text, why: why.to_string() })
}

/// Returns the codec for length-prefixed frames of at most `frame_bytes_max` bytes.
pub(super) fn codec(frame_bytes_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .little_endian()
        .length_field_type::<u32>()
        .max_frame_length(frame_bytes_max)
        .new_codec()
}

/// Takes the underlying stream out of an upgraded connection. Also returns the bytes that hyper had
/// already read from it.
pub(super) fn into_raw_stream<T: Read + Write + Unpin + 'static>(
    upgraded: Upgraded,
    into_stream: fn(T) -> Stream,
) -> io::Result<(Stream, Bytes)> {
    let parts = upgraded
        .downcast::<T>()
        .map_err(|_| io::Error::other("the connection is of another kind"))?;
    Ok((into_stream(parts.io), parts.read_buf))
}

/// Enables TCP keep-alive and a user timeout, so that the kernel closes the connection when the
/// other machine stops responding.
fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(2))
        .with_interval(Duration::from_secs(1))
        .with_retries(3);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(UNRESPONSIVE_TIMEOUT))
}

#[cfg(test)]
mod tests;
