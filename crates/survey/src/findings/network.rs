//! What the nodes have noticed about the network between them.

use std::collections::BTreeSet;

use super::words::{all_of, argument};
use super::{Findings, Kind, Picture, finding};
use crate::ask::{AskedNode, State};
use crate::cluster::Finding;
use crate::hosts;

/// For how long damaged bytes are worth a warning.
const DAMAGE_RECENT_S: u64 = 600;

impl Picture<'_> {
    pub(super) fn network(&self, found: &mut Findings) {
        found.certain.extend(self.slow_names());
        found.certain.extend(self.damaged_bytes());
    }

    fn slow_names(&self) -> Option<Finding> {
        let states = self.nodes.iter().filter_map(AskedNode::state);
        let names: BTreeSet<_> = states.flat_map(|it| it.slow_names.iter().cloned()).collect();
        hosts::slow(&names, self.nodes)
    }

    fn damaged_bytes(&self) -> Option<Finding> {
        let is_hit = |it: &State| it.link_damage_age_s.is_some_and(|age| age < DAMAGE_RECENT_S);
        let nodes: Vec<_> = self.nodes.iter().filter(|it| it.state().is_some_and(is_hit)).collect();
        let advice = format!(
            "Nothing wrong was stored, but each such error breaks a link. Check the network cards, \
             switches and proxies. `paxosd get {} /metrics` counts the errors.",
            argument(nodes.first()?)
        );
        let text = format!("The network has changed bytes on their way to {}.", all_of(&nodes));
        Some(finding(Kind::LinkDown, &nodes, text, advice))
    }
}
