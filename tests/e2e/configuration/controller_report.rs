//! The nodes pass the report of the Kubernetes controller on to `paxosd why` and to their metrics.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use paxosd_core::types::xxh3::xxh3_64;
use serde_json::Value;

use super::accepted_copy::{beside, directory, start_with_copy};
use super::reload::{metric, rewrite};
use crate::Cluster;

#[test]
fn why_and_the_metrics_show_the_report_about_the_present_file() {
    let cluster = start_with_copy(|_| {});
    let gauge = |state: &str| {
        metric(&cluster, "client1", &format!("paxosd_controller_state{{state=\"{state}\"}}"))
    };
    report(&cluster, "waiting", 0);
    let waiting = only_finding(&cluster, "controller_waiting");
    assert_eq!(waiting["advice"], "Line 7 is the reason. Do this.");
    cluster.poll("the gauge is set", || (gauge("waiting") == Some(1.0)).then_some(()));
    assert_eq!(gauge("rejected"), Some(0.0));

    rewrite(&cluster, |config| config.client.timeout_ms += 1);
    cluster.poll("the gauge is cleared", || (gauge("waiting") == Some(0.0)).then_some(()));
    let outdated = only_finding(&cluster, "controller_working");
    assert!(outdated["text"].as_str().unwrap().contains("has not reported"), "{outdated}");

    report(&cluster, "in progress", 0);
    let working = cluster.poll("`why` shows the new report", || {
        let finding = only_finding(&cluster, "controller_working");
        (finding["advice"] == waiting["advice"]).then_some(finding)
    });
    assert_eq!(working["severity"], "info");

    let heartbeat_s = report(&cluster, "applied", 600);
    let stopped = only_finding(&cluster, "controller_down");
    assert!(stopped["advice"].as_str().unwrap().contains("kubectl"), "{stopped}");
    let line = format!("paxosd_controller_heartbeat_timestamp_seconds {heartbeat_s}\n");
    assert!(cluster.node_caller("client1").text("/metrics").unwrap().contains(&line));

    fs::write(cluster.config_file(), "[").unwrap();
    report(&cluster, "rejected", 0);
    let refused = only_finding(&cluster, "config_refused");
    assert_eq!(refused["advice"], "Line 7 is the reason. Do this.");
}

#[test]
fn why_advises_no_restart_by_hand_while_the_controller_works_or_has_rejected_the_file() {
    let cluster = start_with_copy(|_| {});
    rewrite(&cluster, |config| config.limits.peer_queue_frames += 1);
    for (state, advice) in [("in progress", "Wait: the controller"), ("rejected", "Do not restart")]
    {
        report(&cluster, state, 0);
        cluster.poll(&format!("`why` advises: {advice}"), || {
            let waits = findings(&cluster)?.into_iter().find(|it| it["kind"] == "config_waits")?;
            waits["advice"].as_str()?.starts_with(advice).then_some(())
        });
    }
}

/// Writes a report about the present file, whose heartbeat is `age_s` old. Returns the heartbeat.
fn report(cluster: &Cluster, state: &str, age_s: u64) -> u64 {
    let heartbeat_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() - age_s;
    let digest = xxh3_64(&fs::read(cluster.config_file()).unwrap());
    for (key, value) in [
        ("state", state),
        ("reason", "Line 7 is the reason.\nDo this.\n"),
        ("file", &format!("{digest:016x}")),
        ("heartbeat", &heartbeat_s.to_string()),
    ] {
        fs::write(directory(cluster).join(key), value).unwrap();
    }
    heartbeat_s
}

/// Returns the findings about the controller and the configuration.
fn findings(cluster: &Cluster) -> Option<Vec<Value>> {
    let (output, _) = beside(cluster, "client1", "why --output json");
    let mut findings = serde_json::from_str::<Value>(&output).ok()?["findings"].as_array()?.clone();
    findings.retain(|finding| {
        let kind = finding["kind"].as_str().unwrap();
        kind.starts_with("controller_") || kind.starts_with("config_")
    });
    Some(findings)
}

/// Waits until the only such finding has this `kind`, and returns it.
fn only_finding(cluster: &Cluster, kind: &str) -> Value {
    cluster.poll(&format!("`why` finds only {kind}"), || {
        let [finding] = <[Value; 1]>::try_from(findings(cluster)?).ok()?;
        (finding["kind"] == kind).then_some(finding)
    })
}
