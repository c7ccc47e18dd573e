//! What a certificate makes of its owner: a node, a caller, or nobody.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use paxosd::config::{Config, TlsMode};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::http::TOKEN;
use testkit::secured::{READER, WRITER, ask_for_tokens, certify, settings, without_tls};

use super::{TEAM_A, ask, paxosd, prepare, set_callers, start_together};
use crate::Cluster;
use crate::support::released;

#[test]
fn a_certificate_for_another_program_makes_no_node_and_nothing_works_without_tls() {
    let mut cluster = encrypted(ask_for_tokens);
    let dir = cluster.data_dir().join("tls");
    for name in cluster.names() {
        issue(&dir, &name, &[&name, "localhost", "127.0.0.1"]);
    }
    issue(&dir, "myapp", &["myapp"]);
    issue(&dir, "web", &["web", "localhost", "127.0.0.1"]);
    issue(&dir, "unlisted", &["client9", "localhost", "127.0.0.1"]);
    start_together(&mut cluster);
    for (owner, expected) in
        [("myapp", [401, 401, 403]), ("web", [401, 401, 403]), ("unlisted", [200, 200, 200])]
    {
        let calls = [
            ("client1", "PUT /keys/a"),
            ("client1", "GET /keys"),
            ("learner1", "POST /saved-keys"),
        ];
        let statuses = calls.map(|(node, call)| status(&cluster, &dir.join(owner), node, call));
        assert_eq!(statuses, expected, "{owner}");
    }

    let port = cluster.node("client1").api_port;
    let login = json!({ "name": "any", "password": TOKEN });
    for call in ["POST /v3/auth/authenticate", "POST /v3/auth/status", "POST /v3/kv/range"] {
        let refused = ask(port, TOKEN, call, &login);
        assert!(refused.status == 403 && refused.body.contains("TLS"), "{call}: {}", refused.body);
    }
    assert_eq!(ask(port, "", "POST /grpc.health.v1.Health/Check", &Value::Null).status, 200);
}

#[test]
#[ignore = "needs openssl and curl"]
fn the_log_says_what_to_change_in_the_certificate_of_a_caller() {
    let mut cluster = encrypted(ask_for_tokens);
    start_together(&mut cluster);
    let port = cluster.node("client1").api_port;
    for (options, extension, cure) in [
        ("", "", "is not of X.509 version 3"),
        ("-extfile ext", "extendedKeyUsage=serverAuth", "needs only `clientAuth`"),
        ("-extfile ext", "1.2.3.4=critical,ASN1:NULL", "unknown critical extension"),
    ] {
        let script = format!(
            "echo '{extension}' > ext
            openssl req -newkey rsa:2048 -nodes -keyout app.key -out app.csr -subj /CN=app
            openssl x509 -req -in app.csr -CA ca.crt -CAkey ca.key -out app.crt {options}
            ! curl --cacert ca.crt --cert app.crt --key app.key https://127.0.0.1:{port}/keys"
        );
        let mut shell = std::process::Command::new("sh");
        let ran = shell.args(["-ec", &script]).current_dir(cluster.data_dir().join("tls")).output();
        assert!(ran.as_ref().unwrap().status.success(), "{ran:?}");
        cluster.wait_logged(&cluster.process_of("client1"), cure);
    }
}

#[test]
fn callers_can_have_a_ca_of_their_own_which_makes_no_nodes() {
    let mut cluster = encrypted(|config| {
        config.tls.client_ca_file = config.data_dir.join("callers/ca.crt").display().to_string();
    });
    let callers = cluster.data_dir().join("callers");
    for line in ["certs callers --caller app,other", "certs tls --caller app"] {
        assert!(paxosd(&cluster, line, &[]).status.success());
    }
    assert_eq!(paxosd(&cluster, "certs tls --caller client1", &[]).status.code(), Some(4));
    issue(&callers, "forged", &["client1", "localhost", "127.0.0.1"]);
    // The test kit has no certificate, so it can only ask for health.
    cluster.start_node(&cluster.names().join(","));
    let run = |cluster: &Cluster, owner: &str, line: &str| {
        let [certificate, key] = ["crt", "key"].map(|kind| format!("{owner}.{kind}"));
        let files = [("PAXOSD_CERT_FILE", &*certificate), ("PAXOSD_KEY_FILE", &key)];
        let output = paxosd(cluster, line, if owner.is_empty() { &[] } else { &files });
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    cluster.poll("the caller writes", || {
        (run(&cluster, "callers/app", "keys put b/1 x").0 == 0).then_some(())
    });
    for (owner, why) in [("", "the caller has none"), ("tls/app", "one of another CA")] {
        let (code, said) = run(&cluster, owner, "keys get b/1");
        assert!(code == 4 && said.contains(why) && said.contains("PAXOSD_CERT_FILE"), "{said}");
    }
    assert_eq!(status(&cluster, &callers.join("forged"), "learner1", "POST /saved-keys"), 403);
    assert_eq!(status(&cluster, &callers.join("forged"), "proposer1", "POST /members"), 403);

    let entry = "token team-a --common-name app --may read,write --prefix a/ --file tokens.yaml";
    let added = paxosd(&cluster, entry, &[]);
    assert!(added.status.success() && added.stdout.is_empty(), "{added:?}");
    cluster.config.api.tokens_file = cluster.data_dir().join("tokens.yaml").display().to_string();
    write_config(&cluster.config, &cluster.config_file());
    cluster.poll("the file counts", || {
        (status(&cluster, &callers.join("other"), "client1", "GET /keys") == 401).then_some(())
    });
    assert_eq!(run(&cluster, "callers/app", "keys put a/1 x").0, 0);
    let (code, said) = run(&cluster, "callers/app", "keys get b/1");
    assert!(code == 4 && said.contains("may read keys that begin with `a/`"), "{said}");

    fs::write(callers.join("ca.crt"), "no certificate").unwrap();
    let (code, said) = run(&cluster, "", &format!("check {}", cluster.config_file().display()));
    assert!(code != 0 && said.contains("tls.client_ca_file: "), "{said}");
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_cluster_with_tokens_and_tls_is_upgraded_and_then_gets_prefixes() {
    let mut cluster = encrypted(|config| {
        ask_for_tokens(config);
        config.cluster.format_max = released::LAST_FORMAT;
    });
    let names = cluster.names();
    let released = |name: &String| (name.clone(), released::program(released::LAST));
    cluster.programs.extend(names.iter().map(released));
    cluster.start_all();
    cluster.wait_for_format();
    let exit = |cluster: &Cluster, token: &str, line: &str| {
        paxosd(cluster, line, &[("PAXOSD_TOKEN", token)]).status.code().unwrap()
    };
    for name in &names {
        cluster.terminate(name);
        cluster.programs.remove(name);
        cluster.start_node(name);
        cluster.wait_healthy(name);
        let put = format!("keys put {name} x");
        cluster.poll("a token writes", || (exit(&cluster, WRITER, &put) == 0).then_some(()));
        let get = format!("keys get {name}");
        assert_eq!([READER, WRITER].map(|token| exit(&cluster, token, &get)), [0, 4], "{name}");
    }

    set_callers(&cluster, &[TEAM_A]);
    cluster.poll("team A writes", || (exit(&cluster, "a", "keys put a/1 x") == 0).then_some(()));
    assert_eq!(exit(&cluster, "a", "keys get client1"), 4);
}

/// A cluster that requires TLS, of which nothing runs yet. Its certificates are in `tls`.
fn encrypted(change: impl FnOnce(&mut Config)) -> Cluster {
    without_tls("the tests here make the certificates themselves");
    let cluster = prepare(|config| {
        config.tls = settings(&config.data_dir.join("tls"), TlsMode::Required);
        change(config);
    });
    let dir = cluster.data_dir().join("tls");
    certify(&cluster.config_file(), &dir, None);
    cluster.encrypt(&dir.join("ca.crt"));
    cluster
}

/// Lets the CA in `dir` issue a certificate without a key usage, as `openssl x509 -req` does.
fn issue(dir: &Path, owner: &str, names: &[&str]) {
    let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap();
    let ca = Issuer::from_ca_cert_pem(&read("ca.crt"), KeyPair::from_pem(&read("ca.key")).unwrap());
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, owner);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &ca.unwrap()).unwrap();
    fs::write(dir.join(format!("{owner}.crt")), certificate.pem()).unwrap();
    fs::write(dir.join(format!("{owner}.key")), key.serialize_pem()).unwrap();
}

/// The status of a call without a token, whose caller shows the files `owner.crt` and `owner.key`.
fn status(cluster: &Cluster, owner: &Path, node: &str, call: &str) -> u16 {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&cluster.config.tls.ca_file).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(
            vec![CertificateDer::from_pem_file(owner.with_extension("crt")).unwrap()],
            PrivateKeyDer::from_pem_file(owner.with_extension("key")).unwrap(),
        );
    let tls = ClientConnection::new(Arc::new(config.unwrap()), "localhost".try_into().unwrap());
    let socket = TcpStream::connect(("127.0.0.1", cluster.node(node).api_port)).unwrap();
    let mut stream = StreamOwned::new(tls.unwrap(), socket);
    let request = format!("{call} HTTP/1.1\r\nhost: test\r\ncontent-length: 0\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).unwrap();
    String::from_utf8_lossy(&start[9..]).parse().unwrap()
}
