//! Exchanges reports with the other members: serves this member's report, and finds out what runs
//! at the address of each other member.

use std::time::Duration;

use futures_util::future::join_all;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::takeover::{EtcdMember, Report, Response, Responses};
use paxosd_http::access::SeparatePort;
use paxosd_http::body::json as json_response;
use paxosd_http::{
    Address, Body, ClusterId, Guard, HttpClient, Needs, Problem, Reply, epoch_of, link,
};
use paxosd_node::access::Access;
use paxosd_node::client::reason;
use paxosd_node::machines::etcd_cluster_id;
use serde_json::Value;
use tokio::sync::watch;

use super::member_list::peer_url;
use crate::connect::client::anonymous_client;
use crate::services::waiting_ports::{PeerRoute, Wait};

/// The path at which a member serves its `Report` on the peer port.
pub(super) const REPORT_PATH: &str = "/peer/takeover";

/// How long a member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves this member's report to the other members.
pub(super) struct ReportRoute {
    pub(super) report: watch::Receiver<Report>,
    /// Accepts the same callers as the nodes will. So a wrong token or certificate stops the
    /// takeover before it has changed anything.
    pub(super) guard: watch::Receiver<Guard>,
}

/// Asks the other members for their reports.
pub(super) struct Peers {
    /// Presents this member's certificate and the key of the nodes.
    client: HttpClient,
}

impl PeerRoute for ReportRoute {
    const PATH: &str = REPORT_PATH;
    const WAIT: Wait = Wait::TAKEOVER;

    async fn respond(
        &self,
        request: &mut Request<Incoming>,
    ) -> Result<hyper::Response<Body>, Problem> {
        request.extensions_mut().insert(SeparatePort::Peers);
        self.guard.borrow().admit(Needs::Node, request)?;
        Ok(json_response(StatusCode::OK, &*self.report.borrow()))
    }
}

impl Peers {
    pub(super) fn new(access: &Access) -> Self {
        Self { client: anonymous_client(access.tls()).showing(access.bearer()) }
    }

    /// Asks all `members` at once. `cluster` is the name that the new cluster will have.
    pub(super) async fn ask_all(&self, members: &[EtcdMember], cluster: &str) -> Responses {
        let ask = async |member: &EtcdMember| {
            let response = match peer_url(member) {
                Ok(url) => self.ask(&Address::new(url.host, url.port), cluster).await,
                Err(failure) => Err(failure.message),
            };
            (member.id, response.unwrap_or_else(Response::Silent))
        };
        join_all(members.iter().map(ask)).await.into_iter().collect()
    }

    /// Asks the member at `peer`. The error says why its response is missing or unusable.
    async fn ask(&self, peer: &Address, cluster: &str) -> Result<Response, String> {
        let reply = self.get(peer, REPORT_PATH, Request::default()).await?;
        let is_joining = || {
            let problem = serde_json::from_slice::<Value>(&reply.body).unwrap_or_default();
            problem.get(Wait::JOIN.field) == Some(&Value::Bool(true))
        };
        match reply.status {
            StatusCode::OK => serde_json::from_slice(&reply.body)
                .map(Response::Report)
                .map_err(|_| format!("{peer} sends a report that this version cannot read")),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Ok(Response::Refused),
            StatusCode::SERVICE_UNAVAILABLE if is_joining() => Ok(Response::WithoutLog),
            StatusCode::NOT_FOUND if etcd_cluster_id(&self.client, peer).await.is_some() => {
                Ok(Response::Etcd)
            }
            StatusCode::NOT_FOUND => self.ask_nodes(peer, cluster).await,
            _ => Err(describe_reply(peer, &reply)),
        }
    }

    /// Finds out whether the nodes that run at `peer` wait for the cluster `cluster` to form.
    async fn ask_nodes(&self, peer: &Address, cluster: &str) -> Result<Response, String> {
        // A node names its epoch in the response to every request that names a cluster.
        let mut request = Request::default();
        ClusterId::new(cluster).write(request.headers_mut());
        let reply = self.get(peer, "/acceptor/livez", request).await?;
        if epoch_of(&reply.headers).is_some() {
            return Ok(Response::InCluster);
        }
        if reply.status == StatusCode::MISDIRECTED_REQUEST {
            return Err("it has no data, and its --initial-cluster lists other members".to_owned());
        }
        if !reply.status.is_success() {
            return Err(describe_reply(peer, &reply));
        }
        // This request opens no link, but shows whether the nodes accept the credentials.
        let only_for_nodes = self.get(peer, link::PATH, Request::default()).await?;
        let is_refused = only_for_nodes.status == StatusCode::FORBIDDEN;
        Ok(if is_refused { Response::Refused } else { Response::WithoutLog })
    }

    async fn get(
        &self,
        peer: &Address,
        path: &str,
        request: Request<http_body_util::Full<bytes::Bytes>>,
    ) -> Result<Reply, String> {
        let reply = self.client.call(peer, path, request, RESPONSE_TIMEOUT).await;
        reply.map_err(|error| error.to_string())
    }
}

fn describe_reply(peer: &Address, reply: &Reply) -> String {
    format!("{peer} says: {}", reason(&reply.body).unwrap_or(reply.status.to_string()))
}
