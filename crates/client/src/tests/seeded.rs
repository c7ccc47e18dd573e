//! Tests the client's guarantees with seeded random faults, in which four of ten requests fail.

use std::time::Duration;

use futures_util::future::join_all;
use rand::RngExt as _;
use tokio::time::timeout;

use super::cluster::{Behaviour, Cluster};
use super::{SLEPT, in_virtual_time};
use crate::{Client, Lock, Outcome};

const SEEDS: u64 = 200;

#[test]
fn a_put_is_applied_at_most_once_and_its_outcome_is_true() {
    let [new, mixed, all_older] = [&[][..], &[0], &[0, 1, 2]].map(count_unknown_outcomes);
    assert!(all_older > SEEDS && mixed > 0, "{mixed}, {all_older}");
    // If the only node hangs, no time is left for a retry.
    assert!(new < all_older / 5, "retries settle most doubts: {new}, {all_older}");
}

/// Counts the puts whose outcome stays unknown when `older_nodes` run an older release.
fn count_unknown_outcomes(older_nodes: &[usize]) -> u64 {
    let mut doubts = 0;
    for_each_seed(async |cluster, client| {
        cluster.state().older_nodes = older_nodes.to_vec();
        for number in 0..20 {
            let key = number.to_string();
            let outcome =
                client.put(&key, "").await.map_or_else(|it| it.outcome(), |_| Outcome::Applied);
            let applied = cluster.state().history.iter().filter(|it| it["key"] == key).count();
            let allowed = usize::from(outcome == Outcome::Applied)
                ..=usize::from(outcome != Outcome::NotApplied);
            assert!(allowed.contains(&applied), "{outcome:?}, and applied {applied} times");
            doubts += u64::from(outcome == Outcome::Unknown);
        }
    });
    doubts
}

#[test]
fn a_watch_returns_each_change_once_even_if_next_is_cancelled() {
    for_each_seed(async |cluster, client| {
        let mut watch = client.watch_from("a", 1);
        let writing = async {
            for number in 1..=30 {
                cluster.pause(500).await;
                cluster.state().put(if number % 3 == 0 { "b" } else { "a" }, "", None);
            }
        };
        let reading = async {
            for wanted in (1..=30).filter(|it| it % 3 != 0) {
                let event = loop {
                    if let Ok(event) = timeout(Duration::from_millis(300), watch.next()).await {
                        break event.unwrap();
                    }
                };
                assert_eq!(event.revision, wanted);
            }
        };
        tokio::join!(writing, reading);
    });
}

#[test]
fn all_pages_of_keys_have_one_revision() {
    for_each_seed(async |cluster, client| {
        let (mut pages, mut values) = (client.keys(""), Vec::new());
        for round in 0..1000 {
            for key in 0..10 {
                cluster.state().put(&key.to_string(), &round.to_string(), None);
            }
            match pages.next_page().await {
                Ok(Some(page)) => values.extend(page.keys.into_iter().map(|it| it.value)),
                Ok(None) => break,
                Err(error) => assert!(error.is_temporary(), "{error}"),
            }
        }
        assert_eq!(values, vec![values[0].clone(); 10]);
    });
}

#[test]
fn the_list_has_each_value_once_and_is_read_without_a_gap() {
    for_each_seed(async |_, client| {
        for number in 0..10 {
            while client.append_once(&number.to_string(), &number).await.is_err() {}
        }
        let (mut values, mut read) = (client.values(1), String::new());
        while let Some(page) = values.next_page().await.transpose() {
            read.extend(page.iter().flat_map(|it| &it.values).map(|it| it.get()));
        }
        assert_eq!(read, "0123456789");
    });
}

#[test]
fn work_runs_only_while_its_key_is_the_oldest() {
    let (mut finished, mut stopped) = (0, 0);
    for_each_seed(async |cluster, client| {
        let caller = |_| {
            let (request, cluster) =
                (client.lock("a").ttl(Duration::from_secs(8)), cluster.clone());
            tokio::spawn(request.run(|lock| work(cluster, lock)))
        };
        for result in join_all((0..3).map(caller)).await {
            match result.unwrap() {
                Ok(()) => finished += 1,
                Err(error) => stopped += u64::from(error.outcome() == Outcome::Unknown),
            }
        }
    });
    assert!(finished > SEEDS / 4 && stopped > SEEDS / 4, "{finished} finished, {stopped} stopped");
}

/// Repeatedly asserts that `lock` is really held. Now and then, suspends the machine or cuts it off
/// from the nodes.
async fn work(cluster: Cluster, lock: Lock) {
    for _ in 0..60 {
        let keys = cluster.state().keys_at(usize::MAX);
        let oldest = keys.values().filter_map(|it| it["created_revision"].as_u64()).min();
        assert_eq!(oldest, Some(lock.fencing_token()));
        let draw = cluster.state().rng.random_range(0..150);
        if draw == 0 {
            SLEPT.set(SLEPT.get() + Duration::from_secs(9));
        } else if draw == 1 {
            cluster.state().script = vec![Behaviour::Closed; 3];
            let cluster = cluster.clone();
            tokio::spawn(async move {
                cluster.pause(20_000).await;
                cluster.state().script.clear();
            });
        }
        tokio::time::sleep(Duration::from_millis(130)).await;
    }
}

fn for_each_seed(mut test: impl AsyncFnMut(&Cluster, &Client)) {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let cluster = Cluster::new(seed);
        in_virtual_time(test(&cluster, &cluster.client(if seed % 4 == 0 { 1 } else { 3 })));
    }
}
