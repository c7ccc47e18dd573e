//! Finds the silent nodes whose host does not resolve. It would not help to restart them.

use std::collections::BTreeSet;

use paxosd_http::Address;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ask::AskedNode;
use super::cluster::Finding;
use super::{Kind, TIMEOUT};

/// A finding about all such `nodes`, if there are any.
pub(super) async fn unresolved(nodes: &[AskedNode]) -> Option<Finding> {
    let silent = || nodes.iter().filter(|it| it.is_silent() && it.target.has_address());
    let mut lookups = JoinSet::new();
    for host in silent().map(|it| it.target.ask_at.host.clone()).collect::<BTreeSet<_>>() {
        lookups.spawn(async move {
            let found = timeout(TIMEOUT, Address::new(&host, 0).resolve()).await;
            (!matches!(found, Ok(Ok(_)))).then_some(host)
        });
    }
    let mut hosts: Vec<String> = lookups.join_all().await.into_iter().flatten().collect();
    hosts.sort();
    let text = match hosts.as_slice() {
        [] => return None,
        [host] => format!("The host {host} does not resolve."),
        _ => format!("The hosts {} do not resolve.", hosts.join(", ")),
    };
    let theirs = silent().filter(|it| hosts.contains(&it.target.ask_at.host));
    Some(Finding {
        kind: Kind::HostUnresolved.word().to_owned(),
        severity: Kind::HostUnresolved.severity(),
        nodes: theirs.map(|it| it.target.name.clone()).collect(),
        text,
        advice: "Check `host` in the configuration, and the DNS. On Kubernetes, a host needs its \
                 Service and the right cluster domain. In Docker, its container must run."
            .to_owned(),
        value: None,
    })
}
