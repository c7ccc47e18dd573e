//! Findings about a node whose connections or watches are nearly used up.

use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;
use crate::limits::{Limited, Used};

/// A limit counts as nearly reached at this percentage or above.
const LIMIT_NEARLY_REACHED_PERCENT: u64 = 80;

impl ClusterView<'_> {
    /// Reports nodes whose connections, or memory for watches, are nearly used up.
    pub(super) fn check_limits(&self, found: &mut Findings) {
        for node in self.nodes {
            let all = node.state().into_iter().flat_map(|state| &state.limits);
            let near = all.filter(|used| used.percent() >= LIMIT_NEARLY_REACHED_PERCENT);
            found.confirmed.extend(near.filter_map(|used| self.limit_near_finding(node, used)));
        }
    }

    fn limit_near_finding(&self, node: &QueriedNode, used: &Used) -> Option<Finding> {
        let name = self.machine_of(node).map_or(&node.target.name, |machine| &machine.name);
        let percent = used.percent();
        let max = used.max;
        let (mut text, advice) = match used.what {
            Limited::Connections { port } => (
                format!("{percent}% of the {max} connections of {name} at port {port} are busy."),
                "Let callers share connections, or raise `limits.connections_max` and the limit on \
                 open files.",
            ),
            Limited::Watches => (
                format!("Watches take {percent}% of the memory that {name} has for them."),
                "Close watches, watch prefixes in place of single keys, or add client nodes.",
            ),
            Limited::Unknown => return None,
        };
        if let Some((caller, count)) = &used.largest {
            let unit = if used.what == Limited::Watches { " bytes" } else { "" };
            text = format!("{text} Most come from {caller}: {count}{unit}.");
        }
        Some(finding(Kind::LimitNear, &[node], text, advice).with_value(percent))
    }
}
