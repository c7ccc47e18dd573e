//! Keeps an empty member that lists only itself from forming a cluster beside an existing one.
//!
//! The first member of a grown cluster keeps such a list, for example under kubeadm. If its
//! directory is empty, it looks like a new cluster. But the other members keep calling it, so it
//! listens for them before it starts. With a peer CA, its nodes do that instead; see
//! `Life::on_takeover_peer`. Without one, it cannot verify a call. It has confirmed no write yet,
//! so it believes each call that only a member would make.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_core::paxos::machines::SecondClusterCheck;
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Problem, link};
use paxosd_node::machines::takeover::{PATH_AT_MACHINE, TakeoverReply};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::setup::Setup;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::etcd::DataDir;
use crate::services::waiting_ports::{PeerRoute, Wait, serve_peer_port_while_waiting};

/// Notices a call from a member of a takeover, of a cluster of paxosd, or of a running etcd.
struct MemberCalls {
    /// The name of the cluster that this member would form alone.
    cluster: String,
    arrival: Notify,
}

impl PeerRoute for MemberCalls {
    const WAIT: Wait = Wait::TAKEOVER;

    fn serves(path: &str) -> bool {
        path == PATH_AT_MACHINE || path.ends_with(link::PATH) || path.starts_with("/raft/")
    }

    async fn respond(&self, _: &mut Request<Incoming>) -> Result<Response<Body>, Problem> {
        self.arrival.notify_one();
        let reply = TakeoverReply::Empty { cluster: self.cluster.clone(), accepts_caller: true };
        Ok(json_response(StatusCode::OK, &reply))
    }
}

/// Fails if other members call this member while it listens for them.
pub(super) fn check_nobody_calls(setup: &Setup, dir: &DataDir) -> Result<(), Failure> {
    if setup.has_peer_ca() {
        return Ok(());
    }
    let access = setup.load_access(dir)?;
    let cluster = setup.config.cluster.name.clone();
    let calls = Arc::new(MemberCalls { cluster, arrival: Notify::new() });
    let reason = watch::Sender::new("it listens for other members".to_owned());
    let was_called = block_on(async {
        let route = calls.clone();
        serve_peer_port_while_waiting(&setup.config, &setup.own, &access, route, &reason).await?;
        Ok(timeout(SecondClusterCheck::LISTEN_TIME, calls.arrival.notified()).await.is_ok())
    })?;
    if !was_called {
        return Ok(());
    }
    let message = format!(
        "{} is empty, but other members call this one, so it belongs to their cluster",
        dir.path().display()
    );
    Err(Failure::new(Exit::Refused, message)
        .hint("check --data-dir. If the data is lost, list all members in --initial-cluster")
        .append_hint("to begin a new, empty cluster, first stop the other members"))
}
