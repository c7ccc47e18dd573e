//! `paxosd status` and `paxosd why` name each state in which a cluster needs help.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use paxosd::cli::args::CommandLine;
use paxosd::config::{Config, NodeConfig, TlsMode};
use paxosd::types::{NodeId, Role};
use serde_json::Value;
use testkit::config::write_config;
use testkit::http::TOKEN;
use testkit::layout::machines;
use testkit::network::Network;
use testkit::secured::{ask_for_tokens, settings, without_tls};

use crate::Cluster;
use crate::faults::duplicate_processes::with_old_machine;
use crate::security::credentials::write_chain;

/// Makes a test of each row: a function that puts a cluster into a state, the exit code of
/// `paxosd why`, the kind of its finding, and words that it must say.
macro_rules! states {
    ($($(#[$attribute:meta])* $state:ident => $code:literal, $kind:expr, $words:expr;)+) => {
        mod why_names {
            $(
                #[test]
                $(#[$attribute])*
                fn $state() {
                    super::$state().wait_for($code, $kind, &$words);
                }
            )+
        }
    };
}

states! {
    a_healthy_cluster => 0, None, ["All is well.", "3 of 3 acceptors vote"];
    a_machine_that_hangs => 1, Some("no_spare_acceptor"), ["Restart acceptor3."];
    members_that_the_file_omits =>
        1, Some("member_unlisted"), ["If one more acceptor fails", "`paxosd members remove 6 9`"];
    a_learner_that_the_file_omits =>
        1, Some("member_unlisted"), ["If one more learner fails", "`paxosd members remove 9`"];
    members_that_only_the_disks_remember =>
        3, Some("no_quorum"), ["acceptor 5 and acceptor 6 do not answer", "`paxosd recover DIR`"];
    a_wiped_acceptor => 1, Some("acceptor_not_voting"), ["`paxosd members replace acceptor3`"];
    most_acceptors_lost => 3, Some("acceptors_lost"), ["`paxosd recover DIR --name learner1`"];
    a_machine_forgotten_in_a_restore =>
        3, Some("mixed_directories"), ["move the directories of acceptor1 and learner1 away"];
    directories_of_an_earlier_cluster =>
        1, Some("mixed_directories"), ["acceptor3 and learner3 have the data of another cluster"];
    a_client_that_is_cut_off => 1, Some("client_cut_off"), ["client1 is cut off from the leader"];
    a_cut_link_to_the_leader => 1, Some("detour"), ["only through another node"];
    a_refused_file_of_tokens => 1, Some("credentials_refused"), ["api.tokens_file"];
    a_refused_certificate => 1, Some("credentials_refused"), ["client2.crt", "`paxosd check FILE`"];
    a_chain_that_expires_soon =>
        1, Some("certificate_ends"), ["intermediate certificate", "expires in 5 days"];
    a_node_with_a_certificate_of_another_ca =>
        1, Some("node_unhealthy"), ["client2 runs, but cannot be asked: its certificate"];
    a_replaced_machine_that_boots_again => 1, Some("twin"), ["second process"];
    a_caller_without_a_token => 4, None, ["needs a valid token", "set PAXOSD_TOKEN", "/v3/auth/"];
}

fn a_healthy_cluster() -> Stage {
    Stage::start(|_| {})
}

fn a_machine_that_hangs() -> Stage {
    let stage = a_healthy_cluster();
    stage.cluster.pause(&machine(3));
    stage
}

/// Before format version 8, a start with another file changes no member.
fn a_cluster_that_records_no_file() -> Stage {
    let mut stage = Stage::prepare(|config| config.cluster.format_max = 7);
    stage.start_machines(&[1, 2, 3]);
    stage.write();
    let format = || stage.cluster.health("learner1").map(|it| it.1["format_version"].clone());
    stage.cluster.poll("format version 7 is in force", || (format()? == 7).then_some(()));
    stage
}

fn members_that_the_file_omits() -> Stage {
    let mut stage = a_cluster_that_records_no_file();
    stage.restart_with(&[1, 2]);
    stage
}

fn a_learner_that_the_file_omits() -> Stage {
    let mut stage = a_cluster_that_records_no_file();
    stage.change_members(&["remove", "acceptor3"]);
    stage.restart_with(&[1, 2]);
    stage
}

/// No proposer learns the epoch without a quorum.
fn members_that_only_the_disks_remember() -> Stage {
    let mut stage = a_healthy_cluster();
    stage.restart_with(&[1]);
    stage
}

fn a_wiped_acceptor() -> Stage {
    let mut stage = a_healthy_cluster();
    stage.cluster.kill9(&machine(3));
    stage.cluster.wipe("acceptor3");
    stage.cluster.start_node(&machine(3));
    stage
}

fn most_acceptors_lost() -> Stage {
    let mut stage = a_healthy_cluster();
    stage.lose_two_disks();
    stage
}

fn a_machine_forgotten_in_a_restore() -> Stage {
    let mut stage = a_healthy_cluster();
    stage.forget_a_machine_in_a_restore();
    stage
}

fn directories_of_an_earlier_cluster() -> Stage {
    let mut stage = a_healthy_cluster();
    let (data, kept) = (stage.cluster.data_dir().to_owned(), ["acceptor3", "learner3"]);
    stage.cluster.kill9_all();
    for name in kept {
        fs::rename(data.join(name), data.join(format!("old-{name}"))).unwrap();
    }
    stage.wipe(&[1, 2]);
    stage.start_machines(&[1, 2, 3]);
    stage.write();
    stage.cluster.kill9(&machine(3));
    stage.wipe(&[3]);
    for name in kept {
        fs::rename(data.join(format!("old-{name}")), data.join(name)).unwrap();
    }
    stage.start_machines(&[3]);
    stage
}

fn a_client_that_is_cut_off() -> Stage {
    let (stage, mut network) = Stage::start_with_network();
    network.cut_off("client1");
    Stage { _network: Some(network), ..stage }
}

fn a_cut_link_to_the_leader() -> Stage {
    let (stage, mut network) = Stage::start_with_network();
    let leader = stage.cluster.leader();
    network.cut(&[&leader], &[if leader == "proposer3" { "client2" } else { "client3" }]);
    Stage { _network: Some(network), ..stage }
}

fn a_refused_file_of_tokens() -> Stage {
    let stage = Stage::start(ask_for_tokens);
    let file = &stage.cluster.config.api.tokens_file;
    fs::write(file, fs::read_to_string(file).unwrap() + "- {name: a}\n").unwrap();
    stage
}

fn a_refused_certificate() -> Stage {
    let stage = Stage::start_with_chain([900, 900, 300]);
    fs::write(stage.cluster.data_dir().join("tls/client2.crt"), "no certificate").unwrap();
    stage
}

fn a_chain_that_expires_soon() -> Stage {
    Stage::start_with_chain([900, 5, 300])
}

fn a_node_with_a_certificate_of_another_ca() -> Stage {
    let mut stage = Stage::start_with_chain([900, 900, 300]);
    let mut config = stage.cluster.config.clone();
    let cluster = &mut stage.cluster;
    let (dir, file) = (cluster.data_dir().join("other"), cluster.data_dir().join("other.yaml"));
    write_chain(cluster, &dir, [900, 900, 300]);
    config.tls = settings(&dir, TlsMode::Required);
    write_config(&config, &file);
    cluster.kill9("client2");
    cluster.own_files.insert("client2".to_owned(), file);
    cluster.start_node("client2");
    stage
}

fn a_replaced_machine_that_boots_again() -> Stage {
    Stage::of(with_old_machine())
}

fn a_caller_without_a_token() -> Stage {
    let mut stage = Stage::start(ask_for_tokens);
    // An ordinary user has the configuration, but cannot read the key of the nodes.
    let mut config = stage.cluster.config.clone();
    config.api.node_key_file += ".unreadable";
    for file in [&mut config.tls.certificate_file, &mut config.tls.key_file] {
        *file = file.replace("{name}", "unreadable");
    }
    stage.file = stage.cluster.data_dir().join("user.yaml");
    write_config(&config, &stage.file);
    stage
}

#[test]
fn status_counts_members_that_the_file_omits_until_they_are_removed() {
    let stage = members_that_the_file_omits();
    // One proposer can lead before the other knows the epoch.
    let counts = "2 of 3 acceptors vote, 2 needed; 8 of 10 nodes healthy";
    let status = stage.wait_until(&["status"], |code, said| code == 0 && said.contains(counts));
    assert!(status.contains("Warning: acceptor 6 and learner 9 are still members"), "{status}");
    // The learner has to be named in this request, although no node knows its address.
    stage.change_members(&["remove", "6"]);
    stage.change_members(&["remove", "9"]);
    stage.wait_for(0, None, &["2 of 2 acceptors vote, 2 needed; 8 of 8 nodes healthy"]);
}

#[test]
fn learners_are_removed_and_added_by_command() {
    let mut stage = a_healthy_cluster();
    let members = stage.change_members(&["remove", "learner2", "learner3"]);
    assert!(members.contains("learners that count: learner1\n"), "{members}");
    let members = stage.change_members(&["add", "learner2"]);
    assert!(members.contains("learners that count: learner1, learner2\n"), "{members}");
    assert!(members.contains("learners that do not count: learner3\n"), "{members}");
    stage.cluster.kill9("learner3");
    let said = stage.wait_for(1, Some("node_down"), &["learner3 does not answer."]);
    assert!(!said.contains("one more learner"), "it does not count: {said}");
    let last = ["members", "remove", "learner1", "learner2"];
    stage.wait_until(&last, |code, said| code == 4 && said.contains("at least one of each"));
}

#[test]
fn members_does_not_advise_deleting_an_acceptor_that_is_joining() {
    let mut stage = a_healthy_cluster();
    stage.change_members(&["remove", "acceptor3"]);
    let cluster = &mut stage.cluster;
    let new = NodeConfig {
        name: "acceptor4".to_owned(),
        id: NodeId::new(13).unwrap(),
        api_port: cluster.free_port(),
        monitor_port: cluster.free_port(),
        ..cluster.config.named("acceptor1").unwrap().clone()
    };
    cluster.config.nodes.push(new);
    write_config(&cluster.config, &cluster.config_file());
    let has_seen =
        |said: &str| said.contains("not yet members: acceptor4") && said.contains("delete");
    let said = stage.wait_until(&["members"], |_, said| has_seen(said));
    assert!(said.contains("that you can delete: acceptor3\n"), "{said}");

    // Proposers that start with this file still add it, once it runs.
    stage.cluster.kill9_all();
    stage.start_machines(&[1, 2, 3]);
    let said = stage.wait_until(&["members"], |_, said| has_seen(said));
    assert!(said.contains("that you can delete: acceptor3\n"), "{said}");
}

#[test]
fn the_advice_for_a_machine_forgotten_in_a_restore_cures_it() {
    let mut stage = a_machine_forgotten_in_a_restore();
    stage.wait_for(3, Some("mixed_directories"), &["learner2 was restored"]);
    stage.cluster.kill9_all();
    stage.wipe(&[1]);
    stage.start_machines(&[1, 2, 3]);
    stage.wait_for(0, None, &["All is well."]);
    assert_eq!(stage.cluster.values("learner1"), ["written"]);
}

#[test]
fn status_and_logs_ask_for_a_token_too() {
    let stage = a_caller_without_a_token();
    for verb in [&["status"][..], &["logs"], &["logs", "--follow"]] {
        stage.wait_until(verb, |code, said| code == 4 && said.contains("needs a valid token"));
    }
    let (code, said) = run(stage.command(&["why"]).env("PAXOSD_TOKEN", "mistyped"));
    assert!(code == 4 && said.contains("this token is not valid in this cluster"), "{said}");
}

#[test]
fn every_command_asks_the_cluster_at_the_urls() {
    let mut stage = a_healthy_cluster();
    let backup = stage.cluster.data_dir().join("backup").display().to_string();
    let name = stage.cluster.config.cluster.name.clone();
    let commands = [
        (&["status"][..], "12 of 12 nodes healthy"),
        (&["why"], "All is well."),
        (&["members"], "acceptors that vote: acceptor1, acceptor2, acceptor3"),
        (&["logs", "acceptor2", "--limit", "1"], "acceptor2 "),
        (&["get", "learner3", "/health", "--pick", "/name"], "learner3"),
        (&["backup", &backup], &name),
    ];
    let by_variable_only = [
        (&["read", "--node", "learner2"][..], "written"),
        (&["health", "--name", "acceptor1"], "healthy"),
        (&["health"], "healthy"),
    ];
    let url = stage.url("client2");
    let (other, mut config) =
        (stage.file.with_file_name("other.yaml"), stage.cluster.config.clone());
    "other".clone_into(&mut config.cluster.name);
    for node in &mut config.nodes {
        "127.0.0.2".clone_into(&mut node.host);
    }
    write_config(&config, &other);
    let succeeds = |command: &mut Command, words: &str| {
        stage.cluster.poll(&format!("{command:?} says `{words}`"), || {
            let (code, said) = run(command);
            (code == 0 && said.contains(words)).then_some(())
        });
    };
    for (verb, words) in commands {
        succeeds(stage.without_file(verb).args(["--url", &url]), words);
    }
    for (verb, words) in commands.into_iter().chain(by_variable_only) {
        // The variable wins over a file of another cluster.
        let mut command = stage.without_file(verb);
        succeeds(command.env("PAXOSD_ENDPOINTS", &url).env("PAXOSD_CONFIG", &other), words);
    }

    // If nothing answers at the URL, no other cluster is taken instead.
    let port = stage.cluster.free_port();
    for (verb, _) in commands {
        let nobody = format!("127.0.0.1:{port}");
        let (code, said) = run(stage.command(verb).env("PAXOSD_ENDPOINTS", &nobody));
        assert!(code == 3 && said.contains(&nobody), "{verb:?}: {said}");
    }
}

#[test]
fn hints_without_a_quorum_name_only_options_that_the_command_has() {
    let mut stage = a_healthy_cluster();
    stage.cluster.kill9(&machine(2));
    stage.cluster.kill9(&machine(3));
    let backup = stage.cluster.data_dir().join("backup").display().to_string();
    for line in [
        "send a --timeout-ms 500",
        "read --timeout-ms 500",
        "keys put a b --timeout-ms 500",
        "keys get a --timeout-ms 500",
        "keys list --timeout-ms 500",
        "keys delete a --timeout-ms 500",
        "get learner1 /get-values?timeout_ms=500",
        "members add acceptor9",
        &format!("backup {backup}"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let (code, said) = run(&mut stage.command(&words));
        assert_ne!(code, 0, "{line}: {said}");
        assert_commands_parse(&said);
        let (_, help) = run(stage.command(&words).arg("--help"));
        let outside_commands = said.split('`').filter(|part| !part.starts_with("paxosd "));
        let words =
            outside_commands.flat_map(|it| it.split(|c: char| !c.is_alphabetic() && c != '-'));
        for option in words.filter(|word| word.starts_with("--")) {
            let is_listed =
                help.lines().any(|it| it.split_whitespace().take(2).any(|it| it == option));
            assert!(is_listed, "`paxosd {line}` has no {option}: {said}");
        }
    }
}

/// A cluster on three machines, and an operator who asks it.
struct Stage {
    /// Declared before the cluster, in whose runtime it runs.
    _network: Option<Network>,
    cluster: Cluster,
    /// The operator's configuration file.
    file: PathBuf,
}

impl Stage {
    fn of(cluster: Cluster) -> Self {
        Self { _network: None, file: cluster.config_file(), cluster }
    }

    fn prepare(change: impl FnOnce(&mut Config)) -> Self {
        Self::of(Cluster::prepare_from("config/three.yaml", |config| {
            config.api.admin_calls = true;
            config.acceptor.replace_after_ms = 0;
            change(config);
        }))
    }

    fn start(change: impl FnOnce(&mut Config)) -> Self {
        let mut stage = Self::prepare(change);
        stage.start_machines(&[1, 2, 3]);
        stage.write();
        stage.cluster.wait_for_format();
        stage
    }

    fn start_with_network() -> (Self, Network) {
        let mut stage = Self::prepare(|_| {});
        let processes = machines(stage.cluster.names());
        let network = Network::start(&mut stage.cluster, &processes);
        (stage, network)
    }

    /// Machine 1 and client2 with TLS; all twelve nodes would need 132 handshakes. The CA, the
    /// intermediate and the nodes' certificates are valid for so many `days`.
    fn start_with_chain(days: [i64; 3]) -> Self {
        without_tls("this test writes the certificates itself");
        let mut stage = Self::prepare(|config| {
            config.tls = settings(&config.data_dir.join("tls"), TlsMode::Required);
            config.nodes.retain(|node| node.name.ends_with('1') || node.name == "client2");
        });
        let dir = stage.cluster.data_dir().join("tls");
        write_chain(&stage.cluster, &dir, days);
        stage.cluster.encrypt(&dir.join("ca.crt"));
        stage.start_machines(&[1]);
        stage.cluster.start_node("client2");
        stage.write();
        stage
    }

    fn start_machines(&mut self, numbers: &[u8]) {
        for number in numbers {
            self.cluster.start_node(&machine(*number));
        }
    }

    /// Writes a value, and waits until all learners have it on disk.
    fn write(&self) {
        let cluster = &self.cluster;
        cluster.wait_serving();
        cluster.poll("a value is written", || {
            cluster.client(1).send_as("once", "written").ok().filter(|it| it.status == 200)
        });
        for learner in &cluster.names_of(Role::Learner) {
            cluster.poll(&format!("{learner} has it on disk"), || {
                let state = cluster.view_logs(learner)?;
                let is_stored = state["durable_slot"] == state["delivered_slot"];
                (state["delivered_index"] == 1 && is_stored).then_some(())
            });
        }
    }

    fn wipe(&self, numbers: &[u8]) {
        for number in numbers {
            self.cluster.wipe(&format!("acceptor{number}"));
            self.cluster.wipe(&format!("learner{number}"));
        }
    }

    /// Stops all machines, and starts some with a file that lists only these.
    fn restart_with(&mut self, numbers: &[u8]) {
        self.cluster.kill9_all();
        let stays =
            |node: &NodeConfig| numbers.iter().any(|it| node.name.ends_with(&it.to_string()));
        self.cluster.config.nodes.retain(stays);
        write_config(&self.cluster.config, &self.file);
        self.start_machines(numbers);
    }

    fn lose_two_disks(&mut self) {
        self.cluster.kill9(&machine(2));
        self.cluster.kill9(&machine(3));
        self.wipe(&[2, 3]);
        self.start_machines(&[2, 3]);
    }

    fn forget_a_machine_in_a_restore(&mut self) {
        let backup = self.cluster.data_dir().join("backup").display().to_string();
        self.wait_until(&["backup", &backup], |code, _| code == 0);
        self.cluster.kill9_all();
        self.wipe(&[2, 3]);
        let (code, said) = run(&mut self.command(&["restore", &backup, "--name", "learner2"]));
        assert_eq!(code, 0, "{said}");
        self.start_machines(&[1, 2, 3]);
    }

    /// Runs `paxosd members` with `order` until the next epoch has begun, and returns the members.
    /// An answer can be lost when the leader changes.
    fn change_members(&self, order: &[&str]) -> String {
        let epoch = |said: &str| said.trim_end().rsplit_once("epoch ")?.1.parse::<u64>().ok();
        let before = epoch(&self.wait_until(&["members"], |code, _| code == 0));
        self.cluster.poll(&format!("the members have changed by {order:?}"), || {
            let (code, said) = run(&mut self.command(&["members"]));
            if code == 0 && epoch(&said) > before {
                return Some(said);
            }
            let (code, said) = run(self.command(&["members"]).args(order));
            (code == 0).then_some(said)
        })
    }

    fn url(&self, node: &str) -> String {
        format!("{}://127.0.0.1:{}", self.cluster.config.scheme(), self.cluster.node(node).api_port)
    }

    /// The command of an operator who has the configuration file.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        command.args(arguments).env_clear().env("PAXOSD_CONFIG", &self.file);
        command
    }

    /// The command of an operator who has a token and the CA, but no configuration file.
    fn without_file(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(arguments);
        command.env_remove("PAXOSD_CONFIG").env("PAXOSD_TOKEN", TOKEN);
        command.env("PAXOSD_CA_FILE", &self.cluster.config.tls.ca_file);
        command
    }

    /// Repeats a command until its exit code and its output are right, and returns the output.
    fn wait_until(&self, arguments: &[&str], is_right: impl Fn(i32, &str) -> bool) -> String {
        let mut last = String::new();
        self.cluster.poll(&format!("{arguments:?} says the right thing"), || {
            let (code, said) = run(&mut self.command(arguments));
            if said != last {
                eprintln!("{arguments:?} exits with {code}:\n{said}");
                last.clone_from(&said);
            }
            is_right(code, &said).then_some(said)
        })
    }

    /// Waits until `paxosd why` exits with `code`, says `words`, and has a finding of this `kind`.
    fn wait_for(&self, code: i32, kind: Option<&str>, words: &[&str]) -> String {
        let said = self.wait_until(&["why"], |exit, said| {
            exit == code && words.iter().all(|words| said.contains(words))
        });
        assert!(!said.contains("electing"), "{said}");
        assert_commands_parse(&said);
        if let Some(kind) = kind {
            self.wait_until(&["why", "--output", "json"], |_, said| {
                let document: Value = serde_json::from_str(said).unwrap();
                document["findings"].as_array().unwrap().iter().any(|it| it["kind"] == kind)
            });
        }
        said
    }
}

/// The process that runs the four nodes of a machine.
fn machine(number: u8) -> String {
    let roles = ["proposer", "acceptor", "learner", "client"];
    machines(roles.map(|role| format!("{role}{number}")).into()).remove(0)
}

/// The exit code of `command`, and all that it printed.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

/// Checks that each command in `text` can be typed as it is shown.
fn assert_commands_parse(text: &str) {
    for command in text.split('`').skip(1).step_by(2).filter(|it| it.starts_with("paxosd ")) {
        let words = command.split(' ').map(|word| word.trim_matches('\''));
        CommandLine::parse_line(words)
            .unwrap_or_else(|error| panic!("`{command}` in {text}: {error}"));
    }
}
