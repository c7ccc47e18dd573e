//! Responds to the calls that other machines send to a joining machine: the callback that verifies
//! its address, and the request of a member that is taking over from etcd.

use std::path::PathBuf;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use paxosd_http::body::{json as json_response, parse_json, read_json};
use paxosd_http::{Body, BodyLimit, Guard, Needs, Problem};
use paxosd_node::machines::joins::{CALL_TIMEOUT, CHECK_PATH, KeyDelivery, proof};
use paxosd_node::machines::takeover::{PATH_AT_MACHINE, TakeoverReply};
use paxosd_storage::replace_private;

use super::JOIN_REQUEST_INTERVAL;
use crate::services::waiting_ports::{PeerRoute, Wait};

/// Handles the calls at the peer port of a joining machine.
pub(super) struct PeerCallHandler {
    /// The random secret in this machine's join request.
    pub(super) join_secret: String,
    /// Where to store the shared key with which nodes authenticate each other, if the cluster sends
    /// it.
    pub(super) node_key_file: Option<PathBuf>,
    /// The name of the cluster that this machine's member list gives. `None` if the machine already
    /// belongs to a cluster.
    pub(super) awaited_cluster: Option<String>,
    /// Decides which callers this machine's nodes will accept.
    pub(super) guard: Arc<Guard>,
}

impl PeerRoute for PeerCallHandler {
    const WAIT: Wait = Wait::JOIN;

    fn serves(path: &str) -> bool {
        path == CHECK_PATH || path == PATH_AT_MACHINE
    }

    /// Responds to the callback with a proof that this machine knows `join_secret`. For a `POST`,
    /// first stores the node key that the request delivers.
    async fn respond(&self, request: &mut Request<Incoming>) -> Result<Response<Body>, Problem> {
        if request.uri().path() == PATH_AT_MACHINE {
            let accepts_caller = self.guard.admit(Needs::Node, request).is_ok();
            let empty = |cluster| TakeoverReply::Empty { cluster, accepts_caller };
            let reply = self.awaited_cluster.clone().map_or(TakeoverReply::InCluster, empty);
            return Ok(json_response(StatusCode::OK, &reply));
        }
        if request.method() == Method::POST {
            self.store_delivered_key(request).await?;
        }
        Ok(json_response(StatusCode::OK, &proof(&self.join_secret)))
    }
}

impl PeerCallHandler {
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
