//! What `check`, `run`, `certs` and `why` say about the files of tokens, keys and certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use paxosd::config::TlsMode;
use paxosd::http::tls::pem::alternative_names;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use testkit::config::write_config;
use testkit::secured::{ask_for_tokens, certify, settings, without_tls};

use crate::Cluster;

const DAY_S: i64 = 24 * 60 * 60;

#[test]
fn why_names_a_refused_file_of_tokens_until_it_is_corrected() {
    let mut cluster = Cluster::prepare(ask_for_tokens);
    start_together(&mut cluster);
    let file = cluster.config.api.tokens_file.clone();
    let good = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{good}- {{name: joiner, sha256: abc, may: [read]}}\n")).unwrap();
    let said = wait_why(&cluster, 1, "a removed token may still work");
    assert!(said.contains(&format!("{file}: the sha256 of `joiner`")), "{said}");
    assert!(said.contains("`paxosd check FILE`"), "{said}");
    wait_metric(&cluster, "paxosd_credentials_refused", |value| value == 1);
    fs::write(&file, &good).unwrap();
    wait_why(&cluster, 0, "All is well");
    wait_metric(&cluster, "paxosd_credentials_refused", |value| value == 0);

    // The configuration names a file before that is there. It takes effect when the file comes.
    let later = cluster.data_dir().join("later.yaml");
    cluster.config.api.tokens_file = later.display().to_string();
    write_config(&cluster.config, &cluster.config_file());
    wait_why(&cluster, 1, &format!("api.tokens_file: cannot read {}", later.display()));
    fs::write(&later, good).unwrap();
    wait_why(&cluster, 0, "All is well");
}

#[test]
fn why_and_the_metric_have_the_first_certificate_of_the_chain_that_expires() {
    let (mut cluster, dir) = with_files();
    write_chain(&cluster, &dir, [900, 5, 300]);
    cluster.encrypt(&dir.join("ca.crt"));
    start_together(&mut cluster);
    let said = wait_why(&cluster, 1, "The intermediate certificate \"CN=middle\" of proposer1");
    assert!(said.contains("expires in 5 days") && said.contains("Get a new chain"), "{said}");
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    let metric = "paxosd_certificate_expiry_timestamp_seconds";
    wait_metric(&cluster, metric, |at_s| (at_s - now_s) / DAY_S == 5);
    cluster.wait_logged("client1", "\"CN=middle\" of this node expires in 5 days");

    write_chain(&cluster, &dir, [3, 900, 300]);
    cluster.encrypt(&dir.join("ca.crt"));
    let said = wait_why(&cluster, 1, "The CA certificate \"CN=root\" of proposer1");
    assert!(said.contains("expires in 3 days") && said.contains("`paxosd certs DIR"), "{said}");
    wait_metric(&cluster, metric, |at_s| (at_s - now_s) / DAY_S == 3);
}

#[test]
fn check_and_run_say_what_is_wrong_with_a_file() {
    let (cluster, dir) = with_files();
    let middle = write_chain(&cluster, &dir, [900, 900, 300]);
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let (chain, key) = (read("client1.crt"), read("client1.key"));
    let own = chain.strip_suffix(&middle).unwrap();
    let der = KeyPair::from_pem(&key).unwrap().serialize_der();
    let with_password = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    let secret = "0123456789abcdef".repeat(4);
    let wrong: [(&str, Vec<u8>, &str); 12] = [
        ("client1.key", with_password.into(), "client1.key: the key has a password"),
        ("client1.key", read("client2.key").into(), "client1.key: the key does not belong to"),
        ("client1.key", der, "client1.key: it is in the binary DER format"),
        ("client1.key", chain.clone().into(), "client1.key: it has a certificate, but no private"),
        ("client1.crt", key.into(), "client1.crt: it has a private key, but no certificate"),
        ("client1.crt", format!("{middle}{own}").into(), "the chain is in the wrong order"),
        ("client1.crt", own.into(), "its issuer \"CN=middle\" is in neither file"),
        ("client1.crt", read("ca.crt").into(), "it has the certificate of a CA (\"CN=root\")"),
        ("ca.crt", own.into(), "that file has no certificate of a CA"),
        ("../tokens.yaml", secret.clone().into(), "tokens.yaml: this is not a list of tokens"),
        ("../tokens.yaml", b"# Jo\xe3o\n".into(), "save this one as UTF-8"),
        ("../node.key", read("../tokens.yaml").into(), "node.key: this is a file with tokens"),
    ];
    for (name, bytes, says) in wrong {
        let good = read(name);
        fs::write(dir.join(name), bytes).unwrap();
        for verb in [&["check"][..], &["run", "--name", "client1"]] {
            let (code, said) = paxosd(&cluster, verb);
            assert!(code == 1 && said.contains(says), "{verb:?}: `{says}` is not in: {said}");
            assert!(!said.contains(&secret), "{said}");
        }
        fs::write(dir.join(name), good).unwrap();
    }
    let (code, said) = paxosd(&cluster, &["check"]);
    assert!(code == 0 && said.starts_with("ok: ") && !said.contains("warning"), "{said}");
}

#[test]
fn check_fails_for_an_expired_certificate_and_only_warns_of_absent_files() {
    let (mut cluster, dir) = with_files();
    for (days, expected, says) in [
        ([900, 900, -1], 1, "client1.crt: the certificate of this node has expired; renew it"),
        ([-1, 900, 300], 1, "ca.crt: the CA certificate \"CN=root\" of this node has expired"),
        ([900, 900, 7], 0, "client1.crt: the certificate of this node expires in 7 days"),
    ] {
        write_chain(&cluster, &dir, days);
        let (code, said) = paxosd(&cluster, &["check"]);
        assert!(code == expected && said.contains(says), "{code}: {said}");
    }
    write_chain(&cluster, &dir, [900, 900, 300]);
    fs::remove_file(dir.join("client2.key")).unwrap();
    fs::remove_file(&cluster.config.api.tokens_file).unwrap();
    let (code, said) = paxosd(&cluster, &["check"]);
    assert!(code == 0 && said.starts_with("ok: ") && said.contains("warning: "), "{said}");
    assert!(said.contains("client2.key") && said.contains("tokens.yaml"), "{said}");
    // In containers all nodes have the same paths, and each finds its own files there.
    let tls = &mut cluster.config.tls;
    for file in [&mut tls.certificate_file, &mut tls.key_file] {
        *file = file.replace("{name}", "learner2");
    }
    write_config(&cluster.config, &cluster.config_file());
    assert_eq!(paxosd(&cluster, &["check"]).0, 0);
}

#[test]
fn files_that_windows_has_saved_work() {
    let (mut cluster, dir) = with_files();
    certify(&cluster.config_file(), &dir, None);
    cluster.encrypt(&dir.join("ca.crt"));
    let marked = |name: &str| {
        format!("\u{feff}{}", fs::read_to_string(dir.join(name)).unwrap().replace('\n', "\r\n"))
    };
    for name in ["client1.crt", "../node.key"] {
        fs::write(dir.join(name), marked(name)).unwrap();
    }
    for name in ["ca.crt", "client1.key", "../tokens.yaml"] {
        let utf16: Vec<u8> = marked(name).encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(dir.join(name), utf16).unwrap();
    }
    assert_eq!(paxosd(&cluster, &["check"]).0, 0);
    start_together(&mut cluster);
    assert_eq!(cluster.client(1).send("a").unwrap().status, 200);
    wait_why(&cluster, 0, "All is well");
}

#[test]
fn renewed_certificates_keep_the_hosts_of_the_option_but_not_a_former_address() {
    let (mut cluster, dir) = with_files();
    let mut renew = |host: &str, options: &[&str]| {
        cluster.config.nodes.iter_mut().for_each(|node| host.clone_into(&mut node.host));
        write_config(&cluster.config, &cluster.config_file());
        let (code, said) = paxosd(&cluster, &[&["certs", dir.to_str().unwrap()], options].concat());
        assert_eq!(code, 0, "{said}");
        (alternative_names(&fs::read_to_string(dir.join("client1.crt")).unwrap()).join(" "), said)
    };
    let (_, said) = renew("old", &["--host", "lb.example,10.9.9.9", "--days", "3650"]);
    assert!(!said.contains("warning"), "{said}");
    let (names, said) = renew("new", &["--host", "fd00::7"]);
    assert_eq!(names, "client1 new localhost 127.0.0.1 ::1 lb.example 10.9.9.9 fd00::7");
    assert!(said.contains("earlier hosts: 10.9.9.9, lb.example."), "{said}");
    assert_eq!(renew("new", &[]).0, names);
    assert_eq!(renew("new", &["--forget-hosts"]).0, "client1 new localhost 127.0.0.1 ::1");

    let (ca, signer) = issue(authority("root"), 40, None);
    fs::write(dir.join("ca.crt"), ca).unwrap();
    fs::write(dir.join("ca.key"), signer.key().serialize_pem()).unwrap();
    let (_, said) = renew("new", &[]);
    assert!(said.contains("warning: the CA certificate \"CN=root\" expires in 40 days"), "{said}");
    let [ca, own] = ["ca.crt", "client1.crt"].map(|file| {
        let text = fs::read_to_string(dir.join(file)).unwrap();
        paxosd::http::tls::Expiry::of(&text, "").unwrap().at_s
    });
    assert_eq!(own, ca, "the certificate of a node lasts as long as its CA");
}

/// Writes a CA, and for each node a chain with an intermediate certificate, which it returns.
/// `days` says how long the CA, the intermediate and the nodes' certificates are valid.
pub(crate) fn write_chain(cluster: &Cluster, dir: &Path, days: [i64; 3]) -> String {
    let (root, signer) = issue(authority("root"), days[0], None);
    let (middle, signer) = issue(authority("middle"), days[1], Some(&signer));
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("ca.crt"), root).unwrap();
    for name in cluster.names() {
        let params = CertificateParams::new([name.clone(), "127.0.0.1".to_owned()]).unwrap();
        let (own, key) = issue(params, days[2], Some(&signer));
        fs::write(dir.join(format!("{name}.crt")), own + &middle).unwrap();
        fs::write(dir.join(format!("{name}.key")), key.key().serialize_pem()).unwrap();
    }
    middle
}

type Signer = Issuer<'static, KeyPair>;

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// A certificate that expires in an hour more than `days`.
fn issue(mut params: CertificateParams, days: i64, by: Option<&Signer>) -> (String, Signer) {
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let at = Duration::from_secs(now_s.saturating_add_signed(days * DAY_S + 3600));
    params.not_after = (SystemTime::UNIX_EPOCH + at).into();
    let key = KeyPair::generate().unwrap();
    let made = by.map_or_else(|| params.self_signed(&key), |by| params.signed_by(&key, by));
    (made.unwrap().pem(), Issuer::new(params, key))
}

/// A cluster with tokens and TLS of which nothing runs, and the directory for its certificates.
fn with_files() -> (Cluster, PathBuf) {
    without_tls("the tests here write the certificates themselves");
    let cluster = Cluster::prepare(|config| {
        config.tls = settings(&config.data_dir.join("tls"), TlsMode::Required);
        ask_for_tokens(config);
    });
    let dir = cluster.data_dir().join("tls");
    (cluster, dir)
}

fn start_together(cluster: &mut Cluster) {
    cluster.start_node(&cluster.names().join(","));
    cluster.wait_serving();
}

/// The exit code of a command, and all that it has printed.
fn paxosd(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    let output = command.args(arguments).env("PAXOSD_CONFIG", cluster.config_file()).output();
    let output = output.unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

fn wait_why(cluster: &Cluster, code: i32, text: &str) -> String {
    cluster.poll(&format!("why says `{text}`"), || {
        let (found, said) = paxosd(cluster, &["why"]);
        (found == code && said.contains(text)).then_some(said)
    })
}

fn wait_metric(cluster: &Cluster, name: &str, is_right: impl Fn(i64) -> bool) {
    cluster.poll(&format!("{name} is right"), || {
        let text = cluster.client(1).text("/metrics").ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())?;
        is_right(value).then_some(())
    });
}
