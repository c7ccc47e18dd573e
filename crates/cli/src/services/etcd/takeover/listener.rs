//! Keeps an empty member that lists only itself from forming a cluster beside etcd's data.
//!
//! The first member of a grown cluster keeps such a list, for example under kubeadm. If its
//! directory is empty, it looks like a new cluster. But the other members keep asking it for its
//! report, so it listens for them before it starts.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use paxosd_http::access::SeparatePort;
use paxosd_http::tls::Secured;
use paxosd_http::{Body, Guard, Needs, Problem};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::member::ROUND_INTERVAL;
use super::peers::REPORT_PATH;
use super::setup::Setup;
use crate::output::exit::{Exit, Failure};
use crate::process::block_on;
use crate::services::etcd::DataDir;
use crate::services::waiting_ports::{PeerRoute, Wait, serve_peer_port_while_waiting};

/// How long the member listens: for several rounds of the other members' requests.
const LISTEN_TIME: Duration = ROUND_INTERVAL.saturating_mul(6);

/// Notices a request for this member's report.
struct ReportRequests {
    guard: Arc<Guard>,
    has_peer_ca: bool,
    arrival: Notify,
}

impl PeerRoute for ReportRequests {
    const PATH: &str = REPORT_PATH;
    const WAIT: Wait = Wait::TAKEOVER;

    async fn respond(&self, request: &mut Request<Incoming>) -> Result<Response<Body>, Problem> {
        request.extensions_mut().insert(SeparatePort::Peers);
        // This member does not know the hosts of the others, so any certificate of the CA counts.
        let secured = request.extensions().get::<Secured>();
        if !(self.has_peer_ca && secured.is_some_and(|it| it.certificate.is_some())) {
            self.guard.admit(Needs::Node, request)?;
        }
        self.arrival.notify_one();
        Err(Problem::unavailable("This member has no data", LISTEN_TIME)
            .detail("it has no data, and its --initial-cluster lists no other member"))
    }
}

/// Fails if the members of a takeover call this member within `LISTEN_TIME`.
pub(super) fn check_nobody_takes_over(setup: &Setup, dir: &DataDir) -> Result<(), Failure> {
    let access = setup.load_access(dir)?;
    let requests = Arc::new(ReportRequests {
        guard: access.guard(),
        has_peer_ca: setup.has_peer_ca(),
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
