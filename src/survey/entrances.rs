//! Tries the callers' port of each machine. The machines call each other at another port, so only a
//! command can see that this one is closed.

use tokio::task::JoinSet;

use super::cluster::{Finding, Severity};
use super::{Kind, Plan, TIMEOUT};
use crate::http::{ClientError, HttpClient};
use crate::types::Role;

/// A note about the first machine whose port does not answer here.
pub(crate) async fn closed_entrance(client: &HttpClient, plan: &Plan) -> Option<Finding> {
    let mut trying = JoinSet::new();
    for machine in &plan.machines {
        let mut targets = plan.nodes.iter().filter(|it| machine.nodes.contains(&it.name));
        let target = targets.find(|it| it.role == Role::Client)?.clone();
        let (client, machine) = (client.clone(), machine.name.clone());
        trying.spawn(async move {
            // A lost packet is no firewall.
            for _ in 0..2 {
                let answer = client.get(&target.api, &target.path("/health"), TIMEOUT).await;
                if !matches!(answer, Err(ClientError::NotSent { .. } | ClientError::Timeout { .. }))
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
