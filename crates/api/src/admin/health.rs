//! Serves `/health`, `/livez` and `/readyz`, which report whether this node works.

use std::sync::atomic::Ordering;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_core::types::{FormatVersion, Role};
use paxosd_http::body::json as json_response;
use paxosd_http::{Body, Query};
use paxosd_node::acceptor::{AcceptorHandle, AcceptorState};
use paxosd_node::client::{LOADING, LearnerClient, NOT_CAUGHT_UP};
use paxosd_node::readiness::{QuorumProbe, SECOND_CLUSTER, is_second_cluster, voter_fault};
use paxosd_survey::ONLY_CLUSTER;
use serde::Serialize;
use serde_json::json;

use super::AdminService;
use crate::response::HttpResult;

/// The reason that health checks give for an acceptor with an empty directory.
const NOT_YET_A_MEMBER: &str = "its directory is empty, and no proposer has made it a voting \
                                member yet";

/// The reason that health checks give for a learner that cannot catch up.
const STRANDED: &str = "it lacks writes that only other learners have, and none sends them";

/// The result of one health check. `detail` explains a failure.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Check {
    name: &'static str,
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

impl Check {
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
        let mut checks = self.checks().await;
        checks.extend(self.member_check());
        checks.extend(self.quorum_check(Query::of(request.uri())).await);
        checks.extend(self.disk_check());
        let healthy = checks.iter().all(|check| check.ok);
        let mut body = json!({
            "status": if healthy { "healthy" } else { "unhealthy" },
            "role": self.shared.me.role.as_str(),
            "id": self.shared.me.id.get(),
            "name": self.shared.me.name,
            "version": env!("CARGO_PKG_VERSION"),
            "format_version": self.format().await,
            "format_version_max": FormatVersion::NEWEST.get(),
            "checks": checks,
        });
        if let Some(body) = body.as_object_mut().filter(|_| self.shared.me.role == Role::Client) {
            // etcd's clients read the field `health`, a string, and expect it to cover the quorum.
            let has_checked_quorum = self.shared.config().etcd.quorum_health;
            let is_serving = healthy && (has_checked_quorum || !self.shared.is_cut_off());
            body.insert("health".to_owned(), is_serving.to_string().into());
        }
        let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        json_response(status, &body)
    }

    /// Returns a failed check if this machine refuses callers, for example after its removal.
    fn member_check(&self) -> Option<Check> {
        Some(Check::failed("member", self.shared.life.refusal()?.reason()))
    }

    /// Returns a failed check if the disk hangs or is read-only. `/readyz` omits this check,
    /// because the node may still serve reads.
    fn disk_check(&self) -> Option<Check> {
        let files = self.shared.disk.report();
        let failure = files.failure.as_ref().filter(|_| !files.is_full)?;
        Some(Check::failed("disk", format!("its disk {failure}")))
    }

    /// Returns the format version that is in force in the cluster, or `None` if it is unknown.
    async fn format(&self) -> Option<u32> {
        let format = match self.shared.me.role {
            Role::Proposer => self.roles.proposer_status().await?.format,
            Role::Acceptor => self.roles.acceptor.as_ref()?.status().format,
            Role::Learner => self.roles.learner_status().await?.format,
            Role::Client => return self.format_of_learners().await,
        };
        Some(format.get())
    }

    /// Returns the format version on a client node, which has no log and must query a learner. The
    /// version only rises, so the queries stop once it has reached the newest one.
    async fn format_of_learners(&self) -> Option<u32> {
        if self.reported_format.load(Ordering::Relaxed) < FormatVersion::NEWEST.get() {
            let learners = LearnerClient::new(self.shared.clone(), self.roles.gateway.clone()?);
            let reported = learners.format_version().await.unwrap_or(0);
            self.reported_format.fetch_max(reported, Ordering::Relaxed);
        }
        Some(self.reported_format.load(Ordering::Relaxed)).filter(|format| *format > 0)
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
            Check::passed("loop")
        } else {
            Check::failed("loop", "the role does not answer")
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
        let mut checks = self.checks().await;
        checks.extend(self.member_check());
        checks.extend(self.quorum_check(Query::of(request.uri())).await);
        if Query::of(request.uri()).flag("connected", false)? {
            checks.push(if self.shared.is_cut_off() {
                Check::failed("connected", "this node reaches no leader that can write")
            } else {
                Check::passed("connected")
            });
        }
        if Query::of(request.uri()).flag("reached", false)? {
            let fault = voter_fault(&self.shared);
            checks
                .push(fault.map_or(Check::passed("reached"), |why| Check::failed("reached", why)));
        }
        probe_response(request, &checks)
    }

    /// Checks that the node is part of a working quorum, if `etcd.quorum_health` is set. Returns
    /// `None` otherwise, or if the caller opts out with one of etcd's query options.
    async fn quorum_check(&self, query: Query<'_>) -> Option<Check> {
        let is_excluded = query.get("serializable").is_some_and(|value| value == "true")
            || query.get("exclude").is_some_and(|value| value == "linearizable_read");
        let probe = QuorumProbe::of(&self.shared, &self.roles).filter(|_| !is_excluded)?;
        Some(
            probe.fault().await.map_or(Check::passed("quorum"), |why| Check::failed("quorum", why)),
        )
    }

    /// Returns the checks of this node's role, which `/health` and `/readyz` share.
    pub(super) async fn checks(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        let stuck = || Check::failed("loop", "the role does not answer");
        match self.shared.me.role {
            Role::Proposer => match self.roles.proposer_status().await {
                None => checks.push(stuck()),
                Some(status) => {
                    checks.push(Check::passed("loop"));
                    checks.push(if status.epoch.is_some() {
                        Check::passed("epoch")
                    } else {
                        Check::failed("epoch", "the cluster is not formed, or no acceptor answers")
                    });
                }
            },
            Role::Acceptor => match self.roles.acceptor.as_ref().map(AcceptorHandle::status) {
                None => checks.push(stuck()),
                Some(status) => {
                    checks.push(match status.state.fault() {
                        None => Check::passed("journal"),
                        Some(why) => Check::failed("journal", why),
                    });
                    // The acceptor may have lost its directory. A rolling restart that waits for
                    // its health must not stop the next acceptor until this one votes again.
                    if status.state == AcceptorState::Unformed {
                        checks.push(Check::failed("epoch", NOT_YET_A_MEMBER));
                    }
                }
            },
            Role::Learner => self.learner_checks(&mut checks).await,
            Role::Client => match self.roles.gateway_status().await {
                None => checks.push(stuck()),
                Some(_) => checks.push(Check::passed("loop")),
            },
        }
        if self.shared.me.role == Role::Proposer && is_second_cluster(&self.shared) {
            checks.push(Check::failed(ONLY_CLUSTER, SECOND_CLUSTER));
        }
        checks
    }

    async fn learner_checks(&self, checks: &mut Vec<Check>) {
        let Some(learner) = &self.roles.learner else { return };
        if let Some(why) = learner.fault.borrow().clone() {
            checks.push(Check::failed("state", why));
        }
        let Some(status) = self.roles.learner_status().await else {
            checks.push(Check::failed("loop", "the role does not answer"));
            return;
        };
        checks.push(Check::passed("loop"));
        let behind = status.highest_seen.beyond(status.delivered_slot);
        checks.push(if status.epoch.is_none() {
            Check::failed("epoch", "the cluster is not formed, or no acceptor answers")
        } else if learner.is_loading() {
            Check::failed("caught-up", LOADING)
        } else if *learner.stranded.borrow() {
            Check::failed("caught-up", STRANDED)
        } else if status.is_far_behind {
            Check::failed("caught-up", format!("{behind} slots behind"))
        } else if !learner.has_caught_up() {
            Check::failed("caught-up", NOT_CAUGHT_UP)
        } else {
            Check::passed("caught-up")
        });
    }
}

/// Returns the response to a probe: 200 if all `checks` passed, or else 503. The body lists the
/// checks only with `?verbose`.
fn probe_response(request: &Request<Incoming>, checks: &[Check]) -> HttpResult {
    let ok = checks.iter().all(|check| check.ok);
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let verbose = Query::of(request.uri()).flag("verbose", false)?;
    Ok(json_response(status, &if verbose { json!({ "checks": checks }) } else { json!({}) }))
}
