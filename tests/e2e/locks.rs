//! `paxosd lock`: one command at a time, on whatever machine, and none without the lock.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::cluster::Cluster;
use super::http::TOKEN;

/// `paxosd lock` with these arguments. It runs in the directory of the cluster.
fn lock(cluster: &Cluster, args: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.arg("lock").args(args).env("PAXOSD_CONFIG", cluster.config_file());
    command.env("PAXOSD_TOKEN", TOKEN).current_dir(cluster.data_dir());
    command.stdin(Stdio::null()).spawn().unwrap()
}

fn signal(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(child.id().try_into().unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

fn code(child: &mut Child) -> Option<i32> {
    child.wait().unwrap().code()
}

fn wait_for(cluster: &Cluster, file: &Path) -> String {
    cluster.poll(&format!("there is {}", file.display()), || {
        fs::read_to_string(file).ok().filter(|text| text.ends_with('\n'))
    })
}

#[test]
fn commands_under_one_lock_run_one_after_another_in_the_order_of_their_start() {
    let cluster = Cluster::start();
    let dir = cluster.data_dir();
    // Each complains if another one runs.
    let script = "mkdir busy || echo twice >> order; \
                  echo $0 $PAXOSD_LOCK_REVISION $PAXOSD_LOCK_KEY >> order; sleep 0.3; rmdir busy";
    let mut children = Vec::new();
    for name in ["first", "second", "third"] {
        let child = lock(&cluster, &["job", "--", "sh", "-c", script, name]);
        // The value of its key ends with its process id.
        let pid = format!(":{}", child.id());
        cluster.poll("it waits in the queue, or has run", || {
            let keys = cluster.client(1).get("/keys?prefix=job/").ok()?.json;
            let mut holders = keys["keys"].as_array()?.iter().filter_map(|it| it["value"].as_str());
            let begun = fs::read_to_string(dir.join("order")).unwrap_or_default();
            (holders.any(|holder| holder.ends_with(&pid)) || begun.contains(name)).then_some(())
        });
        children.push(child);
    }
    assert_eq!(children.iter_mut().map(code).collect::<Vec<_>>(), [Some(0); 3]);
    let order = fs::read_to_string(dir.join("order")).unwrap();
    let lines: Vec<Vec<&str>> = order.lines().map(|line| line.split(' ').collect()).collect();
    let names: Vec<&str> = lines.iter().map(|line| line[0]).collect();
    assert_eq!(names, ["first", "second", "third"], "{order}");
    let tokens: Vec<u64> = lines.iter().map(|line| line[1].parse().unwrap()).collect();
    assert!(tokens.is_sorted() && lines.iter().all(|line| line[2].starts_with("job/")), "{order}");
    let left = cluster.client(1).get("/keys?prefix=job/").unwrap().json;
    assert_eq!(left["keys"], serde_json::json!([]), "they give the lock back");
}

#[test]
fn the_exit_code_and_the_signals_are_those_of_the_command() {
    let cluster = Cluster::start();
    let dir = cluster.data_dir();
    assert_eq!(code(&mut lock(&cluster, &["a", "--", "sh", "-c", "exit 7"])), Some(7));
    assert_eq!(code(&mut lock(&cluster, &["a", "--", "/no/such/program"])), Some(127));
    let script = "trap 'echo term > got; exit 9' TERM; echo > up; while :; do sleep 0.1; done";
    let mut holder = lock(&cluster, &["a", "--", "sh", "-c", script]);
    wait_for(&cluster, &dir.join("up"));
    assert_eq!(code(&mut lock(&cluster, &["a", "--wait", "0", "--", "true"])), Some(3));
    let mut waiting = lock(&cluster, &["a", "--", "true"]);
    std::thread::sleep(Duration::from_millis(500));
    signal(&waiting, Signal::TERM);
    assert_eq!(code(&mut waiting), Some(128 + 15));
    signal(&holder, Signal::TERM);
    assert_eq!(
        (code(&mut holder), wait_for(&cluster, &dir.join("got"))),
        (Some(9), "term\n".into())
    );
    assert_eq!(code(&mut lock(&cluster, &["a", "--wait", "0", "--", "true"])), Some(0));
}

#[test]
fn no_command_runs_on_when_its_lock_is_lost() {
    let mut cluster = Cluster::start();
    let dir = cluster.data_dir().to_owned();
    // It ignores the first signal, and has a process of its own that does too.
    let script = "trap 'date +%s%N > warned' TERM; echo > up; \
                  (trap '' TERM; while :; do date +%s%N > alive; sleep 0.05; done) & \
                  while :; do sleep 0.1; done";
    let mut holder = lock(&cluster, &["a", "--ttl", "5", "--", "sh", "-c", script]);
    wait_for(&cluster, &dir.join("up"));
    for acceptor in ["acceptor1", "acceptor2"] {
        cluster.kill9(acceptor);
    }
    let begin = Instant::now();
    assert_eq!(code(&mut holder), Some(1));
    let took = begin.elapsed();
    assert!(took < Duration::from_millis(5_500), "{took:?}");
    assert!(dir.join("warned").exists(), "it was asked to stop first");
    let last = fs::read_to_string(dir.join("alive")).unwrap();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(fs::read_to_string(dir.join("alive")).unwrap(), last, "nothing runs on");
    for acceptor in ["acceptor1", "acceptor2"] {
        cluster.start_node(acceptor);
    }
    // The same if the process that holds the lock is killed.
    let script = "echo $$ > pid; while :; do sleep 0.1; done";
    let mut holder = lock(&cluster, &["a", "--ttl", "5", "--", "sh", "-c", script]);
    let pid: i32 = wait_for(&cluster, &dir.join("pid")).trim().parse().unwrap();
    holder.kill().unwrap();
    holder.wait().unwrap();
    let pid = Pid::from_raw(pid).unwrap();
    cluster.poll("the command has ended", || {
        let state = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
        state.map_or(true, |state| state.contains(") Z ")).then_some(())
    });
}
