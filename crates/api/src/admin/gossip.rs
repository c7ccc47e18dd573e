//! `/gossip` and `/gossip/nodes`: takes the gossip of other nodes, and shows what it knows.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::gossip::GossipMessage;
use paxosd_http::body::{check_json, json as json_answer};
use paxosd_node::client::problem::stopping;
use paxosd_node::gossip;

use super::AdminService;
use crate::request::node_body;
use crate::response::HttpResult;

impl AdminService {
    pub(crate) async fn gossip(&self, request: &mut Request<Incoming>) -> HttpResult {
        check_json(request.headers())?;
        let body = node_body(&self.shared.config(), request).await?;
        let refuse = |refusal: paxosd_core::gossip::Refusal| {
            let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::BAD_REQUEST);
            json_answer(status, &refusal.body())
        };
        let message = match GossipMessage::parse(&body) {
            Ok(message) => message,
            Err(refusal) => return Ok(refuse(refusal)),
        };
        let asked = self.gossip.ask(|reply| gossip::Call::Asked(message, reply)).await;
        match asked.ok_or_else(stopping)? {
            Ok(reply) => Ok(json_answer(StatusCode::OK, &reply)),
            Err(refusal) => Ok(refuse(refusal)),
        }
    }

    pub(crate) async fn gossip_nodes(&self) -> HttpResult {
        let mut view = self.gossip.ask(gossip::Call::View).await.ok_or_else(stopping)?;
        // What this node has seen itself counts more than gossip.
        view.leader = self.shared.leader_node().or(view.leader);
        Ok(json_answer(StatusCode::OK, &view.render(self.shared.clock.unix())))
    }
}
