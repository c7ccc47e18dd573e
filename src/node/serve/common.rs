//! Handlers that every role has: health, events, metrics and gossip.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{Answer, App, stopping};
use crate::gossip::GossipMessage;
use crate::http::body::{check_json, json as json_answer, parse_json};
use crate::http::{Body, Problem, Query, sse};
use crate::node::acceptor::{AcceptorHandle, AcceptorState};
use crate::node::ring::Entry;
use crate::node::{gateway, gossip, learner};
use crate::types::{CommandId, FormatVersion, ParseCommandIdError, Role};

/// How long a role may take to report its state. After that, its event loop counts as stuck.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Events on one page of `/view-logs`, unless the caller sets a limit.
const EVENTS_DEFAULT: usize = 100;

/// Events that are copied at once for a reader that follows them, so that a slow reader keeps few
/// in memory.
const EVENTS_PAGE: usize = 64;

/// Why an acceptor with an empty directory is not healthy.
const NOT_YET_A_MEMBER: &str = "its directory is empty, and no proposer has made it a voting \
                                member yet";

/// One condition that a healthy node meets.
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

impl App {
    pub(in crate::node) async fn health(&self) -> Response<Body> {
        let checks = self.checks().await;
        let healthy = checks.iter().all(|check| check.ok);
        let mut body = json!({
            "status": if healthy { "healthy" } else { "unhealthy" },
            "role": self.shared.me.role.as_str(),
            "id": self.shared.me.id.get(),
            "name": self.shared.me.name,
            "version": env!("CARGO_PKG_VERSION"),
            "format_version": self.format().await.map(FormatVersion::get),
            "format_version_max": FormatVersion::NEWEST.get(),
            "checks": checks,
        });
        if let Some(body) = body.as_object_mut().filter(|_| self.shared.me.role == Role::Client) {
            // Clients of etcd read this one.
            let serves = healthy && !self.shared.is_cut_off();
            body.insert("health".to_owned(), serves.to_string().into());
        }
        let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        json_answer(status, &body)
    }

    /// The format version in force. Clients do not know it.
    async fn format(&self) -> Option<FormatVersion> {
        if let Some(acceptor) = &self.roles.acceptor {
            return Some(acceptor.status().format);
        }
        if let Some(status) = self.learner_status().await {
            return Some(status.format);
        }
        Some(self.proposer_status().await?.format)
    }

    /// Alive as long as the role's event loop responds. Other faults do not count here, because a
    /// restart would not fix them.
    pub(in crate::node) async fn livez(&self, request: &Request<Incoming>) -> Answer {
        let turns = match self.shared.me.role {
            Role::Proposer => self.proposer_status().await.is_some(),
            // Its thread waits for the disk, and a slow disk does not mean a dead process.
            Role::Acceptor => true,
            Role::Learner => self.learner_status().await.is_some(),
            Role::Client => self.gateway_status().await.is_some(),
        };
        let check = if turns {
            Check::passed("loop")
        } else {
            Check::failed("loop", "the role does not answer")
        };
        probe(request, &[check])
    }

    /// With `?connected`, a node that is cut off is not ready either. That is for load balancers.
    /// A released node ignores the option, so the same check works during an upgrade.
    pub(in crate::node) async fn readyz(&self, request: &Request<Incoming>) -> Answer {
        let mut checks = self.checks().await;
        if Query::of(request.uri()).flag("connected", false)? {
            checks.push(if self.shared.is_cut_off() {
                Check::failed("connected", "this node reaches no leader that can write")
            } else {
                Check::passed("connected")
            });
        }
        probe(request, &checks)
    }

    pub(super) async fn checks(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        let stuck = || Check::failed("loop", "the role does not answer");
        match self.shared.me.role {
            Role::Proposer => match self.proposer_status().await {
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
                    // It may have lost its directory. Whoever waits for its health before stopping
                    // the next acceptor must wait until this one votes again.
                    if status.state == AcceptorState::Unformed {
                        checks.push(Check::failed("epoch", NOT_YET_A_MEMBER));
                    }
                }
            },
            Role::Learner => self.learner_checks(&mut checks).await,
            Role::Client => match self.gateway_status().await {
                None => checks.push(stuck()),
                Some(_) => checks.push(Check::passed("loop")),
            },
        }
        checks
    }

    async fn learner_checks(&self, checks: &mut Vec<Check>) {
        let Some(learner) = &self.roles.learner else { return };
        if let Some(why) = learner.fault.borrow().clone() {
            checks.push(Check::failed("state", why));
        }
        let Some(status) = self.learner_status().await else {
            checks.push(Check::failed("loop", "the role does not answer"));
            return;
        };
        checks.push(Check::passed("loop"));
        let behind = status.highest_seen.beyond(status.delivered_slot);
        checks.push(if status.epoch.is_none() {
            Check::failed("epoch", "the cluster is not formed, or no acceptor answers")
        } else if status.is_far_behind {
            Check::failed("caught-up", format!("{behind} slots behind"))
        } else if !learner.has_caught_up() {
            Check::failed("caught-up", learner::http::NOT_CAUGHT_UP)
        } else {
            Check::passed("caught-up")
        });
    }

    pub(in crate::node) async fn proposer_status(
        &self,
    ) -> Option<crate::paxos::proposer::ProposerStatus> {
        let proposer = self.roles.proposer.as_ref()?;
        timeout(ASK_TIMEOUT, proposer.status()).await.ok().flatten()
    }

    pub(in crate::node) async fn learner_status(
        &self,
    ) -> Option<crate::paxos::learner::LearnerStatus> {
        let learner = self.roles.learner.as_ref()?;
        timeout(ASK_TIMEOUT, learner.ask(learner::Call::Status)).await.ok().flatten()
    }

    pub(in crate::node) async fn gateway_status(&self) -> Option<gateway::TaskStatus> {
        let gateway = self.roles.gateway.as_ref()?;
        timeout(ASK_TIMEOUT, gateway.ask(gateway::Call::Status)).await.ok().flatten()
    }

    /// The role's state as `/view-logs` shows it; `None` when the role does not answer.
    async fn state(&self) -> Option<Fields> {
        match self.shared.me.role {
            Role::Proposer => self.proposer_state().await,
            Role::Acceptor => self.acceptor_state(),
            Role::Learner => self.learner_state().await,
            Role::Client => self.client_state().await,
        }
    }

    pub(in crate::node) async fn view_logs(&self, request: &Request<Incoming>) -> Answer {
        let query = Query::of(request.uri());
        let ring = &self.shared.ring;
        let since = query.parse("since")?.map(|since| ring.seen(since));
        let limit = query.parse("limit")?.unwrap_or(EVENTS_DEFAULT);
        if query.flag("follow", false)? {
            let last = sse::last_event_id(request.headers()).map(|last| ring.seen(last));
            let last = last.or(since);
            return Ok(self.follow_events(last));
        }
        if let Some(answer) = self.brief_logs(query, since, query.parse("limit")?).await? {
            return Ok(answer);
        }
        let state = self.state().await.ok_or_else(stopping)?;
        let events = since.map_or_else(|| ring.newest(limit), |since| ring.since(since, limit));
        let lines: Vec<_> = events.iter().map(Entry::line).collect();
        let body = state.with("name", &self.shared.me.name).with("events", &lines);
        Ok(json_answer(StatusCode::OK, &body))
    }

    fn follow_events(&self, last: Option<u64>) -> Response<Body> {
        let (sender, events) = mpsc::channel(64);
        let shared = self.shared.clone();
        let mut newest = shared.ring.changes();
        let mut seen = last.unwrap_or(*newest.borrow());
        self.shared.tracker.spawn(async move {
            loop {
                let page = shared.ring.since(seen, EVENTS_PAGE);
                let has_more = page.len() == EVENTS_PAGE;
                for entry in page {
                    seen = entry.seq;
                    let data = serde_json::to_string(&entry.line()).unwrap_or_default();
                    let event = sse::Event { id: Some(entry.id), event: None, data };
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
                if has_more {
                    continue;
                }
                tokio::select! {
                    changed = newest.changed() => if changed.is_err() { return },
                    () = sender.closed() => return,
                    () = shared.closing.cancelled() => return,
                }
            }
        });
        sse::respond(events, &self.shared.closing)
    }

    pub(in crate::node) async fn metrics(&self) -> Response<Body> {
        let metrics = &self.shared.metrics;
        let gauges = metrics.gauges();
        let leader = self.leader();
        gauges.has_leader.set(i64::from(leader.is_some()));
        gauges.leader_id.set(leader.map_or(0, |leader| i64::from(leader.get())));
        gauges.cut_off.set(i64::from(self.shared.is_cut_off()));
        gauges.detours.set(u64::try_from(self.shared.peers.detours().len()).unwrap_or(u64::MAX));
        gauges.certificate_ends.set(self.shared.access.certificate_ends_s());
        if let Some(ballot) = self.shared.leader_seen() {
            gauges.ballot_round.set(ballot.round);
        }
        if let Some(status) = self.proposer_status().await {
            gauges.is_leader.set(i64::from(status.is_leader));
            let chosen_through = status.first_unchosen.previous().get();
            gauges.chosen_through_slot.set(chosen_through);
            gauges.chosen_slot.set(chosen_through);
            // Only the leader hears from the acceptors.
            let (all, missing) = (status.acceptors, status.missing.len());
            let (all, missing) = if status.is_leader { (all, missing) } else { (0, 0) };
            metrics.acceptors(all, missing);
            metrics.queue("commands", status.queued);
            metrics.queue("slots_in_flight", status.in_flight);
        }
        if let Some(status) = self.roles.acceptor.as_ref().map(AcceptorHandle::status) {
            gauges.voting.set(i64::from(matches!(status.state, AcceptorState::Voting(_))));
            gauges.voted_slot.set(status.highest_voted.get());
            gauges.durable_slot.set(status.highest_voted.get());
            gauges.journal_bytes.set(status.journal_bytes);
            gauges.journal_bytes_max.set(self.shared.config().journal.max_bytes);
        }
        if let Some(status) = self.learner_status().await {
            gauges.chosen_through_slot.set(status.delivered_slot.get());
            gauges.seen_slot.set(status.highest_seen.get());
            gauges.chosen_slot.set(status.highest_seen.get());
            gauges.delivered_slot.set(status.delivered_slot.get());
            gauges.delivered_index.set(status.delivered_index.get());
            gauges.oldest_index.set(status.oldest_index.get());
            gauges.stored_slot.set(status.durable_slot.get());
            gauges.durable_slot.set(status.durable_slot.get());
            metrics.queue("reads", status.reads_waiting);
            let learner = self.roles.learner.as_ref();
            let is_serving =
                learner.is_some_and(|it| it.fault.borrow().is_none() && it.has_caught_up());
            gauges.serving.set(i64::from(is_serving));
        }
        if let Some(status) = self.gateway_status().await {
            metrics.queue("commands_open", status.gateway.in_flight);
        }
        let mut response = Response::new(Body::full(metrics.text()));
        let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        response
    }

    pub(in crate::node) async fn gossip(&self, request: &mut Request<Incoming>) -> Answer {
        check_json(request.headers())?;
        let body = self.node_body(request).await?;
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

    pub(in crate::node) async fn gossip_nodes(&self) -> Answer {
        let mut view = self.gossip.ask(gossip::Call::View).await.ok_or_else(stopping)?;
        // What this node has seen itself counts more than gossip.
        view.leader = self.leader().or(view.leader);
        Ok(json_answer(StatusCode::OK, &view.render(self.shared.clock.unix())))
    }

    /// The number of nodes that gossip knows, including this one.
    pub(in crate::node) fn known_nodes(&self) -> usize {
        self.shared.peers.known().0.len() + 1
    }
}

fn probe(request: &Request<Incoming>, checks: &[Check]) -> Answer {
    let ok = checks.iter().all(|check| check.ok);
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let verbose = Query::of(request.uri()).flag("verbose", false)?;
    Ok(json_answer(status, &if verbose { json!({ "checks": checks }) } else { json!({}) }))
}

/// The fields of an answer. Values from callers keep every digit; [`Value`] would round long
/// numbers.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(in crate::node) struct Fields(BTreeMap<String, Box<RawValue>>);

impl Fields {
    /// The fields of an object that `json!` made.
    pub(in crate::node) fn of(object: Value) -> Self {
        let Value::Object(fields) = object else { unreachable!("written as an object") };
        let none = Self(BTreeMap::new());
        fields.iter().fold(none, |fields, (name, value)| fields.with(name, value))
    }

    /// Adds a field.
    pub(in crate::node) fn with(mut self, name: &str, value: &impl Serialize) -> Self {
        let value = to_raw_value(value).expect("an answer holds nothing without a JSON form");
        self.0.insert(name.to_owned(), value);
        self
    }
}

/// Parses a body that must be an object. Without this check, serde would also accept an array and
/// read it field by field.
pub(in crate::node) fn parse_object<'de, T: Deserialize<'de>>(
    body: &'de Bytes,
) -> Result<T, Problem> {
    let first = body.iter().find(|byte| !byte.is_ascii_whitespace());
    if first.is_none_or(|&byte| byte == b'{') {
        return parse_json(body);
    }
    // Malformed JSON is reported first.
    let _any: &RawValue = parse_json(body)?;
    Err(Problem::bad_request("Unexpected JSON").detail("the body must be a JSON object"))
}

/// The id of the command that a caller knows by this request id.
pub(in crate::node) fn parse_request_id(id: &str) -> Result<CommandId, Problem> {
    let name: CommandId = id.parse().map_err(|error: ParseCommandIdError| {
        Problem::not_found(&format!("request {id}")).detail(error.to_string())
    })?;
    Ok(name.request_id())
}

/// The error for a request without a required field. Older callers compare the `error` text.
pub(in crate::node) fn missing_information(what: &str) -> Problem {
    Problem::bad_request("Missing required information").detail(format!("`{what}` is missing"))
}
