//! Writes over long links do not wait for each other, and send their values once.

use std::thread::sleep;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::Rng;
use testkit::distant::{Link, SlowDisk};

use super::regions::{MACHINES, Parts, Regions, wait_until};

const LARGE_VALUES: u64 = 12;
const LARGE_VALUE_BYTES: usize = 600_000;

#[test]
#[ignore = "needs root, /dev/net/tun and strace"]
fn writes_overlap_when_the_near_disk_hangs_and_the_far_vote_decides() {
    let regions = Regions::machines(|_| {});
    let Parts { leader, first_follower: near, second_follower: far } = regions.parts();
    regions.network.connect(&[far], &[leader, near], Link::with_round_trip_ms(400));
    regions.let_nodes_measure(leader);

    let _disk = SlowDisk::start(regions.pid(near), Duration::from_secs(3)).unwrap();

    // Eight puts begin during a round trip. If each waits for the slot before it, one is in flight.
    let slots_in_flight = || {
        sleep(Duration::from_millis(100));
        regions.metric(leader, "/proposer", "queue_depth{queue=\"slots_in_flight\"}").unwrap()
    };
    regions.beside_puts(leader, || {
        wait_until("several slots are in flight most of the time", || {
            let mut samples = [(); 21].map(|()| slots_in_flight());
            samples.sort_unstable();
            if samples[samples.len() / 2] >= 4 { Ok(()) } else { Err(samples.to_vec()) }
        });
    });
}

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_large_value_crosses_a_slow_link_to_each_machine_once() {
    // The learners derive their waits from the election timeout, so it must have its default.
    let regions = Regions::machines_with("", |network| {
        let link = Link { megabits_per_second: Some(10), ..Link::with_round_trip_ms(70) };
        network.connect(&MACHINES, &MACHINES, link);
    });
    regions.let_nodes_measure(1);
    let mut rng = crate::rng("a_large_value_crosses");

    let bytes = wait_until("the puts pass without an election", || put_values(&regions, &mut rng));

    // Two copies take 220% with the bytes of TCP and the heartbeats, and a third one 110% more.
    let percent = 100 * bytes / (LARGE_VALUES * u64::try_from(LARGE_VALUE_BYTES).unwrap());
    assert!((200..270).contains(&percent), "the links carried {percent}% of the values' bytes");
}

/// Puts large values at the leader, and returns the bytes that have passed between the machines
/// until all have these values. Fails after an election, which sends values again.
fn put_values(regions: &Regions, rng: &mut impl Rng) -> Result<u64, &'static str> {
    let leader = regions.parts().leader;
    let round = || regions.metric(leader, "/proposer", "ballot_round").unwrap();
    let round_before = round();
    let bytes_before = regions.network.bytes_between_machines();
    let mut value = vec![0; LARGE_VALUE_BYTES];
    let is_put = |_| {
        rng.fill_bytes(&mut value);
        regions.put(leader, &STANDARD.encode(&value))
    };
    if !(0..LARGE_VALUES).all(is_put) || !MACHINES.into_iter().all(|it| regions.get(it)) {
        return Err("a call has failed");
    }
    let bytes = regions.network.bytes_between_machines() - bytes_before;
    if round() == round_before { Ok(bytes) } else { Err("there was an election") }
}
