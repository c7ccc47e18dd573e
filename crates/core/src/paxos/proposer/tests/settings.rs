//! Tests of settings that change while a proposer runs.

use super::*;

#[test]
fn a_shorter_timeout_does_not_replace_a_healthy_leader() {
    let mut lab = Lab::leading();
    lab.step(Input::Settings(slow_settings()));
    // With the old timeout, the acceptors still have a lot of time to reply.
    lab.advance(1_000);
    lab.step(Input::Settings(config(1).settings));
    let effects = lab.advance(HEARTBEAT);
    assert!(
        effects.iter().any(|it| matches!(it, Effect::Send(Outbound::Witness(..)))),
        "{effects:?}"
    );
    lab.advance(TIMEOUT - HEARTBEAT);
    assert!(lab.status().is_leader);
    lab.advance(2 * HEARTBEAT);
    assert!(!lab.status().is_leader, "under the new timeout, no acceptor has replied");
}

#[test]
fn a_follower_waits_for_exactly_its_new_timeout() {
    let mut lab = Lab::following();
    lab.step(Input::Settings(slow_settings()));
    lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    lab.advance(1_000);
    lab.step(Input::Settings(config(1).settings));
    let changed_at = lab.now;
    assert_eq!(events(&lab.advance(TIMEOUT)), []);
    lab.await_pre_vote();
    assert!(lab.now - changed_at <= TIMEOUT * 3 / 2 + 1, "{}", lab.now - changed_at);
}

#[test]
fn formation_and_phase_1_use_the_new_settings() {
    let mut lab = Lab::unformed();
    lab.step(Input::Settings(slow_settings()));
    assert!(!to_acceptors(&lab.advance(0)).is_empty());
    lab.step(Input::Settings(config(1).settings));
    assert!(!to_acceptors(&lab.advance(RESEND)).is_empty(), "asked again");
    let mut lab = Lab::following();
    lab.step(Input::Settings(slow_settings()));
    lab.receive(ToProposer::Resign { ballot: ballot(5, 2) });
    assert_eq!(to_acceptors(&lab.advance(1_000)), []);
    lab.step(Input::Settings(config(1).settings));
    assert!(!to_acceptors(&lab.advance(RESEND)).is_empty(), "asked again");
    assert!(lab.status().in_election);
    lab.advance(TIMEOUT * 5 - RESEND);
    assert!(!lab.status().in_election, "given up");
}

#[test]
fn a_smaller_queue_keeps_its_commands_and_a_larger_window_proposes_them() {
    let mut lab = Lab::leading();
    lab.fill_window();
    let waiting: Vec<Command> = (5..=10).map(|number| write(1, number, &["b"])).collect();
    lab.submit(5, &waiting);
    let narrow = ProposerSettings { queue_commands_max: 3, ..config(1).settings };
    lab.step(Input::Settings(narrow));
    assert_eq!(lab.status().queued, 6);
    let effects = returned_to_gateway(&lab.submit(6, &[write(1, 11, &["c"])]));
    assert_eq!(effects, [refused(6, vec![command_id(1, 11)], RejectReason::Busy)]);
    let wide = ProposerSettings { window_slots: WINDOW_SLOTS + 2, ..config(1).settings };
    lab.step(Input::Settings(wide));
    assert_eq!((lab.status().queued, lab.status().in_flight), (0, WINDOW_SLOTS + 2));
}

/// Returns the settings of a leader that rarely sends heartbeats.
fn slow_settings() -> ProposerSettings {
    let seconds = Duration::from_secs;
    let heartbeat = seconds(20);
    let timeout = seconds(60);
    ProposerSettings { heartbeat, timeout, resend: timeout, ..config(1).settings }
}
