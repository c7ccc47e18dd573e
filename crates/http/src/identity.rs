//! Keeps nodes from calling the wrong cluster: both sides of an HTTP call identify their cluster in
//! headers.
//!
//! ```text
//!  caller                                          node
//!    Paxos-Cluster, Paxos-Epoch  ──────────────────►  421 when it belongs to another cluster
//!    ◄──────────────────  Paxos-Cluster, Paxos-Epoch  else its response
//!  trusts the response only if the headers name its own cluster
//! ```
//!
//! Two clusters may have the same name. The digest of the first epoch, which is fixed when a
//! cluster is formed, distinguishes them. A side that has not learned its epoch yet sends only the
//! name, and then only the names are compared. Callers that send no cluster name are served, and
//! get no such headers in the response.
//!
//! A node also identifies its process in each call, so that a
//! [duplicate process](link::DuplicateDetector) with the same node id is refused.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use parking_lot::{Mutex, RwLock};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::EpochDigest;

use super::body::Body;
use super::link::{self, DuplicateDetector};
use super::problem::Problem;
use super::server::Service;
use super::tls::{Secured, Tls};

/// The header with the cluster's name. HTTP calls and link handshakes both send it.
pub(super) const CLUSTER_NAME_HEADER: HeaderName = HeaderName::from_static("paxos-cluster");

/// The header with the digest of the cluster's first epoch.
const EPOCH_HEADER: HeaderName = HeaderName::from_static("paxos-epoch");

/// The headers that identify a cluster. They are meant for the direct caller, so a proxied response
/// omits them.
pub(super) const CLUSTER_HEADERS: [HeaderName; 2] = [CLUSTER_NAME_HEADER, EPOCH_HEADER];

/// The length at which error messages truncate the name of another cluster, in characters. No valid
/// name is longer.
const CLUSTER_NAME_CHARS_MAX: usize = 63;

/// The paths that a node still serves to a duplicate, which is a second process with the id of an
/// existing node. They let `paxosd why` see the other nodes, and so report the problem, even when
/// it is pointed at the duplicate. Link requests have their own check for duplicates.
const PATHS_OPEN_TO_DUPLICATES: [&str; 4] = ["/view-logs", "/health", "/metrics", link::PATH];

/// The identity of the cluster that a node or another caller belongs to. Clones share the epoch, so
/// all of them see it once it is set.
#[derive(Debug, Clone)]
pub struct ClusterId {
    /// The cluster's name.
    name: HeaderValue,
    /// The digest of the first epoch, as a number and as a header value. `None` until it is known.
    epoch: Arc<RwLock<Option<(EpochDigest, HeaderValue)>>>,
    /// Detects second processes that use the id of an existing node. `None` unless this identity
    /// belongs to a node.
    duplicate_detector: Option<DuplicateDetector>,
    /// When a node of another cluster with the same name last called this node.
    same_name_cluster_called_at: Arc<Mutex<Option<Instant>>>,
}

impl PartialEq for ClusterId {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.epoch() == other.epoch()
    }
}

impl Eq for ClusterId {}

/// The other side of a call belongs to another cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OtherCluster {
    /// The clusters have different names.
    #[error("belongs to cluster `{found}`, not `{wanted}`")]
    Name {
        /// The cluster of the node that was called.
        found: String,
        /// The cluster of the caller.
        wanted: String,
    },
    /// The clusters have the same name, but were formed independently.
    #[error(
        "belongs to another cluster that is also called `{name}` (epoch {found}, not {wanted})"
    )]
    Epoch {
        /// The name that both clusters have.
        name: String,
        /// The epoch of the node that was called.
        found: String,
        /// The epoch of the caller.
        wanted: String,
    },
}

impl OtherCluster {
    /// Returns the epoch of the called node's cluster, or `None` if the names already differ.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochDigest> {
        match self {
            Self::Name { .. } => None,
            Self::Epoch { found, .. } => u64::from_str_radix(found, 16).ok().map(EpochDigest),
        }
    }

    /// Returns the other cluster name with which a majority of `total` nodes has responded, if
    /// there is one. `responses` are those of the nodes that belong to other clusters.
    pub fn name_of_majority<'r>(
        responses: impl Iterator<Item = &'r Self>,
        total: usize,
    ) -> Option<&'r str> {
        let names = responses.filter_map(|other| match other {
            Self::Name { found, .. } => Some(found.as_str()),
            Self::Epoch { .. } => None,
        });
        let names: Vec<&str> = names.collect();
        let count = |name: &str| names.iter().filter(|other| **other == name).count();
        names.iter().copied().find(|name| count(name) > total / 2)
    }
}

impl ClusterId {
    /// Creates the identity of the cluster `name`, without an epoch yet.
    ///
    /// # Panics
    /// When the name is not a valid header value. Configuration validation rejects such names.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let name = HeaderValue::from_bytes(name.as_bytes())
            .expect("a cluster's name has letters and digits");
        Self {
            name,
            epoch: Arc::default(),
            duplicate_detector: None,
            same_name_cluster_called_at: Arc::default(),
        }
    }

    /// Returns this identity for use by a node. The node then refuses calls from any process that
    /// `duplicates` has detected as a second process with an existing node's id.
    #[must_use]
    pub fn with_twins(self, duplicates: DuplicateDetector) -> Self {
        Self { duplicate_detector: Some(duplicates), ..self }
    }

    /// Records the epoch that the cluster was formed with.
    ///
    /// # Panics
    /// Never: a digest is written in hex digits.
    pub fn set_epoch(&self, epoch: EpochDigest) {
        let is_known = |known: &Option<(EpochDigest, HeaderValue)>| {
            known.as_ref().is_some_and(|(known, _)| *known == epoch)
        };
        // This runs for every heartbeat of the leader, and the epoch is new only the first time. So
        // avoid the write lock.
        if is_known(&self.epoch.read()) {
            return;
        }
        let text = HeaderValue::try_from(epoch.to_string()).expect("hex digits fit a header");
        *self.epoch.write() = Some((epoch, text));
    }

    /// Returns the digest of the cluster's first epoch, if it is known.
    #[must_use]
    pub fn founded(&self) -> Option<EpochDigest> {
        self.epoch.read().as_ref().map(|(digest, _)| *digest)
    }

    /// Returns a copy of this identity for a port that other nodes do not call. If another cluster
    /// with the same name calls that port, only the copy records the call, so
    /// `was_called_by_same_name_cluster` of the original is not affected.
    #[must_use]
    pub fn ignoring_same_name_clusters(self) -> Self {
        Self { same_name_cluster_called_at: Arc::default(), ..self }
    }

    /// Returns whether a node of another cluster with the same name has called this node within the
    /// last `time`. Such a call means that the other cluster mistakes this node for one of its
    /// members.
    ///
    /// Without TLS, anyone who can reach the node can make this `true`. So use the result only for
    /// the node's health status.
    pub fn was_called_by_same_name_cluster(&self, time: Duration) -> bool {
        let called_at = self.same_name_cluster_called_at.lock();
        called_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns the epoch as a header value, if it is known.
    fn epoch(&self) -> Option<HeaderValue> {
        let epoch = self.epoch.read();
        epoch.as_ref().map(|(_, text)| text.clone())
    }

    /// Adds the cluster's name and epoch to the headers of a request. A node also adds the identity
    /// of its process.
    pub fn write(&self, headers: &mut HeaderMap) {
        self.write_cluster_headers(headers);
        if let Some(duplicates) = &self.duplicate_detector {
            duplicates.write_process_headers(headers);
        }
    }

    fn write_cluster_headers(&self, headers: &mut HeaderMap) {
        headers.insert(CLUSTER_NAME_HEADER, self.name.clone());
        match self.epoch() {
            Some(epoch) => headers.insert(EPOCH_HEADER, epoch),
            None => headers.remove(EPOCH_HEADER),
        };
    }

    /// On the calling side, checks the cluster that a response names, if it names one.
    ///
    /// # Errors
    /// When the response comes from another cluster.
    pub(super) fn check_response(&self, headers: &HeaderMap) -> Result<(), OtherCluster> {
        let Some(found) = headers.get(CLUSTER_NAME_HEADER) else { return Ok(()) };
        check_same_cluster((found, headers.get(EPOCH_HEADER)), (&self.name, self.epoch().as_ref()))
    }

    /// On the calling side, checks the cluster name `found` of a node whose epoch is unknown.
    ///
    /// # Errors
    /// When the name differs from that of this cluster.
    pub(super) fn check_name(&self, found: &str) -> Result<(), OtherCluster> {
        if self.name == found {
            return Ok(());
        }
        Err(OtherCluster::Name {
            found: truncate_name(found),
            wanted: truncated_header_text(&self.name),
        })
    }

    /// On the called node, checks the cluster that a request names, if it names one.
    fn check_request_cluster(&self, headers: &HeaderMap) -> Result<(), OtherCluster> {
        let Some(wanted) = headers.get(CLUSTER_NAME_HEADER) else { return Ok(()) };
        check_same_cluster((&self.name, self.epoch().as_ref()), (wanted, headers.get(EPOCH_HEADER)))
    }

    /// Returns the error for `request` if it comes from a removed machine, or from a second process
    /// with the id of an existing node. Requests for `PATHS_OPEN_TO_DUPLICATES` are never
    /// refused.
    fn duplicate_process_error<B>(&self, request: &Request<B>) -> Option<Problem> {
        let refusal = self.duplicate_detector.as_ref()?.refusal(request.headers())?;
        (!PATHS_OPEN_TO_DUPLICATES.contains(&request.uri().path())).then_some(refusal)
    }
}

/// Returns whether the headers of a request or response name a cluster.
pub(super) fn has_cluster_header(headers: &HeaderMap) -> bool {
    headers.contains_key(CLUSTER_NAME_HEADER)
}

/// Returns the epoch in the headers of a response. A node sends its epoch only if the request named
/// a cluster.
#[must_use]
pub fn epoch_of(headers: &HeaderMap) -> Option<String> {
    headers.get(EPOCH_HEADER).map(truncated_header_text)
}

/// The header values with a cluster's name and, if known, its epoch.
type ClusterHeaders<'h> = (&'h HeaderValue, Option<&'h HeaderValue>);

/// Compares the cluster of the called node (`found`) with that of the caller (`wanted`). The epochs
/// are compared only if both are known.
fn check_same_cluster(
    found: ClusterHeaders<'_>,
    wanted: ClusterHeaders<'_>,
) -> Result<(), OtherCluster> {
    let (found_name, found_epoch) = found;
    let (wanted_name, wanted_epoch) = wanted;
    if found_name != wanted_name {
        return Err(OtherCluster::Name {
            found: truncated_header_text(found_name),
            wanted: truncated_header_text(wanted_name),
        });
    }
    match (found_epoch, wanted_epoch) {
        (Some(found), Some(wanted)) if found != wanted => Err(OtherCluster::Epoch {
            name: truncated_header_text(found_name),
            found: truncated_header_text(found),
            wanted: truncated_header_text(wanted),
        }),
        (Some(_) | None, Some(_) | None) => Ok(()),
    }
}

/// Converts a header value into text of limited length for an error message.
fn truncated_header_text(value: &HeaderValue) -> String {
    truncate_name(&String::from_utf8_lossy(value.as_bytes()))
}

fn truncate_name(name: &str) -> String {
    name.chars().take(CLUSTER_NAME_CHARS_MAX).collect()
}

/// Wraps a service so that it refuses callers of other clusters. Callers that name no cluster are
/// served.
#[derive(Debug)]
pub struct OfCluster<S> {
    /// The cluster that callers must belong to, if they name one.
    cluster: ClusterId,
    service: Arc<S>,
}

impl<S: Service> OfCluster<S> {
    /// Wraps `service` for a node of `cluster`.
    pub fn new(cluster: ClusterId, service: S) -> Self {
        Self { cluster, service: Arc::new(service) }
    }

    /// Returns the inner service, which does not check the caller's cluster.
    #[must_use]
    pub const fn service(&self) -> &Arc<S> {
        &self.service
    }
}

impl<S: Service> Service for OfCluster<S> {
    async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let service = Arc::clone(&self.service);
        if !has_cluster_header(request.headers()) {
            return service.call(request).await;
        }
        let is_link = request.uri().path() == link::PATH;
        let mut response = match self.cluster.check_request_cluster(request.headers()) {
            // Let a link request through, because the link handshake compares the cluster names
            // itself, and gives a better error that names both nodes.
            Err(OtherCluster::Name { .. }) if is_link => service.call(request).await,
            Err(other) => {
                let secured = request.extensions().get::<Secured>();
                let has_certificate = secured.is_some_and(|secured| secured.certificate.is_some());
                // With TLS, record the call only if the caller has a certificate, so that an
                // unauthenticated caller cannot make this node report itself unhealthy.
                if other.epoch().is_some() && (has_certificate || self.tls().now().is_none()) {
                    *self.cluster.same_name_cluster_called_at.lock() = Some(Instant::now());
                }
                misdirected_error(&other).into_response()
            }
            Ok(()) => match self.cluster.duplicate_process_error(&request) {
                Some(refusal) => refusal.into_response(),
                None => service.call(request).await,
            },
        };
        self.cluster.write_cluster_headers(response.headers_mut());
        response
    }

    fn tls(&self) -> Tls {
        self.service.tls()
    }
}

/// Returns the 421 error for a request that is meant for another cluster.
fn misdirected_error(other: &OtherCluster) -> Problem {
    Problem::new(
        StatusCode::MISDIRECTED_REQUEST,
        "another-cluster",
        "Another cluster",
        "Another cluster",
    )
    .detail(format!("this node {other}"))
    .outcome(Outcome::NotApplied)
    .hint("correct this node's address in the configuration of the caller")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use paxosd_core::types::{FormatVersion, Incarnation, NodeId, Role};

    use super::*;
    use crate::fixture::{FnService, LIMITS, RawConnection, Server, TIMEOUT};
    use crate::{Address, ClientError, ClientLimits, HttpClient, bind};

    const CLIENT_LIMITS: ClientLimits = ClientLimits {
        connect_timeout: TIMEOUT,
        idle_timeout: TIMEOUT,
        idle_per_node_max: 1,
        answer_bytes_max: 1024,
    };

    fn cluster(name: &str, epoch: Option<u64>) -> ClusterId {
        let cluster = ClusterId::new(name);
        if let Some(epoch) = epoch {
            cluster.set_epoch(EpochDigest(epoch));
        }
        cluster
    }

    /// Starts a node of `cluster`, and returns it with a counter of the requests that it handles.
    async fn node(cluster: ClusterId) -> (Server, Arc<AtomicUsize>) {
        let done = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&done);
        let handler = FnService(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            async { Response::new(Body::full("done")) }
        });
        (Server::start_with(LIMITS, OfCluster::new(cluster, handler)).await, done)
    }

    #[test]
    fn a_cluster_name_outside_ascii_does_not_panic() {
        assert_eq!(ClusterId::new("produção").name.as_bytes(), "produção".as_bytes());
    }

    #[tokio::test]
    async fn a_node_does_nothing_for_a_caller_of_another_cluster() {
        let (server, done) = node(cluster("paxos", Some(1))).await;
        let client = HttpClient::new(&CLIENT_LIMITS);
        for (caller, difference) in [
            (cluster("orders", None), "belongs to cluster `paxos`, not `orders`"),
            (cluster("orders", Some(1)), "belongs to cluster `paxos`, not `orders`"),
            (
                cluster("paxos", Some(0x1f)),
                "belongs to another cluster that is also called `paxos` \
                 (epoch 0000000000000001, not 000000000000001f)",
            ),
        ] {
            let error = client.within(caller).get(&server.address, "/", TIMEOUT).await;
            let error = error.unwrap_err();
            assert_eq!(error.to_string(), format!("{} {difference}", server.address));
            assert!(error.is_certainly_not_sent());
        }
        assert_eq!(done.load(Ordering::Relaxed), 0);
        server.stop().await;
    }

    #[tokio::test]
    async fn a_call_is_served_if_either_side_has_no_epoch() {
        let (formed, _) = node(cluster("paxos", Some(1))).await;
        let (unformed, _) = node(cluster("paxos", None)).await;
        let client = HttpClient::new(&CLIENT_LIMITS);
        for caller in [cluster("paxos", None), cluster("paxos", Some(1))] {
            let client = client.within(caller);
            for server in [&formed, &unformed] {
                let reply = client.get(&server.address, "/", TIMEOUT).await.unwrap();
                assert_eq!(reply.body, "done");
            }
        }
        formed.stop().await;
        unformed.stop().await;
    }

    #[tokio::test]
    async fn a_response_from_another_cluster_is_not_trusted() {
        // This server ignores which cluster the request names, as a cache in between might.
        let ignores_cluster = Server::start(FnService(async |_| {
            let mut response = Response::new(Body::full("done"));
            cluster("paxos", None).write(response.headers_mut());
            response
        }))
        .await;
        let client = HttpClient::new(&CLIENT_LIMITS).within(cluster("orders", None));
        let error = client.get(&ignores_cluster.address, "/", TIMEOUT).await.unwrap_err();
        assert_matches!(error, ClientError::OtherCluster { is_refused: false, .. });
        assert!(!error.is_certainly_not_sent());
        ignores_cluster.stop().await;
    }

    #[tokio::test]
    async fn a_caller_that_names_no_cluster_is_served_without_cluster_headers() {
        let (server, _) = node(cluster("paxos", Some(1))).await;
        let mut raw = RawConnection::open(&server.address).await;
        raw.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let (head, body) = raw.read_response().await;
        assert!(head.starts_with("HTTP/1.1 200 ") && !head.contains("paxos-"), "{head}");
        assert_eq!(body, "done");
        server.stop().await;
    }

    /// Starts a mock of an older release, which names its cluster only in gossip. It listens on the
    /// port of `former`, or on a free port. Also returns a counter of its gossip requests.
    async fn old_node(
        cluster: &'static str,
        former: Option<&Address>,
    ) -> (Server, Arc<AtomicUsize>) {
        let gossip_requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&gossip_requests);
        let handler = FnService(move |request: Request<Incoming>| {
            let is_gossip = request.uri().path() == "/gossip";
            count.fetch_add(usize::from(is_gossip), Ordering::Relaxed);
            let gossip = format!(r#"{{"status":"ok","cluster":"{cluster}"}}"#);
            let text = if is_gossip { gossip } else { "done".to_owned() };
            async { Response::new(Body::full(text)) }
        });
        let port = former.map_or(0, |former| former.port);
        let listener = bind(&Address::new("127.0.0.1", port)).await.unwrap();
        (Server::start_on(listener, || LIMITS, handler), gossip_requests)
    }

    #[tokio::test]
    async fn the_cluster_of_an_older_node_is_checked_through_gossip() {
        let (old, _) = old_node("paxos", None).await;
        let client = HttpClient::new(&CLIENT_LIMITS);
        let ours = client.strictly_within(cluster("paxos", Some(1)));
        assert_eq!(ours.get(&old.address, "/", TIMEOUT).await.unwrap().body, "done");
        let other = client.strictly_within(cluster("orders", None));
        let error = other.get(&old.address, "/", TIMEOUT).await.unwrap_err().to_string();
        assert!(error.ends_with("belongs to cluster `paxos`, not `orders`"), "{error}");
        old.stop().await;
    }

    #[tokio::test]
    async fn an_older_node_is_checked_once_for_each_connection() {
        let (old, gossip_requests) = old_node("paxos", None).await;
        let client = HttpClient::new(&CLIENT_LIMITS).strictly_within(cluster("paxos", Some(1)));
        for _ in 0..10 {
            assert_eq!(client.get(&old.address, "/", TIMEOUT).await.unwrap().body, "done");
        }
        // The gossip request may open a second connection, which later requests then reuse.
        assert!((1..=2).contains(&gossip_requests.load(Ordering::Relaxed)), "{gossip_requests:?}");
        let address = old.address.clone();
        old.stop().await;
        let (other, _) = old_node("orders", Some(&address)).await;
        let error = client.get(&address, "/", TIMEOUT).await.unwrap_err();
        assert_matches!(error, ClientError::OtherCluster { .. });
        other.stop().await;
    }

    #[tokio::test]
    async fn a_duplicate_process_may_only_call_diagnostic_paths() {
        let node_with = |incarnation| {
            let me = link::Identity {
                cluster: "paxos".to_owned(),
                node: NodeId::new(4).unwrap(),
                role: Role::Client,
                incarnation: Incarnation(incarnation),
                version: 1,
                format: FormatVersion::NEWEST,
            };
            let duplicates = DuplicateDetector::new(&me, link::Listed::new(BTreeMap::new));
            duplicates.runs(me.node, Address::new("here", 1));
            (cluster("paxos", None).with_twins(duplicates.clone()), duplicates, me)
        };
        let (real, duplicates, _) = node_with(1);
        let (duplicate, _, me) = node_with(2);
        let (server, _) = node(real.clone()).await;
        let status = async |caller: &ClusterId, path| {
            let client = HttpClient::new(&CLIENT_LIMITS).within(caller.clone());
            client.get(&server.address, path, TIMEOUT).await.unwrap().status.as_u16()
        };
        // A plain call is not authenticated as a node, so it does not mark its sender as a
        // duplicate.
        assert_eq!((status(&duplicate, "/keys").await, duplicates.all()), (200, Vec::new()));
        let link::Identity { node, incarnation, .. } = me;
        duplicates
            .admit(link::Claimant { node, incarnation, address: None, from: None })
            .unwrap_err();
        assert_eq!(status(&duplicate, "/keys").await, 503);
        assert_eq!(status(&duplicate, "/view-logs").await, 200);
        assert_eq!(status(&real, "/keys").await, 200);
        server.stop().await;
    }

    #[test]
    fn a_new_epoch_replaces_the_old_one_in_all_clones() {
        // A client node may keep running while its cluster is formed again from scratch.
        let cluster = cluster("paxos", Some(1));
        let shared = cluster.clone();
        cluster.set_epoch(EpochDigest(2));
        assert_eq!(shared.epoch().unwrap(), "0000000000000002");
    }
}
