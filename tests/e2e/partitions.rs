//! Cut links, and machines that are cut off from the others.

pub(crate) mod network;
#[expect(dead_code, reason = "the chaos tests use more of it")]
#[path = "../chaos/proxy.rs"]
mod proxy;

use hyper::Method;
use serde_json::json;

use self::network::Network;
use super::layout;

#[test]
fn a_machine_that_is_cut_off_refuses_writes_at_once_until_its_links_are_back() {
    let (cluster, mut network) = Network::three_machines();
    let (alone, other) = (cluster.client(1), cluster.client(2));
    let cut = network.cut_off("client1");
    cluster.poll("client1 knows that it is cut off", || {
        let events = cluster.view_logs("client1")?["events"].as_array()?.clone();
        let mut kinds = events.iter().filter_map(|event| event["kind"].as_str());
        (kinds.rfind(|kind| kind.starts_with("cut-off"))? == "cut-off").then_some(())
    });
    // Without the refusal, these would outlast the test.
    let refusals = [
        alone.post("/send?timeout_ms=60000", &json!({ "value": "refused" })),
        alone.post("/send?timeout_ms=60000&wait=false", &json!({ "value": "refused" })),
        alone.call(Method::PUT, "/keys/refused?timeout_ms=60000", &[], "refused"),
    ];
    for refusal in refusals.map(Result::unwrap) {
        let outcome = &refusal.json["outcome"];
        assert_eq!((refusal.status, outcome), (503, &json!("not_applied")), "{}", refusal.json);
    }
    cluster.poll("the others write", || other.send_as("a", "a").ok().filter(|it| it.status == 200));
    network.heal(cut);
    cluster.poll("it writes again", || alone.send_as("b", "b").ok().filter(|it| it.status == 200));
    assert_eq!(cluster.agreed_values(&["learner1", "learner2", "learner3"]), ["a", "b"]);
    assert_eq!(other.get("/keys/refused").unwrap().status, 404);
}
