//! Tests the translation of etcd's flags, without starting any node.

use std::fs;

use testkit::documents::{assert_same, codes, read, rows};

use super::table::{Flag, Handling};
use super::*;

const THREE: &str = "--initial-cluster c=http://h:3,a=http://h:1,b=http://h:2";

#[test]
fn without_flags_it_is_one_machine_on_the_ports_of_etcd() {
    let (config, warnings) = translated("").unwrap();
    assert_eq!(config.machines[0].listen_urls, ["http://127.0.0.1:2379"]);
    assert_eq!((config.machines.len(), config.machines[0].peer_port), (1, Some(2380)));
    assert_eq!((config.keys.history_minutes, &*warnings), (Some(5_256_000), ""));
    let (moved, _) = translated("--listen-peer-urls http://0.0.0.0:9").unwrap();
    assert_eq!((&*moved.machines[0].host, moved.machines[0].peer_port), ("127.0.0.1", Some(9)));
}

#[test]
fn all_members_get_the_same_nodes_and_another_list_is_another_cluster() {
    let [a, b, other] = [
        format!("--name a {THREE}"),
        "-name=b ETCD_INITIAL_CLUSTER=a=http://h:1,b=http://h:2,c=http://h:3".to_owned(),
        format!("--name A.1 {THREE},A.1=http://h:4"),
    ]
    .map(|line| translated(&line).unwrap().0);
    assert_eq!((&a.nodes, &a.cluster, a.digest()), (&b.nodes, &b.cluster, b.digest()));
    assert_ne!(a.cluster, other.cluster);
    assert_eq!(other.machine("machine1").unwrap().member_name.as_deref(), Some("A.1"));
}

#[test]
fn the_threshold_of_slow_calls_is_read_as_etcd_reads_a_duration() {
    for (duration, ms) in [("2s", 2000), ("1.5s", 1500), ("500us", 1), ("70000000", 70), ("0", 300)]
    {
        let (config, _) =
            translated(&format!("--warning-unary-request-duration {duration}")).unwrap();
        assert_eq!(config.slow_calls.threshold_ms, ms, "{duration}");
    }
}

#[test]
fn sizes_and_times_become_settings_that_fit_together() {
    let (config, warnings) = translated(
        "--max-request-bytes 99000000 --max-txn-ops 500 --quota-backend-bytes 8589934592 \
         --auto-compaction-retention 2 --auth-token jwt,ttl=10m --experimental-memory-mlock",
    )
    .unwrap();
    assert_eq!((config.etcd.write_bytes, config.txn.operations), (32 << 20, 500));
    assert_eq!((config.keys.max_bytes, config.keys.history_minutes), (Some(8 << 30), Some(120)));
    assert_eq!(config.etcd.login_s, 600);
    assert!(warnings.contains("counts as 33554432") && warnings.contains("mlock is ignored"));
}

#[test]
fn numbers_are_read_as_etcd_reads_them() {
    let operations = |text| translated(&format!("--max-txn-ops={text}"));
    for text in ["256", "+256", "0x100", "0X1_00", "0400", "0o400", "0b100000000", "2_56"] {
        assert_eq!(operations(text).unwrap().0.txn.operations, 256, "{text}");
    }
    for text in ["-1", "09", "0x", "1e3", "many"] {
        assert!(operations(text).unwrap_err().message.contains("a whole number"), "{text}");
    }
    let revisions = "--auto-compaction-mode revision --auto-compaction-retention 010";
    assert_eq!(translated(revisions).unwrap().0.etcd.history_revisions, Some(10));

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "quota-backend-bytes: 8.589934592e+09\nmax-txn-ops: 256.0").unwrap();
    let (config, _) = translated(&format!("--config-file {}", file.path().display())).unwrap();
    assert_eq!((config.keys.max_bytes, config.txn.operations), (Some(8 << 30), 256));
}

#[test]
fn the_options_of_a_discovery_that_is_not_used_stop_no_start() {
    translated("--discovery-insecure-transport=true --discovery-dial-timeout=2s").unwrap();
    translated("--discovery-token=a").unwrap_err();
}

#[test]
fn a_call_waits_as_long_as_in_etcd() {
    let timeout_ms = |line| translated(line).unwrap().0.client.timeout_ms;
    assert_eq!(["", "--election-timeout 2500"].map(timeout_ms), [7000, 10_000]);
}

#[test]
fn a_flag_that_restricts_access_is_never_ignored() {
    for (line, why) in [
        ("--client-crl-file a", "cannot enforce"),
        ("ETCD_PEER_CERT_ALLOWED_CN=a", "would protect nothing"),
        ("--tls-max-version TLS1.2", "cannot enforce"),
        ("--cipher-suites A --listen-client-urls https://h:1", "has none"),
        ("--client-cert-auth", "would protect nothing"),
        ("--peer-trusted-ca-file a", "would protect nothing"),
        ("--client-cert-auth=false ETCD_CLIENT_CERT_AUTH=1", "contradicts"),
        ("--client-cert-auth --config-file /dev/null", "no effect beside"),
        ("--name --client-cert-auth", "needs a value"),
        ("--client-cert-aut", "not a flag"),
    ] {
        let error = translated(line).unwrap_err().to_string();
        assert!(error.contains(why), "{line}: {error}");
    }
}

#[test]
fn a_file_replaces_the_flags_and_has_sections_for_tls() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = format!("--name other --config-file {}", file.path().display());
    let text = "name: n\nproxy: 'off'\nwal-dir:\nlisten-client-urls: https://[::1]:1
client-transport-security: {cert-file: /c, key-file: /k, trusted-ca-file: /a, auto-tls: false}";
    fs::write(&file, text).unwrap();
    let (config, warnings) = translated(&line).unwrap();
    assert_eq!((&*config.machines[0].name, &*config.callers.ca_file), ("n", "/a"));
    assert_eq!(warnings, "--name is ignored: only --config-file counts");
    fs::write(&file, "peer-transport-security: {allowed-cn: [a]}").unwrap();
    assert!(translated(&line).unwrap_err().message.contains("allowed-cn"));
}

#[test]
fn a_key_that_etcd_ignores_gets_a_warning_and_counts_only_if_it_restricts_access() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |text: &str| {
        fs::write(&file, text).unwrap();
        translated(&format!("--config-file {}", file.path().display()))
    };
    for (text, key) in [
        ("client-crl-file: /crl", "client-crl-file"),
        ("version: true", "version"),
        ("peer-transport-security: {crl-file: /crl}", "crl-file"),
        ("client-transport-security: {ca: /a}", "ca"),
    ] {
        let warning = format!("`{key}` of the file is ignored: etcd ignores it too");
        assert_eq!(read(text).unwrap().1, warning);
    }
    let tls = "listen-client-urls: https://[::1]:1\ntrusted-ca-file: /a
client-transport-security: {cert-file: /c, key-file: /k}";
    let (config, warnings) = read(tls).unwrap();
    assert_eq!(config.callers.ca_file, "/a");
    assert!(warnings.starts_with("etcd ignores `trusted-ca-file` in this place"), "{warnings}");
    let unenforced = read("client-transport-security: {allowed-hostname: [a]}").unwrap_err();
    assert!(unenforced.message.contains("cannot enforce `allowed-hostname`"));
}

#[test]
fn no_protection_is_lost_that_etcd_finds_in_the_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |text: &str| {
        fs::write(&file, format!("listen-client-urls: https://[::1]:1\n{text}")).unwrap();
        translated(&format!("--config-file {}", file.path().display()))
    };
    let tls = "client-transport-security: {cert-file: /c, key-file: /k";
    for text in [
        format!("x: &ca {{trusted-ca-file: /a}}\n{tls}, <<: *ca}}"),
        format!("{tls}, Trusted-CA-File: /a}}"),
    ] {
        assert_eq!(read(&text).unwrap().0.callers.ca_file, "/a", "{text}");
    }
    let twice = format!("x: &ca {{trusted-ca-file: /a}}\ny: &more {{<<: *ca}}\n{tls}, <<: *more}}");
    assert!(read(&twice).map_or(true, |(config, _)| config.callers.ca_file == "/a"));
    for discovery in ["{token: a}", "{client: {endpoints: [http://d:1]}}"] {
        let refusal = read(&format!("{tls}}}\ndiscovery-config: {discovery}")).unwrap_err();
        assert!(refusal.message.contains("does not take --discovery-"), "{refusal}");
    }
}

#[test]
fn a_later_start_keeps_what_the_data_needs_and_obeys_the_state() {
    let root = tempfile::tempdir().unwrap();
    let start = |dir, more: &str| {
        translated(&format!("--name a --data-dir {}/{dir} {more}", root.path().display()))
    };
    let existing = format!("{THREE} --initial-cluster-state existing --initial-cluster-token t");
    let (first, _) = start("three", &format!("{THREE} --max-request-bytes 30000000")).unwrap();
    let (later, warnings) = start("three", &existing).unwrap();
    assert_eq!(later.limits.frame_bytes_max, first.limits.frame_bytes_max);
    assert!(root.path().join("three/a.joins").exists() && warnings.contains("node.key"));
    let (printed, warnings) = start("three", &format!("{existing} --print-config")).unwrap();
    assert!(!printed.acceptor.replace_on_root_disk && warnings.contains("create a.joins"));

    let (moved, warnings) = start("three", &THREE.replace("h:3", "new:3")).unwrap();
    assert!(moved.cluster == first.cluster && warnings.contains("c has moved"));
    assert_eq!(start("three", "").unwrap().0.machine("c").unwrap().host, "new");

    let list = root.path().join("three/members.yaml");
    let text = fs::read_to_string(&list).unwrap();
    fs::write(list, text.split_once("last_given").unwrap().0).unwrap();
    for _ in 0..2 {
        let (upgraded, _) = start("three", THREE).unwrap();
        assert_eq!(upgraded.machine("c").unwrap().host, "new", "stale flags move nobody");
    }

    let copied = root.path().join("one/node.key");
    fs::create_dir(root.path().join("one")).unwrap();
    fs::write(&copied, "copy").unwrap();
    start("one", "").unwrap();
    assert_eq!(fs::read_to_string(copied).unwrap(), "copy\n");
    fs::create_dir_all(root.path().join("one/learner1/data")).unwrap();
    let (lone, _) = start("one", &existing).unwrap();
    let ports: Vec<u16> = lone.listed_peers().iter().map(|peer| peer.port).collect();
    assert_eq!((lone.machines.len(), ports), (1, vec![2, 3]));
    assert_eq!(start("one", THREE).unwrap().0.listed_peers(), []);
}

#[test]
fn the_file_has_the_settings_that_variables_override() {
    let (plain, _) = translated("").unwrap();
    assert_eq!(variables::text_with_variables(&plain, &Env::new()), plain.text());
    let env = Env::from(
        [
            ("PAXOSD__CLUSTER__NAME", "007"),
            ("PAXOSD__CLIENT__TIMEOUT_MS", "9s"),
            ("PAXOSD__LOG__LEVEL", "debug"),
            ("PAXOSD__API__OPEN_MEMBER_LIST", "false"),
            ("PAXOSD__ETCD__METRICS", "false"),
            ("PAXOSD__LIMITS__THREADS", ""),
            ("PAXOSD__DATA_DIR", "elsewhere"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let running = Config::parse(String::new(), plain.text().to_owned(), &env).unwrap();
    let text = variables::text_with_variables(&running, &env);
    let read = Config::parse(String::new(), text, &Env::new()).unwrap();
    assert_eq!((&*read.cluster.name, read.client.timeout_ms), ("007", 9000));
    assert_eq!((&read.log, &read.api, &read.etcd), (&running.log, &running.api, &running.etcd));
    assert_eq!(read.limits, plain.limits);
    assert_eq!(read.data_dir, std::path::absolute("elsewhere").unwrap());
    assert!(read.text().lines().take(2).eq(plain.text().lines().take(2)));
}

#[test]
fn a_lone_member_keeps_a_name_that_does_not_resolve_yet() {
    for host in ["0.0.0.0", "127.0.0.2"] {
        let url = "--initial-advertise-peer-urls http://pod1.invalid:9";
        let (config, _) = translated(&format!("--listen-peer-urls http://{host}:9 {url}")).unwrap();
        assert_eq!(config.machines[0].host, "pod1.invalid");
    }
}

#[test]
fn files_of_etcd_that_cannot_be_read_stop_the_start() {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("member", dir.path().join("member")).unwrap();
    let failure = translated(&format!("--data-dir {}", dir.path().display())).unwrap_err();
    assert!(failure.message.contains("member/snap/db"), "{failure}");
}

#[test]
fn the_manual_says_what_happens_to_each_flag() {
    const PAGE: &str = "docs/operate/etcd-flags.md";
    let word = |handling| match handling {
        Handling::Translated | Handling::RestrictsAccess => "translated",
        Handling::Ignored(_) => "ignored",
        Handling::Refused(_) => "refused",
    };
    let in_code: Vec<_> =
        Flag::all().map(|it| format!("{} {}", it.name, word(it.handling))).collect();
    let mut in_table = Vec::new();
    for row in rows(&read(PAGE), &["flags"]) {
        in_table.extend(codes(row[0]).into_iter().map(|name| format!("{name} {}", row[1])));
    }
    let [in_code, in_table] =
        [&in_code, &in_table].map(|it| it.iter().map(String::as_str).collect());
    assert_same(PAGE, &in_code, &in_table);
}

/// Returns the configuration and the warnings for a `line` of flags and variables. If the line has
/// `--data-dir`, that directory is written as in a real start.
fn translated(line: &str) -> Result<(Config, String), Failure> {
    let (variables, words): (Vec<_>, Vec<_>) =
        line.split_whitespace().map(str::to_owned).partition(|word| word.starts_with("ETCD_"));
    let pairs = variables.iter().filter_map(|it| it.split_once('='));
    let env = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut flags = Flags::read(&words, &env)?;
    let dir = DataDir::of(&flags)?;
    let members = decide_start(&mut flags, &dir, |_, _| Ok(Peers::NoTable))?;
    let text = flags_to_config_yaml(&mut flags, &members, &dir)?;
    if flags.text("data-dir").is_some() {
        let _lock = dir.lock()?;
        dir.write_startup_files(&members, &mut flags, &text, &Env::new())?;
    }
    Ok((Config::parse(String::new(), text, &Env::new())?, flags.warnings.join("\n")))
}
