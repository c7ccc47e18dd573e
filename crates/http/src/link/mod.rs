//! Links between nodes: one long-lived connection in each direction, which carries frames.
//!
//! ```text
//!  dialler (Links)                                     listener (InboundLinks)
//!     GET /peer, Upgrade: paxosd/1, who I am  ────────►  checks cluster, version, id
//!     ◄──────────────────────  101, who I am (or a problem that says why not)
//!     frame, frame, frame, …                  ────────►  delivers all that arrived at once
//! ```
//!
//! The dialler only writes and the listener only reads. So when one side ends, the other sees the
//! end of its stream at once. A frame is a length (32 bits, little endian) and that many bytes of
//! any content.
//!
//! Between current programs, the links of two processes share such a connection: see `trunk`.
//!
//! If two processes use one id, [`Twins`] decides which of them gets the link.

mod connection;
mod inbound;
mod outbound;
mod socket;
mod trunk;
mod twins;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::rt::{Read, Write};
use hyper::upgrade::Upgraded;
pub use inbound::{BadFrame, Deliver, InboundConfig, InboundLinks};
pub use outbound::{Links, LinksConfig, SendError};
use paxosd_core::gossip::Admitted;
use paxosd_core::paxos::machines::Roster;
use paxosd_core::types::{FormatVersion, Incarnation, NodeId, Role};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::bytes::Bytes;
use tokio_util::codec::LengthDelimitedCodec;
#[doc(hidden)]
pub use trunk::{Trunks, damaged_records};
pub use twins::{CalledFrom, Claimant, Twin, Twins, Unwelcome};

use super::address::Address;
use super::identity::CLUSTER;
use super::problem::Problem;
use super::shared_ports::SharedPorts;
use super::stream::Stream;
use crate::Guard;

/// The path that opens a link.
pub const PATH: &str = "/peer";

/// The protocol of links, in the header `Upgrade`.
const PROTOCOL: HeaderValue = HeaderValue::from_static("paxosd/1");

const NODE: HeaderName = HeaderName::from_static("paxos-node");
const ROLE: HeaderName = HeaderName::from_static("paxos-role");
const INCARNATION: HeaderName = HeaderName::from_static("paxos-incarnation");
const VERSION: HeaderName = HeaderName::from_static("paxos-version");
const FORMAT: HeaderName = HeaderName::from_static("paxos-format");

/// The node that the dialler wants. Older programs do not send it.
const CALLED: HeaderName = HeaderName::from_static("paxos-called");

/// The number of the caller's machine. Older programs do not send it.
const MACHINE: HeaderName = HeaderName::from_static("paxos-machine");

/// How long a peer may be silent. The connection ends if the peer does not acknowledge data for
/// this long, does not read for this long while data waits, or does not answer keep-alive probes.
/// If only its process dies, that is noticed at once.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Bytes of a frame's length field.
const LENGTH_BYTES: usize = 4;

/// What a node says about itself when a link opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: String,
    /// The node's id.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// A number that changes with each start of the node.
    pub incarnation: Incarnation,
    /// The version of the messages in its frames. Links connect only equal versions.
    pub version: u32,
    /// The highest format version that its program reads. The first release does not send it.
    pub format: FormatVersion,
}

/// Looks up the names of nodes, for the log.
#[derive(Clone)]
pub struct NodeNames(Arc<dyn Fn(NodeId) -> String + Send + Sync>);

impl NodeNames {
    /// Names that `look_up` gives.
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

/// Looks up the nodes that the configuration lists, with the names that their certificates must
/// have, and the ports that they share.
#[derive(Clone)]
pub struct Listed {
    look_up: Arc<dyn Fn() -> BTreeMap<NodeId, String> + Send + Sync>,
    shared_ports: SharedPorts,
    admitted: watch::Receiver<Admitted>,
    /// The number of this node's machine, and its roster.
    machine: Option<(HeaderValue, watch::Receiver<Option<Roster>>)>,
    /// Without them, each link has its own connection.
    trunks: Option<Arc<Trunks>>,
    /// Decides about the links that open inside a trunk, which pass no route.
    guards: Option<watch::Receiver<Arc<Guard>>>,
}

impl Listed {
    /// Nodes that `look_up` gives.
    pub fn new(look_up: impl Fn() -> BTreeMap<NodeId, String> + Send + Sync + 'static) -> Self {
        let (_, admitted) = watch::channel(Admitted::default());
        Self {
            look_up: Arc::new(look_up),
            shared_ports: SharedPorts::default(),
            admitted,
            machine: None,
            trunks: None,
            guards: None,
        }
    }

    /// The same nodes, in a cluster that lets only the `admitted` ones take part.
    #[doc(hidden)]
    #[must_use]
    pub fn admitting(self, admitted: watch::Receiver<Admitted>) -> Self {
        Self { admitted, ..self }
    }

    /// The same nodes, whose links go through `trunks` where the peer knows them.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing(self, trunks: Arc<Trunks>, guards: watch::Receiver<Arc<Guard>>) -> Self {
        Self { trunks: Some(trunks), guards: Some(guards), ..self }
    }

    /// The same nodes, for one on the machine with this `number`.
    #[doc(hidden)]
    #[must_use]
    pub fn on_machine(self, number: Option<u64>, roster: watch::Receiver<Option<Roster>>) -> Self {
        Self { machine: number.map(|it| (it.into(), roster)), ..self }
    }

    fn write_machine(&self, headers: &mut HeaderMap) {
        if let Some((number, _)) = &self.machine {
            headers.insert(MACHINE, number.clone());
        }
    }

    /// The refusal for a call of `node`, if it may not take part.
    fn refusal(&self, node: NodeId, headers: &HeaderMap) -> Option<Problem> {
        let refuses =
            |roster: &Roster| !roster.accepts(node, field(headers, MACHINE, str::parse).ok());
        let is_former =
            self.machine.as_ref().is_some_and(|(_, it)| it.borrow().as_ref().is_some_and(refuses));
        (is_former || !self.admitted.borrow().contains(node)).then(|| {
            // A client node passes this on, and its callers should try another one.
            Problem::unavailable("This machine is not listed", Duration::from_secs(1))
                .detail(
                    "the configuration of the called node does not list the calling machine; give \
                     it the new file, or stop paxosd on a machine that was removed",
                )
                .hint("call another machine")
        })
    }

    /// Completes when `node` may not take part any more.
    async fn until_out(&self, node: NodeId) {
        if self.admitted.clone().wait_for(|it| !it.contains(node)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The same nodes, some of which are called through `shared_ports`.
    #[must_use]
    pub fn through(self, shared_ports: SharedPorts) -> Self {
        Self { shared_ports, ..self }
    }

    fn now(&self) -> BTreeMap<NodeId, String> {
        (self.look_up)()
    }

    /// The address and the path at which the node with `address` takes links.
    fn locate(&self, address: &Address) -> (Address, String) {
        self.shared_ports.locate(address, PATH)
    }
}

impl fmt::Debug for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listed")
    }
}

/// Identifies an inbound connection. No two connections of a process have the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// A change of a link. Events are never dropped: a link waits until its event is received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkEvent {
    /// The link to this node is up: frames are taken from now on.
    OutboundUp(NodeId),
    /// The link to this node is down: frames are refused from now on. Those taken before may be
    /// lost.
    OutboundDown(NodeId),
    /// A link from this node is up.
    InboundUp {
        /// The node.
        node: NodeId,
        /// Its role, as it says.
        role: Role,
        /// Its incarnation, which changes with each start.
        incarnation: Incarnation,
        /// The connection.
        link: LinkId,
    },
    /// A link from this node is down: no more frames arrive over it. This comes before the
    /// `InboundUp` of a newer link.
    InboundDown {
        /// The node.
        node: NodeId,
        /// The connection.
        link: LinkId,
    },
}

/// What is wrong with a peer's headers.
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
        headers.insert(CLUSTER, HeaderValue::from_str(&self.cluster)?);
        headers.insert(NODE, HeaderValue::from(u16::from(self.node.get())));
        headers.insert(ROLE, HeaderValue::from_static(self.role.as_str()));
        headers.insert(INCARNATION, HeaderValue::from(self.incarnation.0));
        headers.insert(VERSION, HeaderValue::from(self.version));
        headers.insert(FORMAT, HeaderValue::from(self.format.get()));
        Ok(())
    }

    /// Reads an identity from `headers`.
    fn read(headers: &HeaderMap) -> Result<Self, IdentityError> {
        Ok(Self {
            cluster: field(headers, CLUSTER, |text| Ok::<_, String>(text.to_owned()))?,
            node: field(headers, NODE, |text| {
                let number = text.parse::<u64>().map_err(|error| error.to_string())?;
                NodeId::new(number).map_err(|error| error.to_string())
            })?,
            role: field(headers, ROLE, str::parse)?,
            incarnation: Incarnation(field(headers, INCARNATION, str::parse)?),
            version: field(headers, VERSION, str::parse)?,
            format: match headers.get(&FORMAT) {
                Some(_) => FormatVersion::new(field(headers, FORMAT, str::parse)?),
                None => FormatVersion::FIRST,
            },
        })
    }
}

/// The node that asks for a link, as it says.
#[must_use]
pub fn caller(headers: &HeaderMap) -> Option<NodeId> {
    Identity::read(headers).ok().map(|identity| identity.node)
}

fn field<T, E: ToString>(
    headers: &HeaderMap,
    name: HeaderName,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, IdentityError> {
    let Some(value) = headers.get(&name) else { return Err(IdentityError::Missing(name)) };
    let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
    parse(&text).map_err(|why| IdentityError::Bad { name, text, why: why.to_string() })
}

/// The encoding of frames with at most `frame_bytes_max` bytes.
pub(super) fn codec(frame_bytes_max: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .little_endian()
        .length_field_type::<u32>()
        .max_frame_length(frame_bytes_max)
        .new_codec()
}

/// The connection below an upgraded one, and the bytes that were already read from it.
pub(super) fn bare<T: Read + Write + Unpin + 'static>(
    upgraded: Upgraded,
    into_stream: fn(T) -> Stream,
) -> io::Result<(Stream, Bytes)> {
    let parts = upgraded
        .downcast::<T>()
        .map_err(|_| io::Error::other("the connection is of another kind"))?;
    Ok((into_stream(parts.io), parts.read_buf))
}

/// Makes the kernel end a connection when the other machine does not respond any more.
fn notice_silence(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(2))
        .with_interval(Duration::from_secs(1))
        .with_retries(3);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(SILENCE_MAX))
}

#[cfg(test)]
mod tests;
