//! Commands take the names of machines, and messages use the names that the user knows.

use std::fs;
use std::process::{Command, Stdio};

use super::site::{Site, text};

#[test]
fn every_command_takes_the_name_of_a_machine() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put a 1 --timeout-ms 60000");
    let by_url =
        format!("unset PAXOSD_CONFIG; export PAXOSD_ENDPOINTS=https://127.0.0.11:{}", site.port);
    for before in ["true", &by_url] {
        for (line, says) in [
            ("logs machine1 --limit 1", "\nacceptor1 "),
            ("get machine1 /health", "client1"),
            ("keys get a --node machine1", "1"),
            ("send x --node machine1", "ok: index"),
            ("read --node machine1", "\"x\""),
            ("health --name machine1", "healthy"),
            ("scrub machine1", "learner1"),
            ("backup saved --name machine1", "is complete"),
        ] {
            let output = site.run_after(before, line);
            let printed = format!("\n{}", text(&output));
            assert!(output.status.success() && printed.contains(says), "{line}: {printed}");
        }
    }
    site.ok(&format!("keys get a --node machine1 --url https://127.0.0.11:{}", site.port));
    assert!(text(&site.run("logs machine2")).contains("there are machine1, with proposer1"));
    site.kill("machine1");

    fs::rename(site.path("machine1/data"), site.path("old")).unwrap();
    let restored = text(&site.run_after("cd machine1", "restore ../saved --name machine1"));
    assert!(restored.starts_with("learner1 has everything now"), "{restored}");
    let inside = "cd machine1; export PAXOSD_NAME=machine1";
    let process = site.command(inside, "run").stderr(Stdio::null()).spawn().unwrap();
    site.running.insert("machine1".to_owned(), process.into());
    site.wait_until("keys get a", |value| value.trim() == "1");
    site.wait_for("why", "All is well.");
    assert_eq!(text(&site.run_after(inside, "health")), "healthy\n");
    site.kill("machine1");

    let renamed = "export PAXOSD__CLUSTER__NAME=second";
    fs::remove_dir_all(site.path("old/acceptor1")).unwrap();
    let recovered = text(&site.run_after(renamed, "recover old --name machine1 --yes"));
    assert!(recovered.contains("learner1 has everything now"), "{recovered}");
}

#[test]
fn a_local_cluster_takes_the_name_of_a_machine() {
    let mut site = Site::new();
    let [api, monitor] = [(); 2].map(|()| [(); 4].map(|()| site.reserved.take()));
    let ports = format!("api_ports: {api:?}, monitor_ports: {monitor:?}");
    let config = format!("machines: [{{name: m, host: 127.0.0.1, number: 1, {ports}}}]");
    fs::write(site.path("cluster.yaml"), config).unwrap();
    let dev = site.command("true", "dev --nodes m").stdout(Stdio::null()).spawn().unwrap();
    site.running.insert("dev".to_owned(), dev.into());
    site.wait_for("why", "All is well.");
    assert_eq!(site.ok("dev kill m").matches("was killed").count(), 4);
    assert_eq!(site.ok("dev start m").matches("is running").count(), 4);
    site.ok("dev stop");
}

#[test]
fn a_command_that_can_read_the_key_of_a_machine_needs_no_token() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    let status = |before: &str| text(&site.run_after(before, "status"));
    assert!(status("unset PAXOSD_TOKEN_FILE; cd machine1").contains("1 of 1 machines healthy"));
    for before in ["true", "export PAXOSD_TOKEN=wrong; cd machine1"] {
        let said = status(&format!("unset PAXOSD_TOKEN_FILE; {before}"));
        assert!(said.contains("needs a valid token"), "{before}");
    }
    assert!(status("export PAXOSD_TOKEN=other").contains("have different tokens"));
}

#[test]
#[ignore = "needs root"]
fn on_an_installed_machine_commands_find_the_installed_file() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    // Only this command sees the new /etc.
    let installed = |line: &str| {
        let script = format!(
            "set -e; /bin/mount -n -t tmpfs none /etc; /bin/mkdir /etc/paxosd; cd machine1; \
             /bin/cp cluster.yaml /etc/paxosd/; exec \"$0\" {line}"
        );
        let mut command = Command::new("/usr/bin/unshare");
        command.args(["--mount", "/bin/sh", "-c", &script, env!("CARGO_BIN_EXE_paxosd")]);
        text(&command.env_clear().current_dir(site.path(".")).output().unwrap())
    };
    for (line, says) in [
        ("status", "1 of 1 machines healthy"),
        ("keys put a 1", "revision"),
        ("members", "machines that are members: machine1"),
        ("health --name machine1", "healthy"),
        ("check", "ok: "),
        ("run", "add --name with one of machine1,"),
        ("restore absent --name machine1", "data/learner1 is not empty"),
    ] {
        let printed = installed(line);
        assert!(printed.contains(says), "{line}: {printed}");
    }
}

#[test]
fn messages_have_the_names_of_unlisted_nodes_and_only_ports_that_listen() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.kill("machine1");
    site.ok("init 127.0.0.14 --replace machine1");
    site.start(&["machine4"]);
    site.wait_for_members(&[2, 3, 4]);
    site.launch(env!("CARGO_BIN_EXE_paxosd").as_ref(), "machine1", &site.path("machine1"));
    site.wait_for("health --name machine1 --config machine1/cluster.yaml", "healthy");

    let mut printed =
        ["members", "status --nodes", "why"].map(|line| text(&site.run(line))).concat();
    printed += &site.ok("logs --limit 1000");
    assert!(printed.contains("removes acceptor1, learner1"), "{printed}");
    for role in ["proposer", "acceptor", "learner", "client", "node"] {
        let is_bare = |rest: &str| rest.starts_with(|it: char| it.is_ascii_digit());
        assert!(!printed.split(&format!("{role} ")).skip(1).any(is_bare), "{role}: {printed}");
    }
    for machine in ["machine1", "machine2", "machine4"] {
        printed += &fs::read_to_string(site.path(&format!("{machine}.log"))).unwrap();
    }
    assert!(printed.contains(&format!("acceptor4 (acceptor) is at 127.0.0.14:{}", site.peer_port)));
    for address in printed.split("127.0.0.1").skip(1) {
        let port = address.get(1..).and_then(|it| it.strip_prefix(':')).unwrap_or_default();
        let port = port.split(|it: char| !it.is_ascii_digit()).next().unwrap().parse().unwrap_or(0);
        assert!(!(1..=8004).contains(&port), "nothing listens at 127.0.0.1{address}");
    }
}

#[test]
fn advice_adds_and_starts_whole_machines() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    for (removed, advice) in [
        ("acceptor2 learner2", "`paxosd members add machine2` lets it vote"),
        ("learner2", "`paxosd members add machine2` changes that"),
    ] {
        site.wait_for(&format!("members remove {removed}"), "count: learner1, learner3\n");
        let why = site.wait_until("why", |why| why.contains(advice) && why.starts_with("Warning"));
        assert!(!why.contains("add acceptor") && !why.contains("add learner"), "{why}");
        site.wait_for("members add machine2", "members: machine1, machine2, machine3\n");
        site.wait_for_members(&[1, 2, 3]);
    }
    site.kill("machine2");
    site.kill("machine3");
    site.wait_for("why", "Start machine2 or machine3.");
}

#[test]
fn a_refused_change_names_the_machine_that_it_waits_for() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    let refusal = text(&site.run("members add acceptor9"));
    assert!(refusal.contains("there is no acceptor `acceptor9`"), "{refusal}");
    site.kill("machine3");
    site.wait_for("why", "machine3 is down");
    site.wait_for("members remove machine2", "do not answer: acceptor3 on machine3");
    site.kill("machine2");
    let reason =
        "no leader, and these acceptors do not answer: acceptor2 on machine2, acceptor3 on";
    let refusal = site.wait_for("members remove machine2", reason);
    assert!(refusal.contains("hint: `paxosd why`"), "{refusal}");
}
