//! How much memory nodes keep for large values.

use serde_json::json;

use crate::Cluster;

/// The indices that `/get-responses` of client1 shows.
fn responses(cluster: &Cluster) -> Option<Vec<u64>> {
    let answer = cluster.client(1).get("/get-responses").ok()?;
    let responses = answer.json["responses"].as_array()?.clone();
    Some(responses.iter().map(|response| response["index"].as_u64().unwrap()).collect())
}

#[test]
fn a_client_remembers_the_newest_large_values_also_when_it_restarts() {
    testkit::turns::heavy("it writes large values at full speed");
    let mut cluster = Cluster::ten();
    let value = json!({ "value": "x".repeat(700_000) });
    let mut last = 0;
    for _ in 0..7 {
        let sent = cluster.client(1).post("/send?timeout_ms=14000", &value).unwrap();
        assert_eq!(sent.status, 200, "{}", sent.json);
        last = sent.json["index"].as_u64().unwrap();
    }
    // More would be over 4 MiB.
    let newest: Vec<u64> = (last - 4..=last).collect();
    assert_eq!(responses(&cluster), Some(newest.clone()));
    cluster.kill9("client1");
    cluster.start_node("client1");
    cluster.poll("client1 has its newest responses back", || {
        responses(&cluster).filter(|responses| *responses == newest)
    });
}
