//! Serves `/health`, `/livez` and `/readyz`, which report whether this node works.

use std::sync::atomic::Ordering;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_core::paxos::machines::ServiceRefusal;
use paxosd_core::types::{FormatVersion, Role};
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Query};
use paxosd_node::acceptor::{AcceptorHandle, AcceptorState};
use paxosd_node::client::{LOADING, LearnerClient, NOT_CAUGHT_UP};
use paxosd_node::life;
use paxosd_node::proposer::format;
use paxosd_node::readiness::{
    QuorumProbe, SECOND_CLUSTER, is_second_cluster, lone_machine_refusal, voter_fault,
};
use paxosd_survey::{LISTED_PEERS, ONLY_CLUSTER};
use serde::Serialize;
use serde_json::json;

use super::AdminService;
use crate::response::HttpResult;
use crate::root_password;

/// The reason that health checks give for an acceptor with an empty directory.
const NOT_YET_A_MEMBER_REASON: &str = "\
    its directory is empty, and no proposer has made it a voting member yet";

/// The reason that health checks give for a learner that cannot catch up.
const CANNOT_CATCH_UP_REASON: &str =
    "it lacks writes that only other learners have, and none sends them";

/// The reason that the readiness check gives for a client node that has never joined its cluster.
const NOT_JOINED_REASON: &str = "\
    the cluster is not formed, or none of its nodes has accepted this one; `paxosd why` says more";

/// The result of one health check. `detail` explains a failure.
#[derive(Debug, Clone, Serialize)]
pub(super) struct HealthCheck {
    name: &'static str,
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

impl HealthCheck {
    fn passed(name: &'static str) -> Self {
        Self { name, ok: true, detail: None }
    }

    fn failed(name: &'static str, why: impl Into<String>) -> Self {
        Self { name, ok: false, detail: Some(why.into()) }
    }
}

impl AdminService {
    /// Handles `GET /health`: runs all checks, and responds with 200 if they pass, or else 503.
    pub(crate) async fn health(&self, request: &Request<Incoming>) -> Response<Body> {
        let mut checks = self.role_health_checks().await;
        checks.extend(self.failed_membership_check());
        checks.extend(self.quorum_check(Query::of(request.uri())).await);
        checks.extend(self.failed_disk_check());
        let healthy = checks.iter().all(|check| check.ok);
        let mut body = json!({
            "status": if healthy { "healthy" } else { "unhealthy" },
            "role": self.shared.me.role.as_str(),
            "id": self.shared.me.id.get(),
            "name": self.shared.me.name,
            "version": env!("CARGO_PKG_VERSION"),
            "format_version": self.cluster_format_version().await,
            "format_version_max": FormatVersion::NEWEST.get(),
            "format_version_allowed": format::allowed_by(&self.shared.config()).get(),
            "checks": checks,
        });
        if let Some(body) = body.as_object_mut().filter(|_| self.shared.me.role == Role::Client) {
            // etcd's clients read the string field `health`, and expect "false" if there is no
            // quorum.
            let has_checked_quorum = self.shared.config().etcd.quorum_health;
            let is_serving = healthy && (has_checked_quorum || !self.shared.is_cut_off());
            body.insert("health".to_owned(), is_serving.to_string().into());
        }
        let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        json_response(status, &body)
    }

    /// Returns a failed check if this machine refuses callers, for example after its removal.
    /// Leaves out the refusals that `failed_lone_machine_check` reports.
    fn failed_membership_check(&self) -> Option<HealthCheck> {
        let why = self.shared.life.refusal()?;
        matches!(why, ServiceRefusal::Removed | ServiceRefusal::SecondCluster)
            .then(|| HealthCheck::failed("member", why.reason()))
    }

    /// Returns a failed check if this machine is alone, and refuses callers because of its peers.
    /// Only the client node reports it, so that `paxosd why` has one finding for the machine.
    fn failed_lone_machine_check(&self) -> Option<HealthCheck> {
        let why =
            lone_machine_refusal(&self.shared).filter(|_| self.shared.me.role == Role::Client)?;
        let name = if why == ServiceRefusal::CheckingPeers { "started" } else { LISTED_PEERS };
        Some(HealthCheck::failed(name, life::describe(why, &self.shared.life.get())))
    }

    /// Returns a failed check if this client node has not joined its cluster since it started. The
    /// other roles have the check `epoch` for that.
    fn failed_joining_check(&self) -> Option<HealthCheck> {
        let has_never_joined = self.shared.me.role == Role::Client && !self.shared.has_joined();
        has_never_joined.then(|| HealthCheck::failed("joined", NOT_JOINED_REASON))
    }

    /// Returns a failed check if the disk hangs or is read-only. `/readyz` omits this check,
    /// because the node may still serve reads.
    fn failed_disk_check(&self) -> Option<HealthCheck> {
        let files = self.shared.disk.report();
        let failure = files.failure.as_ref().filter(|_| !files.is_full)?;
        Some(HealthCheck::failed("disk", format!("its disk {failure}")))
    }

    /// Returns the data format version that the cluster currently uses, or `None` if it is unknown.
    async fn cluster_format_version(&self) -> Option<u32> {
        let format = match self.shared.me.role {
            Role::Proposer => self.roles.proposer_status().await?.known_format?,
            Role::Acceptor => self.roles.acceptor.as_ref()?.status().format,
            Role::Learner => self.roles.learner_status().await?.format,
            Role::Client => return self.query_learners_format_version().await,
        };
        Some(format.get())
    }

    /// Queries a learner for the cluster's data format version. A client node needs this, because
    /// it has no log. The version only rises, so the queries stop once it has reached the newest
    /// one.
    async fn query_learners_format_version(&self) -> Option<u32> {
        if self.highest_learner_format_version.load(Ordering::Relaxed) < FormatVersion::NEWEST.get()
        {
            let learners = LearnerClient::new(self.shared.clone(), self.roles.gateway.clone()?);
            let reported = learners.format_version().await.unwrap_or(0);
            self.highest_learner_format_version.fetch_max(reported, Ordering::Relaxed);
        }
        Some(self.highest_learner_format_version.load(Ordering::Relaxed))
            .filter(|format| *format > 0)
    }

    /// Handles `GET /livez`: the node is alive as long as its role's event loop responds. Other
    /// faults are ignored here, because a restart would not fix them.
    pub(crate) async fn livez(&self, request: &Request<Incoming>) -> HttpResult {
        let is_responsive = match self.shared.me.role {
            Role::Proposer => self.roles.proposer_status().await.is_some(),
            // The acceptor's thread blocks on the disk, and a slow disk does not mean a dead
            // process.
            Role::Acceptor => true,
            Role::Learner => self.roles.learner_status().await.is_some(),
            Role::Client => self.roles.gateway_status().await.is_some(),
        };
        let check = if is_responsive {
            HealthCheck::passed("loop")
        } else {
            HealthCheck::failed("loop", "the role does not answer")
        };
        probe_response(request, &[check])
    }

    /// Handles `GET /readyz`. Two options add a check each:
    ///
    /// - `?connected` fails if the node is cut off from the leader. It is meant for load balancers.
    ///   An older node ignores the option, so the same URL works during an upgrade.
    /// - `?reached` fails unless the leader reaches this node directly. It is meant for rolling
    ///   restarts.
    pub(crate) async fn readyz(&self, request: &Request<Incoming>) -> HttpResult {
        let mut checks = self.role_health_checks().await;
        checks.extend(self.failed_membership_check());
        checks.extend(self.quorum_check(Query::of(request.uri())).await);
        checks.extend(self.failed_joining_check());
        if Query::of(request.uri()).flag("connected", false)? {
            checks.push(if self.shared.is_cut_off() {
                HealthCheck::failed("connected", "this node reaches no leader that can write")
            } else {
                HealthCheck::passed("connected")
            });
        }
        if Query::of(request.uri()).flag("reached", false)? {
            let fault = voter_fault(&self.shared);
            checks.push(
                fault.map_or(HealthCheck::passed("reached"), |why| {
                    HealthCheck::failed("reached", why)
                }),
            );
        }
        probe_response(request, &checks)
    }

    /// Checks that the node is part of a working quorum, if `etcd.quorum_health` is set. Returns
    /// `None` otherwise, or if the caller opts out with one of etcd's query options.
    async fn quorum_check(&self, query: Query<'_>) -> Option<HealthCheck> {
        let is_excluded = query.get("serializable").is_some_and(|value| value == "true")
            || query.get("exclude").is_some_and(|value| value == "linearizable_read");
        let probe = QuorumProbe::of(&self.shared, &self.roles).filter(|_| !is_excluded)?;
        let fault = probe.fault().await.or_else(root_password::pending_reason);
        Some(fault.map_or(HealthCheck::passed("quorum"), |why| HealthCheck::failed("quorum", why)))
    }

    /// Returns the checks of this node's role, which `/health` and `/readyz` share.
    pub(super) async fn role_health_checks(&self) -> Vec<HealthCheck> {
        let mut checks = Vec::new();
        let stuck = || HealthCheck::failed("loop", "the role does not answer");
        match self.shared.me.role {
            Role::Proposer => match self.roles.proposer_status().await {
                None => checks.push(stuck()),
                Some(status) => {
                    checks.push(HealthCheck::passed("loop"));
                    checks.push(if status.epoch.is_some() {
                        HealthCheck::passed("epoch")
                    } else {
                        HealthCheck::failed(
                            "epoch",
                            "the cluster is not formed, or no acceptor answers",
                        )
                    });
                }
            },
            Role::Acceptor => match self.roles.acceptor.as_ref().map(AcceptorHandle::status) {
                None => checks.push(stuck()),
                Some(status) => {
                    checks.push(match status.fault() {
                        None => HealthCheck::passed("journal"),
                        Some(why) => HealthCheck::failed("journal", why),
                    });
                    // An acceptor with an empty directory may have lost its data, and does not
                    // vote. Report it as unhealthy, so that a rolling restart does not stop the
                    // next acceptor until this one votes again.
                    if status.state == AcceptorState::Unformed {
                        checks.push(HealthCheck::failed("epoch", NOT_YET_A_MEMBER_REASON));
                    }
                }
            },
            Role::Learner => self.add_learner_checks(&mut checks).await,
            Role::Client => match self.roles.gateway_status().await {
                None => checks.push(stuck()),
                Some(_) => checks.push(HealthCheck::passed("loop")),
            },
        }
        if self.shared.me.role == Role::Proposer && is_second_cluster(&self.shared) {
            checks.push(HealthCheck::failed(ONLY_CLUSTER, SECOND_CLUSTER));
        }
        checks.extend(self.failed_lone_machine_check());
        checks
    }

    async fn add_learner_checks(&self, checks: &mut Vec<HealthCheck>) {
        let Some(learner) = &self.roles.learner else { return };
        if let Some(why) = learner.fault.borrow().clone() {
            checks.push(HealthCheck::failed("state", why));
        }
        let Some(status) = self.roles.learner_status().await else {
            checks.push(HealthCheck::failed("loop", "the role does not answer"));
            return;
        };
        checks.push(HealthCheck::passed("loop"));
        let behind = status.highest_seen.beyond(status.delivered_slot);
        checks.push(if status.epoch.is_none() {
            HealthCheck::failed("epoch", "the cluster is not formed, or no acceptor answers")
        } else if learner.is_loading() {
            HealthCheck::failed("caught-up", LOADING)
        } else if *learner.stranded.borrow() {
            HealthCheck::failed("caught-up", CANNOT_CATCH_UP_REASON)
        } else if status.is_far_behind {
            HealthCheck::failed("caught-up", format!("{behind} slots behind"))
        } else if !learner.has_caught_up() {
            HealthCheck::failed("caught-up", NOT_CAUGHT_UP)
        } else {
            HealthCheck::passed("caught-up")
        });
    }
}

/// Returns the response to a health probe: 200 if all `checks` passed, or else 503. The body lists
/// the checks only with `?verbose`.
fn probe_response(request: &Request<Incoming>, checks: &[HealthCheck]) -> HttpResult {
    let ok = checks.iter().all(|check| check.ok);
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let verbose = Query::of(request.uri()).flag("verbose", false)?;
    Ok(json_response(status, &if verbose { json!({ "checks": checks }) } else { json!({}) }))
}
