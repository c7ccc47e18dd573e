//! The task that times an empty read at each learner, whenever the core's [`Ranking`] asks for such
//! a comparison.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use paxosd_core::kv::Lookup;
use paxosd_core::paxos::message::Subject;
use paxosd_core::reads::{Ranking, Timing};
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::debug;

use crate::Shared;
use crate::gateway::{Call, GatewayHandle};
use crate::peers::learners::learners_in_read_order;

/// Starts the comparisons for linearizable reads and for stale reads. They use the links of
/// `gateway`.
pub(crate) fn start_comparing_learners(shared: &Arc<Shared>, gateway: &GatewayHandle) {
    for is_linearizable in [true, false] {
        let node = shared.clone();
        let gateway = gateway.clone();
        shared.tracker.spawn(async move {
            let _guard = node.failed.on_panic("comparisons of the learners");
            node.stop
                .run_until_cancelled(compare_on_demand(&node, &gateway, is_linearizable))
                .await;
        });
    }
}

async fn compare_on_demand(shared: &Shared, gateway: &GatewayHandle, is_linearizable: bool) {
    let measured = shared.read_times.of(is_linearizable);
    let mut again_at = None;
    loop {
        match again_at {
            Some(at) => sleep_until(shared.clock.to_tokio(at)).await,
            None => measured.comparison_due.notified().await,
        }
        let timings = time_learners(shared, gateway, is_linearizable).await;
        debug!(is_linearizable, ?timings, "compared the learners");
        again_at = measured.ranking.lock().on_compared(shared.clock.now(), &timings);
    }
}

/// Sends an empty read to all reachable learners at once, and returns how long each has taken.
async fn time_learners(
    shared: &Shared,
    gateway: &GatewayHandle,
    is_linearizable: bool,
) -> Vec<Timing> {
    let learners = learners_in_read_order(shared, is_linearizable).into_iter();
    let reachable = learners.filter(|learner| learner.is_link_up());
    let mut timings: Vec<_> = reachable.map(|learner| Timing { learner, took: None }).collect();
    let began_at = Instant::now();
    let time_read = async |timing: &mut Timing| {
        let lookup = Lookup::Size.to_bytes();
        let subject = Subject::Keys { linearizable: is_linearizable, lookup };
        let body = gateway.ask(|reply| Call::Read(timing.learner.id(), subject, reply)).await;
        timing.took = body.flatten().map(|_| began_at.elapsed());
        timing.took
    };
    let mut reads = FuturesUnordered::new();
    for timing in &mut timings {
        reads.push(time_read(timing));
    }
    let mut end = began_at + Ranking::COMPARISON_TIMEOUT;
    while let Ok(Some(took)) = timeout_at(end, reads.next()).await {
        end = took.map_or(end, |took| end.min(began_at + Ranking::comparison_duration(took)));
    }
    drop(reads);
    timings
}
