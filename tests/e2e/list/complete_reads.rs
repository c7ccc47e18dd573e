//! A read of the list or of events is complete, or says that it is not.

use std::thread::sleep;
use std::time::Duration;

use paxosd_client::{Client, ErrorKind};
use serde_json::json;
use testkit::secured::without_tls;

use super::events::{append, page, read_all};
use super::resuming::start_with_deleted_event;
use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::keys::commands::{command, ok, start};

#[test]
fn a_replay_without_a_start_fails_after_retention_and_says_how_to_go_on() {
    let cluster = start_with_deleted_event();
    append(&cluster, &["cart"]);

    for query in ["", "&until=2999-01-01T00:00:00Z", "&since=2020-01-01T00:00:00Z&stream=true"] {
        let refused = page(&cluster, &format!("key=cart{query}"));
        assert_eq!(refused["status"], 410, "{query}");
        assert!(refused["hint"].as_str().unwrap().contains("from=oldest"), "{refused}");
    }
    for options in ["", " --follow", " --limit 1"] {
        let failed = command(&cluster, &format!("events cart{options}")).output().unwrap();
        assert!(!failed.status.success() && failed.stdout.is_empty(), "{failed:?}");
        assert!(String::from_utf8_lossy(&failed.stderr).contains("--from oldest"), "{failed:?}");
    }
    for query in ["from=oldest", "last=2", "reverse=true"] {
        let left = page(&cluster, &format!("key=cart&{query}"));
        assert_eq!(left["events"].as_array().unwrap().len(), 1, "{query}");
        assert_eq!((&left["reached_cut"], &left["has_more"]), (&json!(true), &json!(false)));
    }
    assert_eq!(page(&cluster, "key=cart&last=1")["reached_cut"], false);
    assert_eq!(ok(&cluster, "events cart --from oldest").lines().count(), 1);

    for start in ["last=2", "from=oldest"] {
        let mut stream = cluster.client(1).stream(&format!("/events?stream=true&{start}"), None);
        assert!(stream.text_until(|text| text.contains("cart")).contains("event: reached-cut"));
    }
    let mut new_events = cluster.client(1).stream("/events?stream=true", None);
    append(&cluster, &["new"]);
    assert_eq!(new_events.next_event().1["key"], "new");
}

#[test]
fn the_library_replays_what_is_left_only_if_it_is_asked_to() {
    without_tls("the library gets no CA here");
    let cluster = start_with_deleted_event();
    append(&cluster, &["cart"]);
    let url = format!("http://127.0.0.1:{}", cluster.node("client1").api_port);
    cluster.runtime().block_on(async {
        let client = Client::connect([url]).unwrap();
        assert_eq!(client.events("cart").next_page().await.unwrap_err().kind(), ErrorKind::Gone);
        assert_eq!(client.consume("at", "cart").next().await.unwrap_err().kind(), ErrorKind::Gone);

        let left = client.events("cart").start_at_oldest().next_page().await.unwrap().unwrap();
        assert!(left.reached_cut && left.events.len() == 1 && !left.has_more());
        let batch = client.consume("at", "cart").start_at_oldest().next().await.unwrap();
        assert_eq!(batch.events.len(), 1);
    });
}

#[test]
fn a_page_has_its_event_while_the_index_of_names_is_built() {
    let dir = tempfile::tempdir().unwrap();
    let (backup, old) = (dir.path().join("backup"), start());
    let long = json!({ "append": { "key": "other", "value": "y".repeat(20_000) } });
    append(&old, &["first"]);
    for _ in 0..10 {
        assert_eq!(
            old.client(1).post("/txn", &json!({ "then": vec![&long; 100] })).unwrap().status,
            200
        );
    }
    append(&old, &["last"]);
    done(&paxosd(&old, "backup", &backup, &[]));
    drop(old);
    let mut new = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    done(&paxosd(&new, "restore", &backup, &["--name", "learner1", "--skip-to", "auto"]));
    // A file in the place of its directory keeps the index from being stored.
    std::fs::write(new.data_dir().join("learner1/names"), "").unwrap();
    new.start_all();

    for query in ["key=last", "key=first&reverse=true"] {
        let found = page(&new, &format!("{query}&timeout_ms=60000"));
        assert_eq!(found["events"].as_array().unwrap().len(), 1, "{query}: {found}");
    }
}

#[test]
fn each_page_says_whether_more_follows() {
    let cluster = start();
    append(&cluster, &["b", "a", "b", "a", "b"]);
    for (path, has_more) in [
        ("/read", false),
        ("/read?limit=2", false),
        ("/read?from=1&limit=4", true),
        ("/read?from=1&limit=5", false),
        ("/read?from=9", false),
        ("/events?key=a&limit=1", true),
        ("/events?key=a&limit=2", false),
        ("/events?key=a&limit=1&reverse=true", true),
        ("/events?key=a&limit=2&reverse=true", false),
        ("/events?key=none", false),
    ] {
        assert_eq!(cluster.client(1).get(path).unwrap().json["has_more"], has_more, "{path}");
    }
    assert_eq!(cluster.client(1).get("/read?limit=2").unwrap().json["has_older"], true);

    let large = json!({ "key": "large", "value": "x".repeat(300_000) });
    for _ in 0..7 {
        assert_eq!(cluster.client(1).post("/events", &large).unwrap().status, 200);
    }
    let first = page(&cluster, "key=large&last=6");
    assert!(first["events"].as_array().unwrap().len() < 6 && first["has_more"] == true);
    assert_eq!(read_all(&cluster.client(1), "key=large&last=6").len(), 6);
    assert_eq!(ok(&cluster, "events large --last 6").lines().count(), 6);
}

#[test]
fn the_commands_print_everything_unless_they_have_a_limit() {
    let cluster = start();
    append(&cluster, &vec!["list/a"; 1200]);
    for (line, count) in [
        ("read", 1200),
        ("read --from 2", 1199),
        ("read --limit 1100", 1100),
        ("events", 1200),
        ("events --limit 1100", 1100),
        ("events --prefix list --limit 3 --reverse", 3),
        ("events --limit 3 --follow", 3),
    ] {
        assert_eq!(ok(&cluster, line).lines().count(), count, "{line}");
    }
    assert!(ok(&cluster, "read --limit 1100 --numbered").starts_with("101\t"));
    for line in ["events list", "events append", "events watch --follow"] {
        let refused = command(&cluster, line).output().unwrap();
        assert_eq!(refused.status.code(), Some(2), "{line}: {refused:?}");
    }
}

#[test]
fn until_leaves_out_the_events_from_its_time_on() {
    let cluster = start();
    append(&cluster, &["a", "b"]);
    sleep(Duration::from_millis(5));
    append(&cluster, &["c", "d"]);
    let time = page(&cluster, "key=c")["events"][0]["time"].as_str().unwrap().to_owned();

    for (query, keys) in
        [("", &["a", "b"][..]), ("&reverse=true", &["b", "a"]), ("&last=1", &["b"])]
    {
        let events = read_all(&cluster.client(1), &format!("until={time}{query}"));
        assert!(events.iter().map(|event| &event["key"]).eq(keys), "{query}: {events:?}");
    }
    assert_eq!(ok(&cluster, &format!("events --until {time}")).lines().count(), 2);
    for wrong in ["until=7".to_owned(), format!("until={time}&stream=true")] {
        assert_eq!(page(&cluster, &wrong)["status"], 400, "{wrong}");
    }
}

#[test]
fn a_quiet_stream_reports_its_progress_and_still_ends_without_a_quorum() {
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    append(&cluster, &["other", "other"]);
    let streams = ["/events?stream=true&key=a&from=1&", "/watch?from=3&"].map(|route| {
        let mut stream = cluster.client(1).stream(&format!("{route}progress_ms=250"), None);
        let progress = "event: progress\ndata: {\"next_index\":3}\nid: 3-";
        stream.text_until(|text| text.matches(progress).count() >= 2);
        stream
    });
    assert_eq!(page(&cluster, "progress_ms=250")["status"], 400);

    cluster.kill9("acceptor1");
    cluster.kill9("acceptor2");
    for stream in streams {
        assert!(stream.ends_cleanly());
    }
}
