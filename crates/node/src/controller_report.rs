//! Reads the report of the Kubernetes controller, so that the node's status and metrics show it.
//!
//! The report is a `ConfigMap`, which the kubelet presents as one file for each key.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use paxosd_config::Origin;
use paxosd_core::types::xxh3::xxh3_64;
use paxosd_survey::ControllerReport;
use tokio::task::spawn_blocking;

use super::Shared;
use super::clock::sleep_until_next_second;

/// At most this much of each key is read, because every status response includes the report.
const VALUE_BYTES_MAX: u64 = 4096;

/// Starts the task that reads the report once a second, if the environment names its directory.
pub(super) fn start(shared: &Arc<Shared>, origin: &Origin) {
    let Some(copies) = origin.accepted_copies() else { return };
    let polling = poll(shared.clone(), origin.clone(), copies.directory().into());
    shared.tracker.spawn(shared.stop.clone().run_until_cancelled_owned(polling));
}

/// Publishes the report once a second. Returns only when the runtime shuts down.
async fn poll(shared: Arc<Shared>, origin: Origin, directory: Arc<Path>) {
    loop {
        let now_s = shared.clock.unix_ms() / 1000;
        let origin = origin.clone();
        let directory = directory.clone();
        let reading =
            spawn_blocking(move || read(&directory, origin.read().ok().as_deref(), now_s));
        let Ok(report) = reading.await else { return };
        shared.metrics.controller().set_report(report.as_ref());
        shared.controller_report.send_replace(report);
        sleep_until_next_second().await;
    }
}

/// Reads the report in `directory`. `file_text` is the text of the node's normal file, if that is
/// readable. Returns `None` if there is no report with a heartbeat. Blocks.
fn read(directory: &Path, file_text: Option<&str>, now_s: u64) -> Option<ControllerReport> {
    // The kubelet links each key into a directory that it replaces as a whole. Resolve the link
    // only once, so that all keys come from the same report.
    let heartbeat = directory.join("heartbeat").canonicalize().ok()?;
    let value = |key| read_as_one_line(&heartbeat.with_file_name(key));
    let heartbeat_s = value("heartbeat")?.parse().ok()?;
    let file = value("file");
    let is_about = |text: &str| file == Some(format!("{:016x}", xxh3_64(text.as_bytes())));
    Some(ControllerReport {
        state: value("state").unwrap_or_default(),
        reason: value("reason").unwrap_or_default(),
        since: value("since").unwrap_or_default(),
        heartbeat_s,
        age_s: now_s.saturating_sub(heartbeat_s),
        // Without the `ConfigMap`, the report is about an empty text, and the pod keeps its file.
        is_about_present_file: file_text.is_some_and(is_about) || is_about(""),
    })
}

/// Reads the beginning of a file. The text is untrusted and is shown in terminals, so its lines
/// are joined with punctuation, and other control characters become spaces.
fn read_as_one_line(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(VALUE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let mut joined = String::new();
    for line in String::from_utf8_lossy(&bytes).lines().map(str::trim).filter(|it| !it.is_empty()) {
        if !joined.is_empty() {
            joined.push_str(if joined.ends_with(['.', ':']) { " " } else { "; " });
        }
        joined.push_str(&line.replace(char::is_control, " "));
    }
    Some(joined)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_report_needs_a_heartbeat_and_its_text_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let write = |key: &str, value: &str| fs::write(dir.path().join(key), value).unwrap();
        write("reason", &format!("one\ntwo\u{1b}{}", "x".repeat(10_000)));
        assert_eq!(read(dir.path(), None, 100), None);
        write("heartbeat", "soon");
        assert_eq!(read(dir.path(), None, 100), None);

        write("heartbeat", "70\n");
        let report = read(dir.path(), None, 100).unwrap();
        assert_eq!((report.age_s, report.is_about_present_file), (30, false));
        assert!(report.reason.starts_with("one; two x"));
        assert_eq!(u64::try_from(report.reason.len()), Ok(VALUE_BYTES_MAX + 1));

        write("file", &format!("{:016x}", xxh3_64(b"")));
        assert!(read(dir.path(), Some("nodes: []"), 100).unwrap().is_about_present_file);
    }
}
