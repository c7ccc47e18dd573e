//! The certificates of a cluster of `paxosd init`, from their creation to the change of their CA.

use std::fs;
use std::time::{Duration, SystemTime};

use paxosd::http::tls::pem::alternative_names;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};

use super::member::Member;
use super::site::{Site, text};

#[test]
fn new_keys_are_p256_also_below_a_ca_of_an_earlier_release() {
    let site = Site::new();
    site.ok("init 127.0.0.11");
    let curve = |file: &str| KeyPair::from_pem(&read(&site, file)).unwrap().algorithm();
    assert_eq!(curve("admin/tls/ca.key"), &PKCS_ECDSA_P256_SHA256);
    assert_eq!(curve("machine1/machine1.key"), &PKCS_ECDSA_P256_SHA256);

    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    write(&site, "admin/tls/ca.crt", &params.self_signed(&key).unwrap().pem());
    write(&site, "admin/tls/ca.key", &key.serialize_pem());
    site.ok("init 127.0.0.12 --add");
    assert_eq!(curve("machine2/machine2.key"), &PKCS_ECDSA_P256_SHA256);
}

#[test]
fn a_certificate_need_not_name_the_listen_address() {
    let mut site = Site::new();
    site.ok("init localhost");
    let config = read(&site, "admin/cluster.yaml");
    write(&site, "admin/cluster.yaml", &format!("listen_address: 127.0.0.11\n{config}"));
    site.start(&["machine1"]);
    site.wait_until(&format!("health --url 127.0.0.11:{}", site.port), |it| it == "healthy\n");
}

#[test]
fn a_node_and_a_command_beside_it_call_the_listen_address() {
    let mut site = Site::new();
    let config = format!(
        "listen_address: 127.0.0.11\ndata_dir: data\n\
         tls: {{mode: required, ca_file: ca.crt, certificate_file: p.crt, key_file: p.key}}\n\
         nodes:\n\
         - {{name: p, id: 1, role: proposer, host: localhost, api_port: {}, monitor_port: {}}}\n\
         - {{name: a, id: 2, role: acceptor, host: 127.0.0.12, api_port: {1}, monitor_port: {0}}}\n\
         - {{name: l, id: 3, role: learner, host: 127.0.0.13, api_port: {1}, monitor_port: {0}}}",
        site.port, site.monitor_port
    );
    fs::write(site.path("cluster.yaml"), config).unwrap();
    site.ok("certs .");
    site.launch(env!("CARGO_BIN_EXE_paxosd").as_ref(), "p", &site.path("."));
    let beside = "export PAXOSD_NAME=p PAXOSD__LISTEN_ADDRESS=127.0.0.11";
    site.wait_for(&format!("get p /livez --url 127.0.0.11:{}", site.port), "encrypted");
    let own = site.run_after(beside, "get p /cluster --pick /nodes/0 --fields state");
    assert!(
        ["\"follower\"\n", "\"electing\"\n", "\"unhealthy\"\n"].contains(&&*text(&own)),
        "{own:?}"
    );
}

#[test]
fn why_check_and_the_metric_go_by_the_share_of_life_that_is_left() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    let key = KeyPair::from_pem(&read(&site, "admin/tls/ca.key")).unwrap();
    let ca = rcgen::Issuer::from_ca_cert_pem(&read(&site, "admin/tls/ca.crt"), key).unwrap();
    let names = alternative_names(&read(&site, "machine1/machine1.crt"));
    let key = KeyPair::from_pem(&read(&site, "machine1/machine1.key")).unwrap();
    let (now, day) = (SystemTime::now(), Duration::from_hours(24));
    let certificate = |used: u32, left: u32| {
        let mut params = rcgen::CertificateParams::new(names.clone()).unwrap();
        params.not_before = (now - day * used).into();
        params.not_after = (now + day * left + day / 2).into();
        params.signed_by(&key, &ca).unwrap().pem()
    };
    let check = |site: &Site| text(&site.run_after("cd machine1", "check"));
    let is_due = |site: &Site| {
        let metrics = site.ok("get client1 /metrics");
        let name = "paxosd_certificate_renewal_timestamp_seconds ";
        let due_s = metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        SystemTime::UNIX_EPOCH + Duration::from_secs(due_s.parse().unwrap()) < now
    };
    write(&site, "machine1/machine1.crt", &certificate(2, 4));
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    assert!(!is_due(&site) && !check(&site).contains("expires"));

    fs::write(site.path("machine1/machine1.crt"), certificate(305, 60)).unwrap();
    site.wait_until("why", |why| why.contains("expires in 60 days") && why.contains("client1"));
    assert!(is_due(&site) && check(&site).contains("expires in 60 days"));
}

#[test]
fn a_certificate_for_another_address_does_not_replace_that_of_the_client_port() {
    let mut site = Site::new();
    let key = KeyPair::generate().unwrap();
    fs::write(site.path("client.key"), key.serialize_pem()).unwrap();
    let issue = |site: &Site, host: &str| {
        let params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
        fs::write(site.path("client.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
    };
    issue(&site, "127.0.0.1");
    let [member] = Member::all(&mut site, "m", "http");
    let url = format!("https://127.0.0.1:{}", member.port);
    let tls = "--cert-file client.crt --key-file client.key";
    member.start(
        &mut site,
        &format!("{tls} --listen-client-urls {url} --advertise-client-urls {url}"),
    );
    site.wait("m1 listens", || std::net::TcpStream::connect(("127.0.0.1", member.port)).is_ok());

    issue(&site, "10.9.9.9");
    let refusal = "the certificate is not valid for 127.0.0.1, and the one in use is valid";
    site.wait("m1 refuses the file", || site.log("m1").contains(refusal));
}

#[test]
fn a_new_machine_gets_the_shared_names_and_the_ports_of_the_others() {
    let site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    let certs = "certs paxosd-cluster/admin/tls --config paxosd-cluster/admin/cluster.yaml";
    site.ok(&format!("{certs} --host store.example"));
    site.ok(&format!("{certs} --host one.example --node machine1"));
    let ports = "port: 2379, peer_port: 2380, monitor_port: 2381";
    let config = read(&site, "admin/cluster.yaml").replace("host:", &format!("{ports}, host:"));
    write(&site, "admin/cluster.yaml", &config);

    for (line, name) in
        [("init 127.0.0.14 --replace machine3", "machine4"), ("init 127.0.0.15 --add", "machine5")]
    {
        let said = site.ok(line);
        assert!(said.contains("the new certificates are valid for store.example."), "{said}");
        let names = alternative_names(&read(&site, &format!("{name}/{name}.crt"))).join(" ");
        assert!(names.ends_with(" ::1 store.example"), "{names}");
        let config = read(&site, &format!("{name}/cluster.yaml"));
        assert!(config.lines().any(|it| it.contains(name) && it.contains(ports)), "{config}");
    }
}

#[test]
fn the_successor_of_the_only_machine_gets_its_names() {
    let site = Site::new();
    site.ok("init 127.0.0.11");
    let certs = "certs paxosd-cluster/admin/tls --config paxosd-cluster/admin/cluster.yaml";
    site.ok(&format!("{certs} --host store.example"));
    site.ok("init 127.0.0.12 --replace machine1");
    let names = alternative_names(&read(&site, "machine2/machine2.crt")).join(" ");
    assert!(names.ends_with("client2 127.0.0.12 localhost 127.0.0.1 ::1 store.example"), "{names}");
}

#[test]
fn one_command_renews_the_certificates_of_init() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.ok("certs paxosd-cluster --caller app");
    let files = ["admin/tls/ca.crt", "admin/tls/app.crt", "machine2/machine2.crt"];
    let mut before = files.map(|file| read(&site, file));
    for dir in ["paxosd-cluster/admin/tls", "paxosd-cluster/admin/", "paxosd-cluster"] {
        site.ok(&format!("certs {dir} --days 100"));
        let after = files.map(|file| read(&site, file));
        assert!(after[0] == before[0] && after[1] != before[1] && after[2] != before[2], "{dir}");
        before = after;
    }
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");

    let expiry = |metrics: &str| {
        let name = "paxosd_certificate_expiry_timestamp_seconds ";
        metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
    };
    let old = expiry(&site.ok("get client3 /metrics")).unwrap();
    let printed = site.ok("certs paxosd-cluster");
    assert_eq!(install(&site, &printed), 9);
    assert!(printed.contains("moves to a new host, first copy its /etc/paxosd"), "{printed}");
    for client in ["client1", "client2", "client3"] {
        site.wait_until(&format!("get {client} /metrics"), |it| expiry(it) > Some(old + 1000));
    }
    site.wait_for("why", "All is well.");
}

#[test]
fn a_second_ca_is_never_made_silently() {
    let site = Site::new();
    site.ok("init 127.0.0.11");
    let certs = "certs tls --config paxosd-cluster/admin/cluster.yaml";
    let said = site.ok(certs);
    assert!(said.contains("tls has a new CA") && said.contains("has another CA, in /"), "{said}");
    assert!(said.contains("/paxosd-cluster/admin/tls` with the directory of that CA"), "{said}");
    assert!(!site.ok(certs).contains("CA"));
    assert!(site.ok(&format!("{certs} --caller app").replace("tls", "apps")).contains("a new CA"));

    fs::remove_dir_all(site.path("paxosd-cluster/admin/tls")).unwrap();
    let refused = site.run("certs paxosd-cluster");
    assert!(refused.status.code() == Some(4) && text(&refused).contains("ca.crt is missing"));
}

#[test]
fn a_second_file_of_tokens_is_never_made_silently() {
    let site = Site::new();
    let first = site.run("token one --may read --file first.yaml");
    assert!(text(&first).contains("first.yaml is a new token file"), "{first:?}");
    assert!(!text(&first).contains("warning") && first.stdout.len() == 65, "{first:?}");
    site.ok("init 127.0.0.11");
    let said = site.ok("token two --may read --file tokens.yaml");
    assert!(said.contains("paxosd-cluster/admin/tokens.yaml are locked out"), "{said}");
    let added = site.run("token two --may read --file paxosd-cluster/admin/tokens.yaml");
    assert!(added.status.success() && added.stderr.is_empty(), "{added:?}");
}

#[test]
fn the_ca_is_replaced_in_steps_that_each_wait_for_all_machines() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.ok("certs paxosd-cluster --caller app");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    let [old_ca, old_caller] =
        ["ca.crt", "app.crt"].map(|it| read(&site, &format!("admin/tls/{it}")));
    fs::remove_file(site.path("paxosd-cluster/admin/tls/ca.key")).unwrap();

    let next = "certs paxosd-cluster --new-ca --config cluster.yaml";
    let mut said = site.ok(next);
    let whole = fs::read_to_string(site.path("cluster.yaml")).unwrap();
    let old: String = whole.split_inclusive('\n').filter(|it| !it.contains("machine3")).collect();
    fs::write(site.path("old.yaml"), old).unwrap();
    let no_env = "unset PAXOSD_TOKEN_FILE PAXOSD_CA_FILE";
    let refusal = text(&site.run_after(no_env, "certs paxosd-cluster --new-ca --config old.yaml"));
    assert!(refusal.contains("lacks the machine of acceptor3"), "{refusal}");
    for (step, then) in [(1, "Step 2 of 3"), (2, "Step 3 of 3"), (3, "The CA is replaced.")] {
        let (last, others): (Vec<&str>, Vec<&str>) =
            said.lines().partition(|it| it.contains("machine3"));
        install(&site, &others.join("\n"));
        site.wait_until(next, |printed| {
            assert!(!printed.contains(then), "{printed}");
            let faults = printed.split_once("files of the last step:").unwrap().1;
            faults.contains("machine3")
                && !faults.contains("machine1")
                && !faults.contains("machine2")
        });
        assert_eq!(site.run(next).status.code(), Some(3));
        site.ok(&format!("keys put step {step} --timeout-ms 60000"));
        install(&site, &last.join("\n"));
        said = site.wait_for(next, then);
    }
    let ca = fs::read_to_string(site.path("machine2/ca.crt")).unwrap();
    assert!(ca.matches("BEGIN").count() == 1 && ca != old_ca, "{ca}");
    assert_ne!(read(&site, "admin/tls/app.crt"), old_caller);
    assert!(!site.path("paxosd-cluster/admin/tls/new-ca").exists());
    site.kill("machine1");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    site.ok("certs paxosd-cluster");
}

#[test]
fn a_ca_is_replaced_without_running_nodes_only_if_that_is_asked_for() {
    let site = Site::new();
    let ports = format!("port: {}, peer_port: {}", site.port, site.peer_port);
    let config = format!("machines: [{{name: m, host: 127.0.0.11, number: 1, {ports}}}]");
    fs::write(site.path("cluster.yaml"), config).unwrap();
    assert_eq!(site.run("certs tls --new-ca").status.code(), Some(4));
    site.ok("certs tls --host store.example");
    assert_eq!(site.run_after("unset PAXOSD_CONFIG", "certs tls --new-ca").status.code(), Some(2));
    assert!(site.ok("certs tls --new-ca").starts_with("Step 1 of 3"));
    assert!(text(&site.run("certs tls --new-ca")).contains("cannot reach m (127.0.0.11:"));
    for said in ["earlier hosts: store.example", "Step 3 of 3", "The CA is replaced."] {
        assert!(site.ok("certs tls --new-ca --unchecked").contains(said), "{said}");
    }
}

/// A file in the directory of `init`.
fn read(site: &Site, file: &str) -> String {
    fs::read_to_string(site.path("paxosd-cluster").join(file)).unwrap()
}

fn write(site: &Site, file: &str, text: &str) {
    fs::write(site.path("paxosd-cluster").join(file), text).unwrap();
}

/// Carries out the commands for the machines in what `certs` has `said`. Returns how many files
/// they install.
fn install(site: &Site, said: &str) -> usize {
    let lines = said.lines().filter_map(|line| line.split_once(" -t /etc/paxosd "));
    let files: Vec<&str> = lines.flat_map(|(_, files)| files.split(' ')).collect();
    for file in &files {
        fs::write(site.path(file), read(site, file)).unwrap();
    }
    files.len()
}
