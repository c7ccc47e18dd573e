//! A client node that is cut off sends the clients of etcd to another one.

use paxosd::config::Config;
use paxosd::etcd::messages::{
    HealthCheckResponse, LeaderRequest, LeaderResponse, LockRequest, LockResponse, RangeRequest,
    ServingStatus, UnlockRequest, WatchResponse,
};
use paxosd::types::Role;
use testkit::grpc::blocking::{Call, Connection};
use testkit::layout::apart;
use testkit::turns::heavy;

use super::{
    CAMPAIGN, CHECK_HEALTH, KEEP_ALIVE, LOCK, OK, PUT, RANGE, RENEWAL, WATCH_HEALTH, count, put,
    renewals, start_with, tolerate_load, watch,
};
use crate::Cluster;

#[test]
fn calls_that_need_a_leader_end_while_their_node_is_cut_off() {
    apart("only the proposers pause");
    let (cluster, connection) = start_with(slow_timeouts);
    cut_off_and_heal(&cluster, &connection);
}

#[test]
fn long_lived_calls_that_need_a_leader_outlast_a_short_outage() {
    heavy("a leader must be back within two seconds");
    apart("only the proposers pause");
    let (cluster, plain) = start_with(tolerate_load);
    let strict = plain.with("hasleader", "true");
    let status = |call: &mut Call| call.next::<HealthCheckResponse>().unwrap().status;
    let mut health = strict.call(WATCH_HEALTH, &());
    assert_eq!(status(&mut health), ServingStatus::Serving);
    let lock = LockRequest { name: "lock".into(), lease: 0 };
    let holder = strict.call(LOCK, &lock).whole::<LockResponse>().unwrap();
    let name = LeaderRequest { name: lock.name.clone() };
    let mut observer = strict.call("/v3electionpb.Election/Observe", &name);
    observer.next::<LeaderResponse>().unwrap();
    let waiter = strict.call(LOCK, &lock);
    cluster.poll("a caller waits for the lock", || (count(&plain, "lock/") == 2).then_some(()));
    let (renewals, mut watch) = (renewals(&strict), watch(&strict));
    let proposers = cluster.names_of(Role::Proposer);

    for proposer in &proposers {
        cluster.pause(proposer);
    }
    assert_eq!(status(&mut health), ServingStatus::NotServing);
    let new_stream = strict.stream(KEEP_ALIVE, &RENEWAL);
    assert_eq!(new_stream.status(), (14, "etcdserver: no leader".to_owned()));
    // The holder of a short lease must move to another node at once.
    assert_eq!(renewals.status(), (14, "etcdserver: no leader".to_owned()));
    for proposer in &proposers {
        cluster.resume(proposer);
    }

    assert_eq!(status(&mut health), ServingStatus::Serving);
    assert_eq!(plain.call(PUT, &put("k", 1)).status(), OK);
    assert_eq!(watch.next::<WatchResponse>().unwrap().events.len(), 1);
    let unlock = UnlockRequest { key: holder.key };
    assert_eq!(plain.call("/v3lockpb.Lock/Unlock", &unlock).status(), OK);
    let next_holder = waiter.whole::<LockResponse>().unwrap();
    assert_eq!(observer.next::<LeaderResponse>().unwrap().kv.unwrap().key, next_holder.key);
}

/// A node is cut off after three seconds, long before its calls time out.
fn slow_timeouts(config: &mut Config) {
    config.election.timeout_ms = 1000;
    config.client.timeout_ms = 40_000;
}

fn cut_off_and_heal(cluster: &Cluster, plain: &Connection) {
    let strict = plain.with("hasleader", "true");
    let no_leader = (14, "etcdserver: no leader".to_owned());
    let status = |call: &mut Call| call.next::<HealthCheckResponse>().unwrap().status;
    let mut health = plain.call(WATCH_HEALTH, &());
    assert_eq!(status(&mut health), ServingStatus::Serving);
    let lock = LockRequest { name: "lock".into(), lease: 0 };
    assert_eq!(strict.call(CAMPAIGN, &lock).status(), OK);
    let name = LeaderRequest { name: lock.name.clone() };
    let mut observer = strict.call("/v3electionpb.Election/Observe", &name);
    observer.next::<LeaderResponse>().unwrap();
    let open = [renewals(plain), watch(&strict), observer, strict.call(LOCK, &lock)];
    cluster.poll("a caller waits for the lock", || (count(plain, "lock/") == 2).then_some(()));
    let proposers = cluster.names_of(Role::Proposer);

    for proposer in &proposers {
        cluster.pause(proposer);
    }
    let on_their_way = [PUT, "/v3lockpb.Lock/Unlock"].map(|it| strict.call(it, &put("k", 0)));

    assert_eq!(status(&mut health), ServingStatus::NotServing);
    let unknown = "etcdserver: request timed out, possibly due to connection lost";
    for write in on_their_way {
        assert_eq!(write.status(), (14, unknown.to_owned()));
    }
    assert_eq!(status(&mut plain.call(CHECK_HEALTH, &())), ServingStatus::NotServing);
    for call in open {
        assert_eq!(call.status(), no_leader);
    }
    let stale = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
    assert_eq!(plain.call(RANGE, &stale).status(), OK);
    assert_eq!(strict.call(RANGE, &stale).status(), no_leader);
    assert_eq!(strict.call(PUT, &put("k", 1)).status(), no_leader);
    assert_eq!(strict.stream(KEEP_ALIVE, &RENEWAL).status(), no_leader);

    for proposer in &proposers {
        cluster.resume(proposer);
    }

    assert_eq!(status(&mut health), ServingStatus::Serving);
    cluster
        .poll("client1 writes", || (strict.call(PUT, &put("k", 1)).status() == OK).then_some(()));
}
