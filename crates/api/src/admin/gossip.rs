//! `/gossip` and `/gossip/nodes`: takes the gossip of other nodes, and shows what it knows.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};

use super::AdminService;
use crate::api::problem::stopping;
use crate::api::request::node_body;
use crate::api::response::HttpResult;
use crate::gossip::GossipMessage;
use crate::http::body::{check_json, json as json_answer};
use crate::node::gossip;

impl AdminService {
    pub(in crate::api) async fn gossip(&self, request: &mut Request<Incoming>) -> HttpResult {
        check_json(request.headers())?;
        let body = node_body(&self.shared.config(), request).await?;
        let refuse = |refusal: crate::gossip::Refusal| {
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

    pub(in crate::api) async fn gossip_nodes(&self) -> HttpResult {
        let mut view = self.gossip.ask(gossip::Call::View).await.ok_or_else(stopping)?;
        // What this node has seen itself counts more than gossip.
        view.leader = self.shared.leader_node().or(view.leader);
        Ok(json_answer(StatusCode::OK, &view.render(self.shared.clock.unix())))
    }
}
