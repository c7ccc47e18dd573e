//! Tests of the verdict on a file.

use super::*;
use crate::change::tests::{FILE, parse};

#[test]
fn a_node_keeps_its_name() {
    let known = KnownCluster::formed_with(&parse(FILE));
    let Verdict(objections) = parse(&FILE.replace("a1", "a4")).verdict(&known);
    let renamed = Contradiction::NodeName { known: known.nodes[1].clone(), written: "a4".into() };
    assert_eq!(objections.len(), 1);
    assert_eq!(objections[0].reason, renamed);
    assert_eq!(
        objections[0].error.to_string(),
        "c.yaml:4:6: nodes[1].name: a1 (acceptor, id 2) cannot become a4; write a1 again, or give \
         a4 an id that no node has"
    );
}

#[test]
fn swapped_ids_are_reported_once_each_with_the_right_id() {
    let swapped = FILE.replace("a1, id: 2", "a1, id: 3").replace("l1, id: 3", "l1, id: 2");
    assert_eq!(
        refusal(&swapped, &KnownCluster::formed_with(&parse(FILE))),
        "c.yaml:4:16: nodes[1].id: a1 (acceptor, id 2) cannot get another id; write 2\n\
         c.yaml:5:16: nodes[2].id: l1 (learner, id 3) cannot get another id; write 3"
    );
}

#[test]
fn a_machine_cannot_take_the_ids_of_another() {
    let known = KnownCluster::formed_with(&parse("machines: [{name: m, host: h, number: 1}]"));
    let message = refusal("machines: [{name: m, host: h, number: 2, ids: [1, 2, 3, 4]}]", &known);
    let expected = "machines[0].number: acceptor1 (acceptor, id 2) cannot become acceptor2";
    assert!(message.contains(expected), "{message}");
    let message = refusal("machines: [{name: m, host: h, number: 1, ids: [1, 2, 3, 9]}]", &known);
    assert!(message.contains("machines[0].ids: client1 (client, id 4) cannot get"), "{message}");
}

#[test]
fn a_file_may_change_whatever_is_not_known() {
    let changed = FILE.replace("paxos", "orders").replace("a1", "a4").replace("id: 4", "id: 9");
    let changed = parse(&(changed + "limits: {session_window: 5}"));
    assert_eq!(changed.verdict(&KnownCluster::default()), Verdict::default());
    assert_eq!(changed.verdict(&KnownCluster::formed_with(&parse(FILE))).0.len(), 4);
}

#[test]
fn the_name_at_the_addresses_of_the_acceptors_may_be_that_of_another_cluster() {
    let name = KnownName::AtAddresses("orders".to_owned());
    let message = refusal(FILE, &KnownCluster { name, ..KnownCluster::default() });
    assert!(message.contains("write orders if this node belongs to that cluster"), "{message}");
}

#[test]
fn the_digest_of_the_identities_ignores_addresses_and_order() {
    let digest = |text: &str| parse(text).identities_digest();
    let mut lines: Vec<&str> = FILE.lines().collect();
    lines.swap(2, 5);
    assert_eq!(digest(&lines.join("\n").replace("4001", "4002")), digest(FILE));
    assert_ne!(digest(&FILE.replace("name: c1", "name: c2")), digest(FILE));
}

fn refusal(text: &str, known: &KnownCluster) -> String {
    parse(text).verdict(known).to_result().unwrap_err().to_string()
}
