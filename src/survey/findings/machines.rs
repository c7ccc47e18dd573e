//! Reports a machine that is down once, and not once for each of its nodes.

use super::words::list;
use super::{Findings, Kind, Picture, finding};
use crate::survey::ask::Seen;
use crate::survey::cluster::{Finding, Machine};

impl Picture<'_> {
    /// Replaces the warnings about the nodes of machines that are down with one finding. Errors
    /// stay, because they say what no longer works.
    pub(super) fn machines_down(&self, found: &mut Findings) {
        let is_silent = |name: &String| self.named(name).is_some_and(Seen::is_silent);
        let down: Vec<&Machine> =
            self.plan.machines.iter().filter(|it| it.nodes.iter().all(is_silent)).collect();
        let Some(first) = down.first() else { return };
        let is_down = |name: &String| down.iter().any(|machine| machine.nodes.contains(name));
        let is_replaced = |finding: &Finding, kind: Kind| {
            finding.kind == kind.word() && finding.nodes.iter().all(is_down)
        };
        let has_no_spare = found.certain.iter().any(|it| is_replaced(it, Kind::NoSpareAcceptor));
        found.certain.retain(|it| {
            !is_replaced(it, Kind::NodeDown) && !is_replaced(it, Kind::NoSpareAcceptor)
        });

        let names = list(&down.iter().map(|it| it.name.clone()).collect::<Vec<_>>(), "and");
        let mut text = format!("{names} {} down.", if down.len() == 1 { "is" } else { "are" });
        if has_no_spare {
            text += " If one more machine fails, nothing can be written.";
        }
        let mut advice = format!("Start paxosd on {names}, or check the network.");
        // Without a quorum, the members cannot change.
        if self.has_quorum() {
            advice = format!(
                "{advice} If {0} is lost, `paxosd init HOST --replace {0}` prepares another \
                 machine.",
                first.name
            );
        }
        let nodes: Vec<&Seen> = self.nodes.iter().filter(|it| is_down(&it.target.name)).collect();
        found.certain.insert(0, finding(Kind::MachineDown, &nodes, text, advice));
    }
}
