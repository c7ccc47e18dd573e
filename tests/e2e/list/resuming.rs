//! Where readers of the list resume, and what they are told after retention or a restore.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use hyper::Method;
use paxosd_client::{Client, ErrorKind};
use serde_json::{Value, json};
use testkit::http::TOKEN;

use super::events::{append, page};
use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::disks::copy_directory;
use crate::keys::commands::{command, start, start_with};
use crate::support::segment::with_segments_of;

/// The streams of the list, each with the start of its query.
const STREAMS: [&str; 2] = ["/watch?", "/events?stream=true&"];

#[test]
fn both_streams_pass_the_gap_of_a_restore_and_refuse_a_position_inside_it() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    back_up_one_event(&backup);
    let new = restore(&backup, &["--skip-to", "5000"]);
    append(&new, &["new"]);

    for route in STREAMS {
        let path = format!("{route}from=1");
        let mut whole = new.client(1).stream(&path, None);
        assert_eq!([whole.next_event().0, whole.next_event().0], [1, 5000], "{route}");
        assert_eq!(new.client(1).stream(&path, Some(1)).next_event().0, 5000, "{route}");
        assert_eq!(refusal(&new, &path, "2")["resume_index"], 5000, "{route}");
        let beyond = refusal(&new, &path, "5001");
        assert_eq!((&beyond["status"], &beyond["replaced"]), (&json!(410), &json!(true)));
    }
    for query in ["", "last=2", "reverse=true"] {
        assert_eq!(page(&new, query)["events"].as_array().unwrap().len(), 2, "one page of {query}");
    }
    assert_eq!(new.client(1).get("/watch?from=2").unwrap().status, 410);
    assert!(!command(&new, "events --reverse --from 100").output().unwrap().status.success());
    let mut waiting = new.client(1).stream("/watch?from=5002", None);
    append(&new, &["skipped", "awaited"]);
    assert_eq!(waiting.next_event().1["value"], "awaited");
}

#[test]
fn the_indices_that_a_restore_has_skipped_do_not_count_as_values() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    back_up_one_event(&backup);
    let new = restore(&backup, &["--skip-to", "5000"]);
    append(&new, &["new"]);

    assert_eq!(new.number("learner1", "learned_values_count"), Some(2));
    let report = new.client(1).get("/cluster?fresh=true").unwrap().json;
    assert_eq!(report["lists"]["learner1"]["values"], 2, "{report}");
}

#[test]
fn a_cursor_of_a_stream_notices_a_loss_without_a_gap_and_is_told_where_to_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let old = back_up_one_event(&backup);
    append(&old, &["lost"]);
    let texts = STREAMS.map(|route| text_until_caught_up(&old, &format!("{route}from=1"), None));
    drop(old);

    for (options, resume_index) in [(&["--keep-indices"][..], 1), (&["--skip-to", "5000"], 5000)] {
        let new = restore(&backup, options);
        append(&new, &["new", "newer"]);
        for (route, text) in STREAMS.iter().zip(&texts) {
            let ids: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("id: ")).collect();
            let [_, kept, lost] = ids[..] else { panic!("{text}") };
            let resumed = text_until_caught_up(&new, route, Some(kept));
            assert!(resumed.contains("\"new\"") && !resumed.contains("kept"), "{resumed}");
            let refused = refusal(&new, route, lost);
            assert_eq!(
                (&refused["replaced"], &refused["resume_index"]),
                (&json!(true), &json!(resume_index))
            );
        }
    }
}

#[test]
fn every_reader_notices_that_the_volumes_were_put_back() {
    const STORING_NODES: [&str; 2] = ["acceptor1", "learner1"];
    let mut cluster = start();
    let copy = tempfile::tempdir().unwrap();
    append(&cluster, &["kept"]);
    cluster.kill9_all();
    for name in STORING_NODES {
        copy_directory(&cluster.data_dir().join(name), &copy.path().join(name));
    }
    cluster.start_all();
    append(&cluster, &["lost"]);
    let texts =
        STREAMS.map(|route| text_until_caught_up(&cluster, &format!("{route}from=1"), None));
    let cursor = page(&cluster, "")["cursor"].take();
    let runtime = cluster.runtime();
    let client = Client::builder([format!("http://{}", cluster.client(1))]).token(TOKEN);
    let mut values = runtime.block_on(async { client.build() }).unwrap().values(1).follow();
    assert_eq!(runtime.block_on(values.next_page()).unwrap().unwrap().values.len(), 2);

    cluster.kill9_all();
    for name in STORING_NODES {
        cluster.wipe(name);
        copy_directory(&copy.path().join(name), &cluster.data_dir().join(name));
    }
    cluster.start_all();
    append(&cluster, &["new", "newer"]);
    for (route, text) in STREAMS.iter().zip(&texts) {
        let ids: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("id: ")).collect();
        let [_, kept, lost] = ids[..] else { panic!("{text}") };
        assert!(text_until_caught_up(&cluster, route, Some(kept)).contains("\"new\""), "{route}");
        assert_eq!(refusal(&cluster, route, lost)["replaced"], true, "{route}");
    }
    let refused = page(&cluster, &format!("cursor={}", cursor.as_str().unwrap()));
    assert_eq!((&refused["replaced"], &refused["resume_index"]), (&json!(true), &json!(1)));
    let error = runtime.block_on(values.next_page()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ListReplaced, "{error}");
}

#[test]
fn the_newest_values_are_read_across_the_gaps_of_restores() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let read = |cluster: &Cluster, query: &str| {
        let page = cluster.client(1).get(&format!("/read?{query}")).unwrap().json;
        assert_eq!(page["has_more"], false, "{page}");
        json!([page["values"], page["indices"], page["next_index"]])
    };
    let old = start();
    old.client(1).post("/send", &json!({ "values": ["a", "b"] })).unwrap();
    done(&paxosd(&old, "backup", &backup, &[]));
    drop(old);

    let first = restore(&backup, &["--skip-to", "5000"]);
    assert_eq!(read(&first, ""), json!([["a", "b"], [1, 2], 5000]));
    assert_eq!(read(&first, "limit=1"), json!([["b"], [2], 5000]));
    append(&first, &["c"]);
    let backup = dir.path().join("second");
    done(&paxosd(&first, "backup", &backup, &[]));
    drop(first);

    let new = restore(&backup, &["--skip-to", "9000"]);
    new.client(1).send("d").unwrap();
    append(&new, &["e"]);
    assert_eq!(read(&new, ""), json!([["a", "b", "c", "d", "e"], [1, 2, 5000, 9000, 9001], 9002]));
    assert_eq!(read(&new, "limit=3"), json!([["c", "d", "e"], [5000, 9000, 9001], 9002]));
    assert_eq!(read(&new, "limit=2"), json!([["d", "e"], null, 9002]));
    assert_eq!(read(&new, "limit=2&filter=unnamed"), json!([["b", "d"], [2, 9000], 9002]));
    let names = new.client(1).get("/read").unwrap().json["keys"].take();
    assert_eq!(names, json!([{ "index": 5000, "key": "c" }, { "index": 9001, "key": "e" }]));
    let printed = command(&new, "read --limit 4").output().unwrap();
    assert_eq!(printed.stdout, b"\"b\"\n\"c\"\n\"d\"\n\"e\"\n", "{printed:?}");
    let shown = new.node_caller("learner1").text("/view-logs").unwrap();
    assert!(shown.contains("\"b\""), "{shown}");
}

#[test]
fn a_resumed_stream_repeats_its_position_and_says_when_it_has_caught_up() {
    let cluster = start();
    append(&cluster, &["a", "b"]);
    for route in STREAMS {
        let text = text_until_caught_up(&cluster, &format!("{route}cursors=false"), Some("2"));
        let data = r#"{"next_index":3,"oldest_index":1}"#;
        assert_eq!(text, format!(": resumed\nid: 2\n\nevent: caught-up\ndata: {data}\n\n"));
    }
    let newest = text_until_caught_up(&cluster, "/events?last=1&cursors=false", None);
    assert!(newest.starts_with("id: 1\n\nid: 2\ndata: "), "{newest}");
}

#[test]
fn a_reader_of_pages_waits_for_an_index_beyond_the_end() {
    let cluster = start();
    let cursor = page(&cluster, "from=3")["cursor"].take();
    let next_page = || page(&cluster, &format!("cursor={}", cursor.as_str().unwrap()));
    assert_eq!(next_page()["events"], json!([]));
    append(&cluster, &["a", "b", "awaited"]);
    assert_eq!(next_page()["events"][0]["key"], "awaited");
}

#[test]
fn a_replay_says_that_its_beginning_is_deleted_or_fails() {
    let cluster = start_with_deleted_event();
    // The index skips values without a name, but that says nothing about the deleted events.
    cluster.poll("the values are indexed", || {
        let metrics = cluster.node_caller("learner1").text("/metrics").ok()?;
        metrics.contains("\npaxosd_unindexed_values 0\n").then_some(())
    });
    sleep(Duration::from_millis(5));
    append(&cluster, &["cart"]);
    let time = page(&cluster, "key=cart&last=1")["events"][0]["time"].as_str().unwrap().to_owned();
    assert_eq!(page(&cluster, &format!("since={time}&complete=true"))["events"][0]["key"], "cart");

    assert!(page(&cluster, "key=cart&from=oldest")["oldest_index"].as_u64() > Some(1));
    for query in
        ["key=cart", "key=cart&last=2", "key=cart&since=2020-01-01T00:00:00Z", "key=x&reverse=true"]
    {
        let refused = page(&cluster, &format!("{query}&complete=true"));
        assert!(
            refused["status"] == 410 && refused["resume_index"].as_u64() > Some(1),
            "{refused}"
        );
    }
    assert_eq!(page(&cluster, "key=cart&last=1&complete=true")["events"][0]["key"], "cart");
    for options in [" --last 2", " --reverse"] {
        let warned = command(&cluster, &format!("events cart{options}")).output().unwrap();
        assert!(warned.status.success() && warned.stdout.ends_with(b"\"cart\"\n"), "{warned:?}");
        assert!(String::from_utf8_lossy(&warned.stderr).contains("may be missing"), "{warned:?}");
        assert!(
            !command(&cluster, &format!("events cart --complete{options}"))
                .output()
                .unwrap()
                .status
                .success()
        );
    }
}

/// Starts a cluster in which retention has deleted the first value, an event with the name `cart`.
pub(crate) fn start_with_deleted_event() -> Cluster {
    let cluster = start_with(|config| {
        with_segments_of(config, 256 << 10);
        config.learner.retain_values = 100;
    });
    append(&cluster, &["cart"]);
    assert_eq!(page(&cluster, "key=cart&complete=true")["oldest_index"], 1);
    let filler = json!({ "values": vec!["x".repeat(1000); 100] });
    cluster.poll("the first event is deleted", || {
        cluster.client(1).post("/send", &filler).unwrap();
        (cluster.number("learner1", "oldest_index")? > 1).then_some(())
    });
    cluster
}

fn back_up_one_event(backup: &Path) -> Cluster {
    let cluster = start();
    append(&cluster, &["kept"]);
    done(&paxosd(&cluster, "backup", backup, &[]));
    cluster
}

fn restore(backup: &Path, options: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    done(&paxosd(&cluster, "restore", backup, &[&["--name", "learner1"], options].concat()));
    cluster.start_all();
    cluster
}

/// Returns the error for a stream that resumes after `last_event_id`.
fn refusal(cluster: &Cluster, path: &str, last_event_id: &str) -> Value {
    cluster.client(1).call(Method::GET, path, &[("last-event-id", last_event_id)], "").unwrap().json
}

/// Returns the text of the stream at `path`, through its event `caught-up`.
fn text_until_caught_up(cluster: &Cluster, path: &str, last_event_id: Option<&str>) -> String {
    let mut headers = vec![("accept", "text/event-stream, application/json;q=0.5")];
    headers.extend(last_event_id.map(|id| ("last-event-id", id)));
    let mut stream = cluster.client(1).stream_with(&format!("{path}&caught_up=true"), &headers);
    stream.text_until(|text| text.contains("event: caught-up") && text.ends_with("\n\n"))
}
