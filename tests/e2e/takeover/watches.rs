//! Watches that began at etcd continue at paxosd.

use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use super::client::{Event, prefix_range, put_request, revision_of};
use crate::machines::group::Group;
use crate::machines::site::Site;
use crate::security::permissions::base64;

/// etcdctl uses etcd's Go client, which reconnects and resumes the watch by itself.
#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_running_etcdctl_watch_gets_each_event_once() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    let mut client = group.client(None);
    let first = client.put("app/a", "by etcd");
    let mut watch = Command::new("etcdctl");
    watch.args(["--endpoints", &group.url(group.members[0].port), "watch", "--prefix", "app/"]);
    group.site.spawn("watch", watch.args(["--rev", &first.to_string()]));
    group.site.wait("the watch has begun", || group.site.log("watch").contains("by etcd"));

    group.stop(0, Signal::KILL);
    group.start_paxosd(0, "");
    group.assert_all_serve(None);
    client.put("app/b", "by paxosd");
    group.site.wait("the watch has resumed", || group.site.log("watch").contains("by paxosd"));
    let log = group.site.log("watch");
    // The Go client logs its retries as JSON.
    let printed: Vec<&str> = log.lines().filter(|line| !line.starts_with('{')).collect();
    assert_eq!(printed, ["PUT", "app/a", "by etcd", "PUT", "app/b", "by paxosd"]);
}

/// A move by snapshot would give out the revisions of the expired leases a second time.
#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_watch_misses_nothing_if_leases_expire_just_before_etcd_stops() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    let mut client = group.client(None);
    for key in ["app/writers/1", "app/writers/2", "app/writers/3"] {
        let mut put = put_request(key, "x");
        put["lease"] = client.must("lease/grant", &json!({ "TTL": 3 }))["ID"].take();
        client.must("kv/put", &put);
    }
    group.site.wait("the leases expire", || client.range("app/writers/").is_empty());
    let seen = revision_of(&client.must("kv/range", &prefix_range("app/")));
    client.move_on();

    group.stop(0, Signal::TERM);
    group.start_paxosd(0, "");
    group.members[0].serving(&group.site);
    let written = ["app/new/1", "app/new/2", "app/new/3"];
    for key in written {
        client.put(key, "x");
    }
    let last_key = base64(written[2]);
    let events = client.watch(&prefix_range("app/"), seen + 1, |it| it["kv"]["key"] == last_key);
    let keys: Vec<String> = events.unwrap().iter().map(|it| Event::from_json(it).key).collect();
    assert_eq!(keys, written);
}
