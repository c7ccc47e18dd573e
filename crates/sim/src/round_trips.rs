//! Lets each proposer exchange its round trips with the others through gossip, once a second, as
//! the daemon does.

use std::time::Duration;

use paxosd_core::paxos::proposer::ROUND_TRIPS_KEY;
use paxosd_core::types::{FormatVersion, NodeId};

use crate::host::{Arrival, Host};
use crate::world::{Happening, Liveness, World};

const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);

/// A paused proposer checks this often whether it runs again.
const PAUSED_RETRY: Duration = Duration::from_millis(3);

impl World {
    /// Plans the next exchange of the proposer `id`.
    pub(crate) fn plan_round_trip_exchange(&mut self, id: NodeId) {
        // Older binaries publish no round trips.
        if self.programs.get(&id) == Some(&FormatVersion::NEWEST) {
            self.schedule(EXCHANGE_INTERVAL, Happening::ExchangeRoundTrips(id, self.life(id)));
        }
    }

    /// Gives the proposer `id` the published reports, and publishes its own.
    pub(crate) fn exchange_round_trips(&mut self, id: NodeId, life: u64) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.life == life) else { return };
        let (Some(Host::Proposer(host)), Some(gossip)) = (&mut node.host, &mut node.gossip) else {
            return;
        };
        if node.liveness == Liveness::Paused {
            return self.schedule(PAUSED_RETRY, Happening::ExchangeRoundTrips(id, life));
        }
        let view = gossip.view(self.now);
        let published = view.published(ROUND_TRIPS_KEY);
        let handover = host.proposer.on_round_trip_reports(self.now, &published);
        self.automatic_handovers += u64::from(handover.is_some());
        if !self.silent_proposers.contains(&id) {
            let report = host.proposer.round_trip_report();
            gossip.publish(ROUND_TRIPS_KEY, &report).expect("a report fits into gossip");
        }
        self.give(id, Arrival::Timer);
        self.plan_round_trip_exchange(id);
    }
}
