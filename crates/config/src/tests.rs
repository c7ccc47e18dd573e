//! Tests of the whole configuration: the shipped file, every error message, and which node a
//! process is.

use serde_yaml::Value;

use super::*;

const SHIPPED: &str = include_str!("../../../config/cluster.yaml");

/// A small valid cluster. From line 2 on, each line has one node.
const SMALL: &str = "\
nodes:
  - {name: p1, id: 1, role: proposer, host: p1, api_port: 3001, monitor_port: 8000}
  - {name: a1, id: 2, role: acceptor, host: a1, api_port: 4001, monitor_port: 8000}
  - {name: l1, id: 3, role: learner, host: l1, api_port: 5001, monitor_port: 8000}
";

fn env(variables: &[(&str, &str)]) -> Env {
    variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn parse(text: &str, variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    Config::parse("c.yaml".to_owned(), text.to_owned(), &env(variables))
}

/// Returns the errors for `text`, one per line, or an empty string if it is valid.
fn errors_for(text: &str, variables: &[(&str, &str)]) -> String {
    parse(text, variables).map_or_else(|errors| errors.to_string(), |_| String::new())
}

fn shipped() -> Config {
    parse(SHIPPED, &[]).unwrap()
}

/// Returns the name of the node in the shipped file that these sources identify, or the errors.
fn identity(name: Option<&str>, variables: &[(&str, &str)]) -> Result<String, String> {
    identified(SHIPPED, name, variables).map(|node| node.name)
}

fn identified(
    text: &str,
    name: Option<&str>,
    variables: &[(&str, &str)],
) -> Result<NodeConfig, String> {
    let config = parse(text, variables).map_err(|errors| errors.to_string())?;
    config.identify(name, &env(variables)).map_err(|errors| errors.to_string())
}

/// Uncomments the newer settings in the shipped file. They are commented out there, so that nodes
/// of the first release can still read the file during an upgrade.
pub(crate) fn with_new_settings(shipped: &str) -> String {
    let is_new = |line: &str| {
        let key = line.strip_prefix("  # ").and_then(|rest| rest.split_once(": "));
        key.is_some_and(|(key, _)| {
            schema::SECTIONS
                .iter()
                .any(|(_, settings)| settings.iter().any(|(name, _)| *name == key))
        })
    };
    // Some sections are commented out entirely.
    let shipped = schema::SECTIONS.iter().fold(shipped.to_owned(), |text, (section, _)| {
        text.replace(&format!("\n# {section}:\n"), &format!("\n{section}:\n"))
    });
    let line = |line: &str| if is_new(line) { line.replacen("# ", "", 1) } else { line.to_owned() };
    shipped.lines().map(line).collect::<Vec<_>>().join("\n")
}

mod the_shipped_file {
    use super::*;

    #[test]
    fn is_valid_and_lists_the_ten_nodes_of_the_contract() {
        let config = shipped();
        let nodes: Vec<(&str, u8, u16)> = config
            .nodes
            .iter()
            .map(|node| (node.name.as_str(), node.id.get(), node.api_port))
            .collect();
        assert_eq!(
            nodes,
            [
                ("proposer1", 1, 3001),
                ("proposer2", 2, 3002),
                ("proposer3", 3, 3003),
                ("acceptor1", 4, 4001),
                ("acceptor2", 5, 4002),
                ("acceptor3", 6, 4003),
                ("learner1", 7, 5001),
                ("learner2", 8, 5002),
                ("client1", 9, 6001),
                ("client2", 10, 6002),
            ]
        );
        for node in &config.nodes {
            assert_eq!(node.host, node.name);
            assert_eq!(node.monitor_port, 8000);
            assert!(node.name.starts_with(node.role.as_str()));
        }
    }

    #[test]
    fn shows_every_setting_at_its_default() {
        let nodes_alone = SMALL;
        let mut defaults = parse(nodes_alone, &[]).unwrap();
        let config = shipped();
        defaults.nodes.clone_from(&config.nodes);
        defaults.source.clone_from(&config.source);
        assert_eq!(config, defaults);

        let written: Value = serde_yaml::from_str(&with_new_settings(SHIPPED)).unwrap();
        for (section, settings) in schema::SECTIONS {
            for (key, _) in *settings {
                assert!(written[*section].get(*key).is_some(), "{section}.{key} is not shown");
            }
        }
    }

    #[test]
    fn is_checked_in_one_line() {
        let path = testkit::documents::path("config/cluster.yaml");
        assert_eq!(
            check(&path, &Env::new()).unwrap(),
            "ok: 10 nodes (3 proposers, 3 acceptors, 2 learners, 2 clients), quorum 2 of 3"
        );
    }

    #[test]
    fn becomes_one_machine_for_development() {
        let dev = shipped().for_dev().unwrap();
        let ports: Vec<u16> = dev.nodes.iter().map(|node| node.monitor_port).collect();
        assert_eq!(ports, (8001..=8010).collect::<Vec<u16>>());
        assert!(dev.nodes.iter().all(|node| node.host == "127.0.0.1"));
        assert!(dev.api.protocol_calls);
        assert_eq!(
            dev.node_dir(dev.named("client1").unwrap()),
            Path::new("./data").join("client1")
        );
    }
}

mod a_rule {
    use super::*;

    /// Appends `more` to `SMALL` and checks the errors, in order. `more` begins at line 5.
    fn assert_appended_errors(more: &str, expected: &[&str]) {
        let message = errors_for(&format!("{SMALL}{more}"), &[]);
        assert_eq!(message.lines().collect::<Vec<_>>(), expected, "{more}");
    }

    /// Checks the errors for `SMALL` with `from` replaced by `to`.
    fn assert_altered_errors(from: &str, to: &str, expected: &[&str]) {
        assert!(SMALL.contains(from), "{from}");
        let message = errors_for(&SMALL.replacen(from, to, 1), &[]);
        assert_eq!(message.lines().collect::<Vec<_>>(), expected, "{from} -> {to}");
    }

    #[test]
    fn refuses_an_unknown_key_and_guesses_the_one_meant() {
        for (more, expected) in [
            (
                "election:\n  hearbeat_ms: 5\n",
                "c.yaml:6:3: election.hearbeat_ms: unknown key `hearbeat_ms`; did you mean \
                 `heartbeat_ms`?",
            ),
            (
                "tls: {cert_file: a}\n",
                "c.yaml:5:7: tls.cert_file: unknown key `cert_file`; did you mean \
                 `certificate_file`?",
            ),
            (
                "api: {cert_file: a}\n",
                "c.yaml:5:7: api.cert_file: unknown key `cert_file`; did you mean \
                 `certificate_file` under `tls:` or `callers:`?",
            ),
            (
                "elections: {}\n",
                "c.yaml:5:1: elections: unknown key `elections`; did you mean `election`?",
            ),
            (
                "heartbeat_ms: 5\n",
                "c.yaml:5:1: heartbeat_ms: unknown key `heartbeat_ms`; it belongs under \
                 `election:`",
            ),
            (
                "api: {colour: red}\n",
                "c.yaml:5:7: api.colour: unknown key `colour`; choose one of: protocol_calls, \
                 admin_calls, tokens_file, node_key_file, cors_origins, literal_plus, \
                 audit_writes, open_member_list, users",
            ),
            ("log: {7: red}\n", "c.yaml:5:1: log: `7` is not the name of a setting; write a word"),
        ] {
            assert_appended_errors(more, &[expected]);
        }
        assert_altered_errors(
            "host: a1",
            "hots: a1",
            &[
                "c.yaml:3:5: nodes[1]: `host` is missing; write a DNS name or an IP address",
                "c.yaml:3:39: nodes[1].hots: unknown key `hots`; did you mean `host`?",
            ],
        );
    }

    #[test]
    fn refuses_a_value_of_another_kind_or_out_of_range() {
        for (more, expected) in [
            (
                "election: {timeout_ms: soon}\n",
                "c.yaml:5:12: election.timeout_ms: `soon` is not valid; write a whole number from \
                 2 to 600000, or a duration such as 500ms or 2s",
            ),
            (
                "gossip: {fanout: '100'}\n",
                "c.yaml:5:10: gossip.fanout: 100 is over 99; write a whole number from 1 to 99",
            ),
            (
                "gossip:\n  fanout: 0   # nobody\n",
                "c.yaml:6:3: gossip.fanout: 0 is below 1; write a whole number from 1 to 99",
            ),
            (
                "gossip: {fanout: 2.5}\n",
                "c.yaml:5:10: gossip.fanout: 2.5 is not valid; write a whole number from 1 to 99",
            ),
            (
                "gossip: {fanout: -1}\n",
                "c.yaml:5:10: gossip.fanout: -1 is not valid; write a whole number from 1 to 99",
            ),
            (
                "api: {protocol_calls: yes}\n",
                "c.yaml:5:7: api.protocol_calls: `yes` is not valid; write true or false",
            ),
            (
                "log:\n  level: loud\n",
                "c.yaml:6:3: log.level: `loud` is not valid; write one of off, error, warn, info, \
                 debug, trace",
            ),
            (
                "log: loud\n",
                "c.yaml:5:1: log: `loud` is not a section; write one or more of its \
                 settings: level, format",
            ),
            ("data_dir: [a]\n", "c.yaml:5:1: data_dir: a list is not valid; write a directory"),
            (
                "data_dir: !home a\n",
                "c.yaml:5:1: data_dir: the tag !home is not valid; write a directory",
            ),
            (
                "data_dir: ''\n",
                "c.yaml:5:1: data_dir: no directory is given; write one, such as `./data`",
            ),
            (
                "cluster: {name: Paxos}\n",
                "c.yaml:5:11: cluster.name: `Paxos` is not a valid name; write 1 to 63 of a-z, 0-9 \
                 and `-`, beginning and ending with a letter or digit",
            ),
        ] {
            assert_appended_errors(more, &[expected]);
        }
    }

    #[test]
    fn refuses_an_invalid_node() {
        for (from, to, expected) in [
            (
                "id: 2",
                "id: 100",
                "c.yaml:3:16: nodes[1].id: 100 is over 99; write an id from 1 to 99",
            ),
            ("id: 2", "id: 0", "c.yaml:3:16: nodes[1].id: 0 is below 1; write an id from 1 to 99"),
            (
                "id: 2",
                "id: 1",
                "c.yaml:3:16: nodes[1].id: 1 is already the id of p1; write another id from 1 to \
                 99, such as 2",
            ),
            (
                "name: l1",
                "name: p1",
                "c.yaml:4:6: nodes[2].name: another node is already called `p1`; write another \
                 name",
            ),
            (
                "name: l1",
                "name: l_1",
                "c.yaml:4:6: nodes[2].name: `l_1` is not a valid name; write 1 to 63 of a-z, 0-9 \
                 and `-`, beginning and ending with a letter or digit",
            ),
            (
                "role: learner",
                "role: leaner",
                "c.yaml:4:23: nodes[2].role: `leaner` is not valid; write one of proposer, \
                 acceptor, learner, client",
            ),
            (
                "host: l1",
                "host: 'http://l1'",
                "c.yaml:4:38: nodes[2].host: `http://l1` is not a valid host; write a DNS name or \
                 an IP address, without `http://` and port",
            ),
            (
                "host: l1",
                "host: 10.0.0.300",
                "c.yaml:4:38: nodes[2].host: `10.0.0.300` is not a valid host; write a DNS name or \
                 an IP address, without `http://` and port",
            ),
            (
                "api_port: 5001",
                "api_port: 0",
                "c.yaml:4:48: nodes[2].api_port: 0 is below 1; write a port from 1 to 65535",
            ),
            (
                "api_port: 5001",
                "api_port: 70000",
                "c.yaml:4:48: nodes[2].api_port: 70000 is over 65535; write a port from 1 to 65535",
            ),
            (
                "api_port: 5001",
                "api_port: 8000",
                "c.yaml:4:64: nodes[2].monitor_port: l1:8000 is already the api_port of l1; write \
                 another port or host",
            ),
            (
                "host: l1",
                "host: A1",
                "c.yaml:4:64: nodes[2].monitor_port: A1:8000 is already the monitor_port of a1; \
                 write another port or host",
            ),
            (
                "role: acceptor",
                "role: proposer",
                "c.yaml:1:1: nodes: there is no acceptor; list at least one node with `role: \
                 acceptor`",
            ),
            (
                "role: learner",
                "role: client",
                "c.yaml:1:1: nodes: there is no learner; list at least one node with `role: \
                 learner`",
            ),
            (
                "role: proposer",
                "role: client",
                "c.yaml:1:1: nodes: there is no proposer; list at least one node with `role: \
                 proposer`",
            ),
        ] {
            assert_altered_errors(from, to, &[expected]);
        }
    }

    #[test]
    fn refuses_settings_that_cannot_work_together() {
        for (more, expected) in [
            (
                "election:\n  heartbeat_ms: 50\n  timeout_ms: 99\n",
                "c.yaml:7:3: election.timeout_ms: 99 is too small; write at least 100 (twice \
                 election.heartbeat_ms)",
            ),
            (
                "election:\n  heartbeat_ms: 200\n",
                "c.yaml:5:1: election.timeout_ms: 300 is too small; write at least 400 (twice \
                 election.heartbeat_ms)",
            ),
            (
                "client: {retry_ms: 6000}\n",
                "c.yaml:5:10: client.retry_ms: 6000 is more than client.timeout_ms (5000); write \
                 at most 5000, or raise client.timeout_ms",
            ),
            (
                "learner: {gap_ms: 301}\n",
                "c.yaml:5:11: learner.gap_ms: 301 is more than learner.fill_after_ms (300); write \
                 at most 300, or raise learner.fill_after_ms",
            ),
            (
                "gossip: {suspect_ms: 200}\n",
                "c.yaml:5:10: gossip.suspect_ms: 200 is too small; write at least 201 (more than \
                 gossip.interval_ms)",
            ),
            (
                "gossip: {dead_ms: 1000}\n",
                "c.yaml:5:10: gossip.dead_ms: 1000 is too small; write at least 1001 (more than \
                 gossip.suspect_ms)",
            ),
            (
                "gossip: {forget_ms: 3000}\n",
                "c.yaml:5:10: gossip.forget_ms: 3000 is too small; write at least 3001 (more than \
                 gossip.dead_ms)",
            ),
            (
                "limits: {value_bytes: 8388609}\n",
                "c.yaml:5:10: limits.value_bytes: 8388609 is more than limits.request_bytes \
                 (8388608); write at most 8388608, or raise limits.request_bytes",
            ),
            (
                "limits: {request_bytes: 16777216}\n",
                "c.yaml:5:1: limits.frame_bytes_max: 16777216 is too small; write at least \
                 17002752 (room for limits.request_bytes and limits.request_values)",
            ),
            (
                "limits: {frame_bytes_max: 16777217}\n",
                "c.yaml:5:10: limits.frame_bytes_max: 16777217 is more than journal.segment_bytes \
                 (16777216); write at most 16777216, or raise journal.segment_bytes",
            ),
            (
                "proposer: {batch_bytes_max: 14854825}\n",
                "c.yaml:5:12: proposer.batch_bytes_max: 14854825 is too large; write at most \
                 14854824, or raise limits.frame_bytes_max",
            ),
            (
                "acceptor: {promise_page_bytes: 14854825}\n",
                "c.yaml:5:12: acceptor.promise_page_bytes: 14854825 is too large; write at most \
                 14854824, or raise limits.frame_bytes_max",
            ),
            (
                "acceptor: {turn_bytes_max: 16777217}\n",
                "c.yaml:5:12: acceptor.turn_bytes_max: 16777217 is more than journal.segment_bytes \
                 (16777216); write at most 16777216, or raise journal.segment_bytes",
            ),
            (
                "journal: {max_bytes: 67108863}\n",
                "c.yaml:5:11: journal.max_bytes: 67108863 is too small; write at least 67108864 \
                 (four times journal.segment_bytes)",
            ),
            (
                "proposer: {queue_bytes_max: 8388607}\n",
                "c.yaml:5:12: proposer.queue_bytes_max: 8388607 is too small; write at least \
                 8388608 (limits.request_bytes, because the largest request must fit into the \
                 queue)",
            ),
            (
                "proposer: {batch_commands_max: 65537}\n",
                "c.yaml:5:12: proposer.batch_commands_max: 65537 is more than \
                 proposer.queue_commands_max (65536); write at most 65536, or raise \
                 proposer.queue_commands_max",
            ),
            (
                "acceptor: {accept_window_slots: 7}\n",
                "c.yaml:1:1: proposer.window_slots: 8 is more than acceptor.accept_window_slots \
                 (7); write at most 7, or raise acceptor.accept_window_slots",
            ),
            (
                "proposer: {window_slots: 4097}\n",
                "c.yaml:5:12: proposer.window_slots: 4097 is more than learner.window_slots \
                 (4096); write at most 4096, or raise learner.window_slots",
            ),
        ] {
            assert_appended_errors(more, &[expected]);
        }
    }

    #[test]
    fn takes_only_three_numbers_as_the_version_of_etcd() {
        for version in ["v3.6.4", "3.6.4.1", "3.06.4"] {
            let expected = format!(
                "c.yaml:5:10: client.etcd_version: `{version}` is not a valid version; write three \
                 numbers, such as 3.6.4"
            );
            assert_appended_errors(&format!("client: {{etcd_version: {version}}}\n"), &[&expected]);
        }
    }

    #[test]
    fn requires_a_node_key_when_callers_need_tokens() {
        assert_appended_errors(
            "api: {tokens_file: t.yaml}\n",
            &["c.yaml:5:7: api.tokens_file: the nodes could not authenticate each other; write \
               api.node_key_file too, with a key that `paxosd token` prints"],
        );
    }

    #[test]
    fn requires_all_tls_files_or_none() {
        let error = "c.yaml:5:1: tls: key_file is missing; TLS needs ca_file, certificate_file and \
                     key_file";
        assert_appended_errors("tls: {ca_file: ca.crt, certificate_file: a.crt}\n", &[error]);
        let alone = parse(&format!("{SMALL}tls: {{client_ca_file: ca.crt}}\n"), &[]).unwrap_err();
        assert!(alone.to_string().contains("present certificates only with TLS"), "{alone}");
        // Nodes that authenticate each other by certificate need no shared key.
        let files = "tls: {ca_file: ca.crt, certificate_file: a.crt, key_file: a.key}\n";
        let both = format!("{SMALL}{files}api: {{tokens_file: t.yaml}}\n");
        assert!(parse(&both, &[]).is_ok());
    }

    #[test]
    fn does_not_hide_another() {
        assert_appended_errors(
            "gossip: {fanout: 0}\nlog: {format: xml}\nelection:\n  timeout: 9\n",
            &[
                "c.yaml:5:10: gossip.fanout: 0 is below 1; write a whole number from 1 to 99",
                "c.yaml:6:7: log.format: `xml` is not valid; write one of text, json",
                "c.yaml:8:3: election.timeout: unknown key `timeout`; did you mean `timeout_ms`?",
            ],
        );
        assert_appended_errors(
            "election: {timeout_ms: 2}\nclient: {retry_ms: 9999}\n",
            &[
                "c.yaml:5:12: election.timeout_ms: 2 is too small; write at least 100 (twice \
                 election.heartbeat_ms)",
                "c.yaml:6:10: client.retry_ms: 9999 is more than client.timeout_ms (5000); write \
                 at most 5000, or raise client.timeout_ms",
            ],
        );
    }

    #[test]
    fn lets_an_even_number_of_acceptors_and_a_file_without_clients_pass() {
        let four = format!(
            "{SMALL}  - \
             {{name: a2, id: 9, role: acceptor, host: a2, api_port: 1, monitor_port: 2}}\n"
        );
        assert_eq!(parse(&four, &[]).unwrap().acceptors().len(), 2);
    }
}

mod a_file_with_other_spellings {
    use super::*;

    #[test]
    fn is_accepted_if_the_meaning_is_unambiguous() {
        let text = SMALL
            .replace("id: 1", "id: '1'")
            .replace("role: proposer", "role: Proposer")
            .replace("api_port: 3001", "api_port: \"3001\"");
        let more = "election: {timeout_ms: '500'}\nlog: {level: WARN, format: Json}\n\
                    api: {protocol_calls: 'True'}\n";
        let config = parse(&format!("{text}{more}"), &[]).unwrap();
        assert_eq!(config.nodes, parse(SMALL, &[]).unwrap().nodes);
        assert_eq!((config.election.timeout_ms, config.api.protocol_calls), (500, true));
        assert_eq!(config.log, Log { level: LogLevel::Warn, format: LogFormat::Json });
        let variables = [
            ("PAXOSD__LOG__LEVEL", "DEBUG\r"),
            ("PAXOSD__API__PROTOCOL_CALLS", "FALSE"),
            ("PAXOSD__GOSSIP__FANOUT", " 5 "),
            ("PAXOSD__LISTEN_ADDRESS", "\r"),
        ];
        let config = parse(&format!("{text}{more}"), &variables).unwrap();
        assert_eq!((config.log.level, config.api.protocol_calls), (LogLevel::Debug, false));
        assert_eq!((config.gossip.fanout, config.listen_address), (5, None));
        let lines = [("NODE_ID", "9\r"), ("NODE_ROLE", "Client\r"), ("PAXOSD_NAME", "client1\r")];
        assert_eq!(identity(None, &lines).unwrap(), "client1");
    }

    #[test]
    fn is_read_in_each_encoding_that_windows_saves() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.yaml");
        let text = format!("# größe ✓\r\n{}", SMALL.replace('\n', "\r\n"));
        let marked = format!("\u{FEFF}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        for bytes in [
            text.clone().into_bytes(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(&text, u16::to_le_bytes),
        ] {
            fs::write(&path, bytes).unwrap();
            // A running node rereads the file with the same decoding.
            let origin = Origin::new(path.clone(), Env::new(), None);
            for config in [Config::load(&path, &Env::new()), origin.parse(origin.read().unwrap())] {
                assert_eq!(config.unwrap().nodes, parse(SMALL, &[]).unwrap().nodes);
            }
        }
    }

    #[test]
    fn is_refused_with_the_cause_where_its_encoding_is_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.yaml");
        let refused = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            let message = Config::load(&path, &Env::new()).unwrap_err().to_string();
            message.strip_prefix(path.to_str().unwrap()).unwrap().to_owned()
        };
        let ansi = [SMALL.as_bytes(), b"# gr\xF6\xDFe\n"].concat();
        let message = refused(&ansi);
        assert!(message.starts_with(":5:5: this character is not UTF-8"), "{message}");
        assert!(message.ends_with("save it as UTF-8"), "{message}");
        assert_eq!(
            refused(b"\xFF\xFEa\0b"),
            ": the file is not valid UTF-16 at byte 4; save it as UTF-8"
        );
    }
}

mod the_address_to_listen_at {
    use super::*;

    #[test]
    fn is_the_wildcard_unless_the_host_is_loopback_or_listen_address_is_set() {
        let config = shipped();
        let mut node = config.nodes[0].clone();
        for (host, listens_at) in [
            ("proposer1", None),
            ("10.0.0.7", None),
            ("fd00::1", None),
            ("localhost", Some("localhost")),
            ("127.0.0.2", Some("127.0.0.2")),
            ("::1", Some("::1")),
        ] {
            host.clone_into(&mut node.host);
            assert_eq!(config.listen_host(&node), listens_at);
            let overridden = parse(SHIPPED, &[("PAXOSD__LISTEN_ADDRESS", "10.0.0.9")]).unwrap();
            assert_eq!(overridden.listen_host(&node), Some("10.0.0.9"));
        }
        let dev = parse(&format!("{SHIPPED}listen_address: '::'\n"), &[]).unwrap().for_dev();
        assert_eq!(dev.unwrap().listen_address, None);
    }

    #[test]
    fn is_refused_if_it_is_not_a_valid_host() {
        let message = errors_for(&format!("{SMALL}listen_address: http://10.0.0.9\n"), &[]);
        assert!(message.starts_with(
            "c.yaml:5:1: listen_address: `http://10.0.0.9` is not a valid \
             host"
        ));
        let message = errors_for(SMALL, &[("PAXOSD__LISTEN_ADDRESS", "10.0.0.9:80")]);
        assert!(message.starts_with("environment variable PAXOSD__LISTEN_ADDRESS: "), "{message}");
    }
}

mod an_invalid_file {
    use super::*;

    #[test]
    fn is_refused_at_the_position_of_the_mistake() {
        for (text, expected) in [
            ("", "c.yaml:1:1: the file is empty; write at least `nodes:` with the nodes"),
            ("- a\n", "c.yaml:1:1: a list is not a configuration; write settings such as `nodes:`"),
            ("name: p1\n", "c.yaml:1:1: `nodes` is missing; list the nodes of the cluster"),
            (
                "nodes: 3\n",
                "c.yaml:1:1: nodes: `3` is not a list of nodes; begin each node with `- \
                 `",
            ),
            (
                "nodes:\n  - p1\n",
                "c.yaml:2:5: nodes[0]: `p1` is not a node; write it like `- \
                 {name: ",
            ),
            ("nodes:\n\t- a\n", "c.yaml:2:1: this is not valid YAML: "),
            ("nodes: [\n", "c.yaml:2:1: this is not valid YAML: "),
            ("name: a\nname: b\n", "c.yaml:1:1: this is not valid YAML: duplicate"),
        ] {
            let message = errors_for(text, &[]);
            assert!(message.starts_with(expected), "{text:?}: {message}");
        }
    }

    #[test]
    fn is_refused_with_what_an_editor_does_not_show() {
        for (text, at, cause) in [
            ("nodes:\n\t- a\n", "2:1", "line 2 begins with a tab; use spaces instead"),
            (
                "# no\u{A0}matter\nname:\u{A0}p1\ndata_dir: x\n",
                "",
                "line 2 has a no-break space, perhaps from a web page; write a normal space",
            ),
            ("```yaml\nnodes: []\n```\n", "1:1", "line 1 is Markdown, not YAML; remove it"),
        ] {
            let message = errors_for(text, &[]);
            assert!(
                message.starts_with(&format!("c.yaml:{at}")) && message.ends_with(cause),
                "{message}"
            );
        }
    }

    #[test]
    fn is_refused_when_it_is_not_there() {
        let message = check(Path::new("no/such.yaml"), &Env::new()).unwrap_err().to_string();
        assert!(message.starts_with("no/such.yaml: cannot be read: "), "{message}");
    }
}

mod the_environment {
    use super::*;

    #[test]
    fn wins_over_the_file() {
        let text = format!("{SMALL}election: {{heartbeat_ms: 10, timeout_ms: 20}}\n");
        let config = parse(
            &text,
            &[
                ("PAXOSD__ELECTION__TIMEOUT_MS", "500"),
                ("PAXOSD__API__PROTOCOL_CALLS", "true"),
                ("PAXOSD__LOG__LEVEL", "off"),
                ("PAXOSD__DATA_DIR", "1.10"),
                ("PAXOSD__GOSSIP__FANOUT", ""),
                ("PAXOSD_ENDPOINTS", "none of ours"),
            ],
        )
        .unwrap();
        assert_eq!(config.election, Election { heartbeat_ms: 10, timeout_ms: 500 });
        assert!(config.api.protocol_calls);
        assert_eq!(config.log.level, LogLevel::Off);
        assert_eq!(config.data_dir, Path::new("1.10"));
        assert_eq!(config.gossip, Gossip::default());
        assert_eq!(config.nodes, parse(SMALL, &[]).unwrap().nodes);
    }

    #[test]
    fn is_refused_by_the_name_of_the_variable() {
        for (name, value, expected) in [
            ("PAXOSD__ELECTION__TIMEOUT", "1", "unknown key `timeout`; did you mean `timeout_ms`?"),
            (
                "PAXOSD__ELECTION__TIMEOUTMS",
                "1",
                "unknown key `timeoutms`; did you mean `timeout_ms`?",
            ),
            (
                "PAXOSD__ELECTON__TIMEOUT_MS",
                "1",
                "unknown section `electon`; did you mean `election`?",
            ),
            ("PAXOSD__DATADIR", "1", "unknown key `datadir`; did you mean `data_dir`?"),
            (
                "PAXOSD__LOG",
                "1",
                "`log` is a section; write PAXOSD__LOG__ followed by one of LEVEL, FORMAT",
            ),
            ("PAXOSD__NODES__0__ID", "1", "nodes can only be set in the file; list them there"),
            (
                "PAXOSD__GOSSIP__FANOUT",
                "many",
                "`many` is not valid; write a whole number from 1 to 99",
            ),
            ("PAXOSD__GOSSIP__FANOUT", "100", "100 is over 99; write a whole number from 1 to 99"),
            ("PAXOSD__API__PROTOCOL_CALLS", "on", "`on` is not valid; write true or false"),
            (
                "PAXOSD__ELECTION__TIMEOUT_MS",
                "99",
                "election.timeout_ms: 99 is too small; write at least 100 (twice \
                 election.heartbeat_ms)",
            ),
        ] {
            let message = errors_for(SMALL, &[(name, value)]);
            assert_eq!(message, format!("environment variable {name}: {expected}"));
        }
    }

    #[test]
    fn adds_seeds() {
        let seeds = "1:proposer:p1.paxos.svc.cluster.local:3001, 11:client:[::1]:6003,";
        let config = parse(SMALL, &[("SEED_NODES", seeds)]).unwrap();
        let parsed: Vec<String> = config
            .seeds
            .iter()
            .map(|seed| format!("{} {} {} {}", seed.id, seed.role, seed.host, seed.port))
            .collect();
        assert_eq!(parsed, ["1 proposer p1.paxos.svc.cluster.local 3001", "11 client ::1 6003"]);
        assert_eq!(config.nodes.len(), 3);
    }

    #[test]
    fn is_refused_for_an_invalid_seed() {
        for (entry, wrong) in [
            ("p1:3001", "it must have four parts"),
            ("0:proposer:p1:3001", "`0` is not an id from 1 to 99"),
            ("1:boss:p1:3001", "unknown role `boss`; write proposer, acceptor, learner or client"),
            ("1:proposer:p1:0", "`0` is not a port from 1 to 65535"),
            (
                "1:proposer::3001",
                "`` is not a valid host; write a DNS name or an IP address, without `http://` and \
                 port",
            ),
        ] {
            assert_eq!(
                errors_for(SMALL, &[("SEED_NODES", entry)]),
                format!(
                    "environment variable SEED_NODES: `{entry}`: {wrong}; write id:role:host:port, \
                     such as 1:proposer:proposer1:3001"
                )
            );
        }
    }
}

mod a_scalar {
    use super::*;

    #[test]
    fn stays_a_string_even_if_it_looks_like_a_number() {
        let text = format!(
            "{SMALL}data_dir: 1.10\nlog: {{level: off}}\ncluster: {{name: 007}}\nelection:\n"
        );
        let config = parse(&text, &[]).unwrap();
        assert_eq!(config.data_dir, Path::new("1.10"));
        assert_eq!(config.log.level, LogLevel::Off);
        assert_eq!(config.cluster.name, "007");
        assert_eq!(config.election, Election::default());
    }
}

mod a_node {
    use super::*;

    #[test]
    fn learns_its_name_from_each_source() {
        assert_eq!(identity(Some("learner2"), &[]).unwrap(), "learner2");
        assert_eq!(identity(None, &[("PAXOSD_NAME", "learner2")]).unwrap(), "learner2");
        assert_eq!(identity(None, &[("NODE_ID", "8")]).unwrap(), "learner2");
        let original = [("NODE_ID", "8"), ("NODE_ROLE", "learner"), ("PORT", "5002")];
        assert_eq!(identity(None, &original).unwrap(), "learner2");
        assert_eq!(identity(Some("learner2"), &original).unwrap(), "learner2");
        let named = format!("name: learner2\n{SHIPPED}");
        assert_eq!(identified(&named, None, &[]).unwrap().name, "learner2");
        assert_eq!(identified(&named, None, &[("PAXOSD_NAME", "")]).unwrap().name, "learner2");
    }

    #[test]
    fn refuses_two_sources_that_disagree_and_names_both() {
        for (name, variables, expected) in [
            (
                Some("client1"),
                &[("PAXOSD_NAME", "client2")][..],
                "environment variable PAXOSD_NAME: --name says `client1`, but PAXOSD_NAME says \
                 `client2`; make them equal, or set only one",
            ),
            (
                Some("client1"),
                &[("NODE_ID", "10")],
                "environment variable NODE_ID: --name says `client1`, but NODE_ID says 10, which \
                 is `client2`; make them equal, or set only one",
            ),
            (
                None,
                &[("PAXOSD_NAME", "client1"), ("NODE_ID", "11")],
                "environment variable NODE_ID: PAXOSD_NAME says `client1`, which has id 9, but \
                 NODE_ID says 11; make them equal, or set only one",
            ),
            (
                Some("client1"),
                &[("NODE_ROLE", "learner"), ("PORT", "6002")],
                "environment variable NODE_ROLE: NODE_ROLE says learner, but the file says that \
                 client1 is a client; make them equal\nenvironment variable PORT: PORT says 6002, \
                 but the file says that client1 has api_port 6001; make them equal",
            ),
        ] {
            assert_eq!(identity(name, variables).unwrap_err(), expected);
        }
        let named = format!("name: client1\n{SHIPPED}");
        assert_eq!(
            identified(&named, Some("client2"), &[]).unwrap_err(),
            "c.yaml:1:1: --name says `client2`, but `name` in the file says `client1`; make them \
             equal, or set only one"
        );
    }

    #[test]
    fn is_refused_when_it_is_unknown() {
        for (name, variables, expected) in [
            (
                None,
                &[][..],
                "command line: paxosd must know which node this is; add --name with one of p1, a1, \
                 l1, or set PAXOSD_NAME",
            ),
            (
                Some("nobody"),
                &[],
                "command line: c.yaml lists no node `nobody`; choose one of: p1, a1, l1",
            ),
            (
                None,
                &[("PAXOSD_NAME", "p2")],
                "environment variable PAXOSD_NAME: c.yaml lists no node `p2`; did you mean `p1`?",
            ),
            (
                None,
                &[("NODE_ID", "100"), ("NODE_ROLE", "boss"), ("PORT", "x")],
                "environment variable NODE_ID: `100` is not an id from 1 to 99\nenvironment \
                 variable NODE_ROLE: unknown role `boss`; write proposer, acceptor, learner or \
                 client\nenvironment variable PORT: `x` is not a port from 1 to 65535",
            ),
            (
                None,
                &[("NODE_ID", "11")],
                "environment variable NODE_ID: the file lists no node with id 11; to join the \
                 cluster anyway, set NODE_ROLE and PORT too",
            ),
        ] {
            assert_eq!(identified(SMALL, name, variables).unwrap_err(), expected);
        }
    }

    #[test]
    fn that_is_not_listed_may_join_in_any_role() {
        let joining =
            |role: &'static str| [("NODE_ID", "11"), ("NODE_ROLE", role), ("PORT", "7000")];
        for role in ["proposer", "acceptor", "learner", "client"] {
            let node = identified(SMALL, None, &joining(role)).unwrap();
            assert_eq!(node.name, format!("{role}11"));
            assert_eq!(node.host, node.name);
            assert_eq!((node.api_port, node.monitor_port), (7000, 8000));
        }
    }

    #[test]
    fn that_joins_takes_no_address_of_another() {
        let variables = [
            ("NODE_ID", "11"),
            ("NODE_ROLE", "client"),
            ("PORT", "7000"),
            ("PAXOSD_HOST", "a1"),
            ("PAXOSD_NAME", "extra"),
        ];
        assert_eq!(
            identified(SMALL, None, &variables).unwrap_err(),
            "environment variable PAXOSD_MONITOR_PORT: a1:8000 is the address of a1; write another \
             port"
        );
        let moved = [&variables[..], &[("PAXOSD_MONITOR_PORT", "8001")]].concat();
        let node = identified(SMALL, None, &moved).unwrap();
        assert_eq!((node.name.as_str(), node.host.as_str()), ("extra", "a1"));
        let same = [&variables[..], &[("PAXOSD_MONITOR_PORT", "7000")]].concat();
        assert_eq!(
            identified(SMALL, None, &same).unwrap_err(),
            "environment variable PORT: 7000 is also the monitor port; write another port, or set \
             PAXOSD_MONITOR_PORT"
        );
    }

    #[test]
    fn in_a_development_cluster_must_not_share_a_port() {
        let shared = SMALL.replace("5001", "4001");
        let config = parse(&shared, &[]).unwrap();
        assert_eq!(
            config.for_dev().unwrap_err().to_string(),
            "c.yaml:4:48: nodes[2].api_port: 127.0.0.1:4001 is already the api_port of a1; write \
             another port or host"
        );
    }
}
