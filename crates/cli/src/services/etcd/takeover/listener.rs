//! Keeps an empty member that lists only itself from forming a cluster beside etcd's data.
//!
//! The first member of a grown cluster keeps such a list, for example under kubeadm. If its
//! directory is empty, it looks like a new cluster. But the other members keep asking it for its
//! report, so it listens for them before it starts. With a peer CA, its nodes do that instead; see
//! `Life::on_takeover_peer`. Without one, they get a random key, and cannot recognize the others.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Guard, Needs, Problem};
use paxosd_node::machines::takeover::{PATH_AT_MACHINE, TakeoverReply};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::member::ROUND_INTERVAL;
use super::peers::ROUND_TIMEOUT;
use super::setup::Setup;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::etcd::DataDir;
use crate::services::waiting_ports::{PeerRoute, Wait, serve_peer_port_while_waiting};

/// How long the member listens: for several rounds of the other members' requests.
const LISTEN_TIME: Duration = ROUND_INTERVAL.saturating_add(ROUND_TIMEOUT).saturating_mul(3);

/// Notices a request for this member's report.
struct ReportRequests {
    guard: Arc<Guard>,
    /// The name of the cluster that this member would form alone.
    cluster: String,
    arrival: Notify,
}

impl PeerRoute for ReportRequests {
    const PATHS: &[&str] = &[PATH_AT_MACHINE];
    const WAIT: Wait = Wait::TAKEOVER;

    async fn respond(&self, request: &mut Request<Incoming>) -> Result<Response<Body>, Problem> {
        self.guard.admit(Needs::Node, request)?;
        self.arrival.notify_one();
        let reply = TakeoverReply::Empty { cluster: self.cluster.clone(), accepts_caller: true };
        Ok(json_response(StatusCode::OK, &reply))
    }
}

/// Fails if the members of a takeover call this member within `LISTEN_TIME`.
pub(super) fn check_nobody_takes_over(setup: &Setup, dir: &DataDir) -> Result<(), Failure> {
    if setup.has_peer_ca() {
        return Ok(());
    }
    let access = setup.load_access(dir)?;
    let requests = Arc::new(ReportRequests {
        guard: access.guard(),
        cluster: setup.config.cluster.name.clone(),
        arrival: Notify::new(),
    });
    let reason = watch::Sender::new("it listens for other members".to_owned());
    let was_called = block_on(async {
        let route = requests.clone();
        serve_peer_port_while_waiting(&setup.config, &setup.own, &access, route, &reason).await?;
        Ok(timeout(LISTEN_TIME, requests.arrival.notified()).await.is_ok())
    })?;
    if !was_called {
        return Ok(());
    }
    let message = format!(
        "{} is empty, but this member belongs to an etcd that the other members are taking over",
        dir.path().display()
    );
    Err(Failure::new(Exit::Refused, message)
        .hint("check --data-dir. If the data is lost, list all members in --initial-cluster"))
}
