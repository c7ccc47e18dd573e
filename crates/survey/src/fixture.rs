//! Shared test helpers: the cluster of the shipped configuration, and responses of its nodes.

use std::time::Duration;

use paxosd_config::{Config, Env};
use paxosd_http::{ClientLimits, HttpClient};
use tokio::time::Instant;

use super::Plan;
use super::ask::{HealthCheck, NodeReport, NodeState, QueriedNode, QueryFailure};
use super::measured::Measured;

/// The ten nodes of the shipped configuration, on one machine.
pub(super) fn plan() -> Plan {
    let text = include_str!("../../../config/cluster.yaml").to_owned();
    let config = Config::parse("cluster.yaml".to_owned(), text, &Env::new()).unwrap();
    Plan::of(&config.for_dev().unwrap(), "2026-12-18T16:47:51.592Z".to_owned())
}

/// Returns the nodes of [`plan`] with these states, given as name and JSON. All other nodes are
/// down.
pub(super) fn nodes_with_states(states: &[(&str, &str)]) -> Vec<QueriedNode> {
    let result = |name: &str| {
        let (_, state) =
            states.iter().find(|(named, _)| *named == name).ok_or(QueryFailure::Down)?;
        Ok(report(state))
    };
    let nodes = plan().nodes.into_iter();
    nodes.map(|target| QueriedNode { result: result(&target.name), target }).collect()
}

pub(super) fn report(state: &str) -> NodeReport {
    let state = NodeState::parse(state.as_bytes()).unwrap();
    let measured = Measured::default();
    NodeReport {
        failed_checks: Vec::new(),
        epoch: None,
        state,
        measured,
        received_at: Instant::now(),
    }
}

/// Returns all nodes of a healthy cluster.
pub(super) fn healthy() -> Vec<QueriedNode> {
    let acceptor = r#"{"current_leader":1,"voting":true,"highest_promised_number":501,
        "durable_slot":12,"trimmed_slot":3,"journal_bytes":16777216}"#;
    let learner = r#"{"current_leader":1,"chosen_slot":12,"delivered_index":17}"#;
    let follower = r#"{"current_leader":1,"first_unchosen_slot":13}"#;
    nodes_with_states(&[
        ("proposer1", r#"{"is_leader":true,"current_leader":1,"first_unchosen_slot":13}"#),
        ("proposer2", follower),
        ("proposer3", follower),
        ("acceptor1", acceptor),
        ("acceptor2", acceptor),
        ("acceptor3", acceptor),
        ("learner1", learner),
        ("learner2", learner),
        ("client1", r#"{"current_leader":1,"in_flight":0}"#),
        ("client2", r#"{"current_leader":1,"in_flight":0}"#),
    ])
}

/// Applies `change` to the node `name`.
pub(super) fn with(
    mut nodes: Vec<QueriedNode>,
    name: &str,
    change: impl FnOnce(&mut QueriedNode),
) -> Vec<QueriedNode> {
    change(nodes.iter_mut().find(|node| node.target.name == name).unwrap());
    nodes
}

/// Makes the node `name` fail a health check.
pub(super) fn with_failed_check(
    nodes: Vec<QueriedNode>,
    name: &str,
    check: &str,
    detail: &str,
) -> Vec<QueriedNode> {
    with(nodes, name, |node| {
        node.result.as_mut().unwrap().failed_checks.push(HealthCheck::failed(check, detail));
    })
}

pub(super) fn client() -> HttpClient {
    HttpClient::new(&ClientLimits {
        connect_timeout: Duration::from_secs(1),
        idle_timeout: Duration::from_secs(5),
        idle_per_node_max: 4,
        answer_bytes_max: 1 << 20,
    })
}

/// Starts one mock node for each delay. A node responds on a new connection only after its delay.
pub(super) async fn nodes_with_handshakes_of(delays_ms: &[u64]) -> Plan {
    let mut plan = plan();
    plan.nodes.truncate(delays_ms.len());
    for (node, &delay_ms) in plan.nodes.iter_mut().zip(delays_ms) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        node.ask_at = listener.local_addr().unwrap().into();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer_after(Duration::from_millis(delay_ms), stream));
            }
        });
    }
    plan
}

async fn answer_after(delay: Duration, mut stream: tokio::net::TcpStream) {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let body = r#"{"checks": [], "metrics": ""}"#;
    let result = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    tokio::time::sleep(delay).await;
    while stream.read(&mut [0; 4096]).await.is_ok_and(|count| count > 0) {
        drop(stream.write_all(result.as_bytes()).await);
    }
}
