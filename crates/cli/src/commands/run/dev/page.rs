//! Serves the web page of a local cluster, with buttons that kill, pause and start nodes.
//! `paxosd dev` serves the page itself, so it works even if nodes are down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, ORIGIN};
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use paxosd_api::{check_host_name, page};
use paxosd_config::{Config, NodeConfig};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::Role;
use paxosd_http::body::{JSON, check_json, json as json_response, read_json};
use paxosd_http::{
    Address, Body, BodyLimit, HttpClient, Needs, Permission, Problem, Query, Router, ServerLimits,
    Service, bind, serve, sse,
};
use paxosd_node::access;
use paxosd_node::clock::rfc3339;
use paxosd_survey::{Live, Plan, ServingPort, Source};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::connect::dev::control::{PendingRequest, Reply, Request as Order};

const IDEMPOTENCY_KEY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// How much longer to wait for a client node than that node's own timeout.
const EXTRA_WAIT_AFTER_NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// The retry delay that a 503 response suggests.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The page shows stored values, and accepts new ones.
const PAGE_PORT: ServingPort = ServingPort::Api { send: Some("send") };

/// The limits of the page's server.
const SERVER_LIMITS: ServerLimits = ServerLimits {
    connections_max: 200,
    header_read_timeout: Duration::from_secs(125),
    stall_timeout: Duration::from_secs(30),
    drain_timeout: Duration::from_millis(100),
};

/// The names of the nodes that are paused.
pub(super) type PausedNodes = Arc<Mutex<BTreeSet<String>>>;

/// Supplies the nodes of a local cluster whose status the web page shows.
#[derive(Debug)]
struct LocalSurveySource {
    /// The current configuration, which changes when the supervisor reloads the file.
    config: watch::Receiver<Config>,
    paused_nodes: PausedNodes,
}

impl Source for LocalSurveySource {
    async fn plan(&self) -> Plan {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let unix_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let mut plan = Plan::of(&self.config.borrow(), rfc3339(unix_ms));
        plan.controls = true;
        let paused = self.paused_nodes.lock();
        for target in &mut plan.nodes {
            target.is_paused = paused.contains(&target.name);
        }
        plan
    }
}

/// The handlers to which `ROUTES` dispatch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Handler {
    Index,
    File,
    Cluster,
    Events,
    NodeCommand,
    Send,
}

const NEEDS_READ_PERMISSION: Needs = Needs::OneOf(&[Permission::Read]);

/// The routes, each with the permission that it requires if the nodes require tokens.
const ROUTES: [(Method, &str, (Needs, Handler)); 6] = [
    (Method::GET, "/", (NEEDS_READ_PERMISSION, Handler::Index)),
    (Method::GET, "/page/{file}", (NEEDS_READ_PERMISSION, Handler::File)),
    (Method::GET, "/cluster", (NEEDS_READ_PERMISSION, Handler::Cluster)),
    (Method::GET, "/cluster/events", (NEEDS_READ_PERMISSION, Handler::Events)),
    (
        Method::POST,
        "/nodes/{name}/{order}",
        (Needs::OneOf(&[Permission::Administer]), Handler::NodeCommand),
    ),
    (Method::POST, "/send", (Needs::OneOf(&[Permission::Write]), Handler::Send)),
];

/// The HTTP server for the web page of `paxosd dev`.
struct PageServer {
    /// Queries the status of all nodes, and shares the result among the page's requests.
    live_cluster_state: Arc<Live<LocalSurveySource>>,
    /// Maps a request's method and path to its required permissions and its handler.
    router: Router<(Needs, Handler)>,
    /// Sends the page's commands, such as to kill or pause a node, to the supervisor.
    supervisor_requests: mpsc::Sender<PendingRequest>,
    client: HttpClient,
    config: Config,
    paused_nodes: PausedNodes,
}

/// Serves the page until `closing` is cancelled. `live` has the current configuration. Returns the
/// page's address, or `None` if it cannot be served; the cluster works without the page.
pub(super) async fn start_page_server(
    live: watch::Receiver<Config>,
    client: &HttpClient,
    paused: PausedNodes,
    orders: mpsc::Sender<PendingRequest>,
    closing: CancellationToken,
    tasks: &TaskTracker,
) -> Option<Address> {
    let config = live.borrow().clone();
    let listener = bind_page_port(&config).await?;
    let address = Address::from(listener.local_addr().ok()?);
    let nodes = LocalSurveySource { config: live, paused_nodes: paused.clone() };
    let page = PageServer {
        live_cluster_state: Live::new(nodes, client.clone(), closing.clone(), tasks.clone()),
        router: Router::new(ROUTES).ok()?,
        supervisor_requests: orders,
        client: client.clone(),
        config,
        paused_nodes: paused,
    };
    tasks.spawn(serve(listener, || SERVER_LIMITS, Arc::new(page), closing, tasks.clone()));
    Some(address)
}

/// Binds the port just below the lowest monitor port, normally 8000. If that port is in use, or a
/// node needs it, binds any free port.
async fn bind_page_port(config: &Config) -> Option<TcpListener> {
    let first = config.nodes.iter().map(|node| node.monitor_port).min()?.saturating_sub(1);
    let is_needed = config.nodes.iter().any(|node| node.api_port == first);
    let first = if is_needed { 0 } else { first };
    for port in [first, 0] {
        if let Ok(listener) = bind(&Address::new("127.0.0.1", port)).await {
            return Some(listener);
        }
    }
    None
}

impl Service for PageServer {
    async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let response = match self.router.find(&method, &path) {
            Err(missed) => Err(missed.into_problem(&method, &path)),
            Ok(found) => {
                let param = |name| found.param(name).unwrap_or_default();
                let (needs, endpoint) = *found.endpoint;
                if let Err(problem) = self.authorize(needs, &request) {
                    return problem.into_response();
                }
                match endpoint {
                    Handler::Index => Ok(page::index()),
                    Handler::File => page::file(param("file")),
                    Handler::Cluster => self.handle_get_cluster(&request).await,
                    Handler::Events => {
                        let last = sse::last_event_id(request.headers());
                        Ok(self.live_cluster_state.events(last, PAGE_PORT))
                    }
                    Handler::NodeCommand => {
                        self.handle_node_command(request.headers(), param("name"), param("order"))
                            .await
                    }
                    Handler::Send => self.forward_write(request).await,
                }
            }
        };
        response.unwrap_or_else(Problem::into_response)
    }
}

impl PageServer {
    /// Checks the host name, and the caller's token if the nodes require tokens. The token files
    /// are read for each request, so that a change takes effect here as soon as in the nodes.
    fn authorize(&self, needs: Needs, request: &Request<Incoming>) -> Result<(), Problem> {
        check_host_name(request, &self.config, None)?;
        let found = access::read(&self.config, None).map_err(|why| {
            Problem::unavailable("The tokens cannot be read", RETRY_AFTER).detail(why)
        })?;
        found.guard.admit(needs, request).map(drop)
    }

    async fn handle_get_cluster(
        &self,
        request: &Request<Incoming>,
    ) -> Result<Response<Body>, Problem> {
        let fresh = Query::of(request.uri()).flag("fresh", false)?;
        Ok(self.live_cluster_state.cluster(fresh, PAGE_PORT).await)
    }

    /// Kills, pauses, resumes, stops or starts a node.
    async fn handle_node_command(
        &self,
        headers: &HeaderMap,
        name: &str,
        order: &str,
    ) -> Result<Response<Body>, Problem> {
        check_origin(headers)?;
        let node = name.to_owned();
        let order = match order {
            "kill" => Order::Kill { node },
            "pause" => Order::Pause { node },
            "resume" => Order::Resume { node },
            "start" => Order::Start { node },
            "stop" => Order::Stop { node },
            other => return Err(Problem::not_found(&format!("/nodes/{name}/{other}"))),
        };
        let (reply, replied) = oneshot::channel();
        let is_sent = self.supervisor_requests.send((order, reply)).await.is_ok();
        let replied = if is_sent { replied.await.ok() } else { None };
        match replied {
            Some(Reply { done: true, text }) => {
                Ok(json_response(StatusCode::OK, &json!({ "text": text })))
            }
            Some(Reply { done: false, text }) => Err(Problem::conflict("Refused").detail(text)),
            None => Err(Problem::unavailable("`paxosd dev` is stopping", RETRY_AFTER)),
        }
    }

    /// Forwards a write to the first client node that is reachable and not paused.
    async fn forward_write(
        &self,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Problem> {
        check_origin(request.headers())?;
        let limits = &self.config.limits;
        let limit = BodyLimit {
            name: "limits.request_bytes",
            bytes_max: limits.request_bytes,
            read_timeout: Duration::from_secs(30),
        };
        let body = read_json(&mut request, &limit).await?;
        let key = request.headers().get(IDEMPOTENCY_KEY_HEADER);
        let query = request.uri().query().map_or_default(|query| format!("?{query}"));
        let timeout =
            Duration::from_millis(self.config.client.timeout_ms) + EXTRA_WAIT_AFTER_NODE_TIMEOUT;
        let paused = self.paused_nodes.lock().clone();
        let is_unpaused = |node: &&NodeConfig| !paused.contains(&node.name);
        for node in self.config.with_role(Role::Client).filter(is_unpaused) {
            let mut request = Request::new(Full::new(body.clone()));
            *request.method_mut() = Method::POST;
            request.headers_mut().insert(CONTENT_TYPE, JSON);
            // Forward the idempotency key: the page uses it to resend a value whose outcome is
            // unknown.
            request.headers_mut().extend(key.map(|key| (IDEMPOTENCY_KEY_HEADER, key.clone())));
            let to = Address::new(&node.host, node.api_port);
            match self.client.proxy(&to, &format!("/send{query}"), request, timeout).await {
                Ok(response) => return Ok(response),
                Err(error) if error.is_certainly_not_sent() => {}
                Err(error) => {
                    return Err(Problem::gateway_timeout("The outcome is unknown")
                        .detail(format!("{} did not answer: {error}", node.name)));
                }
            }
        }
        Err(Problem::unavailable("No client answers", RETRY_AFTER)
            .outcome(Outcome::NotApplied)
            .hint("start a client"))
    }
}

/// Refuses requests that do not come from the page itself. Every website in the same browser can
/// send requests here, but it cannot set these headers.
fn check_origin(headers: &HeaderMap) -> Result<(), Problem> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let host = text(HOST);
    let is_own = text(ORIGIN) == format!("http://{host}");
    if !is_own || !headers.contains_key(CONTENT_TYPE) {
        return Err(Problem::forbidden("Only for the page of `paxosd dev`")
            .detail("the request does not come from the page at this address")
            .hint(
                "in a terminal, use `paxosd dev kill NAME`, `paxosd dev start NAME` and \
                 `paxosd send VALUE`",
            ));
    }
    check_json(headers)
}

#[cfg(test)]
mod tests {
    use paxosd_http::{Reply as HttpReply, Tls};

    use super::*;
    use crate::connect::client::anonymous_client;
    use crate::connect::config::built_in_dev_config;

    /// A mock client node that responds with the idempotency key and the path of a write.
    struct Echo;

    impl Service for Echo {
        async fn call(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
            let key =
                request.headers().get(IDEMPOTENCY_KEY_HEADER).and_then(|key| key.to_str().ok());
            json_response(StatusCode::OK, &json!({ "key": key, "path": request.uri().to_string() }))
        }
    }

    /// Sends a POST to `page` as a browser would from a page at `origin`.
    async fn post(page: &Address, path: &str, origin: &str) -> HttpReply {
        let mut request = Request::new(Full::new("{}".into()));
        *request.method_mut() = Method::POST;
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, JSON);
        headers.insert(ORIGIN, origin.parse().unwrap());
        // The name of the website resolves to the page's address.
        headers.insert(HOST, origin.trim_start_matches("http://").parse().unwrap());
        headers.insert(IDEMPOTENCY_KEY_HEADER, "order-1".parse().unwrap());
        anonymous_client(Tls::default())
            .call(page, path, request, Duration::from_secs(10))
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn the_page_leaves_the_ports_of_the_nodes_alone() {
        let own_port = async |config: &Config| {
            bind_page_port(config).await.unwrap().local_addr().unwrap().port()
        };
        let free = bind(&Address::new("127.0.0.1", 0)).await.unwrap().local_addr().unwrap().port();
        let mut config = built_in_dev_config().unwrap();
        for node in &mut config.nodes {
            node.monitor_port = free + 1;
        }
        assert_eq!(own_port(&config).await, free);
        config.nodes[3].api_port = free;
        assert_ne!(own_port(&config).await, free);
    }

    #[tokio::test]
    async fn orders_reach_the_supervisor_and_values_a_client() {
        let closing = CancellationToken::new();
        let tasks = TaskTracker::new();
        let client = bind(&Address::new("127.0.0.1", 0)).await.unwrap();
        let port = client.local_addr().unwrap().port();
        let echo = Arc::new(Echo);
        tasks.spawn(serve(client, || SERVER_LIMITS, echo, closing.clone(), tasks.clone()));
        let mut config = built_in_dev_config().unwrap();
        for node in &mut config.nodes {
            // With monitor port 1 the page binds port 0, which selects a free port.
            node.api_port = port;
            node.monitor_port = 1;
        }
        let (orders, mut asked) = mpsc::channel(1);
        let (client, paused) = (anonymous_client(Tls::default()), PausedNodes::default());
        let live = watch::channel(config.clone()).1;
        let page = start_page_server(live, &client, paused, orders, closing.clone(), &tasks)
            .await
            .unwrap();
        let origin = format!("http://{page}");

        let sent = post(&page, "/send?timeout_ms=7", &origin).await;
        let body: serde_json::Value = serde_json::from_slice(&sent.body).unwrap();
        assert_eq!(
            (&body["key"], &body["path"]),
            (&"order-1".into(), &"/send?timeout_ms=7".into())
        );

        let supervisor = async {
            let (order, reply) = asked.recv().await.unwrap();
            reply.send(Reply::done("killed")).unwrap();
            order
        };
        let (killed, order) = tokio::join!(post(&page, "/nodes/client1/kill", &origin), supervisor);
        assert_eq!(order, Order::Kill { node: "client1".to_owned() });
        assert_eq!(killed.status, StatusCode::OK);

        for path in ["/nodes/client1/kill", "/send"] {
            let refused = post(&page, path, "http://example.com").await;
            assert_eq!(refused.status, StatusCode::FORBIDDEN, "{path}");
        }
        assert!(asked.try_recv().is_err());
        closing.cancel();
    }

    #[test]
    fn only_the_page_itself_may_give_orders() {
        let status = |host: &str, origin: &str, kind: &str| {
            let mut headers = HeaderMap::new();
            for (name, value) in [(HOST, host), (ORIGIN, origin), (CONTENT_TYPE, kind)] {
                if !value.is_empty() {
                    headers.insert(name, value.parse().unwrap());
                }
            }
            check_origin(&headers).err().map_or(200, |problem| problem.status().as_u16())
        };
        let json = "application/json";
        for (host, origin, kind, expected) in [
            ("127.0.0.1:8000", "http://127.0.0.1:8000", json, 200),
            ("localhost:8000", "http://localhost:8000", json, 200),
            ("[::1]:8000", "http://[::1]:8000", json, 200),
            // A foreign origin, a body that is not JSON, and no origin.
            ("127.0.0.1:8000", "http://example.com", json, 403),
            ("127.0.0.1:8000", "http://127.0.0.1:9000", json, 403),
            ("127.0.0.1:8000", "null", json, 403),
            ("127.0.0.1:8000", "http://127.0.0.1:8000", "text/plain", 415),
            ("127.0.0.1:8000", "http://127.0.0.1:8000", "", 403),
            ("127.0.0.1:8000", "", json, 403),
        ] {
            assert_eq!(status(host, origin, kind), expected, "{host} {origin} {kind}");
        }
    }
}
