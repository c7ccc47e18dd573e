//! Checks recorded histories of other systems, some correct and some not. The checkers must tell
//! which is which.

use std::fs;
use std::path::PathBuf;

use sim::linearizable::check_file;

#[test]
#[ignore = "needs outside files: recorded histories"]
fn every_recorded_history_gets_its_known_verdict() {
    let folder = folder();
    let verdicts = fs::read_to_string(folder.join("verdicts.csv")).unwrap();
    let mut judged = 0;
    for line in verdicts.lines().filter(|line| !line.is_empty()) {
        let (file, verdict) = line.split_once(',').unwrap();
        let report = check_file(&folder.join(file)).unwrap();
        let said = if report.violation.is_some() { "violation" } else { "linearizable" };
        assert_eq!(said, verdict, "{file}: {report:?}");
        judged += 1;
    }
    assert!(judged > 0, "verdicts.csv names no file");
    eprintln!("{judged} recorded histories judged");
}

#[test]
#[ignore = "needs outside files: recorded histories"]
fn a_shortest_prefix_breaks_and_all_before_its_last_line_does_not() {
    let folder = folder();
    let verdicts = fs::read_to_string(folder.join("verdicts.csv")).unwrap();
    for file in verdicts.lines().filter_map(|line| line.strip_suffix(",violation")) {
        let text = fs::read_to_string(folder.join(file)).unwrap();
        let judge = |lines: usize| {
            let prefix: String = text.split_inclusive('\n').take(lines).collect();
            sim::linearizable::check_text(&prefix).unwrap().violation
        };
        let whole = judge(usize::MAX).expect("a recorded violation");
        let prefix = judge(whole.prefix_lines).expect("the prefix breaks");
        assert_eq!(prefix.prefix_lines, whole.prefix_lines, "{file}");
        assert_eq!(judge(whole.prefix_lines - 1), None, "{file}");
    }
}

/// The folder with the histories and their `verdicts.csv`. They belong to other projects, so they
/// are not in this repository.
fn folder() -> PathBuf {
    std::env::var_os("PAXOSD_HISTORIES").expect("PAXOSD_HISTORIES names the folder").into()
}
