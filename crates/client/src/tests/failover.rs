//! Tests failover against nodes with scripted behaviour.

use std::future::pending;
use std::time::Duration;

use tokio::time::timeout;

use super::cluster::Behaviour::{
    self, Breaks, Busy, Closed, Follows, Hangs, Late, Refuses, Starts, Works,
};
use super::cluster::Cluster;
use super::in_virtual_time;
use crate::Outcome::{NotApplied, Unknown};
use crate::failover::{Call, Effect};
use crate::{ErrorKind, Op, Result, Txn};

#[test]
fn a_request_that_is_safe_to_repeat_fails_over_after_any_failure() {
    for effect in [Effect::None, Effect::Idempotent] {
        for first in [Hangs, Breaks, Closed, Busy, Late] {
            assert_eq!(ask(effect, &[first, Works]).0.unwrap(), 1, "{effect:?} {first:?}");
        }
        let (refused, asked) = ask(effect, &[Refuses, Works]);
        assert_eq!((refused.unwrap_err().kind(), asked), (ErrorKind::Refused, vec![0]));
    }
}

#[test]
fn cancelled_calls_eventually_switch_away_from_a_hanging_node() {
    for script in [[Hangs, Works, Works], [Closed, Hangs, Works], [Hangs, Hangs, Works]] {
        in_virtual_time(async {
            let cluster = Cluster::new(1);
            cluster.state().script = script.into();
            cluster.state().list.push((String::new(), 1.into()));
            let (mut values, mut drops) = (cluster.client(3).values(1).follow(), 0);
            while timeout(Duration::from_millis(500), values.next_page()).await.is_err() {
                drops += 1;
                assert!(drops < 8, "{script:?}");
            }
            assert_eq!(values.next_index(), 2);
        });
    }
}

#[test]
fn an_unknown_outcome_is_not_hidden_by_later_errors() {
    for first in [Hangs, Breaks, Late] {
        for second in [Busy, Refuses] {
            let outcome = |effect| ask(effect, &[first, second]).0.unwrap_err().outcome();
            assert_eq!(outcome(Effect::Idempotent), Unknown, "{first:?} {second:?}");
            assert_eq!(outcome(Effect::None), NotApplied, "{first:?} {second:?}");
        }
    }
}

#[test]
fn a_non_idempotent_write_never_reaches_two_nodes_that_may_apply_it() {
    for (nodes, outcome, sent_to) in [
        ([Hangs, Works], Ok(1), vec![1]),
        ([Closed, Works], Ok(1), vec![1]),
        ([Busy, Works], Ok(1), vec![0, 1]),
        ([Breaks, Works], Err(Unknown), vec![0]),
        ([Late, Works], Err(Unknown), vec![0]),
        ([Hangs, Hangs], Err(NotApplied), vec![]),
        ([Closed, Starts], Ok(1), vec![1]),
    ] {
        let (result, asked) = ask(Effect::Write, &nodes);
        assert_eq!((result.map_err(|it| it.outcome()), asked), (outcome, sent_to), "{nodes:?}");
    }
}

#[test]
fn a_put_is_retried_only_in_a_form_that_older_nodes_reject() {
    for (nodes, older_nodes, outcome, writes) in [
        ([Breaks, Works], vec![], Ok(1), 1),
        ([Late, Works], vec![], Ok(1), 1),
        ([Works, Works], vec![0, 1], Ok(1), 1),
        ([Late, Works], vec![1], Err(Unknown), 1),
        ([Breaks, Works], vec![0, 1], Err(Unknown), 0),
    ] {
        in_virtual_time(async {
            let cluster = Cluster::new(0);
            cluster.state().script = nodes.to_vec();
            cluster.state().older_nodes.clone_from(&older_nodes);
            let put = cluster.client(2).put("a", "").await;
            let put = put.map(|it| it.revision).map_err(|it| it.outcome());
            let seen = (put, cluster.state().history.len());
            assert_eq!(seen, (outcome, writes), "{nodes:?} {older_nodes:?}");
        });
    }
}

#[test]
fn a_large_put_succeeds_on_an_older_node_without_the_once_path() {
    in_virtual_time(async {
        let cluster = Cluster::new(0);
        cluster.state().script = vec![Works];
        cluster.state().older_nodes = vec![0];
        assert_eq!(cluster.client(1).put("a", vec![0; 200_000]).await.unwrap().revision, 1);
    });
}

#[test]
fn the_refusal_of_a_proxy_is_not_taken_for_an_old_cluster() {
    for (status, kind) in
        [(401, Some(ErrorKind::Denied)), (403, Some(ErrorKind::Denied)), (429, None)]
    {
        in_virtual_time(async {
            let (cluster, txn) = (Cluster::new(0), Txn::new().then(Op::put("a", "")));
            cluster.state().script = vec![Behaviour::Proxy(status)];
            let client = cluster.client(1);
            let error = client.txn_once("k", &txn).await.unwrap_err();
            assert!(kind.is_none_or(|it| it == error.kind()), "{status}: {error}");
            client.put("a", "").await.unwrap_err();

            cluster.state().script = vec![Breaks];
            cluster.state().asked.clear();
            client.put("a", "").await.unwrap_err();
            assert!(cluster.state().asked.len() > 1, "{status}: it has not retried");
            assert_eq!(cluster.state().history.len(), 1);
        });
    }
}

#[test]
fn the_leaders_error_wins_over_a_followers_in_any_order() {
    let kind = |nodes: &[Behaviour]| ask(Effect::Write, nodes).0.unwrap_err().kind();
    assert_eq!([kind(&[Busy, Follows]), kind(&[Follows, Busy])], [ErrorKind::Unavailable; 2]);
    assert_eq!(kind(&[Follows, Closed]), ErrorKind::NotLeader);
}

#[test]
fn stale_paging_continues_on_a_lagging_learner() {
    in_virtual_time(async {
        let cluster = Cluster::new(0);
        for key in ["a", "b", "c", "d"] {
            cluster.state().put(key, "", None);
        }
        cluster.state().script = vec![Works];
        let mut keys = cluster.client(1).with_stale_reads(true).keys("");
        keys.next_page().await.unwrap();
        cluster.state().script = vec![Behaviour::Lags];
        assert_eq!(keys.all().await.unwrap().keys[0].key, "d");
    });
}

#[test]
fn a_reader_with_the_wrong_ca_fails_at_once() {
    in_virtual_time(async {
        let cluster = Cluster::new(0);
        cluster.state().script = vec![Behaviour::Foreign];
        let watched = cluster.client(1).watch_from("", 1).next().await;
        assert_eq!(watched.unwrap_err().kind(), ErrorKind::Certificate);
        let followed = cluster.client(1).values(1).follow().next_page().await;
        assert_eq!(followed.unwrap_err().kind(), ErrorKind::Certificate);
    });
}

#[test]
fn a_watch_opens_at_once_and_notices_a_wiped_cluster() {
    in_virtual_time(async {
        let cluster = Cluster::new(0);
        cluster.state().script = vec![Works];
        cluster.state().put("a", "", None);
        let mut watch = cluster.client(1).watch("").await.unwrap();
        assert_eq!(cluster.state().asked.len(), 2);
        cluster.state().history.clear();
        assert_eq!(watch.next().await.unwrap_err().kind(), ErrorKind::Gone);
    });
}

#[test]
fn a_caller_that_gives_up_frees_its_lock() {
    in_virtual_time(async {
        let (cluster, second) = (Cluster::new(0), Duration::from_secs(1));
        cluster.state().script = vec![Works];
        let request = cluster.client(1).lock("a").wait(second);
        timeout(second, request.clone().run(|_| pending::<()>())).await.unwrap_err();
        request.run(async |_| ()).await.unwrap();
    });
}

/// Sends a put to nodes that behave as `script` says. Returns the node that served the put, and all
/// nodes that received it.
fn ask(effect: Effect, script: &[Behaviour]) -> (Result<usize>, Vec<usize>) {
    in_virtual_time(async {
        let cluster = Cluster::new(0);
        cluster.state().script = script.to_vec();
        let call = Call::new(effect, http::Method::PUT, "/keys/a").for_leader();
        let answer = cluster.client(script.len()).ask(&call).await;
        (answer.map(|it| it.node), cluster.state().asked.clone())
    })
}
