//! Times simulated calls at the healthy machines while one machine is slow.
//!
//! Two rules hold whatever the table says, so that writing a new table cannot weaken them. The slow
//! machine must not slow the others, and the leader must stay if all machines are alike.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use sim::costs::Layout;
use sim::straggler::{Handicap, Scene, Straggler};

use crate::table::Table;

/// The round trip between any two machines, before one of them gets a handicap.
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Syncs of 200 ms, a tenth of a core, 120 ms more for each round trip, and heavy packet loss.
const HANDICAPS: [(&str, Handicap); 4] = [
    ("disk", Handicap::SlowDisk(400)),
    ("CPU", Handicap::SlowCpu(10)),
    ("delay", Handicap::Delay(Duration::from_millis(120))),
    ("loss", Handicap::Loss(30)),
];

/// Adds the median times to `table`. Fails if one of the two rules is broken.
pub(crate) fn measure(table: &mut Table) -> Result<()> {
    let machines = Scene::new(Layout::ThreeMachines, ROUND_TRIP);
    let nodes = Scene::new(Layout::TenNodes, ROUND_TRIP);
    for (kind, handicap) in HANDICAPS {
        for (layout, scene, place, straggler) in [
            ("3 machines", machines, "leader", Straggler::Leader),
            ("3 machines", machines, "follower", Straggler::Acceptor),
            ("10 nodes", nodes, "leader", Straggler::Leader),
            ("10 nodes", nodes, "learner", Straggler::Learner),
        ] {
            let name = format!("{layout}, {kind} of {place}");
            let comparison = scene.compare(straggler, handicap);
            if let Some(calls) = comparison.slowed_calls() {
                bail!("{name}: the slow machine slows the others' {calls}: {comparison:?}");
            }
            table.add(&format!("{name}, put: µs"), comparison.slow.put.as_micros().try_into()?);
            table.add(&format!("{name}, get: µs"), comparison.slow.get.as_micros().try_into()?);
        }
        let handovers = machines.handovers_if_all_have(handicap);
        ensure!(handovers == 0, "{kind} of all machines: the leader moves {handovers} times");
    }
    let handovers = machines.handovers_under_load();
    ensure!(handovers == 0, "under load, the leader moves {handovers} times");
    Ok(())
}
