//! Keeps nodes from calling the wrong cluster: both sides of an HTTP call name theirs in headers.
//!
//! ```text
//!  caller                                          node
//!    Paxos-Cluster, Paxos-Epoch  ──────────────────►  421 when it belongs to another cluster
//!    ◄──────────────────  Paxos-Cluster, Paxos-Epoch  else its answer
//!  believes the answer only if they name its own cluster
//! ```
//!
//! Two clusters may have the same name. The epoch tells them apart: it is fixed when a cluster is
//! formed. A side that does not know its epoch yet sends the name alone, and then only the names
//! are compared. Programs that name no cluster are served, and see no such headers.
//!
//! A node also names its process in its calls, so that a [twin](link::Twins) is refused.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::EpochDigest;
use paxosd_core::types::locks::{Mutex, RwLock};

use super::body::Body;
use super::link::{self, Twins};
use super::problem::Problem;
use super::server::Service;
use super::tls::{Secured, Tls};

/// The name of a cluster, in calls and when a link opens.
pub(super) const CLUSTER: HeaderName = HeaderName::from_static("paxos-cluster");

/// The digest of its epoch.
const EPOCH: HeaderName = HeaderName::from_static("paxos-epoch");

/// The headers that name a cluster: they are for the one who called, and not passed on.
pub(super) const NAMES: [HeaderName; 2] = [CLUSTER, EPOCH];

/// Characters of a foreign name that are shown; a name of ours is no longer.
const NAME_CHARS_MAX: usize = 63;

/// What a twin may still ask. So `paxosd why` finds it, even if it is the node that is asked.
const OPEN_TO_TWINS: [&str; 4] = ["/view-logs", "/health", "/metrics", link::PATH];

/// The cluster that a node or another caller belongs to. Clones share what they know of it.
#[derive(Debug, Clone)]
pub struct ClusterId {
    name: HeaderValue,
    /// As a number and as it is sent; held for a look-up.
    epoch: Arc<RwLock<Option<(EpochDigest, HeaderValue)>>>,
    /// Only a node has them.
    twins: Option<Twins>,
    /// When a node of another cluster with this name last called.
    namesake_called_at: Arc<Mutex<Option<Instant>>>,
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
    /// It has another name.
    #[error("belongs to cluster `{found}`, not `{wanted}`")]
    Name {
        /// The cluster of the node that was called.
        found: String,
        /// The cluster of the caller.
        wanted: String,
    },
    /// It has the same name, and was formed by itself.
    #[error(
        "belongs to another cluster that is also called `{name}` (epoch {found}, not {wanted})"
    )]
    Epoch {
        /// The name of both.
        name: String,
        /// The epoch of the node that was called.
        found: String,
        /// The epoch of the caller.
        wanted: String,
    },
}

impl OtherCluster {
    /// The epoch of the other cluster, where only that tells it from ours.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochDigest> {
        match self {
            Self::Name { .. } => None,
            Self::Epoch { found, .. } => u64::from_str_radix(found, 16).ok().map(EpochDigest),
        }
    }
}

impl ClusterId {
    /// The cluster `name`, of which no epoch is known yet.
    ///
    /// # Panics
    /// When no header can carry the name. The rules of the configuration refuse such names.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let name = HeaderValue::try_from(name).expect("a cluster's name has letters and digits");
        Self { name, epoch: Arc::default(), twins: None, namesake_called_at: Arc::default() }
    }

    /// The same cluster for one of its nodes, which refuses the calls of `twins`.
    #[must_use]
    pub fn with_twins(self, twins: Twins) -> Self {
        Self { twins: Some(twins), ..self }
    }

    /// Takes note of the epoch that the cluster was formed with.
    ///
    /// # Panics
    /// Never: a digest is written in hex digits.
    pub fn set_epoch(&self, epoch: EpochDigest) {
        let is_known = |known: &Option<(EpochDigest, HeaderValue)>| {
            known.as_ref().is_some_and(|(known, _)| *known == epoch)
        };
        // Said with every heartbeat of a leader, and news once.
        if is_known(&self.epoch.read()) {
            return;
        }
        let text = HeaderValue::try_from(epoch.to_string()).expect("hex digits fit a header");
        *self.epoch.write() = Some((epoch, text));
    }

    /// The digest of the cluster's first epoch, once it is known.
    #[doc(hidden)]
    #[must_use]
    pub fn founded(&self) -> Option<EpochDigest> {
        self.epoch.read().as_ref().map(|it| it.0)
    }

    /// The same cluster for a port that other nodes do not call.
    #[doc(hidden)]
    #[must_use]
    pub fn ignoring_namesakes(self) -> Self {
        Self { namesake_called_at: Arc::default(), ..self }
    }

    /// Whether another cluster with this name has taken this node for its member, within `time`.
    /// Without TLS, whoever reaches the node can cause that. So only its health depends on it.
    #[doc(hidden)]
    pub fn is_wanted_by_namesake(&self, time: Duration) -> bool {
        let called_at = self.namesake_called_at.lock();
        called_at.is_some_and(|at| at.elapsed() < time)
    }

    /// The epoch as it is sent.
    fn epoch(&self) -> Option<HeaderValue> {
        let epoch = self.epoch.read();
        epoch.as_ref().map(|(_, text)| text.clone())
    }

    /// Names this cluster in the headers of a call, and the process if it is a node.
    pub fn write(&self, headers: &mut HeaderMap) {
        self.write_names(headers);
        if let Some(twins) = &self.twins {
            twins.write(headers);
        }
    }

    fn write_names(&self, headers: &mut HeaderMap) {
        headers.insert(CLUSTER, self.name.clone());
        match self.epoch() {
            Some(epoch) => headers.insert(EPOCH, epoch),
            None => headers.remove(EPOCH),
        };
    }

    /// Compares this cluster, which is the caller's, with the one that an answer names, if any.
    ///
    /// # Errors
    /// When it is another one.
    pub(super) fn check_answer(&self, headers: &HeaderMap) -> Result<(), OtherCluster> {
        let Some(found) = headers.get(CLUSTER) else { return Ok(()) };
        compare((found, headers.get(EPOCH)), (&self.name, self.epoch().as_ref()))
    }

    /// Compares this cluster, which is the caller's, with one of which only the name is known.
    ///
    /// # Errors
    /// When it is another one.
    pub(super) fn check_name(&self, found: &str) -> Result<(), OtherCluster> {
        if self.name == found {
            return Ok(());
        }
        Err(OtherCluster::Name { found: shown(found), wanted: text(&self.name) })
    }

    /// Compares this cluster, which is that of the node that is called, with the one that the
    /// caller names.
    fn check_call(&self, headers: &HeaderMap) -> Result<(), OtherCluster> {
        let Some(wanted) = headers.get(CLUSTER) else { return Ok(()) };
        compare((&self.name, self.epoch().as_ref()), (wanted, headers.get(EPOCH)))
    }

    /// The refusal of `request`, if it comes from the twin of a node.
    fn refuse_twin<B>(&self, request: &Request<B>) -> Option<Problem> {
        let refusal = self.twins.as_ref()?.refusal(request.headers())?;
        (!OPEN_TO_TWINS.contains(&request.uri().path())).then_some(refusal)
    }
}

/// Whether a call or an answer says which cluster it belongs to.
pub(super) fn names_cluster(headers: &HeaderMap) -> bool {
    headers.contains_key(CLUSTER)
}

/// The epoch that an answer names, of a node that was asked by the name of its cluster.
#[must_use]
pub fn epoch_of(answer: &HeaderMap) -> Option<String> {
    answer.get(EPOCH).map(text)
}

/// A cluster's name, and its epoch where that is known.
type Named<'h> = (&'h HeaderValue, Option<&'h HeaderValue>);

fn compare(found: Named<'_>, wanted: Named<'_>) -> Result<(), OtherCluster> {
    if found.0 != wanted.0 {
        return Err(OtherCluster::Name { found: text(found.0), wanted: text(wanted.0) });
    }
    match (found.1, wanted.1) {
        (Some(epoch), Some(other)) if epoch != other => Err(OtherCluster::Epoch {
            name: text(found.0),
            found: text(epoch),
            wanted: text(other),
        }),
        (Some(_) | None, Some(_) | None) => Ok(()),
    }
}

/// What stands in a header, for people.
fn text(value: &HeaderValue) -> String {
    shown(&String::from_utf8_lossy(value.as_bytes()))
}

fn shown(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

/// A service that answers callers of its own cluster, and those who name none.
#[derive(Debug)]
pub struct OfCluster<S> {
    cluster: ClusterId,
    service: Arc<S>,
}

impl<S: Service> OfCluster<S> {
    /// `service`, as a part of `cluster`.
    pub fn new(cluster: ClusterId, service: S) -> Self {
        Self { cluster, service: Arc::new(service) }
    }

    /// The service, which answers callers of any cluster.
    #[must_use]
    pub const fn service(&self) -> &Arc<S> {
        &self.service
    }
}

impl<S: Service> Service for OfCluster<S> {
    async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let service = Arc::clone(&self.service);
        if !names_cluster(request.headers()) {
            return service.call(request).await;
        }
        let is_link = request.uri().path() == link::PATH;
        let mut response = match self.cluster.check_call(request.headers()) {
            // Links compare names themselves, and say which nodes do not fit.
            Err(OtherCluster::Name { .. }) if is_link => service.call(request).await,
            Err(other) => {
                let secured = request.extensions().get::<Secured>();
                let has_certificate = secured.is_some_and(|it| it.certificate.is_some());
                if other.epoch().is_some() && (has_certificate || self.tls().now().is_none()) {
                    *self.cluster.namesake_called_at.lock() = Some(Instant::now());
                }
                misdirected(&other).into_response()
            }
            Ok(()) => match self.cluster.refuse_twin(&request) {
                Some(refusal) => refusal.into_response(),
                None => service.call(request).await,
            },
        };
        self.cluster.write_names(response.headers_mut());
        response
    }

    fn tls(&self) -> Tls {
        self.service.tls()
    }
}

fn misdirected(other: &OtherCluster) -> Problem {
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
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use paxosd_core::types::{FormatVersion, Incarnation, NodeId, Role};

    use super::*;
    use crate::fixture::{LIMITS, Raw, Responder, Server, TIMEOUT};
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

    /// A node of `cluster` that counts what it does.
    async fn node(cluster: ClusterId) -> (Server, Arc<AtomicUsize>) {
        let done = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&done);
        let answer = Responder(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            async { Response::new(Body::full("done")) }
        });
        (Server::start_with(LIMITS, OfCluster::new(cluster, answer)).await, done)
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
    async fn a_caller_who_knows_less_of_the_cluster_is_served() {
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
    async fn an_answer_of_another_cluster_is_not_believed() {
        // One that does not look at whom it is asked for, as a cache between them might be.
        let careless = Server::start(Responder(async |_| {
            let mut answer = Response::new(Body::full("done"));
            cluster("paxos", None).write(answer.headers_mut());
            answer
        }))
        .await;
        let client = HttpClient::new(&CLIENT_LIMITS).within(cluster("orders", None));
        let error = client.get(&careless.address, "/", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::OtherCluster { is_refused: false, .. }), "{error}");
        assert!(!error.is_certainly_not_sent());
        careless.stop().await;
    }

    #[tokio::test]
    async fn a_program_that_names_no_cluster_is_served_without_such_headers() {
        let (server, _) = node(cluster("paxos", Some(1))).await;
        let mut raw = Raw::open(&server.address).await;
        raw.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let (head, body) = raw.read_answer().await;
        assert!(head.starts_with("HTTP/1.1 200 ") && !head.contains("paxos-"), "{head}");
        assert_eq!(body, "done");
        server.stop().await;
    }

    /// A node of `cluster` whose program names it in gossip alone, on a free port or on that of
    /// `former`; and how often it was asked by gossip.
    async fn old_node(
        cluster: &'static str,
        former: Option<&Address>,
    ) -> (Server, Arc<AtomicUsize>) {
        let asked = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&asked);
        let answer = Responder(move |request: Request<Incoming>| {
            let is_gossip = request.uri().path() == "/gossip";
            count.fetch_add(usize::from(is_gossip), Ordering::Relaxed);
            let gossip = format!(r#"{{"status":"ok","cluster":"{cluster}"}}"#);
            let text = if is_gossip { gossip } else { "done".to_owned() };
            async { Response::new(Body::full(text)) }
        });
        let port = former.map_or(0, |former| former.port);
        let listener = bind(&Address::new("127.0.0.1", port)).await.unwrap();
        (Server::start_on(listener, || LIMITS, answer), asked)
    }

    #[tokio::test]
    async fn a_node_of_an_older_program_is_known_by_its_gossip() {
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
    async fn such_a_node_is_asked_once_for_each_connection() {
        let (old, asked) = old_node("paxos", None).await;
        let client = HttpClient::new(&CLIENT_LIMITS).strictly_within(cluster("paxos", Some(1)));
        for _ in 0..10 {
            assert_eq!(client.get(&old.address, "/", TIMEOUT).await.unwrap().body, "done");
        }
        // The question may need a connection of its own, which is used for answers later.
        assert!((1..=2).contains(&asked.load(Ordering::Relaxed)), "{asked:?}");
        let address = old.address.clone();
        old.stop().await;
        let (other, _) = old_node("orders", Some(&address)).await;
        let error = client.get(&address, "/", TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::OtherCluster { .. }), "{error}");
        other.stop().await;
    }

    #[tokio::test]
    async fn a_twin_may_only_ask_how_a_node_is() {
        let node_with = |incarnation| {
            let me = link::Identity {
                cluster: "paxos".to_owned(),
                node: NodeId::new(4).unwrap(),
                role: Role::Client,
                incarnation: Incarnation(incarnation),
                version: 1,
                format: FormatVersion::NEWEST,
            };
            let twins = Twins::new(&me, link::Listed::new(BTreeMap::new));
            twins.runs(me.node, Address::new("here", 1));
            (cluster("paxos", None).with_twins(twins.clone()), twins, me)
        };
        let ((real, twins, _), (twin, _, me)) = (node_with(1), node_with(2));
        let (server, _) = node(real.clone()).await;
        let status = async |caller: &ClusterId, path| {
            let client = HttpClient::new(&CLIENT_LIMITS).within(caller.clone());
            client.get(&server.address, path, TIMEOUT).await.unwrap().status.as_u16()
        };
        // A call alone proves nothing, so it marks nobody as a twin.
        assert_eq!((status(&twin, "/keys").await, twins.all()), (200, Vec::new()));
        let link::Identity { node, incarnation, .. } = me;
        twins.admit(link::Claimant { node, incarnation, address: None, from: None }).unwrap_err();
        assert_eq!(status(&twin, "/keys").await, 503);
        assert_eq!(status(&twin, "/view-logs").await, 200);
        assert_eq!(status(&real, "/keys").await, 200);
        server.stop().await;
    }

    #[test]
    fn the_newest_epoch_is_the_one_that_counts() {
        // A client goes on while its cluster is set up again from nothing.
        let cluster = cluster("paxos", Some(1));
        let shared = cluster.clone();
        cluster.set_epoch(EpochDigest(2));
        assert_eq!(shared.epoch().unwrap(), "0000000000000002");
    }
}
