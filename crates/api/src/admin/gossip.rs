//! Serves `/gossip`, which receives the gossip of other nodes, and `/gossip/nodes`, which shows
//! this node's view of the cluster.

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_core::gossip::abbreviation::is_abbreviated;
use paxosd_core::gossip::{GossipMessage, RefusalBody};
use paxosd_http::access::Admission;
use paxosd_http::body::{Body, check_json, json as json_response};
use paxosd_node::client::problem::stopping;
use paxosd_node::gossip;

use super::AdminService;
use crate::proofs;
use crate::request::read_node_call_body;
use crate::response::HttpResult;

impl AdminService {
    /// Handles `POST /gossip`: passes another node's message to the gossip task, and returns the
    /// reply.
    ///
    /// A caller that is not known as a node may send only a message without information. Commands
    /// learn the cluster's name from the reply to such a message.
    pub(crate) async fn gossip(
        &self,
        caller: &Admission,
        request: &mut Request<Incoming>,
    ) -> HttpResult {
        check_json(request.headers())?;
        let body = read_node_call_body(&self.shared.config(), request).await?;
        let proof = proofs::check(&self.shared, caller, request).await;
        let gossip_http = &self.shared.neighbours.gossip_http;
        let (message, request_hash) = if is_abbreviated(&body) {
            proof?;
            match gossip_http.expand_request(&body) {
                Ok((message, hash)) => (message, Some(hash)),
                Err(error) => return Ok(refuse(error.status(), &error.body())),
            }
        } else {
            match GossipMessage::parse(&body) {
                Ok(message) if has_no_information(&message) => (message, None),
                Ok(message) => proof.map(|()| (message, None))?,
                Err(refusal) => return Ok(refuse(refusal.status(), &refusal.body())),
            }
        };
        let result = self.gossip.ask(|reply| gossip::Call::Asked(message, reply)).await;
        match result.ok_or_else(stopping)? {
            Ok(reply) => Ok(gossip_http.response(request_hash, &reply)),
            Err(refusal) => Ok(refuse(refusal.status(), &refusal.body())),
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

/// Returns whether `message` can change nothing in the node that receives it.
fn has_no_information(message: &GossipMessage) -> bool {
    let GossipMessage { nodes, digest, leader, process, .. } = message;
    nodes.is_empty() && digest.is_none() && leader.is_none() && process.is_none()
}

/// Returns the response to a gossip message that was refused.
fn refuse(status: u16, body: &RefusalBody) -> Response<Body> {
    json_response(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST), body)
}
