//! Carries gossip between processes over HTTP, in abbreviated form while nothing changes.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use paxosd_core::gossip::abbreviation::{
    Abbreviator, ExpansionError, expand_reply, is_abbreviated,
};
use paxosd_core::gossip::{GossipMessage, GossipReply};
use paxosd_http::body::{self, Body};
use paxosd_http::{Address, ClientError, Reply, SharedPool};

use super::Shared;
use super::clock::Clock;

/// How long one gossip request and its reply may take.
pub(super) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The header with which a reply in full says that the node reads abbreviated requests. Older
/// releases do not send it.
const ABBREVIATION_HEADER: HeaderName = HeaderName::from_static("paxos-gossip-abbreviation");
/// The value of `ABBREVIATION_HEADER`: the version of the abbreviated form.
const ABBREVIATION_VERSION: HeaderValue = HeaderValue::from_static("1");

/// The connections and the abbreviation state that all nodes of a process share for their gossip.
#[derive(Debug)]
pub struct GossipHttp {
    pool: SharedPool,
    /// Each node has its own clock, so the shared `abbreviator` needs another one.
    clock: Clock,
    /// Identifies each other process by the address that is dialled for it.
    abbreviator: Mutex<Abbreviator<Address>>,
}

impl GossipHttp {
    pub(super) fn new() -> Self {
        Self { pool: SharedPool::default(), clock: Clock::start(), abbreviator: Mutex::default() }
    }

    /// Expands the abbreviated request `body`, and returns it with the hash of its baseline.
    ///
    /// # Errors
    /// When the request is malformed, or must be repeated in full.
    pub fn expand_request(&self, body: &[u8]) -> Result<(GossipMessage, u64), ExpansionError> {
        self.abbreviator.lock().expand_request(body)
    }

    /// Returns the HTTP response that carries `reply`. `request_hash` is the hash of the request's
    /// baseline, or `None` if the request came in full.
    pub fn response(&self, request_hash: Option<u64>, reply: &GossipReply) -> Response<Body> {
        let now = self.clock.now();
        let abbreviated = self.abbreviator.lock().abbreviate_reply(now, request_hash, reply);
        if let Some(abbreviated) = abbreviated {
            return Response::new(Body::full(abbreviated));
        }
        let mut response = body::json(StatusCode::OK, reply);
        response.headers_mut().insert(ABBREVIATION_HEADER, ABBREVIATION_VERSION);
        response
    }

    /// Sends `request` from the node `shared` to the node at `to`. Returns the reply, or `None` if
    /// the request was refused or the reply is malformed.
    pub(super) async fn exchange(
        &self,
        shared: &Shared,
        to: &Address,
        request: &GossipMessage,
    ) -> Result<Option<GossipReply>, ClientError> {
        let peer = shared.called_at(&to.host, to.port);
        let post = async |body: Vec<u8>| {
            let response =
                self.pool.call(&shared.http, (to, "/gossip"), post_request(body), EXCHANGE_TIMEOUT);
            response.await.inspect_err(|_| self.abbreviator.lock().forget(&peer))
        };
        let now = self.clock.now();
        let abbreviated = self.abbreviator.lock().abbreviate_request(now, &peer, request);
        if let Some(abbreviated) = abbreviated {
            let response = post(abbreviated).await?;
            if response.status == StatusCode::OK {
                return Ok(self.read_reply(&peer, request, &response));
            }
            // The peer has restarted, perhaps with an older release. Repeat the request in full.
        }
        let Ok(json) = serde_json::to_vec(request) else { return Ok(None) };
        let response = post(json).await?;
        Ok(self.read_reply(&peer, request, &response))
    }

    /// Decodes the `response` of `peer`, and records whether the next request may be abbreviated.
    fn read_reply(
        &self,
        peer: &Address,
        request: &GossipMessage,
        response: &Reply,
    ) -> Option<GossipReply> {
        if is_abbreviated(&response.body) {
            return expand_reply(request, &response.body);
        }
        let reply = GossipReply::parse(&response.body).ok();
        let reads_abbreviations =
            response.headers.get(ABBREVIATION_HEADER) == Some(&ABBREVIATION_VERSION);
        let mut abbreviator = self.abbreviator.lock();
        match reply.as_ref().filter(|_| reads_abbreviations) {
            Some(reply) => abbreviator.on_full_reply(self.clock.now(), peer.clone(), reply),
            None => abbreviator.forget(peer),
        }
        reply
    }
}

/// Returns a POST request with the gossip message `body`. An abbreviated message has no content
/// type, because that header would be half as long as the message.
fn post_request(body: Vec<u8>) -> Request<Full<Bytes>> {
    let is_json = !is_abbreviated(&body);
    let mut request = Request::new(Full::from(body));
    *request.method_mut() = Method::POST;
    if is_json {
        request.headers_mut().insert(CONTENT_TYPE, body::JSON);
    }
    request
}
