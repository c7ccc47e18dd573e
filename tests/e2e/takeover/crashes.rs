//! Kills a member after each step of a takeover. Its next start must finish the takeover.
//!
//! A step is a successful system call that changes a directory or syncs a temporary file.
//! strace stops the member after each such call, and the test either continues or kills the member.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::contents::Contents;
use super::operator::{LATE_COMMITS, READY};
use crate::machines::group::Group;
use crate::machines::site::Site;

const STEP_CALLS: &str = "/^(rename.*|mkdir.*|unlink.*|rmdir|fsync)$";

/// Far longer than a takeover takes.
const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "needs etcd and etcdctl, and strace"]
fn a_lone_member_finishes_after_a_kill_at_any_step() {
    kill_at_each_step::<1>("--wal-dir NAME.wal", |source| source);
}

#[test]
#[ignore = "needs some minutes, etcd and etcdctl, and strace"]
fn the_source_finishes_after_a_kill_at_any_step() {
    kill_at_each_step::<3>("", |source| source);
}

#[test]
#[ignore = "needs some minutes, etcd and etcdctl, and strace"]
fn another_member_finishes_after_a_kill_at_any_step() {
    kill_at_each_step::<3>("", |source| (source + 1) % 3);
}

/// `choose` gets the place of the source, and returns the place of the member to kill.
fn kill_at_each_step<const N: usize>(flags: &str, choose: fn(usize) -> usize) {
    let mut group = Group::of_etcd::<N>(Site::new(), "http", &format!("{LATE_COMMITS} {flags}"));
    group.enable_users();
    let mut root = group.client(Some("root"));
    root.put("only/in/the/log", "x");
    let expected = Contents::read(&mut root);
    group.stop_all();
    group.save_directories();
    assert!((0..N).all(|at| group.database_revision(at) < expected.revision));
    group.take_over();
    assert_has(&group, &expected, "without a kill");
    let victim = choose(group.source());

    let mut killed_after = Vec::new();
    loop {
        group.stop_all();
        group.restore_directories();
        for at in (0..N).filter(|at| *at != victim) {
            group.start_paxosd(at, "");
        }
        start_traced(&mut group, victim);
        let Some(step) = run_until_step(&group, victim, killed_after.len()) else { break };
        group.stop(victim, Signal::KILL);
        eprintln!("killed after step {}: {step}", killed_after.len());
        group.start_paxosd(victim, "");
        assert_has(&group, &expected, &step);
        assert!(group.site.path(&format!("m{}.etcd/proxy", victim + 1)).is_file(), "{step}");
        killed_after.push(step);
    }
    for name in ["/takeover/", "/proxy", "snap.before-paxosd", "acceptor"] {
        assert!(killed_after.iter().any(|step| step.contains(name)), "no step has changed {name}");
    }
}

fn start_traced(group: &mut Group, at: usize) {
    let trace = group.site.path("trace");
    fs::write(&trace, "").unwrap();
    let mut strace = Command::new("strace");
    // With --daemonize, the new process is paxosd itself, and strace is its grandchild.
    strace.args(["--daemonize", "--follow-forks", "--decode-fds=path", "--successful-only"]);
    strace.args([format!("--trace={STEP_CALLS}"), format!("--inject={STEP_CALLS}:signal=STOP")]);
    strace.arg("--output").arg(trace).args([env!("CARGO_BIN_EXE_paxosd"), "etcd"]);
    strace.args(group.members[at].flags.split_whitespace()).current_dir(group.site.path(""));
    group.site.spawn(&group.members[at].name, &mut strace);
}

/// Continues a traced member until it has done the step with this `index`, and returns that system
/// call. Returns `None` if the member becomes ready with fewer steps.
fn run_until_step(group: &Group, at: usize, index: usize) -> Option<String> {
    let name = &group.members[at].name;
    let began = Instant::now();
    let mut continued = 0;
    while !group.site.log(name).contains(READY) {
        let trace = fs::read_to_string(group.site.path("trace")).unwrap();
        if let Some(step) = trace.lines().filter(|line| is_step(line)).nth(index) {
            return Some(step.to_owned());
        }
        let stops = trace.matches("stopped by SIGSTOP").count();
        if stops > continued {
            continued = stops;
            group.site.signal(name, Signal::CONT);
        }
        assert!(began.elapsed() < TIMEOUT, "{trace}\n{}", group.site.logs());
        sleep(Duration::from_millis(1));
    }
    None
}

/// Returns whether a line of the trace is a step.
///
/// The sync of a directory is no step, because a killed process leaves the same files without it.
/// Calls for the spare segments of a journal are no steps either. A background thread makes a
/// varying number of them, which would shift the indexes of the later steps between runs.
fn is_step(line: &str) -> bool {
    // If another thread interrupts the line of a call, the result follows in a line of its own.
    let is_call = line.contains('(') && (line.ends_with("= 0") || line.ends_with("...>"));
    let is_temporary = line.contains(".part>") || line.contains(".tmp>");
    is_call && !line.contains("spare-") && (is_temporary || !line.contains(" fsync("))
}

/// Checks that all members serve the `expected` contents, and that the cluster confirms a write.
fn assert_has(group: &Group, expected: &Contents, step: &str) {
    for (at, member) in group.members.iter().enumerate() {
        group.wait_for_log(at, READY);
        let contents = Contents::read(&mut group.client_at(at, Some("root")));
        assert_eq!(contents.difference(expected), None, "at {}, after {step}", member.name);
    }
    assert!(group.client(Some("root")).put("new", "x") > expected.revision);
}
