//! The check of rights and the learner read a query alike, however it is written.

use serde_json::{Value, json};
use testkit::secured::{ask_for_tokens, without_tls};

use super::{ask, cluster_of, prepare, set_callers};
use crate::Cluster;
use crate::support::released::{LAST, LAST_FORMAT, program};

const PLUS: (&str, &str) = ("plus", "may: [read, write], prefixes: ['a+b/']");
const SPACE: (&str, &str) = ("space", "may: [read, write], prefixes: ['a b/']");

#[test]
fn a_caller_gets_only_its_keys_however_it_writes_the_query() {
    let cluster = cluster_of(&[PLUS, SPACE]);
    check(&cluster);
    let port = cluster.node("client1").api_port;
    let delete = |token| ask(port, token, "DELETE /keys?prefix=a+b/", &Value::Null);
    assert_eq!(delete(PLUS.0).status, 403);
    assert_eq!(delete(SPACE.0).json()["deleted"], 1);
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_released_node_beside_a_new_one_gives_no_caller_foreign_keys() {
    without_tls("the callers here show tokens of their own");
    for released in ["learner1", "client1"] {
        let mut cluster = prepare(|config| {
            ask_for_tokens(config);
            config.cluster.format_max = LAST_FORMAT;
        });
        set_callers(&cluster, &[PLUS, SPACE]);
        cluster.programs.insert(released.to_owned(), program(LAST));
        cluster.start_all();
        cluster.wait_for_format();
        check(&cluster);
    }
}

/// Each caller lists its own key or is refused. In a query, `+` stands for a space.
fn check(cluster: &Cluster) {
    let port = cluster.node("client1").api_port;
    let own = [(PLUS.0, "a%2Bb/"), (SPACE.0, "a%20b/")];
    for (token, prefix) in own {
        assert_eq!(ask(port, token, &format!("PUT /keys/{prefix}1"), &json!(token)).status, 200);
    }
    for (token, prefix) in own {
        let list = |query: &str| {
            let answer = ask(port, token, &format!("GET /keys?{query}"), &Value::Null);
            if answer.status == 200 {
                let keys = answer.json()["keys"].as_array().unwrap().clone();
                let values: Vec<_> = keys.iter().map(|it| it["value"].clone()).collect();
                assert_eq!(values, [json!(token).to_string()], "{token}: {query}");
            }
            answer.status
        };
        assert_eq!(list(&format!("prefix={prefix}")), 200);
        assert_eq!(list("prefix=a+b/"), if token == SPACE.0 { 200 } else { 403 });
        for query in [format!("%70refix={prefix}"), format!("%70refix=&prefix={prefix}")] {
            assert!([200, 400, 403].contains(&list(&query)), "{query}");
        }
    }
}
