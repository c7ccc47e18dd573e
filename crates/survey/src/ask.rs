//! Queries one node for its state, health checks and metrics.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use hyper::{Request, StatusCode};
use paxosd_core::types::Role;
use paxosd_http::client::Fault;
use paxosd_http::{Address, ClientError, HttpClient, OtherCluster, Reply, epoch_of};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::cluster::{Node, Value};
use super::findings::Credentials;
use super::measured::Measured;
use super::{Brief, NODE_RESPONSE_TIMEOUT, SLOW_NETWORK_TIMEOUT, Target};

/// The name of the health check that fails until a node knows the cluster's epoch.
pub(super) const EPOCH_CHECK_NAME: &str = "epoch";

/// The health check that fails while a learner is far behind, or has never caught up.
pub(super) const CAUGHT_UP_CHECK_NAME: &str = "caught-up";

/// The name of the health check that fails on a machine that has formed a second cluster by
/// mistake.
pub const ONLY_CLUSTER: &str = "only-cluster";

/// The name of the health check that fails on the only member of a cluster, if a peer that it is
/// told to join belongs to another cluster.
pub const LISTED_PEERS: &str = "listed-peers";

/// The name of a health check that nodes do not report themselves. The querying side records it as
/// failed if the node rejects its credentials, or if TLS fails on a certificate.
pub(super) const ACCESS_CHECK_NAME: &str = "access";

/// The name of a health check that nodes do not report themselves. The querying side records it as
/// failed if a different node of the cluster responds at the address.
pub(super) const ADDRESS_CHECK_NAME: &str = "address";

/// The name of a health check that nodes do not report themselves. The querying side records it as
/// failed if the process at the address is not paxosd, or has not finished taking over from etcd.
pub(super) const PROGRAM_CHECK_NAME: &str = "program";

/// A node and the result of querying it.
#[derive(Debug, Clone)]
pub(super) struct QueriedNode {
    /// The node that was queried, with its addresses.
    pub(super) target: Target,
    /// The node's report, or why it has returned none.
    pub(super) result: Result<NodeReport, QueryFailure>,
}

/// Why a node returned no usable report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum QueryFailure {
    /// Nothing listens at the address.
    Down,
    /// Something listens at the address, but does not respond or is still starting.
    Unresponsive,
    /// The node's machine has an empty data directory, and waits for a member to tell it how to
    /// join.
    Joining,
    /// A node of another cluster responded at the address.
    Foreign(OtherCluster),
}

/// What a node reports about itself.
#[derive(Debug, Clone)]
pub(super) struct NodeReport {
    /// The health checks that failed. A healthy node has none.
    pub(super) failed_checks: Vec<HealthCheck>,
    /// The epoch of the node's cluster. Nodes send it only to callers that name the cluster in
    /// their request.
    pub(super) epoch: Option<String>,
    /// The node's state, from its `/view-logs` response.
    pub(super) state: NodeState,
    /// The node's metrics.
    pub(super) measured: Measured,
    /// When the report arrived.
    pub(super) received_at: Instant,
}

/// The fields of a node's `/view-logs` response that are needed to diagnose the cluster, for all
/// roles.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeState {
    /// The summary of the node's state.
    #[serde(skip)]
    brief: Brief,
    /// The names of the learners that are members of the epoch. Only set for proposers of older
    /// versions, which do not send `counted_learners` and need a separate request.
    pub(super) learner_names: Option<Vec<String>>,
    /// The newest values that a learner has delivered.
    pub(super) recent_learned_values: Vec<LearnedValue>,
    /// What the node reports about its tokens, keys, certificates and users.
    pub(super) credentials: Credentials,
    /// The results of the health checks. Older nodes only serve them at `/health`.
    checks: Option<Vec<HealthCheck>>,
    /// The metrics. Older nodes send `metrics` instead, or only serve them at `/metrics`.
    measured: Option<Measured>,
    /// The metrics in Prometheus' text format, as older releases send them.
    metrics: Option<String>,
}

impl Deref for NodeState {
    type Target = Brief;

    fn deref(&self) -> &Brief {
        &self.brief
    }
}

impl DerefMut for NodeState {
    fn deref_mut(&mut self) -> &mut Brief {
        &mut self.brief
    }
}

/// A recently delivered list value, as a learner reports it. Current learners send a shortened
/// `text`, and learners of older versions send the entire `value`.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct LearnedValue {
    /// The entire value, which only learners of older versions send.
    value: Option<Box<RawValue>>,
    /// The value's JSON, shortened for display.
    text: Option<String>,
    /// The length of the complete value in bytes, if `text` is set.
    #[serde(default)]
    bytes: usize,
    /// The value's index in the replicated list.
    index: u64,
    slot: u64,
    #[serde(default)]
    request_id: String,
    /// The id of the node that received the write request.
    #[serde(default)]
    client_id: u8,
    /// When the learner delivered the value, in UTC.
    #[serde(default)]
    timestamp: String,
}

/// The fields of a node's `/health` response that are needed to diagnose the cluster.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct HealthResponse {
    checks: Vec<HealthCheck>,
    /// The highest data format version that the node's binary supports.
    format_version_max: Option<u32>,
}

impl HealthResponse {
    fn of(reply: &Reply) -> Self {
        serde_json::from_slice(&reply.body).unwrap_or_default()
    }
}

/// The result of one of a node's health checks.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct HealthCheck {
    pub(super) name: String,
    /// Whether the check has passed.
    ok: bool,
    /// An explanation of the result, for people.
    pub(super) detail: Option<String>,
}

impl HealthCheck {
    /// Creates the result of a health check that has failed.
    pub(super) fn failed(name: &str, detail: &str) -> Self {
        Self { name: name.to_owned(), ok: false, detail: Some(detail.to_owned()) }
    }
}

/// Returns why a node is unhealthy, given its response to `/health`. `None` if it is healthy.
#[must_use]
pub fn health_problem(reply: &Reply) -> Option<String> {
    describe_failed_checks(&failed_checks(reply))
}

fn describe_failed_checks(failed: &[HealthCheck]) -> Option<String> {
    let line = |check: &HealthCheck| match (check.name.as_str(), &check.detail) {
        ("", detail) => detail.clone().unwrap_or_default(),
        (name, detail) => format!("{name}: {}", detail.as_deref().unwrap_or("failed")),
    };
    let lines: Vec<String> = failed.iter().map(line).collect();
    (!lines.is_empty()).then(|| lines.join(", "))
}

/// Returns the health checks that have failed, according to a `/health` response.
fn failed_checks(reply: &Reply) -> Vec<HealthCheck> {
    if reply.status.is_success() {
        return Vec::new();
    }
    let mut failed = HealthResponse::of(reply).checks;
    failed.retain(|check| !check.ok);
    if failed.is_empty() {
        let detail = format!("/health answers {}", reply.status.as_u16());
        failed.push(HealthCheck::failed("", &detail));
    }
    failed
}

/// Queries `target` for its state, its health and its metrics.
pub(super) async fn query_node(
    client: &HttpClient,
    target: Target,
    timeout: Duration,
) -> QueriedNode {
    let result = match request_view_logs(client, &target, timeout).await {
        Ok(reply) if matches!(reply.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            let detail = "it refuses the key or the token of the one who asks";
            Ok(NodeReport::failing(ACCESS_CHECK_NAME, detail))
        }
        // Each version of paxosd has this route, and sends its errors as JSON.
        Ok(reply) if reply.status == StatusCode::NOT_FOUND && !reply.body.starts_with(b"{") => {
            Ok(NodeReport::failing(PROGRAM_CHECK_NAME, "it runs etcd or another program"))
        }
        Ok(reply) if is_unavailable_because(&reply, "taking_over") => {
            Ok(NodeReport::failing(PROGRAM_CHECK_NAME, "it still waits to take over from etcd"))
        }
        Ok(reply) if is_unavailable_because(&reply, "starting") => Err(QueryFailure::Unresponsive),
        Ok(reply) if is_unavailable_because(&reply, "joining") => Err(QueryFailure::Joining),
        Ok(reply) => {
            let mut state = NodeState::of(&reply);
            // A removed machine may still be running at the address of the machine that replaced
            // it.
            if let Some(id) = state.node_id.filter(|id| *id != target.id.get()) {
                let who = if state.name == target.name {
                    format!("it runs there with the id {id} instead of {}", target.id)
                } else {
                    format!("{} answers there", state.name)
                };
                let result = Ok(NodeReport::failing(ADDRESS_CHECK_NAME, &who));
                return QueriedNode { target, result };
            }
            if !state.voters.is_empty() && state.counted_learners.is_none() {
                state.learner_names = request_learner_names(client, &target.api).await;
            }
            let of_text = state.metrics.take().as_deref().map(Measured::read);
            match (state.checks.take(), state.measured.take().or(of_text)) {
                (Some(mut checks), Some(measured)) => {
                    checks.retain(|check| !check.ok);
                    Ok(NodeReport::new(checks, epoch_of(&reply.headers), state, measured))
                }
                (_, _) => request_health_and_metrics(client, &target, state).await,
            }
        }
        // A certificate was rejected. The node is running, so do not report it as down: the advice
        // to start it would not help.
        Err(Fault {
            error: ClientError::NotSent { cause, .. } | ClientError::Broken { cause, .. },
            is_certificate: true,
        }) => Ok(NodeReport::failing(ACCESS_CHECK_NAME, &cause)),
        Err(fault) => Err(QueryFailure::of(fault.error)),
    };
    QueriedNode { target, result }
}

/// Requests the node's state from `/view-logs`, with the timeout `after`.
///
/// A request that times out continues in the background, so that the next query can reuse its
/// connection. On a slow network, each query would otherwise restart the handshakes, and none would
/// ever finish them.
async fn request_view_logs(
    client: &HttpClient,
    target: &Target,
    after: Duration,
) -> Result<Reply, Fault> {
    let path = target.path("/view-logs?limit=0&brief=true&typed=true");
    let client = client.clone();
    let to = target.ask_at.clone();
    let mut exchange = Box::pin(async move {
        client.exchange(&to, &path, Request::default(), SLOW_NETWORK_TIMEOUT).await
    });
    tokio::time::timeout(after, &mut exchange).await.unwrap_or_else(|_| {
        tokio::spawn(exchange);
        Err(ClientError::Timeout { to: target.ask_at.clone(), after }.into())
    })
}

/// Requests the newest values of the learner whose API is at `address` and the path `prefix`.
/// Returns `None` if the learner sends none.
pub async fn fetch_newest_values(
    client: &HttpClient,
    address: &Address,
    prefix: &str,
) -> Option<Vec<Value>> {
    let path = format!("{prefix}/view-logs?limit=0&brief=true&typed=true");
    let reply = client.get(address, &path, NODE_RESPONSE_TIMEOUT).await.ok()?;
    Some(NodeState::of(&reply).recent_values()).filter(|values| !values.is_empty())
}

/// Returns whether `reply` is a 503 whose JSON body has the field `why`, such as `starting`. A
/// machine sends such a response on behalf of a node that does not serve yet.
fn is_unavailable_because(reply: &Reply, why: &str) -> bool {
    let problem = || serde_json::from_slice::<serde_json::Value>(&reply.body).unwrap_or_default();
    reply.status == StatusCode::SERVICE_UNAVAILABLE && problem().get(why).is_some()
}

/// Asks a proposer of an older version for the names of the learners that are members of the epoch.
async fn request_learner_names(client: &HttpClient, api: &Address) -> Option<Vec<String>> {
    #[derive(Deserialize)]
    struct Members {
        learners: Vec<String>,
    }

    let reply = client.get(api, "/members", NODE_RESPONSE_TIMEOUT).await.ok()?;
    serde_json::from_slice(&reply.body).ok().map(|members: Members| members.learners)
}

/// Requests health and metrics separately. This is needed for nodes of older versions, and for
/// nodes whose role task does not respond.
async fn request_health_and_metrics(
    client: &HttpClient,
    node: &Target,
    mut state: NodeState,
) -> Result<NodeReport, QueryFailure> {
    let get = async |path| client.get(&node.ask_at, &node.path(path), NODE_RESPONSE_TIMEOUT).await;
    let (health, metrics) = tokio::join!(get("/health"), get("/metrics"));
    let health = health.map_err(QueryFailure::of)?;
    state.format_version_max = HealthResponse::of(&health).format_version_max;
    let metrics = metrics.map_or_default(|metrics| metrics.body);
    let measured = Measured::read(&String::from_utf8_lossy(&metrics));
    Ok(NodeReport::new(failed_checks(&health), epoch_of(&health.headers), state, measured))
}

impl QueryFailure {
    /// Classifies the `error` of a request to a node.
    fn of(error: ClientError) -> Self {
        match error {
            ClientError::OtherCluster { other, .. } => Self::Foreign(other),
            ClientError::NotSent { .. } | ClientError::NoUri { .. } => Self::Down,
            ClientError::Broken { .. }
            | ClientError::Timeout { .. }
            | ClientError::TooLarge { .. } => Self::Unresponsive,
        }
    }
}

impl NodeReport {
    /// Returns the report of a node whose state is unknown, because the check `name` has failed.
    fn failing(name: &'static str, detail: &str) -> Self {
        let checks = vec![HealthCheck::failed(name, detail)];
        Self::new(checks, None, NodeState::default(), Measured::default())
    }

    fn new(
        mut failed: Vec<HealthCheck>,
        epoch: Option<String>,
        state: NodeState,
        measured: Measured,
    ) -> Self {
        // An acceptor of an older version reports itself as healthy while its directory is empty.
        // Add the failed check for it.
        if failed.is_empty() && state.voting == Some(false) {
            failed.push(HealthCheck::failed(
                EPOCH_CHECK_NAME,
                "its directory is empty, and it knows no epoch",
            ));
        }
        Self { failed_checks: failed, epoch, state, measured, received_at: Instant::now() }
    }
}

impl NodeState {
    /// Parses the state in `reply`. Returns an empty state after an error response.
    fn of(reply: &Reply) -> Self {
        let body = if reply.status == StatusCode::OK { &reply.body[..] } else { b"{}" };
        Self::parse(body).unwrap_or_default()
    }

    /// Parses the JSON twice, for `Brief` and for the other fields. With `#[serde(flatten)]`, serde
    /// would buffer all unknown fields, and those may hold arbitrary values of users.
    pub(super) fn parse(json: &[u8]) -> serde_json::Result<Self> {
        Ok(Self { brief: serde_json::from_slice(json)?, ..serde_json::from_slice(json)? })
    }

    /// Returns the node's position in the log. For a learner, that is the highest slot it has seen.
    /// For an acceptor, the highest slot it has voted for. For a proposer, the slot up to which all
    /// slots are chosen.
    pub(super) fn slot(&self) -> Option<u64> {
        let chosen = self.first_unchosen_slot.and_then(|slot| slot.checked_sub(1));
        self.chosen_slot.or(self.durable_slot).or(chosen)
    }

    /// Returns the newest values that a learner reports.
    pub(super) fn recent_values(&self) -> Vec<Value> {
        self.recent_learned_values.iter().map(LearnedValue::to_display_value).collect()
    }
}

impl LearnedValue {
    fn to_display_value(&self) -> Value {
        let (text, bytes) = match (&self.text, &self.value) {
            (Some(text), _) => (text.clone(), self.bytes),
            (None, Some(value)) => Value::cut(value.get()),
            (None, None) => Value::cut("null"),
        };
        Value {
            index: self.index,
            slot: self.slot,
            text,
            bytes,
            request_id: self.request_id.clone(),
            client_id: self.client_id,
            timestamp: self.timestamp.clone(),
        }
    }
}

impl QueriedNode {
    /// Returns the node's report, or `None` if the query has failed.
    pub(super) fn report(&self) -> Option<&NodeReport> {
        self.result.as_ref().ok()
    }

    /// Returns the state that the node has reported, or `None` if the query has failed.
    pub(super) fn state(&self) -> Option<&NodeState> {
        self.report().map(|report| &report.state)
    }

    /// Returns whether this is an acceptor that votes in the current epoch.
    pub(super) fn is_voting_acceptor(&self) -> bool {
        self.target.role == Role::Acceptor && self.target.votes
    }

    /// Returns whether the node has responded, and has passed all its health checks.
    pub(super) fn is_healthy(&self) -> bool {
        self.report().is_some_and(|report| report.failed_checks.is_empty())
    }

    /// Returns whether the node has responded, and its health check `name` has failed.
    pub(super) fn fails_health_check(&self, name: &str) -> bool {
        self.report()
            .is_some_and(|report| report.failed_checks.iter().any(|check| check.name == name))
    }

    /// Returns whether nothing responds at the address, or the node there is still starting or
    /// joining. A node of another cluster counts as reachable.
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(
            self.result,
            Err(QueryFailure::Down | QueryFailure::Unresponsive | QueryFailure::Joining)
        )
    }

    /// Returns the label for the `state` field of the report, such as `leader` or `down`.
    fn state_label(&self) -> &'static str {
        let report = match &self.result {
            Ok(report) => report,
            Err(QueryFailure::Down) => return "down",
            Err(QueryFailure::Unresponsive) if self.target.is_paused => return "paused",
            Err(QueryFailure::Unresponsive | QueryFailure::Joining) => return "no answer",
            Err(QueryFailure::Foreign(_)) => return "other cluster",
        };
        match self.target.role {
            _ if !report.failed_checks.is_empty() => "unhealthy",
            Role::Proposer if report.state.is_leader => "leader",
            Role::Proposer if report.state.in_election => "electing",
            Role::Proposer => "follower",
            Role::Acceptor => "voting",
            Role::Learner => "learning",
            Role::Client => "serving",
        }
    }

    /// Returns why the node is unhealthy, if that is known.
    pub(super) fn unhealthy_reason(&self) -> Option<String> {
        match &self.result {
            Ok(report) => describe_failed_checks(&report.failed_checks),
            Err(QueryFailure::Foreign(other)) => Some(format!("the node there {other}")),
            Err(QueryFailure::Joining) => Some("its machine waits to join the cluster".to_owned()),
            Err(QueryFailure::Down | QueryFailure::Unresponsive) => (!self.target.has_address())
                .then(|| "it is a member, but the configuration does not list it".to_owned()),
        }
    }

    /// Converts the node into its entry in the cluster report. Leaves `sync_ms` unset, because
    /// computing it needs the previous query's result too.
    pub(super) fn to_report_entry(&self) -> Node {
        let target = &self.target;
        let state = self.state();
        let url = |address: &Address| target.url(address);
        Node {
            name: target.name.clone(),
            id: target.id.get(),
            role: target.role,
            api: if target.has_address() { url(&target.api) } else { String::new() },
            monitor: target.monitor.as_ref().map(url),
            healthy: self.is_healthy(),
            state: self.state_label().to_owned(),
            reason: self.unhealthy_reason(),
            version: self.report().and_then(|report| report.measured.version.clone()),
            current_leader: state.and_then(|state| state.current_leader),
            slot: state.and_then(NodeState::slot),
            trimmed_slot: state.and_then(|state| state.trimmed_slot),
            delivered_index: state.and_then(|state| state.delivered_index),
            oldest_index: state.and_then(|state| state.oldest_index),
            in_flight: state.and_then(|state| state.in_flight),
            sync_ms: None,
            disk: state.and_then(|state| state.capacity.disk),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn an_unhealthy_node_says_which_check_failed() {
        let reply = |status: u16, body: &'static str| Reply {
            status: StatusCode::from_u16(status).unwrap(),
            headers: hyper::HeaderMap::new(),
            body: Bytes::from_static(body.as_bytes()),
        };
        assert_eq!(health_problem(&reply(200, "")), None);
        let body = concat!(
            r#"{"checks":[{"name":"disk","ok":false,"detail":"no room"},"#,
            r#"{"name":"links","ok":true},{"name":"lag","ok":false}]}"#
        );
        assert_eq!(health_problem(&reply(503, body)).unwrap(), "disk: no room, lag: failed");
        assert_eq!(health_problem(&reply(503, "<html>")).unwrap(), "/health answers 503");
    }

    #[test]
    fn a_value_is_shown_alike_whether_the_learner_cut_it_or_not() {
        let long = format!("\"{}\"", "x".repeat(1 << 20));
        let (text, bytes) = Value::cut(&long);
        let whole = format!(r#"{{"index":3,"slot":5,"value":{long},"client_id":9}}"#);
        let cut = format!(
            r#"{{"index":3,"slot":5,"text":{},"bytes":{bytes},"client_id":9}}"#,
            serde_json::to_string(&text).unwrap()
        );
        let state = format!(r#"{{"recent_learned_values":[{whole},{cut}]}}"#);
        let values = serde_json::from_str::<NodeState>(&state).unwrap().recent_values();
        assert_eq!(values[0], values[1]);
        assert_eq!((values[0].index, values[0].client_id, values[0].bytes), (3, 9, (1 << 20) + 2));
    }
}
