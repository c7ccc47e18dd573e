//! Tests of links over the loopback interface, with both ends in one process.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{BufMut, Bytes};
use hyper::body::Incoming;
use hyper::{Request, Response};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::outbound::dial;
use super::*;
use crate::fixture::{
    Authority, CertificateAndKey, LIMITS, RawConnection, Server, TIMEOUT, with_timeout,
};
use crate::tls::Pem;
use crate::{Address, Bearer, Body, Certificates, Service, Tls, TlsMode, bind};

/// An upper bound for events that should be noticed immediately, even on a busy machine.
const IMMEDIATE: Duration = Duration::from_secs(1);

const FRAME_BYTES_MAX: usize = 1 << 20;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn identity(number: u64) -> Identity {
    Identity {
        cluster: "test".to_owned(),
        node: id(number),
        role: Role::Proposer,
        incarnation: Incarnation(number * 1000),
        version: 1,
        format: FormatVersion::NEWEST,
    }
}

/// Forwards frames to a channel. The frame `bad` is rejected as invalid.
struct Sink(mpsc::Sender<(NodeId, Bytes)>);

impl Deliver for Sink {
    async fn deliver(&self, from: NodeId, _: LinkId, frames: Vec<Bytes>) -> Result<(), BadFrame> {
        for frame in frames {
            if frame == "bad" {
                return Err(BadFrame("it says so itself".to_owned()));
            }
            drop(self.0.send((from, frame)).await);
        }
        Ok(())
    }
}

struct Peers(Arc<InboundLinks<Sink>>, Tls);

impl Service for Peers {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        self.0.accept(&mut request)
    }

    fn tls(&self) -> Tls {
        self.1.clone()
    }
}

/// A node that only has links.
struct Node {
    me: NodeId,
    tls: Tls,
    links: Links,
    server: Server,
    shutdown: CancellationToken,
    tracker: TaskTracker,
    events: mpsc::Receiver<LinkEvent>,
    frames: mpsc::Receiver<(NodeId, Bytes)>,
}

fn names() -> NodeNames {
    NodeNames::new(|node| format!("node{node}"))
}

/// Returns a configuration that lists nodes 1 to 3.
fn listed() -> Listed {
    Listed::new(|| (1..=3).map(|number| (id(number), format!("node{number}"))).collect())
}

fn config(me: Identity) -> LinksConfig {
    LinksConfig {
        me,
        bearer: Bearer::default(),
        tls: Tls::default(),
        listed: listed(),
        names: names(),
        queue_frames_max: 16,
        frame_bytes_max: FRAME_BYTES_MAX,
        connect_timeout: TIMEOUT,
        retry_min: Duration::from_millis(1),
        retry_max: Duration::from_millis(10),
        seed: 1,
    }
}

fn duplicates(config: &LinksConfig) -> DuplicateDetector {
    DuplicateDetector::new(&config.me, listed())
}

impl Node {
    async fn start(number: u64) -> Self {
        Self::start_with(config(identity(number)), Address::new("127.0.0.1", 0)).await
    }

    /// Starts a node that requires TLS, with a certificate for `name`.
    async fn certified(authority: &Authority, number: u64, name: &str) -> Self {
        let config = config(identity(number));
        let presented = authority.issue(name, |_| {});
        config.tls.set(Some(authority.certify(TlsMode::Required, Some(presented))));
        Self::start_with(config, Address::new("127.0.0.1", 0)).await
    }

    async fn start_with(config: LinksConfig, address: Address) -> Self {
        let listener = bind(&address).await.unwrap();
        Self::start_on(listener, config, FRAME_BYTES_MAX)
    }

    fn start_on(listener: TcpListener, config: LinksConfig, inbound_bytes_max: usize) -> Self {
        let (events_sender, events) = mpsc::channel(1);
        let (frames_sender, frames) = mpsc::channel(1);
        let shutdown = CancellationToken::new();
        let tracker = TaskTracker::new();
        let links = Links::new(config.clone(), events_sender.clone(), &shutdown, tracker.clone());
        let inbound = InboundLinks::with_twins(
            InboundConfig {
                me: config.me.clone(),
                names: names(),
                listed: listed(),
                tls: config.tls.clone(),
                frame_bytes_max: inbound_bytes_max,
            },
            links.twins().clone(),
            Sink(frames_sender),
            events_sender,
            shutdown.clone(),
            tracker.clone(),
        );
        let me = config.me.node;
        let tls = config.tls;
        let service = Peers(inbound, tls.clone());
        let server = Server::start_on(listener, || LIMITS, service);
        Self { me, tls, links, server, shutdown, tracker, events, frames }
    }

    fn dial(&self, other: &Self) {
        self.links.set_address(other.me, other.server.address.clone());
    }

    /// Waits for the warning that this node logs about a refused caller, and returns it.
    async fn warning(&self) -> String {
        with_timeout(async {
            loop {
                if let Some(text) = self.tls.now().unwrap().warnings().pop() {
                    return text;
                }
                sleep(Duration::from_millis(5)).await;
            }
        })
        .await
    }

    async fn event(&mut self) -> LinkEvent {
        with_timeout(self.events.recv()).await.unwrap()
    }

    async fn frame(&mut self) -> (NodeId, Bytes) {
        with_timeout(self.frames.recv()).await.unwrap()
    }

    async fn inbound_up(&mut self, from: u64) -> LinkId {
        let event = self.event().await;
        let LinkEvent::InboundUp { node, role, incarnation, link } = event else {
            panic!("{event:?} instead of a link of node {from}");
        };
        assert_eq!((node, role), (id(from), Role::Proposer));
        assert_eq!(incarnation, Incarnation(from * 1000));
        link
    }

    /// Ends all tasks of the node, as if its process had died.
    async fn stop(self) {
        let Self { server, shutdown, tracker, events, links, .. } = self;
        drop((events, links));
        shutdown.cancel();
        tracker.close();
        with_timeout(tracker.wait()).await;
        server.stop().await;
    }
}

/// Starts nodes 1 and 2, with a link from the first to the second.
async fn pair() -> (Node, Node, LinkId) {
    let (mut one, mut two) = (Node::start(1).await, Node::start(2).await);
    one.dial(&two);
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    let link = two.inbound_up(1).await;
    (one, two, link)
}

/// Opens a raw connection, and upgrades it to a link from the node `number`.
async fn raw_peer(to: &Node, number: u64) -> RawConnection {
    let mut raw = RawConnection::open(&to.server.address).await;
    raw.write(upgrade_request(&identity(number))).await;
    let (head, _) = raw.read_response().await;
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    raw
}

fn upgrade_request(me: &Identity) -> String {
    format!(
        "GET /peer HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: paxosd/1\r\n\
         paxos-cluster: {}\r\npaxos-node: {}\r\npaxos-role: {}\r\npaxos-incarnation: {}\r\n\
         paxos-version: {}\r\n\r\n",
        me.cluster, me.node, me.role, me.incarnation.0, me.version
    )
}

fn framed(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u32_le(bytes.len().try_into().unwrap());
    out.put_slice(bytes);
    out
}

#[tokio::test]
async fn frames_of_all_sizes_arrive_in_order_both_ways() {
    let (one, two, _) = pair().await;
    exchange(one, two).await;
}

#[tokio::test]
async fn frames_of_all_sizes_arrive_in_order_with_tls() {
    let authority = Authority::new();
    let mut one = Node::certified(&authority, 1, "node1").await;
    let mut two = Node::certified(&authority, 2, "node2").await;
    one.dial(&two);
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    two.inbound_up(1).await;
    exchange(one, two).await;
}

/// Lets node 2 dial node 1 with the certificate `presented`. Returns the dialler's error and the
/// listener's warning.
async fn refused(authority: &Authority, presented: Option<CertificateAndKey>) -> (String, String) {
    let one = Node::certified(authority, 1, "node1").await;
    let config = config(identity(2));
    config.tls.set(Some(authority.certify(TlsMode::Required, presented)));
    let error = dial(id(1), &one.server.address, &config, &duplicates(&config)).await.unwrap_err();
    let warning = one.warning().await;
    one.stop().await;
    (error.to_string(), warning)
}

#[tokio::test]
async fn a_certificate_that_is_not_right_is_refused_and_both_sides_say_why() {
    let (authority, other) = (Authority::new(), Authority::new());
    let expired = |params: &mut CertificateParams| {
        params.not_after = (SystemTime::now() - Duration::from_secs(60)).into();
    };
    let is_client = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    };
    let key = KeyPair::generate().unwrap();
    let mut own = CertificateParams::new(vec!["node2".to_owned()]).unwrap();
    let signed = own.self_signed(&key).unwrap().pem();
    // `openssl req -x509` creates certificates like this one.
    own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let signed_ca = own.self_signed(&key).unwrap().pem();
    for (presented, dial_error, warning) in [
        (
            None,
            "it refuses the link: 403 Forbidden node2 must show its own certificate, but this \
             caller has no certificate",
            "refused a link of node2: the caller has no certificate",
        ),
        (
            Some(authority.issue("node3", |_| {})),
            "it refuses the link: 403 Forbidden node2 must show its own certificate, but this \
             caller has the certificate of node3",
            "refused a link of node2: the caller has the certificate of node3",
        ),
        (
            Some(authority.issue("node2", is_client)),
            "it refuses the link: 403 Forbidden node2 must show its own certificate, but this \
             caller has the certificate of node2 for clients alone",
            "refused a link of node2: the caller has the certificate of node2 for clients alone",
        ),
        (
            Some(authority.issue("node2", expired)),
            "it says that our certificate has expired, or is not valid yet",
            "refused a TLS connection from 127.0.0.1: its certificate has expired",
        ),
        (
            Some(other.issue("node2", |_| {})),
            "it does not trust the CA of our certificate (its tls.ca_file)",
            "refused a TLS connection from 127.0.0.1: its certificate is not from a CA that this \
             node trusts (tls.ca_file)",
        ),
        (
            Some((signed, key.serialize_pem())),
            "it does not trust the CA of our certificate (its tls.ca_file)",
            "refused a TLS connection from 127.0.0.1: its certificate is not from a CA that this \
             node trusts (tls.ca_file)",
        ),
        (
            Some((signed_ca, key.serialize_pem())),
            "it refuses our certificate",
            "refused a TLS connection from 127.0.0.1: its certificate is self-signed or that of a \
             CA; let a trusted CA (tls.ca_file) sign one with `CA:FALSE`",
        ),
    ] {
        assert_eq!(
            refused(&authority, presented).await,
            (dial_error.to_owned(), warning.to_owned())
        );
    }
}

#[tokio::test]
async fn a_node_that_is_not_listed_needs_a_certificate_that_is_no_other_nodes() {
    let authority = Authority::new();
    let mut one = Node::certified(&authority, 1, "node1").await;
    let config = config(identity(4));
    let certified = |presented| Some(authority.certify(TlsMode::Required, Some(presented)));
    config.tls.set(certified(authority.issue("node2", |_| {})));
    let error = dial(id(1), &one.server.address, &config, &duplicates(&config))
        .await
        .unwrap_err()
        .to_string();
    assert!(error.ends_with("this caller has the certificate of node2"), "{error}");
    config.tls.set(certified(authority.issue("joined", |_| {})));
    let mut joined = Node::start_with(config, Address::new("127.0.0.1", 0)).await;
    joined.dial(&one);
    assert_eq!(joined.event().await, LinkEvent::OutboundUp(id(1)));
    one.inbound_up(4).await;
    // An unlisted node's certificate is verified against its host.
    one.dial(&joined);
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(4)));
    joined.inbound_up(1).await;
    one.stop().await;
    joined.stop().await;
}

#[tokio::test]
async fn a_node_that_is_called_must_show_its_own_certificate_too() {
    let authority = Authority::new();
    let two = Node::certified(&authority, 2, "node3").await;
    let config = config(identity(1));
    let presented = authority.issue("node1", |_| {});
    config.tls.set(Some(authority.certify(TlsMode::Required, Some(presented))));
    let error = dial(id(2), &two.server.address, &config, &duplicates(&config))
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(error, "its certificate is not valid for node2, but for node3, 127.0.0.1");
    let reason = "it refuses our certificate, which is not valid for the name that it called";
    assert_eq!(two.warning().await, format!("refused a TLS connection from 127.0.0.1: {reason}"));
    two.stop().await;

    let plain = Node::start(2).await;
    let error = dial(id(2), &plain.server.address, &config, &duplicates(&config))
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(error, "it does not speak TLS");
    plain.stop().await;
}

#[tokio::test]
async fn a_link_ends_with_the_certificate_of_either_side() {
    let authority = Authority::new();
    let soon = |params: &mut CertificateParams| {
        params.not_after = (SystemTime::now() + Duration::from_secs(3)).into();
    };
    let mut one = Node::certified(&authority, 1, "node1").await;
    let config = config(identity(2));
    let presented = authority.issue("node2", soon);
    config.tls.set(Some(authority.certify(TlsMode::Required, Some(presented))));
    let mut two = Node::start_with(config, Address::new("127.0.0.1", 0)).await;
    one.dial(&two);
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    let link = two.inbound_up(1).await;
    // Only the expiry of the certificate can end the link here.
    assert_eq!(one.event().await, LinkEvent::OutboundDown(id(2)));
    assert_eq!(two.event().await, LinkEvent::InboundDown { node: id(1), link });
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_link_ends_when_the_authority_of_either_side_is_removed() {
    let (old, new) = (Authority::new(), Authority::new());
    let both = |authority: &Authority, name| {
        let authorities = old.pem.clone() + &new.pem;
        let own = Some(authority.issue(name, |_| {}));
        let pem = Pem { mode: TlsMode::Required, authorities, client_authorities: None, own };
        Some(Arc::new(Certificates::read(pem).unwrap()))
    };
    let node = async |number, authority, name| {
        let config = config(identity(number));
        config.tls.set(both(authority, name));
        Node::start_with(config, Address::new("127.0.0.1", 0)).await
    };
    let (mut one, mut two) = (node(1, &new, "node1").await, node(2, &old, "node2").await);
    one.dial(&two);
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    let link = two.inbound_up(1).await;
    two.dial(&one);
    assert_eq!(two.event().await, LinkEvent::OutboundUp(id(1)));
    let back = one.inbound_up(2).await;
    // New certificates change nothing for open links.
    two.tls.set(both(&new, "node2"));
    one.links.send(id(2), Bytes::from("still")).unwrap();
    assert_eq!(two.frame().await.1, "still");
    // Node 1 has seen the old certificate of node 2 on both links.
    one.tls.set(Some(new.certify(TlsMode::Required, Some(new.issue("node1", |_| {})))));
    let ended = [one.event().await, one.event().await];
    assert!(ended.contains(&LinkEvent::OutboundDown(id(2))), "{ended:?}");
    assert!(ended.contains(&LinkEvent::InboundDown { node: id(2), link: back }), "{ended:?}");
    let ended = [two.event().await, two.event().await];
    assert!(ended.contains(&LinkEvent::OutboundDown(id(1))), "{ended:?}");
    assert!(ended.contains(&LinkEvent::InboundDown { node: id(1), link }), "{ended:?}");
    while one.event().await != LinkEvent::OutboundUp(id(2)) {}
    while two.event().await != LinkEvent::OutboundUp(id(1)) {}
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn links_change_to_tls_one_node_after_the_other() {
    let authority = Authority::new();
    let (mut one, mut two, link) = pair().await;
    let certificates = |mode, name| {
        let presented = authority.issue(name, |_| {});
        Some(authority.certify(mode, Some(presented)))
    };
    // The open link stays.
    one.tls.set(certificates(TlsMode::Optional, "node1"));
    one.links.send(id(2), Bytes::from("plain")).unwrap();
    assert_eq!(two.frame().await.1, "plain");
    // Node 1 calls a node without TLS, and is called by it.
    two.dial(&one);
    assert_eq!(two.event().await, LinkEvent::OutboundUp(id(1)));
    let back = one.inbound_up(2).await;
    two.tls.set(certificates(TlsMode::Optional, "node2"));
    // Unencrypted links close when TLS becomes required, and reopen with TLS.
    one.tls.set(certificates(TlsMode::Required, "node1"));
    let ended = [one.event().await, one.event().await];
    assert!(ended.contains(&LinkEvent::OutboundDown(id(2))), "{ended:?}");
    assert!(ended.contains(&LinkEvent::InboundDown { node: id(2), link: back }), "{ended:?}");
    let ended = [two.event().await, two.event().await];
    assert!(ended.contains(&LinkEvent::OutboundDown(id(1))), "{ended:?}");
    assert!(ended.contains(&LinkEvent::InboundDown { node: id(1), link }), "{ended:?}");
    while one.event().await != LinkEvent::OutboundUp(id(2)) {}
    while two.event().await != LinkEvent::OutboundUp(id(1)) {}
    one.stop().await;
    two.stop().await;
}

async fn exchange(mut one: Node, mut two: Node) {
    two.dial(&one);
    assert_eq!(two.event().await, LinkEvent::OutboundUp(id(1)));
    one.inbound_up(2).await;
    assert!(one.links.is_up(id(2)) && two.links.is_up(id(1)));
    let sizes = [0, 1, 100, 32 * 1024, 32 * 1024 + 1, 300_000, 5, FRAME_BYTES_MAX];
    for (fill, size) in (0..).zip(sizes) {
        one.links.send(id(2), vec![fill; size].into()).unwrap();
        two.links.send(id(1), vec![fill; size].into()).unwrap();
    }
    for (fill, size) in (0..).zip(sizes) {
        assert!(two.frame().await == (id(1), Bytes::from(vec![fill; size])), "frame {fill}");
        assert!(one.frame().await == (id(2), Bytes::from(vec![fill; size])), "frame {fill}");
    }
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn frames_in_pieces_are_put_together() {
    let mut node = Node::start(1).await;
    let mut raw = raw_peer(&node, 2).await;
    node.inbound_up(2).await;
    let bytes = [framed(b"hello"), framed(b""), framed(b"world")].concat();
    for piece in bytes.chunks(3) {
        raw.write(piece).await;
        tokio::task::yield_now().await;
    }
    for text in ["hello", "", "world"] {
        assert_eq!(node.frame().await, (id(2), Bytes::from(text)));
    }
    node.stop().await;
}

#[tokio::test]
async fn a_peer_that_does_not_belong_is_told_why() {
    let node = Node::start(1).await;
    let mut no_id = upgrade_request(&identity(2));
    no_id = no_id.replace("paxos-node: 2", "paxos-node: 100");
    let mut no_role = upgrade_request(&identity(2));
    no_role = no_role.replace("paxos-role: proposer\r\n", "");
    let other_framing = upgrade_request(&identity(2)).replace("paxosd/1", "paxosd/2");
    let cases = [
        (
            upgrade_request(&Identity { cluster: "other".to_owned(), ..identity(2) }),
            409,
            "node 2 belongs to cluster `other`; this is node 1 of cluster `test`",
        ),
        (
            upgrade_request(&Identity { version: 7, ..identity(2) }),
            426,
            "node 2 speaks version 7; this is node 1, which speaks version 1",
        ),
        (upgrade_request(&identity(1)), 409, "this node has the id 1 too"),
        (no_id, 400, "the header paxos-node is `100`: node id 100 is not between 1 and 99"),
        (no_role, 400, "the header paxos-role is missing"),
        (other_framing, 426, "this path is for other nodes, which send Upgrade: paxosd/1"),
    ];
    for (request, status, detail) in cases {
        let mut raw = RawConnection::open(&node.server.address).await;
        raw.write(request).await;
        let (head, body) = raw.read_response().await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
        assert!(body.contains(&format!(r#""detail":"{detail}""#)), "{body}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_call_for_the_former_node_at_an_address_ends_no_link_of_the_new_one() {
    let (one, mut two, _) = pair().await;
    let config = config(identity(1));
    let refusal =
        dial(id(3), &two.server.address, &config, &duplicates(&config)).await.unwrap_err();
    assert!(refusal.to_string().contains("refuses the link: 409"), "{refusal}");
    one.links.send(id(2), Bytes::from("still here")).unwrap();
    assert_eq!(two.frame().await.1, "still here");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn garbage_ends_only_the_connection_it_came_over() {
    let (one, mut two, _) = pair().await;
    let mut noise = RawConnection::open(&two.server.address).await;
    noise.write([0xff; 100]).await;
    noise.read_to_end().await;
    let mut raw = raw_peer(&two, 3).await;
    let link = two.inbound_up(3).await;
    raw.write([0xff; 100]).await;
    assert_eq!(raw.read_to_end().await, "");
    assert_eq!(two.event().await, LinkEvent::InboundDown { node: id(3), link });
    one.links.send(id(2), Bytes::from("still here")).unwrap();
    assert_eq!(two.frame().await.1, "still here");
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_frame_that_is_no_message_ends_its_connection() {
    let mut node = Node::start(1).await;
    let mut raw = raw_peer(&node, 2).await;
    let link = node.inbound_up(2).await;
    raw.write([framed(b"good"), framed(b"bad")].concat()).await;
    assert_eq!(node.frame().await.1, "good");
    assert_eq!(raw.read_to_end().await, "");
    assert_eq!(node.event().await, LinkEvent::InboundDown { node: id(2), link });
    node.stop().await;
}

#[tokio::test]
async fn an_oversized_frame_is_refused_by_its_sender_and_by_its_receiver() {
    let one = Node::start(1).await;
    let too_large = SendError::TooLarge { bytes: FRAME_BYTES_MAX + 1, bytes_max: FRAME_BYTES_MAX };
    let frame = Bytes::from(vec![0; FRAME_BYTES_MAX + 1]);
    assert_eq!(one.links.send(id(2), frame), Err(too_large));
    one.stop().await;

    let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
    let mut strict = Node::start_on(listener, config(identity(2)), 10);
    let mut raw = raw_peer(&strict, 1).await;
    let link = strict.inbound_up(1).await;
    raw.write(framed(&[0; 10])).await;
    assert_eq!(strict.frame().await.1.len(), 10);
    raw.write(framed(&[0; 11])).await;
    assert_eq!(strict.event().await, LinkEvent::InboundDown { node: id(1), link });
    strict.stop().await;
}

#[tokio::test]
async fn the_end_of_either_side_is_noticed_at_once() {
    let (mut one, two, _) = pair().await;
    let since = Instant::now();
    two.stop().await;
    assert_eq!(one.event().await, LinkEvent::OutboundDown(id(2)));
    assert!(since.elapsed() < IMMEDIATE, "{:?}", since.elapsed());
    assert!(!one.links.is_up(id(2)));
    one.stop().await;

    let (one, mut two, link) = pair().await;
    let since = Instant::now();
    one.stop().await;
    assert_eq!(two.event().await, LinkEvent::InboundDown { node: id(1), link });
    assert!(since.elapsed() < IMMEDIATE, "{:?}", since.elapsed());
    two.stop().await;
}

#[tokio::test]
async fn a_peer_that_comes_back_is_linked_again() {
    let (mut one, two, _) = pair().await;
    let address = two.server.address.clone();
    two.stop().await;
    assert_eq!(one.event().await, LinkEvent::OutboundDown(id(2)));
    assert_eq!(one.links.send(id(2), Bytes::new()), Err(SendError::Down(id(2))));
    sleep(Duration::from_millis(50)).await;
    let mut two = Node::start_with(config(identity(2)), address).await;
    two.inbound_up(1).await;
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    one.links.send(id(2), Bytes::from("again")).unwrap();
    assert_eq!(two.frame().await, (id(1), Bytes::from("again")));
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_new_address_is_dialled_without_waiting_out_the_pause() {
    let slow =
        LinksConfig { retry_min: TIMEOUT * 2, retry_max: TIMEOUT * 2, ..config(identity(1)) };
    let mut one = Node::start_with(slow, Address::new("127.0.0.1", 0)).await;
    let mut two = Node::start(2).await;
    one.links.set_address(id(2), Address::new("no such name", 1));
    sleep(Duration::from_millis(50)).await;
    assert_eq!(one.links.send(id(2), Bytes::new()), Err(SendError::Down(id(2))));
    one.dial(&two);
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    two.inbound_up(1).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_full_queue_refuses_and_its_frames_arrive_once_the_peer_reads_again() {
    let (one, mut two, _) = pair().await;
    // The test does not read the frames, so the sink, the sockets and finally the queue fill up.
    let frame = Bytes::from(vec![7; FRAME_BYTES_MAX]);
    let mut taken = 0;
    let full = loop {
        match one.links.send(id(2), frame.clone()) {
            Ok(()) => taken += 1,
            Err(error) => break error,
        }
        assert!(taken < 1000, "the queue never fills up");
        tokio::task::yield_now().await;
    };
    assert_eq!(full, SendError::Full(id(2)));
    for _ in 0..taken {
        assert_eq!(two.frame().await.1.len(), FRAME_BYTES_MAX);
    }
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_newer_link_replaces_an_older_one_that_is_stuck() {
    let mut node = Node::start(1).await;
    let mut older = raw_peer(&node, 2).await;
    let first = node.inbound_up(2).await;
    for _ in 0..3 {
        // The queue of the sink takes one frame. The second blocks the link.
        older.write(framed(b"old")).await;
    }
    let mut newer = raw_peer(&node, 2).await;
    assert_eq!(node.event().await, LinkEvent::InboundDown { node: id(2), link: first });
    let second = node.inbound_up(2).await;
    assert_ne!(first, second);
    older.read_to_end().await;
    newer.write(framed(b"new")).await;
    while node.frame().await.1 != "new" {}
    node.stop().await;
}

#[tokio::test]
async fn waiting_frames_are_sent_before_the_node_stops() {
    let (mut one, mut two, link) = pair().await;
    one.links.send(id(2), Bytes::from("I resign")).unwrap();
    one.shutdown.cancel();
    assert_eq!(two.frame().await.1, "I resign");
    assert_eq!(two.event().await, LinkEvent::InboundDown { node: id(1), link });
    assert_eq!(one.event().await, LinkEvent::OutboundDown(id(2)));
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_removed_peer_is_unknown_and_its_link_ends() {
    let (mut one, mut two, link) = pair().await;
    one.links.remove(id(2));
    assert_eq!(one.links.send(id(2), Bytes::new()), Err(SendError::Unknown(id(2))));
    assert_eq!(one.event().await, LinkEvent::OutboundDown(id(2)));
    assert_eq!(two.event().await, LinkEvent::InboundDown { node: id(1), link });
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_peer_that_writes_where_it_should_read_loses_the_link() {
    let listener = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    let mut one = Node::start(1).await;
    one.links.set_address(id(2), address);
    let (stream, _) = with_timeout(listener.accept()).await.unwrap();
    let mut raw = RawConnection(stream);
    let request_head = raw.read_response().await.0;
    assert!(request_head.starts_with("GET /peer HTTP/1.1\r\n"), "{request_head}");
    let response = upgrade_request(&identity(2));
    raw.write(response.replace("GET /peer HTTP/1.1", "HTTP/1.1 101 Switching Protocols")).await;
    assert_eq!(one.event().await, LinkEvent::OutboundUp(id(2)));
    raw.write("x").await;
    assert_eq!(one.event().await, LinkEvent::OutboundDown(id(2)));
    one.stop().await;
}

/// Starts a second process with the node id 2. Its events are dropped.
async fn second_process() -> Node {
    let me = Identity { incarnation: Incarnation(7), ..identity(2) };
    let mut node = Node::start_with(config(me), Address::new("127.0.0.1", 0)).await;
    node.events.close();
    node
}

#[tokio::test]
async fn a_duplicate_process_is_refused_and_disturbs_no_link() {
    let (mut one, mut two, _) = pair().await;
    two.dial(&one);
    assert_eq!(two.event().await, LinkEvent::OutboundUp(id(1)));
    one.inbound_up(2).await;
    let duplicate = second_process().await;
    duplicate.dial(&one);
    with_timeout(async {
        while one.links.twins().all().is_empty() || !duplicate.links.twins().is_twin_itself() {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(one.links.twins().all()[0].node_address, two.server.address.to_string());
    two.links.send(id(1), Bytes::from("real")).unwrap();
    assert_eq!(one.frame().await, (id(2), Bytes::from("real")));
    assert!(one.events.is_empty() && two.events.is_empty() && !duplicate.links.is_up(id(1)));
    for node in [one, two, duplicate] {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_link_follows_the_address_when_the_process_there_calls() {
    let (mut one, mut former, _) = pair().await;
    one.events.close();
    former.events.close();
    former.dial(&one);
    let mut successor = second_process().await;
    successor.dial(&one);
    one.dial(&successor);
    with_timeout(async {
        while !successor.links.is_up(id(1)) || !former.links.twins().is_twin_itself() {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    one.links.send(id(2), Bytes::from("moved")).unwrap();
    assert_eq!(successor.frame().await, (id(1), Bytes::from("moved")));
    for node in [one, former, successor] {
        node.stop().await;
    }
}
