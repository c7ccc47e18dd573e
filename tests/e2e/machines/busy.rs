//! The shared ports of machines under load.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::Value;

use super::site::Site;

/// Writes keys through the first two machines, and checks that each write is confirmed.
fn write(site: &Site, callers: u32, writes: u64, value_bytes: u32) {
    let urls = [11, 12].map(|host| format!("--url https://127.0.0.{host}:{}", site.port)).join(" ");
    let load = format!("--clients {callers} --requests {writes} --value-bytes {value_bytes}");
    let line = format!("bench write --api etcd-json {load} {urls} --timeout-ms 60000");
    let output = site.run(&format!("{line} --output json"));
    let report: Value = serde_json::from_slice(&output.stdout).expect(&line);
    assert_eq!(report["writes"]["granted"], writes, "{output:?}");
}

#[test]
fn many_callers_and_long_values_pass_a_slow_reader_and_a_machine_that_hangs() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put first x --timeout-ms 60000");
    // Nobody reads its pipe until the end, so it stops at the first long value.
    let line = format!("keys watch --from 1 --output json --url https://127.0.0.11:{}", site.port);
    let mut reader = site.command("true", &line).stdout(Stdio::piped()).spawn().unwrap();
    let events = BufReader::new(reader.stdout.take().unwrap());
    site.running.insert("reader".to_owned(), reader.into());

    write(&site, 8, 24, 900_000);
    site.signal("machine3", Signal::STOP);
    site.wait_for("why", "machine3");
    site.ok("keys put hangs x --timeout-ms 60000");
    write(&site, 200, 2000, 128);
    write(&site, 8, 24, 900_000);
    site.ok("keys put last x --timeout-ms 60000");
    site.signal("machine3", Signal::CONT);
    site.wait_for("why", "All is well.");
    site.wait_for(
        &format!("keys list last --stale --url https://127.0.0.13:{}", site.port),
        "last",
    );

    let mut revisions = Vec::new();
    for line in events.lines() {
        let event: Value = serde_json::from_str(&line.unwrap()).unwrap();
        revisions.push(event["revision"].as_u64().unwrap());
        if event["changes"][0]["key"] == "last" {
            break;
        }
    }
    assert_eq!(revisions, (revisions[0]..).take(2051).collect::<Vec<_>>());
}
