//! Tests that a node notices when its file differs from the settings that formed the cluster.

use std::collections::BTreeMap;

use paxosd_core::types::{LearnerId, NodeId, StorageId};

use super::*;
use crate::Env;

const FILE: &str = "\
cluster: {name: paxos}
nodes:
  - {name: p1, id: 1, role: proposer, host: p1, api_port: 3001, monitor_port: 8000}
  - {name: a4, id: 4, role: acceptor, host: a4, api_port: 4001, monitor_port: 8000}
  - {name: a5, id: 5, role: acceptor, host: a5, api_port: 4001, monitor_port: 8000}
  - {name: l7, id: 7, role: learner, host: l7, api_port: 5001, monitor_port: 8000}
limits:
  session_window: 5
";

#[test]
fn the_file_that_formed_the_cluster_agrees() {
    assert_eq!(config().agrees_with(&epoch(&[4, 5], &[7], config().log_limits())), Ok(()));
}

#[test]
fn every_difference_is_reported_with_its_location_and_what_to_write() {
    let limits = LogLimits { session_window: 9, ..config().log_limits() };
    let errors = config().agrees_with(&epoch(&[4, 6, 7], &[1], limits)).unwrap_err();
    assert_eq!(
        errors.to_string(),
        "c.yaml:2:1: nodes: a voting member is missing; list the acceptor with id 6 \
         again\nc.yaml:3:5: p1 (proposer, id 1): in this cluster, this id has the role learner; \
         write `role: learner`, or use another id\nc.yaml:5:5: a5 (acceptor, id 5): does not vote; \
         let it vote with `paxosd members add a5`, or remove it\nc.yaml:6:5: l7 (learner, id 7): \
         in this cluster, this id has the role acceptor; write `role: acceptor`, or use another \
         id\nc.yaml:8:3: limits.session_window: 5 has no effect, because the cluster was formed \
         with 9; write 9"
    );
}

fn config() -> Config {
    Config::parse("c.yaml".to_owned(), FILE.to_owned(), &Env::default()).unwrap()
}

fn epoch(acceptors: &[u64], learners: &[u64], limits: LogLimits) -> Epoch {
    let node = |id: u64| NodeId::new(id).unwrap();
    let storage = |id: u64| StorageId(uuid::Uuid::from_u128(id.into()));
    let acceptors: BTreeMap<_, _> =
        acceptors.iter().map(|&id| (AcceptorId(node(id)), storage(id))).collect();
    let learners = learners.iter().map(|&id| LearnerId(node(id))).collect();
    Epoch {
        cluster: "paxos".to_owned(),
        acceptors,
        learners,
        limits,
        succession: None,
        machines: None,
    }
}
