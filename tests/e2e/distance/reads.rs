//! A read goes to the learner that can serve it soonest, and stays there.

use testkit::distant::Link;

use super::regions::{MACHINES, Regions, wait_until};

/// The gets of one look at the learners.
const GETS: u64 = 12;

/// So many of them may also go to another learner: a busy computer can delay a first attempt, and a
/// client node may try another learner to measure it.
const STRAY_GETS_MAX: u64 = 2;

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_get_with_a_far_quorum_is_served_by_the_learner_of_its_machine() {
    let regions = Regions::machines(|network| {
        network.connect(&MACHINES, &MACHINES, Link::with_round_trip_ms(400));
    });
    wait_until_gets_stay_at(&regions, 1, "/learner", 1, &[2, 3]);
}

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_client_node_asks_the_learner_of_its_region() {
    let [learner1, learner2, client1, client2] = [7, 8, 9, 10];
    let regions = Regions::ten_nodes(|network| {
        // By its id, client1 would ask learner2. The two round trips of such a get are too short
        // to cause a second attempt, which would find learner1 too.
        let with_quorum = [1, 2, 4, 5, learner1, client1];
        network.connect(&with_quorum, &[3, 6, learner2, client2], Link::with_round_trip_ms(80));
    });
    wait_until_gets_stay_at(&regions, client1, "", learner1, &[learner2]);
}

/// Waits until the learner on the machine `near` serves the gets at `client`, each of them once,
/// and the learners on the machines `far` do not. `role` is the prefix of a learner's paths.
fn wait_until_gets_stay_at(regions: &Regions, client: u8, role: &str, near: u8, far: &[u8]) {
    let served = |machines: &[u8]| -> u64 {
        let count = |machine: &u8| regions.metric(*machine, role, "read_duration_seconds_count");
        machines.iter().map(|machine| count(machine).unwrap()).sum()
    };
    wait_until("the near learner serves the gets", || {
        let near_before = served(&[near]);
        let far_before = served(far);
        if !(0..GETS).all(|_| regions.get(client)) {
            return Err("a get has failed".to_owned());
        }
        let by_near = served(&[near]) - near_before;
        let by_far = served(far) - far_before;
        if by_near.abs_diff(GETS) <= STRAY_GETS_MAX && by_far <= STRAY_GETS_MAX {
            return Ok(());
        }
        Err(format!("for {GETS} gets, it served {by_near} reads, and the far ones {by_far}"))
    });
}
