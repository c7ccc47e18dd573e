//! The leadership goes to a fast machine.

use std::thread::sleep;
use std::time::Duration;

use testkit::distant::{Link, Network, Throttle};

use super::regions::{LONG_ELECTION_TIMEOUT, MACHINES, Parts, Regions, wait_until};

/// A slow leader normally hands over in about half of this time.
const TIME_FOR_A_HANDOVER: Duration = Duration::from_secs(30);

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
    let regions = Regions::machines(connect_equally);
    let Parts { leader, first_follower, second_follower } = regions.parts();

    // The pauses are far shorter than the election timeout, so they cause no election.
    let _throttle = Throttle::start(regions.pid(leader)).unwrap();

    wait_for_a_handover(&regions, leader, [first_follower, second_follower]);
    regions.wait_for_a_put(second_follower);
    regions.wait_for_a_put(leader);
    assert_ne!(regions.parts().leader, leader);
}

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_slow_leader_stays_if_the_operator_has_chosen_it() {
    let settings = format!("{LONG_ELECTION_TIMEOUT}api: {{admin_calls: true}}\n");
    let regions = Regions::machines_with(&settings, connect_equally);
    let Parts { leader, first_follower: chosen, .. } = regions.parts();
    regions.move_leader(leader, chosen);
    let _throttle = Throttle::start(regions.pid(chosen)).unwrap();

    regions.beside_puts(leader, || sleep(TIME_FOR_A_HANDOVER));

    assert_eq!(regions.parts().leader, chosen);
    assert_eq!(regions.metric(chosen, "/proposer", "leader_pinned"), Some(1));
    assert_eq!(regions.metric(chosen, "/proposer", "automatic_handovers_total"), Some(0));
}

#[test]
#[ignore = "needs root and /dev/net/tun"]
fn a_slow_leader_stays_until_the_automatic_handover_is_turned_on() {
    let turned_off = "leader: {automatic_handover: false}\n";
    let settings = format!("{LONG_ELECTION_TIMEOUT}{turned_off}");
    let regions = Regions::machines_with(&settings, connect_equally);
    let Parts { leader, first_follower, second_follower } = regions.parts();
    let _throttle = Throttle::start(regions.pid(leader)).unwrap();

    regions.beside_puts(first_follower, || sleep(TIME_FOR_A_HANDOVER));
    assert_eq!(regions.parts().leader, leader);

    regions.remove_setting(turned_off);
    wait_for_a_handover(&regions, leader, [first_follower, second_follower]);
}

#[test]
#[ignore = "needs some minutes, root and /dev/net/tun"]
fn a_leader_stays_if_all_links_are_full() {
    let regions = Regions::machines(|network| {
        network.connect(
            &MACHINES,
            &MACHINES,
            Link { megabits_per_second: Some(10), ..Link::default() },
        );
    });
    let leader = regions.parts().leader;

    // The follower whose vote is not needed falls behind, and so looks far away.
    regions.put_without_pause(leader, &"eHh4".repeat(17_000), 5 * TIME_FOR_A_HANDOVER);

    assert_eq!(regions.metric(leader, "/proposer", "automatic_handovers_total"), Some(0));
}

fn connect_equally(network: &Network) {
    network.connect(&MACHINES, &MACHINES, Link::with_round_trip_ms(20));
}

/// Waits beside a load until one of `followers` leads, and `leader` has counted its handover.
fn wait_for_a_handover(regions: &Regions, leader: u8, followers: [u8; 2]) {
    regions.beside_puts(followers[0], || {
        wait_until("a follower leads", || {
            regions.leader_among(&followers).ok_or_else(|| format!("m{leader} still leads"))
        })
    });
    wait_until("the former leader has counted one handover", || {
        let count = regions.metric(leader, "/proposer", "automatic_handovers_total");
        (count == Some(1)).then_some(()).ok_or(count)
    });
}
