//! The traffic between machines that have nothing to do.

use std::thread::sleep;
use std::time::Duration;

use testkit::network::{Network, Passage};

use crate::Cluster;

/// The time over which the bytes are counted.
const WINDOW: Duration = Duration::from_secs(3);

/// The bytes that three machines may send each other in `WINDOW`, without the headers of TCP and
/// IP. They send about 13,000. Heartbeats in full would add about 35,000, and so would gossip.
const BYTES_MAX: u64 = 20_000;

#[test]
fn idle_machines_send_few_bytes() {
    let (cluster, mut network): (Cluster, _) = Network::three_machines();
    let directions = network.directions();
    // The proxies count the bytes that they delay.
    network.begin(&directions, Passage::Delayed(Duration::ZERO));

    // The first windows have the news of the start, and a busy computer can cause an election.
    cluster.poll("the machines send few bytes", || {
        let before = network.harm(&directions).bytes_delayed;
        sleep(WINDOW);
        let bytes = network.harm(&directions).bytes_delayed - before;
        println!("{bytes} bytes in {WINDOW:?}");
        (1..=BYTES_MAX).contains(&bytes).then_some(())
    });
}
