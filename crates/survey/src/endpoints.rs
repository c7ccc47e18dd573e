//! Checks that the API port of each machine is reachable. Machines call each other on a different
//! port, so only a command that runs outside can notice that the API port is blocked.

use paxosd_core::types::Role;
use paxosd_http::{ClientError, HttpClient};
use tokio::task::JoinSet;

use super::cluster::{Finding, Severity};
use super::{Kind, NODE_RESPONSE_TIMEOUT, Plan, SLOW_NETWORK_TIMEOUT};

/// Returns a finding about the first machine whose API port cannot be reached from this process.
pub async fn unreachable_api_port(client: &HttpClient, plan: &Plan) -> Option<Finding> {
    let mut trying = JoinSet::new();
    for machine in &plan.machines {
        let mut targets = plan.nodes.iter().filter(|node| machine.nodes.contains(&node.name));
        let target = targets.find(|node| node.role == Role::Client)?.clone();
        let client = client.clone();
        let machine = machine.name.clone();
        trying.spawn(async move {
            // Retry with a longer timeout, so that a lost packet or a slow handshake is not
            // mistaken for a firewall.
            for timeout in [NODE_RESPONSE_TIMEOUT, SLOW_NETWORK_TIMEOUT] {
                let result = client.get(&target.api, &target.path("/health"), timeout).await;
                if !matches!(result, Err(ClientError::NotSent { .. } | ClientError::Timeout { .. }))
                {
                    return None;
                }
            }
            Some((machine, target))
        });
    }
    let closed = trying.join_all().await.into_iter().flatten();
    let (machine, target) = closed.min_by_key(|(_, target)| target.id)?;
    Some(Finding {
        kind: Kind::LinkDown.word().to_owned(),
        severity: Severity::Info,
        text: format!(
            "{machine} runs, but this command does not reach it at {}. Callers may not either.",
            target.api
        ),
        advice: "Check the network and the firewalls on the way to that port.".to_owned(),
        nodes: vec![target.name],
        value: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Machine;
    use crate::fixture::{client, nodes_with_handshakes_of};

    #[tokio::test]
    async fn a_port_with_a_slow_handshake_is_not_called_closed() {
        let mut plan = nodes_with_handshakes_of(&[1200]).await;
        let node = &mut plan.nodes[0];
        (node.role, node.api) = (Role::Client, node.ask_at.clone());
        let nodes = [(); 4].map(|()| node.name.clone());
        plan.machines = vec![Machine { name: "machine1".to_owned(), nodes, member_name: None }];
        assert!(unreachable_api_port(&client(), &plan).await.is_none());
    }
}
