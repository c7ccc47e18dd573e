//! Exchanges reports with the other members: serves this member's report, and finds out what runs
//! at the address of each other member.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::takeover::{EtcdMember, Report, Response, Responses};
use paxosd_http::body::json as json_response;
use paxosd_http::{Address, Body, Guard, HttpClient, Needs, Problem};
use paxosd_node::access::Access;
use paxosd_node::client::reason;
use paxosd_node::machines::etcd_cluster_id;
use paxosd_node::machines::takeover::{PATH_AT_MACHINE, TakeoverReply};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::member_list::peer_url;
use crate::connect::client::anonymous_client;
use crate::services::waiting_ports::{PeerRoute, Wait};

/// How long a member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a round waits for its responses. A later response counts in a later round, so that a
/// member which hangs does not delay the requests to the others.
const ROUND_TIMEOUT: Duration = Duration::from_millis(50);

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
    /// The running requests. Each returns the id of the member, and its response.
    requests: JoinSet<(u64, Response)>,
    /// The members to which a request is running. There is at most one request for each member, so
    /// an older response never replaces a newer one.
    asked: BTreeSet<u64>,
    /// The latest response of each member.
    responses: Responses,
}

impl PeerRoute for ReportRoute {
    const WAIT: Wait = Wait::TAKEOVER;

    fn serves(path: &str) -> bool {
        path == PATH_AT_MACHINE
    }

    async fn respond(
        &self,
        request: &mut Request<Incoming>,
    ) -> Result<hyper::Response<Body>, Problem> {
        self.guard.borrow().admit(Needs::Node, request)?;
        let report = Box::new(self.report.borrow().clone());
        Ok(json_response(StatusCode::OK, &TakeoverReply::Report(report)))
    }
}

impl Peers {
    pub(super) fn new(access: &Access) -> Self {
        Self {
            client: Self::client(access),
            requests: JoinSet::new(),
            asked: BTreeSet::new(),
            responses: Responses::new(),
        }
    }

    /// Returns a client that presents this member's credentials.
    pub(super) fn client(access: &Access) -> HttpClient {
        anonymous_client(access.tls()).showing(access.bearer())
    }

    /// Asks all `members` at once, and returns the latest response of each. `cluster` is the name
    /// that the new cluster will have.
    pub(super) async fn ask_all(&mut self, members: &[EtcdMember], cluster: &str) -> Responses {
        for member in members.iter().filter(|member| self.asked.insert(member.id)) {
            let (client, member, cluster) =
                (self.client.clone(), member.clone(), cluster.to_owned());
            self.requests.spawn(async move {
                let response = ask(&client, &member, &cluster).await;
                (member.id, response.unwrap_or_else(Response::Silent))
            });
        }
        let deadline = Instant::now() + ROUND_TIMEOUT;
        while let Ok(Some(Ok((id, response)))) =
            timeout_at(deadline, self.requests.join_next()).await
        {
            self.asked.remove(&id);
            self.responses.insert(id, response);
        }
        self.responses.retain(|id, _| members.iter().any(|member| member.id == *id));
        self.responses.clone()
    }
}

/// Asks `member`. The error says why its response is missing or unusable.
pub(super) async fn ask(
    client: &HttpClient,
    member: &EtcdMember,
    cluster: &str,
) -> Result<Response, String> {
    let url = peer_url(member).map_err(|failure| failure.message)?;
    let peer = &Address::new(url.host, url.port);
    let reply = client.post_json(peer, PATH_AT_MACHINE, Bytes::new(), RESPONSE_TIMEOUT).await;
    let reply = reply.map_err(|error| error.to_string())?;
    match reply.status {
        StatusCode::OK => serde_json::from_slice::<TakeoverReply>(&reply.body)
            .map(|reply| reply.into_response(cluster))
            .map_err(|_| format!("{peer} sends a report that this version cannot read")),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Ok(Response::Refused),
        StatusCode::NOT_FOUND => match etcd_cluster_id(client, peer).await {
            Some(_) => Ok(Response::Etcd),
            None => Err(format!("{peer} runs an older paxosd, or another program")),
        },
        status => {
            Err(format!("{peer} says: {}", reason(&reply.body).unwrap_or(status.to_string())))
        }
    }
}
