//! Tests each kind of finding, and that a healthy cluster has none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxosd_core::types::exclusion::Exclusion;
use paxosd_http::OtherCluster;
use serde_json::json;

use super::*;
use crate::ask::QueryFailure;
use crate::cluster::Machine;
use crate::fixture::{healthy, nodes_with_states, plan, report, with, with_failed_check};
use crate::measured::Measured;
use crate::slowness::{LinkLoss, Stalls, Throttling};
use crate::surveyor::{count_acceptor_votes, find_leader};

/// Returns all findings for `nodes`: the certain ones first, and then the possibly transient ones.
fn found_with(
    plan: &Plan,
    nodes: &[QueriedNode],
    activity: &BTreeMap<NodeId, NodeActivity>,
) -> Vec<Finding> {
    let (leader, quorum) = (find_leader(nodes), count_acceptor_votes(nodes));
    let view = ClusterView { plan, nodes, leader, quorum: &quorum, activity };
    let Findings { confirmed, tentative } = view.findings(None);
    confirmed.into_iter().chain(tentative).collect()
}

fn found(nodes: &[QueriedNode]) -> Vec<Finding> {
    found_with(&plan(), nodes, &BTreeMap::new())
}

fn can_write(nodes: &[QueriedNode]) -> bool {
    let (leader, quorum, activity) =
        (find_leader(nodes), count_acceptor_votes(nodes), BTreeMap::new());
    ClusterView { plan: &plan(), nodes, leader, quorum: &quorum, activity: &activity }.can_write()
}

/// Asserts that `nodes` have exactly one finding, and returns it.
#[track_caller]
fn only(nodes: &[QueriedNode]) -> Finding {
    let mut found = found(nodes);
    assert_eq!(found.len(), 1, "{found:#?}");
    found.remove(0)
}

#[track_caller]
fn assert_says(finding: &Finding, kind: Kind, text: &str, advice: &str) {
    assert_eq!((finding.kind.as_str(), finding.text.as_str()), (kind.word(), text));
    assert!(finding.advice.starts_with(advice), "{}", finding.advice);
    assert_eq!(finding.severity, kind.severity());
}

/// Returns a healthy cluster in which the nodes `names` are down.
fn without(names: &[&str]) -> Vec<QueriedNode> {
    let down = |nodes, name: &&str| with(nodes, name, |node| node.result = Err(QueryFailure::Down));
    let mut nodes = names.iter().fold(healthy(), down);
    if names.contains(&"proposer1") || names.len() > 1 && names[0].starts_with("acceptor") {
        for node in &mut nodes {
            if let Ok(report) = &mut node.result {
                (report.state.is_leader, report.state.current_leader) = (false, None);
            }
        }
    }
    nodes
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(found(&healthy()), []);
    assert!(can_write(&healthy()));
}

#[test]
fn without_a_quorum_the_missing_acceptors_are_named() {
    let nodes = without(&["acceptor1", "acceptor2"]);
    assert!(!can_write(&nodes));
    let finding = only(&nodes);
    let text = "There is no leader, because acceptor1 and acceptor2 do not answer.";
    assert_says(&finding, Kind::NoQuorum, text, "Start acceptor1 or acceptor2.");
    assert_eq!(finding.nodes, ["acceptor1", "acceptor2"]);

    // One of the two acceptors cannot start voting, and reports the reason itself.
    let nodes = with(nodes, "acceptor2", |node| {
        node.result = Ok(report(
            r#"{"voting":false,"not_voting_because":
                "this acceptor does not vote: its journal is damaged"}"#,
        ));
    });
    let nodes = with_failed_check(nodes, "acceptor2", "journal", "its journal is damaged");
    let both = found(&nodes);
    let text = "There is no leader, because acceptor1 does not answer and acceptor2 does not vote.";
    assert_says(&both[0], Kind::NoQuorum, text, "Start acceptor1.");
    let text = "acceptor2 does not vote: its journal is damaged.";
    assert_says(&both[1], Kind::AcceptorNotVoting, text, "If its directory was replaced");
    assert_eq!(both.len(), 2, "{both:#?}");
}

#[test]
fn an_acceptor_whose_directory_was_replaced_is_not_told_to_put_one_back() {
    let exclude = |nodes, name, exclusion: Exclusion| {
        let reason = format!("this acceptor does not vote: {}", exclusion.reason());
        let state = format!(r#"{{"voting":false,"not_voting_because":"{reason}"}}"#);
        let nodes = with(nodes, name, |node| node.result = Ok(report(&state)));
        with_failed_check(nodes, name, "journal", &reason)
    };
    let advice_of = |nodes: &[QueriedNode], kind: Kind| {
        found(nodes).into_iter().find(|finding| finding.kind == kind.word()).unwrap().advice
    };

    let on_root = exclude(healthy(), "acceptor1", Exclusion::ReplacedOnRootDisk);
    assert!(advice_of(&on_root, Kind::AcceptorNotVoting).starts_with("If its volume is not"));
    let one = exclude(healthy(), "acceptor1", Exclusion::Replaced);
    assert!(advice_of(&one, Kind::AcceptorNotVoting).starts_with("The other acceptors readmit"));
    let two = exclude(one, "acceptor2", Exclusion::Replaced);
    assert!(advice_of(&two, Kind::AcceptorsLost).contains("one machine at a time"));
}

#[test]
fn a_process_that_hangs_is_restarted_and_a_paused_one_resumed() {
    let mute = |nodes, name| {
        with(nodes, name, |node: &mut QueriedNode| node.result = Err(QueryFailure::Unresponsive))
    };
    let nodes = mute(mute(without(&["acceptor1", "acceptor2"]), "acceptor1"), "acceptor2");
    assert_eq!(only(&nodes).advice, "Restart acceptor1 or acceptor2.");
    let nodes = with(nodes, "acceptor1", |node| node.target.is_paused = true);
    assert_eq!(
        only(&nodes).text,
        "There is no leader, because acceptor2 does not answer and acceptor1 is paused."
    );
    let nodes = with(nodes, "acceptor2", |node| node.target.is_paused = true);
    assert_eq!(only(&nodes).advice, "Resume acceptor1 or acceptor2.");
}

#[test]
fn a_new_cluster_waits_for_all_acceptors() {
    let new = r#"{"voting":false,"not_voting_because":null}"#;
    let mut nodes = nodes_with_states(&[
        ("proposer1", "{}"),
        ("acceptor1", new),
        ("acceptor2", new),
        ("learner1", "{}"),
        ("client1", "{}"),
    ]);
    for name in ["proposer1", "acceptor1", "acceptor2", "learner1"] {
        nodes = with_failed_check(nodes, name, "epoch", "the cluster is not formed");
    }
    let found = found(&nodes);
    let text = "The new cluster does not work yet, because acceptor3 does not answer.";
    let advice = "Start acceptor3. The first time, all acceptors and learners must run.";
    assert_says(&found[0], Kind::NotFormed, text, advice);
    let kinds: BTreeSet<&str> = found.iter().map(|finding| finding.kind.as_str()).collect();
    assert_eq!(kinds, BTreeSet::from(["not_formed", "node_down"]));
}

/// A healthy cluster without a leader, in which `names` have come back with empty directories.
fn wiped(names: &[&str]) -> Vec<QueriedNode> {
    let wipe = |nodes, name: &&str| {
        let state = if name.starts_with("acceptor") { r#"{"voting":false}"# } else { "{}" };
        let nodes = with(nodes, name, |node| node.result = Ok(report(state)));
        with_failed_check(nodes, name, "epoch", "the cluster is not formed")
    };
    let nodes = with(healthy(), "proposer1", |node| node.result = Ok(report("{}")));
    names.iter().fold(nodes, wipe)
}

#[test]
fn a_new_cluster_also_waits_for_all_learners() {
    let nodes = wiped(&["acceptor1", "acceptor2", "acceptor3", "learner1", "learner2"]);
    let text = "The new cluster does not work yet, although all acceptors and learners run.";
    assert_says(&only(&nodes), Kind::NotFormed, text, "A proposer must reach");
    let nodes = with(nodes, "learner2", |node| node.result = Err(QueryFailure::Down));
    let text = "The new cluster does not work yet, because learner2 does not answer.";
    assert_says(&found(&nodes)[0], Kind::NotFormed, text, "Start learner2.");
}

#[test]
fn recovery_is_advised_only_when_no_majority_can_come_back() {
    let lost = only(&wiped(&["acceptor2", "acceptor3", "learner2"]));
    assert_eq!(lost.kind, "acceptors_lost");
    assert!(lost.advice.contains("`paxosd recover DIR --name learner1`"), "{lost:?}");
    let nodes =
        with(wiped(&["acceptor2"]), "acceptor3", |node| node.result = Err(QueryFailure::Down));
    let text = "There is no leader, because acceptor3 does not answer and acceptor2 does not vote.";
    assert_says(&only(&nodes), Kind::NoQuorum, text, "Start acceptor3.");
    // Only a learner remembers that there was a cluster.
    let nodes = with(wiped(&["acceptor1", "acceptor2", "acceptor3"]), "learner1", |node| {
        node.result.as_mut().unwrap().state.epoch_number = 1;
    });
    assert_eq!(only(&nodes).kind, "acceptors_lost");
}

#[test]
fn a_client_without_a_leader_is_cut_off_only_if_the_cluster_has_one() {
    let cut = |nodes| {
        with(nodes, "client2", |node| node.result.as_mut().unwrap().state.is_cut_off = true)
    };
    let text = "client2 is cut off from the leader proposer1, and refuses writes.";
    assert_says(&only(&cut(healthy())), Kind::ClientCutOff, text, "Check the network");
    assert_eq!(only(&cut(without(&["acceptor1", "acceptor2"]))).kind, "no_quorum");
}

#[test]
fn a_relay_is_reported_only_if_both_ends_run_and_use_it() {
    let nodes = with(without(&["proposer2"]), "client1", |node| {
        node.result.as_mut().unwrap().state.detours = vec![1, 2];
    });
    assert!(found(&nodes).iter().all(|finding| finding.kind != Kind::Detour.word()));
    let client = nodes.iter().find(|node| node.target.name == "client1").unwrap().target.id;
    let nodes = with(nodes, "proposer1", |node| {
        node.result.as_mut().unwrap().state.detours = vec![client.get().into()];
    });
    let text = "client1 reaches proposer1 only through another node.";
    assert_says(found(&nodes).last().unwrap(), Kind::Detour, text, "Check the network");
}

#[test]
fn proposers_that_refuse_the_caller_are_not_said_to_be_electing() {
    let nodes = with_failed_check(wiped(&[]), "proposer1", "access", "it refuses the key");
    let text = "No leader is known, because proposer1 cannot be asked.";
    assert_says(&found(&nodes)[0], Kind::NoLeader, text, "Give all nodes the same key");
}

#[test]
fn a_node_that_refuses_the_caller_may_have_a_wrong_file_and_still_obey_users() {
    let mut nodes = with_failed_check(healthy(), "client2", "access", "it refuses the key");
    for node in nodes.iter_mut().filter(|node| node.target.name != "client2") {
        node.result.as_mut().unwrap().state.credentials =
            serde_json::from_str(r#"{"obeys_users": true, "users": 1}"#).unwrap();
    }
    assert!(only(&nodes).advice.contains("the same file"));
}

#[test]
fn without_proposers_nobody_can_lead() {
    let finding = only(&without(&["proposer1", "proposer2", "proposer3"]));
    let text = "There is no leader, because proposer1, proposer2 and proposer3 do not answer.";
    assert_says(&finding, Kind::NoProposer, text, "Start proposer1, proposer2 or proposer3.");
}

#[test]
fn an_election_is_distinguished_from_a_network_partition() {
    let nodes = without(&["proposer1"]);
    let both = found(&nodes);
    let text = "There is no leader. The proposers are electing one.";
    assert_says(&both[0], Kind::NoLeader, text, "Look again in a moment.");
    assert_says(&both[1], Kind::NodeDown, "proposer1 does not answer.", "Start proposer1.");
    let missing = vec!["acceptor1".to_owned(), "acceptor3".to_owned()];
    let nodes = ["proposer2", "proposer3"].into_iter().fold(nodes, |nodes, name| {
        with(nodes, name, |node| {
            node.result.as_mut().unwrap().state.missing_acceptors.clone_from(&missing);
        })
    });
    let text = "There is no leader, because proposer2 and proposer3 do not reach enough acceptors.";
    assert_says(&found(&nodes)[0], Kind::NoLeader, text, "Check the network");
}

#[test]
fn learners_that_are_away_fill_the_journals() {
    let with_journals = |bytes: u64| {
        let mut nodes = without(&["learner2"]);
        for node in nodes.iter_mut().filter(|node| node.is_voting_acceptor()) {
            let state = &mut node.result.as_mut().unwrap().state;
            state.journal_bytes = bytes;
            state.lagging_learners = vec!["learner2".to_owned()];
        }
        nodes
    };
    let found_at = |bytes| found(&with_journals(bytes));
    let full = found_at(256 << 20);
    let text = "Writes are refused: the acceptors' journals are full, because learner2 does not \
                answer.";
    assert_says(&full[0], Kind::JournalsFull, text, "Start learner2.");
    assert!(full[0].advice.contains("Or add a third learner to `nodes:`"), "{}", full[0].advice);
    assert!(!can_write(&with_journals(256 << 20)));
    let text = "learner2 does not answer. Until a majority of the learners is back, the acceptors \
                keep every value, and their space is limited.";
    assert_says(&full[1], Kind::NodeDown, text, "Start learner2.");
    let filling = found_at(200 << 20);
    let text = "The acceptors' journals are 78% full, because learner2 does not answer. When they \
                are full, writes are refused.";
    assert_says(filling.last().unwrap(), Kind::JournalsFilling, text, "Start learner2.");
    assert_eq!(filling.last().unwrap().value, Some(78));
    assert!(can_write(&with_journals(200 << 20)));
    assert_eq!(found_at(16 << 20).len(), 1);
}

#[test]
fn callers_need_a_learner_and_a_client() {
    let nodes = without(&["learner1", "learner2"]);
    let text = "No learner serves, because learner1 and learner2 do not answer. Writes are not \
                confirmed, and nothing can be read.";
    assert_says(&only(&nodes), Kind::NoLearner, text, "Start learner1 or learner2.");
    assert!(!can_write(&nodes));
    let nodes = without(&["client1", "client2"]);
    let text = "No client serves, because client1 and client2 do not answer. Programs that call a \
                client cannot write or read.";
    assert_says(&only(&nodes), Kind::NoClient, text, "Start client1 or client2.");
    assert!(can_write(&nodes));
}

#[test]
fn a_diverged_learner_is_distinguished_from_a_slow_one() {
    let nodes = with_failed_check(healthy(), "learner2", "state", "the state at index 3 differs");
    let nodes = with(nodes, "learner2", |node| {
        let state = &mut node.result.as_mut().unwrap().state;
        state.not_serving_because = Some("the state at index 3 differs".to_owned());
    });
    let text = "learner2 has stopped serving: its values differ from another learner's.";
    assert_says(&only(&nodes), Kind::LearnerDiverged, text, "A majority of the learners decides");

    let behind = |by: u64| {
        with(healthy(), "learner1", |node| {
            node.result.as_mut().unwrap().state.delivered_index = Some(17 + by);
        })
    };
    let finding = only(&behind(12_000));
    let text = "learner2 is 12,000 values behind.";
    assert_says(&finding, Kind::LearnerBehind, text, "It catches up by itself.");
    assert_eq!(finding.value, Some(12_000));
    assert_eq!(found(&behind(900)), []);
    let far = with_failed_check(healthy(), "learner2", "caught-up", "5000 slots behind");
    let text = "learner2 has not caught up: 5000 slots behind.";
    assert_says(&only(&far), Kind::LearnerBehind, text, "It catches up");
}

#[test]
fn one_loss_more_would_stop_writes() {
    let finding = only(&without(&["acceptor3"]));
    let text = "If one more acceptor fails, nothing can be written: acceptor3 does not answer.";
    assert_says(&finding, Kind::NoSpareAcceptor, text, "Start acceptor3.");
    assert!(can_write(&without(&["acceptor3"])));
}

#[test]
fn an_unhealthy_node_is_reported_with_its_reason() {
    let nodes = with_failed_check(healthy(), "client1", "loop", "the role does not answer");
    let text = "client1 is unhealthy: loop: the role does not answer.";
    assert_says(&only(&nodes), Kind::NodeUnhealthy, text, "`paxosd logs client1`");
}

#[test]
fn the_leader_reaches_fewer_acceptors_than_we_do() {
    let nodes = with(healthy(), "proposer1", |node| {
        let state = &mut node.result.as_mut().unwrap().state;
        state.missing_acceptors = vec!["acceptor2".to_owned()];
    });
    let text = "proposer1 leads and does not reach acceptor2, which is healthy.";
    assert_says(&only(&nodes), Kind::CutOff, text, "Check the network");
}

#[test]
fn the_disk_of_an_older_release_is_slow_when_most_syncs_between_two_queries_are() {
    let syncs = |fast: u64, slow: u64| {
        let all = fast + slow;
        Measured::read(&format!(
            "paxosd_disk_sync_duration_seconds_bucket{{le=\"0.2\"}} {fast}\n\
             paxosd_disk_sync_duration_seconds_bucket{{le=\"0.4\"}} {all}\n\
             paxosd_disk_sync_duration_seconds_bucket{{le=\"+Inf\"}} {all}\n"
        ))
    };
    let nodes = healthy();
    let acceptor = nodes.iter().find(|node| node.target.name == "acceptor1").unwrap();
    let found = |fast, slow| {
        let (mut before, mut now) =
            (acceptor.result.clone().unwrap(), acceptor.result.clone().unwrap());
        before.measured = syncs(0, 0);
        now.measured = syncs(fast, slow);
        now.received_at = before.received_at + Duration::from_secs(1);
        let activity = NodeActivity::between(&before, &now).unwrap();
        found_with(&plan(), &nodes, &BTreeMap::from([(acceptor.target.id, activity)]))
    };
    let text = "The disk of acceptor1 needs 300 ms for a sync.";
    assert_says(&found(0, 10)[0], Kind::SlowDisk, text, "Every write waits");
    assert_eq!(found(0, 10)[0].value, Some(300));
    assert_eq!((found(9, 1).len(), found(0, 2).len()), (0, 0));
}

#[test]
fn a_wrong_cluster_name_is_the_only_finding() {
    let other = OtherCluster::Name { found: "y".to_owned(), wanted: "x".to_owned() };
    let mut nodes = healthy();
    for node in &mut nodes {
        node.result = Err(QueryFailure::Foreign(other.clone()));
    }
    let finding = only(&nodes);
    assert_eq!(finding.severity, Severity::Error);
    assert!(finding.advice.contains("write y as `cluster.name`"), "{}", finding.advice);
}

#[test]
fn an_address_of_another_cluster_is_to_be_corrected() {
    let other = OtherCluster::Name { found: "y".to_owned(), wanted: "x".to_owned() };
    let nodes = with(healthy(), "client2", |node| node.result = Err(QueryFailure::Foreign(other)));
    let text = "At the address of client2 (127.0.0.1:8010) is a node that belongs to cluster `y`, \
                not `x`.";
    assert_says(&only(&nodes), Kind::OtherCluster, text, "Correct the address of client2");
}

#[test]
fn frequent_restarts_and_leader_changes_are_reported() {
    let mut plan = plan();
    let id = plan.nodes[3].id;
    plan.restarts = BTreeMap::from([(id, 2)]);
    plan.leader_changes = 9;
    assert_eq!(found_with(&plan, &healthy(), &BTreeMap::new()), []);
    plan.restarts = BTreeMap::from([(id, 4)]);
    plan.leader_changes = 12;
    let found = found_with(&plan, &healthy(), &BTreeMap::new());
    let text = "acceptor1 has restarted 4 times in ten minutes.";
    assert_says(&found[0], Kind::Restarts, text, "Read what it printed");
    let text = "The leader has changed 12 times in ten minutes.";
    assert_says(&found[1], Kind::LeaderChanges, text, "Look for slow disks");
}

/// Gives the node `name` a report of the controller about its present file, written `age_s` ago.
fn with_controller(
    nodes: Vec<QueriedNode>,
    name: &str,
    state: &str,
    age_s: u64,
) -> Vec<QueriedNode> {
    let report = crate::ControllerReport {
        state: state.to_owned(),
        reason: "Line 7 is the reason.".to_owned(),
        since: String::new(),
        heartbeat_s: 10_000 - age_s,
        age_s,
        is_about_present_file: true,
    };
    with(nodes, name, |node| node.result.as_mut().unwrap().state.controller = Some(report))
}

#[test]
fn the_newest_report_of_the_controller_counts() {
    let outdated = || with_controller(healthy(), "client2", "rejected", 900);
    let stopped = only(&outdated());
    assert_eq!((stopped.kind.as_str(), stopped.value), ("controller_down", Some(15)));
    for (state, kind, severity) in [
        ("rejected", "controller_rejected", Severity::Warning),
        ("waiting", "controller_waiting", Severity::Warning),
        ("in progress", "controller_working", Severity::Info),
    ] {
        let finding = only(&with_controller(outdated(), "learner1", state, 300));
        assert_eq!((finding.kind.as_str(), finding.severity), (kind, severity));
        assert_eq!(finding.advice, "Line 7 is the reason.");
    }
    for state in ["applied", "a state of a later release"] {
        assert_eq!(found(&with_controller(outdated(), "learner1", state, 0)), []);
    }
}

#[test]
fn under_the_controller_each_role_without_a_spare_node_is_named() {
    let edited = |removed: &[&str], epoch_number| {
        let mut nodes = with_controller(healthy(), "client1", "applied", 0);
        nodes.retain(|node| !removed.contains(&node.target.name.as_str()));
        let nodes = with(nodes, "proposer1", |node| {
            node.result.as_mut().unwrap().state.epoch_number = epoch_number;
        });
        let found = found(&nodes).into_iter().filter(|it| it.kind == Kind::NoSpareNode.word());
        found.map(|it| it.text).collect::<String>()
    };
    let text = |roles: &str| format!("If one {roles} fails, the cluster stops serving.");
    assert_eq!(edited(&["proposer2", "proposer3"], 1), text("proposer"));
    assert_eq!(edited(&["acceptor3", "learner2"], 2), text("acceptor or learner"));
    assert_eq!(edited(&["acceptor3", "learner2"], 1), "");
    assert_eq!(edited(&["proposer3"], 2), "");
}

#[test]
fn the_controller_comes_first_and_no_advice_carries_out_a_rejected_file() {
    let mut findings = found(&with_controller(without(&["client2"]), "client1", "rejected", 0));
    findings.sort_by_key(Finding::order);
    let shown: Vec<_> = findings.iter().map(|it| (&*it.kind, &*it.advice)).collect();
    let advice = "First correct the file that the controller rejects.";
    assert_eq!(shown, [("controller_rejected", "Line 7 is the reason."), ("node_down", advice)]);
}

#[test]
fn the_dns_is_not_blamed_for_a_node_of_a_rejected_file() {
    let nodes = &with_controller(without(&["client2"]), "client1", "rejected", 0);
    let client2 = nodes.iter().find(|node| node.target.name == "client2").unwrap();
    let dns = finding(Kind::HostUnresolved, &[client2], String::new(), "Check the DNS.");
    let (leader, quorum) = (find_leader(nodes), &count_acceptor_votes(nodes));
    let view = ClusterView { plan: &plan(), nodes, leader, quorum, activity: &BTreeMap::new() };
    let found = view.findings(Some(&dns)).confirmed;
    let shown = found.iter().find(|finding| finding.kind == dns.kind).unwrap();
    assert_eq!(shown.advice, "First correct the file that the controller rejects.");
}

#[test]
fn a_report_on_an_earlier_file_is_no_reason_to_be_content() {
    let nodes = with(with_controller(healthy(), "client1", "applied", 0), "client1", |node| {
        let report = node.result.as_mut().unwrap().state.controller.as_mut();
        report.unwrap().is_about_present_file = false;
    });
    assert!(only(&nodes).text.contains("has not reported on the present file"));
}

#[test]
fn a_refusal_is_reported_once_and_not_for_a_node_that_the_controller_removes() {
    let refusing = |refusal: &str| {
        with(healthy(), "client2", |node| {
            let report = node.result.as_mut().unwrap();
            report.measured.config_refused = true;
            report.state.config_refusal = Some(refusal.to_owned());
        })
    };
    for (state, refusal) in [("rejected", "other words"), ("waiting", "7 is the reason")] {
        let finding = only(&with_controller(refusing(refusal), "client1", state, 0));
        assert_eq!((&*finding.kind, &*finding.advice), ("config_refused", "Line 7 is the reason."));
    }
    assert_eq!(found(&with_controller(refusing("other words"), "client1", "waiting", 0)).len(), 2);

    let beside_a_dead_node =
        with(refusing("other words"), "proposer3", |node| node.result = Err(QueryFailure::Down));
    let mut findings = found(&with_controller(beside_a_dead_node, "client1", "rejected", 0));
    findings.sort_by_key(Finding::order);
    assert_eq!((findings.len(), &*findings[0].advice), (2, "Line 7 is the reason."));

    let removed = with(refusing("not listed"), "proposer1", |leader| {
        leader.result.as_mut().unwrap().state.listed = Some((1..=9).collect());
    });
    assert_eq!(only(&removed).kind, "config_refused");
    let finding = only(&with_controller(removed, "client1", "in progress", 0));
    assert_eq!(finding.kind, "controller_working");
}

#[test]
fn the_advice_leaves_restarts_and_new_learners_to_a_running_controller() {
    let nodes = with(without(&["learner2"]), "acceptor1", |node| {
        let report = node.result.as_mut().unwrap();
        report.measured.config_waits = 1;
        report.state.lagging_learners = vec!["learner2".to_owned()];
    });
    let advice = |age_s| {
        let nodes = with_controller(nodes.clone(), "client1", "in progress", age_s);
        let (leader, quorum) = (find_leader(&nodes), count_acceptor_votes(&nodes));
        let activity = &BTreeMap::new();
        let view = ClusterView { plan: &plan(), nodes: &nodes, leader, quorum: &quorum, activity };
        let waits = found(&nodes).into_iter().find(|finding| finding.kind == "config_waits");
        format!("{} {}", waits.unwrap().advice, view.journals_full_finding().advice)
    };
    let (running, stopped) = (advice(0), advice(301));
    assert!(running.starts_with("Wait") && running.contains("edit configmap"), "{running}");
    assert!(stopped.starts_with("Restart") && stopped.contains("--without learner2"), "{stopped}");
}

#[test]
fn configuration_files_and_versions_are_compared() {
    let mut nodes = healthy();
    for node in &mut nodes {
        let measured = &mut node.result.as_mut().unwrap().measured;
        (measured.version, measured.config) = (Some("0.2.0".to_owned()), Some("a".to_owned()));
    }
    assert_eq!(found(&nodes), []);
    let change = |name, change: fn(&mut Measured)| {
        let change = |node: &mut QueriedNode| change(&mut node.result.as_mut().unwrap().measured);
        only(&with(nodes.clone(), name, change))
    };
    let finding = change("learner1", |its| its.config_refused = true);
    let text = "learner1 has refused the changed configuration file, and runs as before.";
    assert_says(&finding, Kind::ConfigRefused, text, "`paxosd logs learner1`");
    let finding = change("learner1", |its| its.certificate_ends_s = 1);
    let text = "The certificate of learner1 has expired.";
    assert_says(&finding, Kind::CertificateEnds, text, "Renew it with `paxosd certs");
    let finding = change("learner1", |its| its.config_waits = 2);
    let text = "Changed settings take effect when learner1 restarts.";
    assert_says(&finding, Kind::ConfigWaits, text, "Restart");
    let finding = change("learner1", |its| its.config = Some("b".to_owned()));
    let text = "learner1 has another configuration file than the other nodes.";
    assert_says(&finding, Kind::ConfigDiffers, text, "Copy the same file");
    let finding = change("learner1", |its| its.version = Some("0.1.0".to_owned()));
    let text = "learner1 still runs an older version of paxosd than the other nodes.";
    assert_says(&finding, Kind::VersionsDiffer, text, "This is normal during an upgrade");
    let newest = |node: &mut QueriedNode| {
        node.result.as_mut().unwrap().measured.version = Some("0.10.0".to_owned());
    };
    assert_eq!(only(&with(nodes.clone(), "learner1", newest)).nodes.len(), 9);
    // Builds between two releases have the same version number.
    let knows_more = |node: &mut QueriedNode| {
        node.result.as_mut().unwrap().state.format_version_max = Some(2);
    };
    assert_eq!(only(&with(nodes, "learner1", knows_more)).nodes.len(), 9);
}

#[test]
fn the_store_and_the_disks_are_named_from_80_percent_on() {
    let showing = |capacity: serde_json::Value| {
        with(healthy(), "learner2", |node| {
            node.result.as_mut().unwrap().state.capacity =
                serde_json::from_value(capacity).unwrap();
        })
    };
    let keys = |mib: u64| {
        let keys = json!({"bytes": mib << 20, "bytes_max": 100 << 20, "is_full": mib > 98});
        showing(json!({ "keys": keys }))
    };
    let disk =
        |mib: u64| showing(json!({"disk": {"free_bytes": mib << 20, "size_bytes": 100 << 20}}));
    assert_eq!((found(&keys(79)), found(&disk(21))), (vec![], vec![]));
    let text = "The store is 80% full: the keys take 80 MiB of 100 MiB.";
    assert_says(
        &only(&keys(80)),
        Kind::StoreFilling,
        text,
        "Delete keys, or raise `keys.max_bytes`",
    );
    let text =
        "The store is full, and refuses writes that do not fit: the keys take 99 MiB of 100 MiB.";
    assert_says(&only(&keys(99)), Kind::StoreFull, text, "Delete keys");
    let text = "The disk of learner2 is 80% full: 20 MiB are free.";
    assert_says(&only(&disk(20)), Kind::DiskFilling, text, "Full disks refuse");

    let machine = |memory_mib: u64, disk_mib: u64| {
        let disk = json!({"free_bytes": disk_mib << 20, "size_bytes": disk_mib << 20});
        let keys = json!({"total_bytes_max": 1000 << 20});
        showing(json!({"keys": keys, "disk": disk, "memory_bytes": memory_mib << 20}))
    };
    assert_eq!(found(&machine(1600, 5000)), []);
    let text = "When the store is full, learner2 may need 1600 MiB of memory, but it has 1599 MiB.";
    assert_says(&only(&machine(1599, 5000)), Kind::MemoryTooSmall, text, "Give it more");
    let text = "When the store is full, learner2 may need 5000 MiB of disk, but it has 4999 MiB.";
    assert_says(&only(&machine(1600, 4999)), Kind::DiskTooSmall, text, "Give it more");
}

#[test]
fn a_machine_that_is_down_is_named_once_and_other_nodes_still_count() {
    let nodes = ["proposer2", "acceptor2", "learner2", "client2"];
    let machine =
        Machine { name: "machine2".to_owned(), nodes: nodes.map(str::to_owned), member_name: None };
    let plan = Plan { machines: vec![machine], ..plan() };
    let found = |down: &[&str]| found_with(&plan, &without(down), &BTreeMap::new());
    let kinds = |down: &[&str]| found(down).into_iter().map(|it| it.kind).collect::<Vec<_>>();
    let text = "machine2 is down. If one more machine fails, nothing can be written.";
    assert_says(&found(&nodes)[0], Kind::MachineDown, text, "Start paxosd on machine2");
    assert_eq!(kinds(&nodes), ["machine_down"]);
    assert_eq!(kinds(&[&nodes[..], &["proposer3"]].concat()), ["machine_down", "node_down"]);
    assert_eq!(kinds(&nodes[2..]), ["node_down", "node_down"]);
    let two = [&["acceptor1"], &nodes[..]].concat();
    assert_eq!(kinds(&two), ["machine_down", "no_quorum"]);
    assert!(!found(&two)[0].advice.contains("--replace"));
}

#[test]
fn a_machine_with_an_older_version_is_named_in_place_of_its_nodes() {
    let old = ["proposer2", "acceptor2", "learner2", "client2"].map(str::to_owned);
    let mut nodes = healthy();
    for node in &mut nodes {
        let version = if old.contains(&node.target.name) { "0.3.0" } else { "0.4.0" };
        node.result.as_mut().unwrap().measured.version = Some(version.to_owned());
    }
    let plan = Plan {
        machines: vec![Machine { name: "m2".to_owned(), nodes: old, member_name: None }],
        ..plan()
    };
    let text = "m2 still runs an older version of paxosd than the other nodes.";
    let found = found_with(&plan, &nodes, &BTreeMap::new());
    assert_says(&found[0], Kind::VersionsDiffer, text, "This is normal");
}

#[test]
fn every_kind_has_a_word_of_its_own_and_is_explained() {
    let words: BTreeSet<&str> = Kind::ALL.iter().map(|kind| kind.word()).collect();
    assert_eq!(words.len(), Kind::ALL.len());
    let page = testkit::documents::read("docs/reference/findings.md");
    for word in words {
        assert!(page.contains(&format!("`{word}`")), "findings.md does not explain {word}");
        let portuguese = testkit::documents::read("crates/api/src/page/portuguese.js");
        assert!(
            portuguese.contains(&format!("\n    {word}: ")),
            "the page cannot translate {word}"
        );
    }
}

#[test]
fn a_missing_link_is_reported_even_if_only_a_later_leader_needs_it() {
    let linked = |ids: Vec<u64>| {
        with(healthy(), "proposer2", |node| node.result.as_mut().unwrap().state.linked = Some(ids))
    };
    assert_eq!(found(&linked((1..=10).collect())), []);
    let text = "proposer2 has no link to acceptor2. The cluster may need it when a machine fails.";
    let without_one = linked((1..=10).filter(|id| *id != 5).collect());
    assert_says(&only(&without_one), Kind::LinkDown, text, "Check the network");
    let restless = Plan { leader_changes: 12, ..plan() };
    assert_eq!(found_with(&restless, &without_one, &BTreeMap::new())[1].text, text);
}

#[test]
fn a_healthy_member_must_show_that_it_is_in_the_newest_epoch() {
    let nodes = with(healthy(), "proposer1", |node| {
        node.result.as_mut().unwrap().state.epoch_number = 2;
    });
    let nodes = with(nodes, "learner2", |node| {
        node.result.as_mut().unwrap().state.linked = Some((1..=10).collect());
    });
    let text = "learner2 has not joined the newest members yet.";
    assert_says(&only(&nodes), Kind::NodeUnhealthy, text, "`paxosd logs learner2`");
}

#[test]
fn a_host_with_most_acceptors_is_a_single_point_of_failure() {
    let mut nodes = healthy();
    for node in &mut nodes {
        node.target.api.host.clone_from(&node.target.name);
    }
    assert_eq!(found(&nodes), []);
    let nodes = with(nodes, "acceptor2", |node| node.target.api.host = "acceptor1".to_owned());
    let text = "If acceptor1 fails, too few acceptors vote: it has acceptor1 and acceptor2.";
    assert_says(&only(&nodes), Kind::NoSpareMachine, text, "Spread the acceptors");
}

#[test]
fn nobody_is_told_to_add_an_acceptor_that_an_edit_has_just_removed() {
    let nodes = with(healthy(), "acceptor3", |node| node.target.votes = false);
    let nodes = with(nodes, "proposer1", |node| {
        node.result.as_mut().unwrap().state.listed = Some(vec![1, 2, 3, 4, 5, 7, 8, 9, 10]);
    });
    let advice = only(&nodes).advice;
    assert!(advice.starts_with("If you have removed acceptor3, stop acceptor3. Otherwise `paxosd"));
}

#[test]
fn a_leader_far_from_the_others_should_hand_over() {
    let measured = |nodes, name, ms: [u64; 3]| {
        let times = (1..).zip(ms).map(|(at, ms)| (format!("acceptor{at}"), 1000 * ms));
        with(nodes, name, |it| {
            it.result.as_mut().unwrap().state.round_trips_us = times.clone().collect();
        })
    };
    let far = measured(healthy(), "proposer1", [0, 40, 41]);
    assert_eq!(found(&measured(far.clone(), "proposer2", [40, 0, 30])), []);
    let beside_near = measured(far, "proposer2", [40, 0, 1]);
    let finding = only(&beside_near);
    assert!(finding.value == Some(40) && finding.advice.contains("lead proposer2"), "{finding:?}");
    assert!(finding.advice.contains("hands over by itself"), "{finding:?}");

    let pinned = with(beside_near, "proposer1", |it| {
        it.result.as_mut().unwrap().state.is_pinned_leader = true;
    });
    assert!(only(&pinned).advice.starts_with("An operator has chosen proposer1"));
}

#[test]
fn writes_that_queue_for_seconds_cause_a_warning() {
    let waiting = |ms| {
        with(healthy(), "client1", |it| it.result.as_mut().unwrap().state.backlog_ms = Some(ms))
    };
    assert!(only(&waiting(3000)).text.starts_with("Writes queue at client1"));
}

#[test]
fn syncs_that_hang_are_an_error_if_each_quorum_needs_one() {
    let hang =
        |nodes, name| with(nodes, name, |it| it.result.as_mut().unwrap().state.sync_ms = 8000);
    let one = hang(healthy(), "acceptor1");
    assert!(can_write(&one) && only(&one).severity == Severity::Warning);
    let two = hang(one, "acceptor2");
    assert!(!can_write(&two) && only(&two).severity == Severity::Error);
}

#[test]
fn a_failing_dns_is_reported_while_the_last_addresses_work() {
    let nodes = with(healthy(), "client1", |node| {
        let failing_names = &mut node.result.as_mut().unwrap().state.failing_names;
        failing_names.insert("a.test".to_owned(), "no such name".to_owned());
    });
    let text =
        "The DNS has no address for a.test (no such name). client1 uses the last known addresses.";
    assert_says(&only(&nodes), Kind::HostUnresolved, text, "Check the DNS");
}

#[test]
fn one_query_finds_a_slow_disk_and_names_its_machine_once() {
    let syncing = |nodes, name, ms| {
        with(nodes, name, |it| it.result.as_mut().unwrap().state.recent_sync_ms = Some(ms))
    };
    assert_eq!(found(&syncing(syncing(healthy(), "acceptor1", 199), "learner1", 999)), []);
    let learner = syncing(healthy(), "learner1", 1500);
    let text = "The disk of learner1 needs 1500 ms for a sync.";
    assert_says(&only(&learner), Kind::SlowDisk, text, "The acceptors keep each write");
    let found = found_on_machines(&syncing(learner, "acceptor1", 300));
    let text = "The disk of acceptor1 on m1 needs 300 ms for a sync.";
    assert_says(&found[0], Kind::SlowDisk, text, "Every write waits");
    assert_eq!((found.len(), found[0].value), (1, Some(300)));
}

#[test]
fn a_sync_that_hangs_is_found_although_the_median_is_low() {
    let hanging = |ms| {
        with(healthy(), "acceptor1", |node| {
            let state = &mut node.result.as_mut().unwrap().state;
            state.recent_sync_ms = Some(1);
            state.sync_ms = ms;
        })
    };
    assert_eq!(found(&hanging(500)), []);
    assert_eq!(only(&hanging(3000)).value, Some(3000));
}

#[test]
fn late_timers_are_a_stall_unless_the_process_is_busy() {
    let found = |timer_delay_us, cpu_percent| {
        let mut nodes = healthy();
        for node in nodes.iter_mut().filter(|node| node.target.name.ends_with('2')) {
            let stalls = Stalls { timer_delay_us, cpu_percent, ..Stalls::default() };
            node.result.as_mut().unwrap().state.stalls = Some(stalls);
        }
        found_on_machines(&nodes)
    };
    assert_eq!((found(19_000, 10), found(35_000, 28)), (vec![], vec![]));
    let [finding] = &found(35_000, 10)[..] else { panic!("one finding is expected") };
    assert_eq!(finding.text, "m2 stalls: its timers fire 35 ms late, and it uses 10% of a core.");
    assert_eq!((finding.nodes.len(), finding.value), (4, Some(35)));
}

#[test]
fn three_pauses_in_a_minute_are_a_stall() {
    let pausing = |pauses| {
        with(healthy(), "client1", |node| {
            let stalls =
                Stalls { timer_delay_us: 900, cpu_percent: 40, pauses, pause_mean_ms: 2500 };
            node.result.as_mut().unwrap().state.stalls = Some(stalls);
        })
    };
    assert_eq!(found(&pausing(2)), []);
    let finding = only(&pausing(3));
    let text = "client1 stalls: it has paused 3 times in the last minute, and its timers then \
                fired 2500 ms late.";
    assert_eq!((finding.text.as_str(), finding.value), (text, Some(2500)));
}

#[test]
fn a_low_cpu_limit_that_is_reached_in_most_periods_is_a_stall() {
    let limited = |limit_percent, throttled_percent| {
        with(healthy(), "client1", |node| {
            let state = &mut node.result.as_mut().unwrap().state;
            state.stalls =
                Some(Stalls { timer_delay_us: 7000, cpu_percent: 9, ..Stalls::default() });
            state.throttling = Some(Throttling { limit_percent, throttled_percent });
        })
    };
    assert_eq!((found(&limited(10, 49)), found(&limited(200, 98))), (vec![], vec![]));
    let text = "client1 stalls: its timers fire 7 ms late, and its CPU limit of 10% of a core \
                stops it in 98% of the periods.";
    assert_eq!(only(&limited(10, 98)).text, text);
}

#[test]
fn steady_packet_loss_names_the_pair_or_the_machine_that_its_links_share() {
    let losing = |nodes, from, to, lost_packets, lossy_intervals| {
        let to = plan().nodes.iter().find(|node| node.name == to).unwrap().id.get();
        let loss = LinkLoss { to, sent_packets: 1000, lost_packets, lossy_intervals };
        with(nodes, from, |it| it.result.as_mut().unwrap().state.link_losses.push(loss))
    };
    let texts = |nodes: &[QueriedNode]| -> Vec<String> {
        let losses = found_on_machines(nodes).into_iter().filter(|it| it.kind == "packet_loss");
        losses.map(|finding| finding.text).collect()
    };
    assert!(texts(&losing(healthy(), "client1", "learner2", 9, 9)).is_empty(), "too few");
    assert!(texts(&losing(healthy(), "client1", "learner2", 200, 3)).is_empty(), "a burst");
    assert!(texts(&losing(without(&["learner2"]), "client1", "learner2", 50, 9)).is_empty());

    let one_way = losing(healthy(), "client1", "learner2", 30, 9);
    let both_ways = losing(one_way, "client2", "proposer1", 50, 9);
    assert_eq!(texts(&both_ways), ["The link between m1 and m2 loses 5% of the packets."]);
    let two_links = losing(both_ways, "acceptor3", "client2", 80, 9);
    let text = "The links of m2 with acceptor3 and m1 lose up to 8% of the packets.";
    assert_eq!(texts(&two_links), [text]);
}

/// Returns the findings about slowness, if the first two nodes of each role form two machines.
fn found_on_machines(nodes: &[QueriedNode]) -> Vec<Finding> {
    let machine = |number| Machine {
        name: format!("m{number}"),
        member_name: None,
        nodes: ["proposer", "acceptor", "learner", "client"].map(|role| format!("{role}{number}")),
    };
    let plan = Plan { machines: vec![machine(1), machine(2)], ..plan() };
    let (leader, quorum) = (find_leader(nodes), count_acceptor_votes(nodes));
    let activity = BTreeMap::new();
    let mut found = Findings::default();
    ClusterView { plan: &plan, nodes, leader, quorum: &quorum, activity: &activity }
        .check_slowness(&mut found);
    found.confirmed
}
