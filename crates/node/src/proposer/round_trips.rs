//! Exchanges the proposers' round trips through gossip, so that a slow leader can hand over to a
//! faster proposer.

use paxosd_core::gossip::View;
use paxosd_core::paxos::proposer::{AutomaticHandover, Proposer, ROUND_TRIPS_KEY};
use paxosd_core::types::Instant;
use tracing::{debug, info};

use crate::Shared;
use crate::gossip::{Call, GossipHandle};

/// The kind of the event that reports an automatic handover.
const EVENT_KIND: &str = "handover";

/// Gives `proposer` the reports in `view`, and publishes its own report.
pub(super) fn exchange(
    shared: &Shared,
    now: Instant,
    proposer: &mut Proposer,
    view: &View,
    gossip: &GossipHandle,
) {
    let published = view.published(ROUND_TRIPS_KEY);
    if let Some(handover) = proposer.on_round_trip_reports(now, &published) {
        report_handover(shared, handover);
    }
    let report = proposer.round_trip_report();
    if published.get(&shared.me.id).copied().unwrap_or_default() != report
        && gossip.0.try_send(Call::Publish(vec![(ROUND_TRIPS_KEY, report)])).is_err()
    {
        debug!("gossip is busy; the next exchange publishes the round trips");
    }
}

fn report_handover(shared: &Shared, handover: AutomaticHandover) {
    let successor = handover.successor.node();
    let text = format!(
        "hands over to {}, where a write should take {} ms instead of {} ms",
        shared.name_of(successor),
        handover.successor_write_time.as_millis(),
        handover.write_time.as_millis(),
    );
    shared.metrics.handovers().count_automatic_handover();
    info!(kind = EVENT_KIND, "{text}");
    shared.ring.note(EVENT_KIND, Some(successor), text);
}
