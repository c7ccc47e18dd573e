//! Serves `/gossip`, which receives the gossip of other nodes, and `/gossip/nodes`, which shows
//! this node's view of the cluster.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::gossip::GossipMessage;
use paxosd_http::body::{check_json, json as json_response};
use paxosd_node::client::problem::stopping;
use paxosd_node::gossip;

use super::AdminService;
use crate::request::read_node_call_body;
use crate::response::HttpResult;

impl AdminService {
    /// Handles `POST /gossip`: passes another node's message to the gossip task, and returns the
    /// reply.
    pub(crate) async fn gossip(&self, request: &mut Request<Incoming>) -> HttpResult {
        check_json(request.headers())?;
        let body = read_node_call_body(&self.shared.config(), request).await?;
        let refuse = |refusal: paxosd_core::gossip::Refusal| {
            let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::BAD_REQUEST);
            json_response(status, &refusal.body())
        };
        let message = match GossipMessage::parse(&body) {
            Ok(message) => message,
            Err(refusal) => return Ok(refuse(refusal)),
        };
        let result = self.gossip.ask(|reply| gossip::Call::Asked(message, reply)).await;
        match result.ok_or_else(stopping)? {
            Ok(reply) => Ok(json_response(StatusCode::OK, &reply)),
            Err(refusal) => Ok(refuse(refusal)),
        }
    }

    /// Handles `GET /gossip/nodes`: lists the nodes that gossip knows.
    pub(crate) async fn gossip_nodes(&self) -> HttpResult {
        let mut view = self.gossip.ask(gossip::Call::View).await.ok_or_else(stopping)?;
        // Prefer the leader that this node has observed itself to the one that gossip reports.
        view.leader = self.shared.leader_node().or(view.leader);
        Ok(json_response(StatusCode::OK, &view.render(self.shared.clock.unix())))
    }
}
