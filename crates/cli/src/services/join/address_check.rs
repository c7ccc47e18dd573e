//! Responds to the member that calls a joining machine back to verify that machine's address.

use std::path::PathBuf;

use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use paxosd_http::body::{json as json_response, parse_json, read_json};
use paxosd_http::{Body, BodyLimit, Problem};
use paxosd_node::machines::joins::{CALL_TIMEOUT, CHECK_PATH, KeyDelivery, proof};
use paxosd_storage::replace_private;

use super::JOIN_REQUEST_INTERVAL;
use crate::services::waiting_ports::{PeerRoute, Wait};

/// Handles the callback from a cluster member, which verifies that the join request really came
/// from this machine's address.
pub(super) struct AddressCheckHandler {
    /// The random secret in this machine's join request.
    pub(super) join_secret: String,
    /// Where to store the shared key with which nodes authenticate each other, if the cluster sends
    /// it.
    pub(super) node_key_file: Option<PathBuf>,
}

impl PeerRoute for AddressCheckHandler {
    const PATH: &str = CHECK_PATH;
    const WAIT: Wait = Wait::JOIN;

    /// Responds with a proof that this machine knows `join_secret`. For a `POST`, first stores the
    /// node key that the request delivers.
    async fn respond(&self, request: &mut Request<Incoming>) -> Result<Response<Body>, Problem> {
        if request.method() == Method::POST {
            self.store_delivered_key(request).await?;
        }
        Ok(json_response(StatusCode::OK, &proof(&self.join_secret)))
    }
}

impl AddressCheckHandler {
    /// Stores the shared node key that a cluster member delivers. The key must be on disk before
    /// the response is sent, because the cluster sends it only once.
    async fn store_delivered_key(&self, request: &mut Request<Incoming>) -> Result<(), Problem> {
        let limit = BodyLimit {
            name: "the limit of this call",
            bytes_max: 16 << 10,
            read_timeout: CALL_TIMEOUT,
        };
        let KeyDelivery { secret, keys } = parse_json(&read_json(request, &limit).await?)?;
        if proof(&secret) != proof(&self.join_secret) {
            return Err(Problem::forbidden("This machine has not asked you"));
        }
        let Some(file) = &self.node_key_file else { return Ok(()) };
        replace_private(file, keys.as_bytes()).map_err(|error| {
            Problem::unavailable("The key cannot be stored", JOIN_REQUEST_INTERVAL)
                .detail(error.to_string())
        })
    }
}
