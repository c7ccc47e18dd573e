//! The leadership goes to a fast machine.

use testkit::distant::{Link, Throttle};

use super::regions::{MACHINES, Parts, Regions, wait_until};

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_leader_that_restarts_appoints_the_near_machine() {
    let mut regions = Regions::machines(|_| {});
    let Parts { leader, first_follower: far, second_follower: near } = regions.parts();
    regions.network.connect(&[far], &[leader, near], Link::with_round_trip_ms(300));
    regions.let_nodes_measure(near);
    assert_eq!(regions.parts().leader, leader);

    regions.terminate(leader);

    // There are no calls now, so a far successor would not hand over by itself.
    let successor = wait_until("a follower leads", || regions.leader_among(&[far, near]).ok_or(()));
    assert_eq!(successor, near, "the far machine has succeeded m{leader}");
    regions.start_machine(leader);
    regions.wait_for_a_put(leader);
    assert_eq!(regions.parts().leader, near, "the return of m{leader} has moved the leader");
}

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_leader_with_a_tenth_of_a_core_hands_over() {
    let regions = Regions::machines(|network| {
        network.connect(&MACHINES, &MACHINES, Link::with_round_trip_ms(20));
    });
    let Parts { leader, first_follower, second_follower } = regions.parts();

    // The pauses are far shorter than the election timeout, so they cause no election.
    let _throttle = Throttle::start(regions.pid(leader)).unwrap();

    regions.beside_puts(first_follower, || {
        wait_until("a follower leads", || {
            let successor = regions.leader_among(&[first_follower, second_follower]);
            successor.ok_or_else(|| format!("m{leader} still leads"))
        })
    });
    regions.wait_for_a_put(second_follower);
    regions.wait_for_a_put(leader);
    assert_ne!(regions.parts().leader, leader);
}
