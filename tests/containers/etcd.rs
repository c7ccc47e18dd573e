//! Compose files that were written for etcd work when only their image changes.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::documents;
use testkit::turns::Turn;

use super::cluster::log;
use super::compose::Project;
use super::docker::{Engine, docker, run, try_docker};

/// How long a container may take to become healthy.
const TIMEOUT: Duration = Duration::from_secs(120);

/// One member with the default command. Its data directory is the default too, which depends on the
/// image's working directory.
const ONE_MEMBER: &str = r#"
services:
  etcd:
    image: IMAGE
    environment:
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd:2379
    volumes: ["data:/var/lib/etcd"]
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 1s, retries: 120}
volumes:
  data:
"#;

/// The service of member `NUMBER` in a cluster of three.
const MEMBER_OF_THREE: &str = r#"
  etcdNUMBER:
    image: IMAGE
    command: >
      etcd --name etcdNUMBER --data-dir /etcd-data
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcdNUMBER:2379
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://etcdNUMBER:2380
      --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      --initial-cluster-state new --initial-cluster-token etcd-cluster-1
    volumes: ["dataNUMBER:/etcd-data"]
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 1s, retries: 120}
"#;

/// One member as Bitnami's image expects it. `MORE` stands for further variables.
const LIKE_BITNAMI: &str = r#"
services:
  etcd:
    image: IMAGE
    environment: {ETCD_ROOT_PASSWORD: secret, MORE}
    volumes: ["data:/bitnami/etcd"]
    healthcheck:
      {test: [CMD, etcdctl, --user, "root:secret", endpoint, health], interval: 1s, retries: 120}
volumes:
  data:
"#;

/// The ids of the images of `etcd-images.sh`.
struct Images {
    /// The real etcd.
    etcd: String,
    /// The target `etcd` of the Dockerfile.
    paxosd: String,
}

#[test]
#[ignore = "needs root and Docker"]
fn the_target_etcd_has_the_settings_and_the_tools_of_etcds_image() {
    let Images { etcd, paxosd } = images();
    let [theirs, ours] = [etcd, paxosd].map(|image| {
        let config = docker(&["image", "inspect", "--format", "{{json .Config}}", image]);
        serde_json::from_str::<Value>(&config).unwrap()
    });
    for setting in ["Entrypoint", "Cmd", "WorkingDir", "ExposedPorts", "Env", "Healthcheck"] {
        assert_eq!(ours[setting], theirs[setting], "{setting}");
    }
    assert_eq!(ours["User"], "0");
    let printed = |image: &str, program, flag| docker(&["run", "--rm", image, program, flag]);
    assert_eq!(printed(paxosd, "etcdctl", "version"), printed(etcd, "etcdctl", "version"));
    assert!(printed(paxosd, "etcd", "--version").contains("paxosd Version"));
}

#[test]
#[ignore = "needs root and Docker"]
fn one_member_keeps_its_keys_when_only_the_image_changes() {
    replace_etcd(ONE_MEMBER, &["etcd"]);
}

#[test]
#[ignore = "needs root and Docker"]
fn three_members_keep_their_keys_when_only_the_image_changes() {
    let mut file = "volumes: {data1: {}, data2: {}, data3: {}}\nservices:".to_owned();
    for number in ["1", "2", "3"] {
        write!(file, "{}", MEMBER_OF_THREE.replace("NUMBER", number)).unwrap();
    }
    replace_etcd(&file, &["etcd1", "etcd2", "etcd3"]);
}

#[test]
#[ignore = "needs root and Docker"]
fn the_volume_and_the_users_of_bitnamis_image_are_not_overlooked() {
    let Images { etcd, paxosd } = images();
    let _turn = Turn::take();
    let project = Project::new(paxosd);
    // The script in Bitnami's image sets the data directory, and enables authentication.
    let with_data_dir = LIKE_BITNAMI.replace("MORE", "ETCD_DATA_DIR: /bitnami/etcd/data");
    up(&project, &with_data_dir, etcd);
    wait_until_healthy(&project, "etcd");
    for line in ["put a 1", "user add root:secret", "user grant-role root root", "auth enable"] {
        etcdctl(&project, "etcd", line).unwrap();
    }

    up(&project, &LIKE_BITNAMI.replace(", MORE", ""), paxosd);
    let refused = container(&project, "etcd");
    wait_for_state(&refused, "{{.State.Status}}", "exited");
    assert!(log(&refused).contains("set ETCD_DATA_DIR=/bitnami/etcd/data"), "{}", log(&refused));

    up(&project, &with_data_dir, paxosd);
    wait_until_healthy(&project, "etcd");
    assert_eq!(etcdctl(&project, "etcd", "--user root:secret get a").unwrap(), "a\n1");
    assert!(etcdctl(&project, "etcd", "get a").unwrap_err().contains("user name is empty"));
}

#[test]
#[ignore = "needs root and Docker"]
fn the_default_image_is_healthy_with_etcds_flags() {
    let image = &Engine::find().image;
    let _turn = Turn::take();
    let project = Project::new(image);
    let service = json!({
        "image": image,
        "command": "etcd --data-dir /var/lib/paxosd/a --listen-client-urls http://0.0.0.0:4001",
        "environment": { "ETCD_ROOT_PASSWORD": "secret" },
        "read_only": true,
        "init": true,
        "volumes": ["data:/var/lib/paxosd"],
    });
    let file = json!({ "services": { "etcd": service }, "volumes": { "data": {} } });
    up(&project, &file.to_string(), image);
    wait_until_healthy(&project, "etcd");
}

/// Runs the Compose `file` with the real etcd, and then with paxosd on the same volumes.
fn replace_etcd(file: &str, services: &[&str]) {
    let Images { etcd, paxosd } = images();
    let _turn = Turn::take();
    let project = Project::new(paxosd);
    let start = |image: &str| {
        up(&project, file, image);
        for service in services {
            wait_until_healthy(&project, service);
        }
    };
    start(etcd);
    let writes = ["put a 1", "put b 2", "put a 3", "put c 4", "del b"];
    for (line, service) in writes.iter().zip(services.iter().cycle()) {
        etcdctl(&project, service, line).unwrap();
    }
    let before = keys_and_history(&project, services[0]);
    assert_eq!(before["revision"], 6, "{before}");

    start(paxosd);
    for service in services {
        let version = docker(&["exec", &container(&project, service), "etcd", "--version"]);
        assert!(version.contains("paxosd"), "{version}");
        assert_eq!(keys_and_history(&project, service), before, "{service}");
    }
    etcdctl(&project, services[0], "put d 5").unwrap();
    let after = keys_and_history(&project, services[0]);
    assert_eq!(after["revision"], 7, "{after}");

    // All of paxosd's data must be in the volumes too.
    project.compose(&["down"]);
    start(paxosd);
    assert_eq!(keys_and_history(&project, services[0]), after);
}

/// Returns the current revision, the current keys, and the keys at revision 3.
fn keys_and_history(project: &Project, service: &str) -> Value {
    let [now, earlier] = [0, 3].map(|revision| {
        let line = format!("get a z --rev {revision} --write-out json");
        serde_json::from_str::<Value>(&etcdctl(project, service, &line).unwrap()).unwrap()
    });
    json!({ "revision": now["header"]["revision"], "now": now["kvs"], "earlier": earlier["kvs"] })
}

/// Returns the images. The first call builds them.
fn images() -> &'static Images {
    static BUILT: OnceLock<Result<Images, String>> = OnceLock::new();
    let build = || {
        // This makes the base images, which two tests must not do at the same time.
        Engine::find();
        let script = documents::path("tests/containers/etcd-images.sh");
        let ids = run(Command::new(script).arg(env!("CARGO_BIN_EXE_paxosd")))?;
        let (etcd, paxosd) = ids.split_once('\n').unwrap();
        Ok(Images { etcd: etcd.to_owned(), paxosd: paxosd.to_owned() })
    };
    BUILT.get_or_init(build).as_ref().unwrap()
}

/// Writes `file` with `image`, and lets Compose create or replace the containers.
fn up(project: &Project, file: &str, image: &str) {
    fs::write(project.path(), file.replace("IMAGE", image)).unwrap();
    project.compose(&["up", "--detach"]);
}

fn container(project: &Project, service: &str) -> String {
    let ids = project.compose(&["ps", "--all", "--quiet", service]);
    assert_eq!(ids.lines().count(), 1, "{service}: {ids}");
    ids
}

fn etcdctl(project: &Project, service: &str, line: &str) -> Result<String, String> {
    let container = container(project, service);
    let words: Vec<_> =
        ["exec", &container, "etcdctl"].into_iter().chain(line.split(' ')).collect();
    try_docker(&words)
}

fn wait_until_healthy(project: &Project, service: &str) {
    wait_for_state(&container(project, service), "{{.State.Health.Status}}", "healthy");
}

/// Waits until `docker inspect` prints `wanted` for this `format`.
fn wait_for_state(container: &str, format: &str, wanted: &str) {
    let until = Instant::now() + TIMEOUT;
    while docker(&["inspect", "--format", format, container]) != wanted {
        assert!(Instant::now() < until, "the container is not {wanted}:\n{}", log(container));
        std::thread::sleep(Duration::from_millis(200));
    }
}
