//! `paxosd lock`: one command at a time, on whatever machine, and none without the lock.

use std::assert_matches;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hyper::Method;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use testkit::http::TOKEN;
use testkit::layout::apart;

use crate::Cluster;

const PAXOSD: &str = env!("CARGO_BIN_EXE_paxosd");

/// Starts processes that leave their process group, their session and their parent. Each writes its
/// id to a file of [`ESCAPED`], and ignores SIGTERM.
const ESCAPES: &str = r#"stay='trap "" TERM; echo $$ > $0; exec sleep 50'
    timeout 50 sh -c "$stay" group & setsid sh -c "$stay" session &
    (setsid sh -c "$stay" orphan &); wait"#;
const ESCAPED: [&str; 3] = ["group", "session", "orphan"];

/// `paxosd lock` with these arguments and without a terminal.
fn lock(cluster: &Cluster, args: &[&str]) -> Child {
    start(cluster, &[&[PAXOSD, "lock"], args].concat(), Stdio::null())
}

/// `paxosd lock` with these arguments in a terminal, whose keyboard is the child's standard input.
/// It writes its process id to the file `holder`, and the screen to the file `screen`.
fn lock_in_terminal(cluster: &Cluster, args: &str) -> Child {
    let line = format!("echo $$ > holder; exec '{PAXOSD}' lock {args}");
    // A job in the background inherits an ignored SIGINT, and the command would ignore it too.
    start(cluster, &["env", "--default-signal", "script", "-qefc", &line, "screen"], Stdio::piped())
}

/// Runs a command line in a session of its own, in the directory of the cluster.
fn start(cluster: &Cluster, line: &[&str], input: Stdio) -> Child {
    let mut command = Command::new("setsid");
    command.args(line).env("PAXOSD_CONFIG", cluster.config_file()).env("SHELL", "/bin/sh");
    command.env("PAXOSD_TOKEN", TOKEN).current_dir(cluster.data_dir());
    command.stdin(input).spawn().unwrap()
}

fn pid(child: &Child) -> Pid {
    Pid::from_child(child)
}

fn signal(child: &Child, signal: Signal) {
    kill_process(pid(child), signal).unwrap();
}

fn code(child: &mut Child) -> Option<i32> {
    child.wait().unwrap().code()
}

/// As [`code`], but it fails if the process does not end.
fn code_in_time(cluster: &Cluster, child: &mut Child) -> Option<i32> {
    cluster.poll("paxosd lock has ended", || child.try_wait().unwrap()).code()
}

/// The process whose id is written to `file`. The file is removed for the next one.
fn process_in(cluster: &Cluster, file: &str) -> Pid {
    let file = cluster.data_dir().join(file);
    let id = wait_for(cluster, &file).trim().parse().unwrap();
    fs::remove_file(file).unwrap();
    Pid::from_raw(id).unwrap()
}

fn runs(process: Pid) -> bool {
    testkit::procfs::runs(process.as_raw_pid().cast_unsigned())
}

/// The keys of the lock `name`.
fn queue(cluster: &Cluster, name: &str) -> Vec<Value> {
    let keys = cluster.client(1).get(&format!("/keys?prefix={name}/")).unwrap().json;
    keys["keys"].as_array().unwrap().clone()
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
    let mut cluster = Cluster::ten();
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
    assert_eq!(code_in_time(&cluster, &mut holder), Some(1));
    assert!(dir.join("warned").exists(), "it was asked to stop first");
    let last = fs::read_to_string(dir.join("alive")).unwrap();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(fs::read_to_string(dir.join("alive")).unwrap(), last, "nothing runs on");
}

#[test]
fn a_command_is_dead_before_its_expired_lock_passes_on() {
    apart("it pauses single nodes");
    let cluster = Cluster::ten();
    // The first command ignores SIGTERM, so only the SIGKILL at the end of the lease stops it.
    let stubborn = "trap '' TERM; echo $$ > first; exec sleep 50";
    let first_line = ["a", "--node", "client1", "--ttl", "5", "--", "sh", "-c", stubborn];
    let mut holder = lock(&cluster, &first_line);
    let first = process_in(&cluster, "first").as_raw_nonzero();
    // A process that is dead but not yet reaped has an empty command line.
    let first_is_dead = format!("! grep -qs sleep /proc/{first}/cmdline");
    let mut waiter = lock(&cluster, &["a", "--node", "client2", "--", "sh", "-c", &first_is_dead]);
    cluster.poll("the waiter is in the queue", || (queue(&cluster, "a").len() == 2).then_some(()));

    cluster.pause("client1");
    assert_eq!(code_in_time(&cluster, &mut waiter), Some(0), "both commands ran at once");
    assert_eq!(code_in_time(&cluster, &mut holder), Some(1));
}

#[test]
fn a_command_is_stopped_when_somebody_takes_its_lock_away() {
    let cluster = Cluster::start();
    let script = format!("trap 'echo > warned' TERM; {ESCAPES}");
    for name in ["deleted", "replaced", "revoked"] {
        // No renewal is due during this test.
        let mut holder = lock(&cluster, &[name, "--ttl", "600", "--", "sh", "-c", &script]);
        let started = ESCAPED.map(|file| process_in(&cluster, file));
        let entry = queue(&cluster, name).remove(0);
        let key = format!("/keys/{}", entry["key"].as_str().unwrap());
        let (method, path) = match name {
            "deleted" => (Method::DELETE, key),
            "replaced" => (Method::PUT, key),
            _ => (Method::DELETE, format!("/leases/{}", entry["lease"])),
        };
        assert_eq!(cluster.client(1).call(method, &path, &[], "").unwrap().status, 200);
        assert_eq!(code_in_time(&cluster, &mut holder), Some(1), "{name}");
        assert_eq!(started.map(runs), [false; 3], "{name}");
        fs::remove_file(cluster.data_dir().join("warned")).expect("it was asked to stop first");
    }
}

#[test]
fn nothing_outlives_a_holder_that_is_killed_or_stopped() {
    let cluster = Cluster::start();
    let script = format!("echo $PPID > guard; {ESCAPES}");
    for (name, ttl) in [("killed", "600"), ("unguarded", "600"), ("stopped", "5")] {
        let mut holder = lock(&cluster, &[name, "--ttl", ttl, "--", "sh", "-c", &script]);
        let started = ESCAPED.map(|file| process_in(&cluster, file));
        let guard = process_in(&cluster, "guard");
        match name {
            "killed" => kill_process_group(pid(&holder), Signal::KILL).unwrap(),
            "unguarded" => kill_process(guard, Signal::KILL).unwrap(),
            _ => signal(&holder, Signal::STOP),
        }
        cluster.poll(&format!("all processes of the {name} holder have ended"), || {
            let is_free = queue(&cluster, name).is_empty();
            let any_runs = started.into_iter().any(runs);
            assert!(!(is_free && any_runs), "a process outlives the {name} holder's lock");
            (!any_runs).then_some(())
        });
        signal(&holder, Signal::CONT);
        let expected = [("unguarded", 128 + 9), ("stopped", 1)].into_iter().find(|it| it.0 == name);
        assert_eq!(code_in_time(&cluster, &mut holder), expected.map(|it| it.1));
    }
}

#[test]
fn the_lock_waits_for_a_daemon_of_the_command_and_signals_reach_it() {
    let cluster = Cluster::start();
    let script = "echo $$ > command; setsid sh -c 'echo $$ > daemon; exec sleep 50' & exit 7";
    let mut holder = lock(&cluster, &["a", "--", "sh", "-c", script]);
    let (command, daemon) = (process_in(&cluster, "command"), process_in(&cluster, "daemon"));
    cluster.poll("the command has ended", || (!runs(command)).then_some(()));
    assert_eq!(code(&mut lock(&cluster, &["a", "--wait", "1", "--", "true"])), Some(3));
    signal(&holder, Signal::TERM);
    assert_eq!((code_in_time(&cluster, &mut holder), runs(daemon)), (Some(7), false));
}

#[test]
#[ignore = "needs root, unshare and setpriv"]
fn process_1_frees_the_lock_and_another_user_does_not_outlive_it() {
    let cluster = Cluster::start();
    // Without a /proc of its own, the ids there are not those that signals need.
    for proc in [&["--mount-proc"][..], &[]] {
        let script = "setsid sh -c 'echo > up; exec sleep 50' & sleep 0.1 &";
        let unshare = ["unshare", "--pid", "--fork", "--kill-child"];
        let line = [&unshare, proc, &[PAXOSD, "lock", "a", "--", "sh", "-c"]].concat();
        let ending = format!("{script} until [ -e up ]; do sleep 0.1; done; rm up; kill -TERM 1");
        let mut first = start(&cluster, &[&line[..], &[&ending]].concat(), Stdio::null());
        let code = code_in_time(&cluster, &mut first);
        assert_matches!(code, Some(0 | 143));
        assert_eq!(queue(&cluster, "a"), [""; 0]);
    }
    let script = "exec setpriv --reuid 65534 sh -c 'echo $$; exec sleep 50' > other";
    let mut holder = lock(&cluster, &["a", "--", "sh", "-c", script]);
    let other = process_in(&cluster, "other");
    holder.kill().unwrap();
    holder.wait().unwrap();
    cluster.poll("the other user's process has ended", || {
        let any_runs = runs(other);
        assert!(!any_runs || !queue(&cluster, "a").is_empty(), "it outlives the lock");
        (!any_runs).then_some(())
    });
}

#[test]
#[ignore = "needs root and setpriv"]
fn a_process_that_may_not_be_signalled_does_not_hold_the_lock() {
    let cluster = Cluster::start();
    // This user may use the files of the test and become another user, but not signal that one.
    let rights = "+setuid,+dac_override";
    let user = ["setpriv", "--reuid", "65534", "--inh-caps", rights, "--ambient-caps", rights];
    let script = "setpriv --reuid 65533 sh -c 'echo $$; exec sleep 50' > other &
        until [ -e seen ]; do sleep 0.05; done; exit 7";
    let line = [&user[..], &[PAXOSD, "lock", "a", "--", "sh", "-c", script]].concat();
    let mut holder = start(&cluster, &line, Stdio::null());
    let other = process_in(&cluster, "other");
    fs::write(cluster.data_dir().join("seen"), "").unwrap();
    assert_eq!((code_in_time(&cluster, &mut holder), runs(other)), (Some(7), true));
    kill_process(other, Signal::KILL).unwrap();

    // As in `sudo daemon & exit`: it changes its user only after the command has ended.
    let script = "exec 3<&0; echo $$ > command
        sh -c 'echo $$ > other; read go <&3; exec setpriv --reuid 65533 sleep 50' & exit 7";
    let line = [&user[..], &[PAXOSD, "lock", "a", "--", "sh", "-c", script]].concat();
    let mut holder = start(&cluster, &line, Stdio::piped());
    let (command, other) = (process_in(&cluster, "command"), process_in(&cluster, "other"));
    cluster.poll("the command has ended", || (!runs(command)).then_some(()));
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(queue(&cluster, "a").len(), 1, "so far it holds the lock");
    holder.stdin.take().unwrap().write_all(b"go\n").unwrap();
    assert_eq!((code_in_time(&cluster, &mut holder), runs(other)), (Some(7), true));
    kill_process(other, Signal::KILL).unwrap();
}

#[test]
#[ignore = "needs script, of util-linux"]
fn with_a_terminal_the_command_reads_it_and_gets_each_sigint_once() {
    let cluster = Cluster::start();
    let dir = cluster.data_dir();
    let job = "trap 'echo int >> got' INT; trap 'echo usr1 >> got' USR1; trap 'exit 9' TERM
        setsid sh -c 'echo $$ > daemon; exec sleep 50' &
        read line; echo $line > typed; while :; do sleep 0.05; done";
    fs::write(dir.join("job"), job).unwrap();
    let mut terminal = lock_in_terminal(&cluster, "a -- sh job");
    let mut keys = terminal.stdin.take().unwrap();
    let (holder, daemon) = (process_in(&cluster, "holder"), process_in(&cluster, "daemon"));
    keys.write_all(b"hello\n").unwrap();
    assert_eq!(wait_for(&cluster, &dir.join("typed")), "hello\n");
    let got = |lines: usize| {
        cluster.poll(&format!("the command has got {lines} signals"), || {
            fs::read_to_string(dir.join("got")).ok().filter(|it| it.lines().count() >= lines)
        })
    };
    keys.write_all(b"\x03").unwrap();
    got(1);
    // Signals are passed on in order, so a second SIGINT would come before this one.
    kill_process(holder, Signal::USR1).unwrap();
    got(2);
    kill_process(holder, Signal::INT).unwrap();
    assert_eq!(got(3), "int\nusr1\nint\n");
    kill_process(holder, Signal::TERM).unwrap();
    assert_eq!(code_in_time(&cluster, &mut terminal), Some(9));
    assert!(!runs(daemon), "the signals reach all processes");
}

#[test]
#[ignore = "needs script, of util-linux"]
fn with_a_terminal_nothing_outlives_a_lost_lock_or_a_killed_job() {
    let cluster = Cluster::start();
    // The end of the terminal must not be what stops the processes.
    let job = format!("trap '' HUP; sh -c 'echo $$ > child; exec sleep 600' & {ESCAPES}");
    fs::write(cluster.data_dir().join("job"), job.replace(" 50", " 600")).unwrap();
    for name in ["revoked", "killed"] {
        let mut terminal = lock_in_terminal(&cluster, &format!("{name} --ttl 600 -- sh job"));
        let holder = process_in(&cluster, "holder");
        let files = ESCAPED.into_iter().chain(["child"]);
        let started: Vec<Pid> = files.map(|file| process_in(&cluster, file)).collect();
        if name == "killed" {
            kill_process_group(holder, Signal::KILL).unwrap();
        } else {
            let lease = format!("/leases/{}", queue(&cluster, name)[0]["lease"]);
            cluster.client(1).call(Method::DELETE, &lease, &[], "").unwrap();
        }
        cluster.poll(&format!("all processes of the {name} job have ended"), || {
            (!started.iter().copied().any(runs)).then_some(())
        });
        assert_ne!(code_in_time(&cluster, &mut terminal), Some(0));
    }
}

#[test]
#[ignore = "needs script, of util-linux"]
fn with_a_terminal_a_background_process_holds_the_lock_until_ctrl_c() {
    let cluster = Cluster::start();
    let dir = cluster.data_dir();
    fs::write(dir.join("job"), "sh -c 'echo $$ > child; exec sleep 600' & exit 7").unwrap();
    let mut terminal = lock_in_terminal(&cluster, "a -- sh job");
    let child = process_in(&cluster, "child");
    cluster.poll("the user is told of the process", || {
        fs::read_to_string(dir.join("screen")).ok().filter(|text| text.contains("Ctrl-C"))
    });
    assert_eq!(code(&mut lock(&cluster, &["a", "--wait", "0", "--", "true"])), Some(3));
    terminal.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    assert_eq!((code_in_time(&cluster, &mut terminal), runs(child)), (Some(7), false));
}
