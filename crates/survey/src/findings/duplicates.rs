//! Findings about duplicate processes: two processes with the same node id, such as a replaced
//! machine that has booted again.

use std::collections::BTreeMap;

use paxosd_http::Address;
use paxosd_http::link::DuplicateProcess;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;

impl ClusterView<'_> {
    /// Reports processes that run with the id of another node, once for each address. Such
    /// duplicates can look like restarts, so this removes those reports, and must run after the
    /// check for restarts.
    pub(super) fn check_duplicate_processes(&self, found: &mut Findings) {
        let reported = || self.nodes.iter().filter_map(QueriedNode::state).flat_map(|it| &it.twins);
        let mut places = BTreeMap::<(String, String), Vec<&QueriedNode>>::new();
        for node in self.nodes {
            let duplicates = reported().filter(|twin| twin.id == node.target.id.get());
            let best = duplicates.max_by_key(|twin| (twin.address.is_some(), twin.from.is_some()));
            if let Some(twin) = best {
                places.entry(describe_duplicate_and_real_address(twin)).or_default().push(node);
            }
        }
        for ((second, real), nodes) in places {
            // Remove the reports of restarts for these nodes. Nodes of older versions cannot tell
            // the two processes apart and gossip about both, which looks like restarts.
            found.confirmed.retain(|finding| {
                let is_about_duplicate =
                    nodes.iter().any(|node| finding.nodes.contains(&node.target.name));
                !(finding.kind == Kind::Restarts.word() && is_about_duplicate)
            });
            let text = format!(
                "A second process{second} runs as {}, which {} at {real}. The other nodes ignore \
                 it.",
                join_names(&nodes),
                singular_or_plural(&nodes, "is", "are"),
            );
            let advice = "If that machine was replaced, stop paxosd there with `sudo systemctl \
                          stop 'paxosd*'`, and disable it or remove the package. If it is the \
                          right one, correct its address in the configuration of all machines.";
            found.confirmed.push(finding(Kind::Twin, &nodes, text, advice));
        }
    }
}

/// Describes two locations for a message: that of the duplicate process, and that of the real node.
/// Ports are included only if both are on the same host, so that all nodes of a machine get the
/// same text and are reported together.
fn describe_duplicate_and_real_address(twin: &DuplicateProcess) -> (String, String) {
    let host = |address: &String| {
        address.parse::<Address>().map_or_else(|_| address.clone(), |address| address.host)
    };
    let real = &twin.node_address;
    // The duplicate may claim the same address as the real node, if that is a host name that now
    // resolves to the new machine.
    let (claimed, real) = match twin.address.as_ref().filter(|address| *address != real) {
        Some(address) if host(address) == host(real) => (Some(address.clone()), real.clone()),
        address => (address.map(host), host(real)),
    };
    let place = match (claimed, twin.from.map(|from| from.to_string())) {
        (Some(claimed), Some(from)) if !claimed.contains(&from) => {
            format!(" at {claimed} (its calls come from {from})")
        }
        (Some(place), _) | (None, Some(place)) => format!(" at {place}"),
        (None, None) => String::new(),
    };
    (place, real)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_process_is_named_by_what_distinguishes_it() {
        for (address, from, second, real) in [
            (Some("10.0.0.3:1"), Some("10.0.0.3"), " at 10.0.0.3", "m3"),
            (Some("old:1"), Some("10.0.0.3"), " at old (its calls come from 10.0.0.3)", "m3"),
            (Some("m3:1"), Some("10.0.0.3"), " at 10.0.0.3", "m3"),
            (Some("m3:2"), None, " at m3:2", "m3:1"),
            (None, None, "", "m3"),
        ] {
            let twin = DuplicateProcess {
                id: 4,
                address: address.map(str::to_owned),
                from: from.map(|from| from.parse().unwrap()),
                node_address: "m3:1".to_owned(),
            };
            assert_eq!(
                describe_duplicate_and_real_address(&twin),
                (second.to_owned(), real.to_owned())
            );
        }
    }
}
