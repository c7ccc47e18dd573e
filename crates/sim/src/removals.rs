//! A directed case for an acceptor that is removed while it is down.

use std::time::Duration;

use paxosd_core::paxos::proposer::Members;
use paxosd_core::types::AcceptorId;

use crate::costs::{Layout, node};
use crate::host::{Arrival, Host};
use crate::report::{ACCEPTORS, LEARNERS, PROPOSERS};
use crate::world::World;

/// Enough time for a change of the members, or for the links of a restarted node to come up.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// An acceptor that believes that it still votes passes its health check. A rolling restart would
/// then go on to stop a real voter.
pub(crate) fn a_returning_acceptor_learns_of_its_removal() {
    let mut world = World::calm(Layout::TenNodes);
    let removed = node(ACCEPTORS + 2);
    world.lose(removed);
    let mut members = Members { acceptors: world.acceptors(), learners: world.learners() };
    members.acceptors.remove(&AcceptorId(removed));
    let leader = (PROPOSERS..).take(3).map(node).find(|proposer| world.leads(*proposer));
    world.give(leader.expect("a proposer leads"), Arrival::ChangeMembers(members));
    world.run_for(SETTLE_TIME);
    assert!(world.epoch_of(LEARNERS) == 2, "an acceptor that is down is not removed");

    world.bring_back_lost();
    world.run_for(SETTLE_TIME);
    let host = world.nodes.get(&removed).and_then(|node| node.host.as_ref());
    let Some(Host::Acceptor(host)) = host else { panic!("the removed acceptor does not run") };
    let epoch = host.stored_epoch().expect("the cluster has formed");
    assert!(!host.votes_in(epoch), "a removed acceptor believes that it votes");
}
