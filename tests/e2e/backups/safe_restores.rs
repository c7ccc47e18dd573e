//! The plainest restore reuses no index or revision, and opens nothing that was closed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use hyper::Method;
use paxosd::etcd::Snapshot;
use paxosd::kv::users::{Credential, Edit, ROOT};
use paxosd::kv::{Request, Store};
use paxosd::types::Role;
use serde_json::Value;
use testkit::documents::read;
use testkit::http::TOKEN;
use testkit::secured::{ask_for_tokens, without_tls};

use super::archive::tools::Running;
use super::backup_files::{done, paxosd};
use crate::Cluster;
use crate::support::raw;

#[test]
fn old_and_new_backups_in_any_order_continue_above_everything_before() {
    let mut cluster = Cluster::ten_with(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    cluster.wait_for_format();
    let mut seen = write(&cluster);
    back_up(&cluster, "monday");
    for name in ["monday", "tuesday", "monday"] {
        let lost = write(&cluster);
        assert!(lost[0] > seen[0] && lost[1] > seen[1]);
        put_data_away(&mut cluster, None);
        done(&restore(&cluster, name, "learner1", &[]));
        cluster.start_all();
        seen = write(&cluster);
        assert!(seen[0] > lost[0] && seen[1] > lost[1], "{name}: {seen:?} after {lost:?}");
        assert!(seen.iter().all(|number| *number < 100_000_000_000_000), "{seen:?}");
        let reader = cluster.client(1).get(&format!("/read?from={}", lost[0] + 1)).unwrap();
        assert_eq!(reader.status, 410, "{name}: {}", reader.json);
        back_up(&cluster, "tuesday");
    }
}

#[test]
fn a_cluster_continues_above_old_data_that_only_one_restored_learner_has_found() {
    const AHEAD: u64 = 80_000_000_000_000;
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    back_up(&cluster, "monday");
    put_data_away(&mut cluster, None);
    let ahead = AHEAD.to_string();
    done(&restore(&cluster, "monday", "learner1", &["--skip-to", &ahead, "--above", &ahead]));
    cluster.start_all();
    let lost = write(&cluster);
    put_data_away(&mut cluster, Some("old"));
    let (found, hidden) = (cluster.data_dir().join("old"), cluster.data_dir().join("a/b/c/d"));

    done(&restore(&cluster, "monday", "learner2", &[]));
    fs::create_dir_all(&hidden).unwrap();
    fs::rename(found, hidden).unwrap();
    done(&restore(&cluster, "monday", "learner1", &[]));
    cluster.start_all();

    let next = write(&cluster);
    assert!(lost.iter().all(|number| *number >= AHEAD), "{lost:?}");
    assert!(next[0] > lost[0] && next[1] > lost[1], "{next:?} after {lost:?}");
}

#[test]
fn a_revocation_in_the_archive_or_in_the_old_data_stays_in_force() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = Cluster::ten_with(|config| {
        ask_for_tokens(config);
        config.api.users = true;
    });
    cluster.wait_for_format();
    let run = |line: &str| done(&command(&cluster, line).output().unwrap()).trim().to_owned();
    let [gone, kept] = ["gone", "kept"].map(|name| run(&format!("users add {name} --may read")));
    let archiver = Running::archiver(command(&cluster, "archive run archive --no-encryption"));
    write(&cluster);
    run("backup saved");
    let mistake = write(&cluster)[1].to_string();
    run("users revoke gone");
    archiver.stop();
    run(&format!("archive extract archive extracted --before {mistake}"));

    for (old, source, options, status) in [
        (Some("old"), "saved", &[][..], 401),
        (None, "saved", &["--users-as-saved"], 200),
        (None, "archive", &["--before", &mistake], 401),
    ] {
        put_data_away(&mut cluster, old);
        if source == "archive" {
            fs::remove_dir_all(cluster.data_dir().join("old")).unwrap();
            let refused = restore(&cluster, "extracted", "learner1", &[]);
            let said = String::from_utf8_lossy(&refused.stderr);
            assert!(said.contains("later data may have revoked users"), "{refused:?}");
        }
        let said = done(&restore(&cluster, source, "learner1", options));
        assert_eq!(said.contains("stay in force: gone"), status == 401, "{said}");
        cluster.start_all();
        // The second learner has copied the users and the values.
        for name in ["client1", "learner2"] {
            let port = cluster.node(name).api_port;
            let read = |token: &str| {
                raw::call(port, "GET", "/keys/a", &[&format!("authorization: Bearer {token}")], b"")
            };
            cluster.poll("the other user reads", || (read(&kept).status == 200).then_some(()));
            assert_eq!(read(&gone).status, status, "{source} at {name}");
        }
        let values = cluster.node_caller("learner2").get("/get-values?from=1").unwrap();
        assert_eq!(values.json["values"][0], "value", "{source}");
    }
}

#[test]
fn a_revocation_after_a_restore_with_kept_revisions_is_not_undone() {
    without_tls("the callers here show tokens of their own");
    let mut cluster = Cluster::ten_with(|config| {
        ask_for_tokens(config);
        config.api.users = true;
        config.nodes.retain(|it| it.name.ends_with('1'));
    });
    cluster.wait_for_format();
    let run = |cluster: &Cluster, line| done(&command(cluster, line).output().unwrap());
    run(&cluster, "users add bob --may read");
    run(&cluster, "backup monday");
    write(&cluster);
    write(&cluster);
    run(&cluster, "backup tuesday");
    put_data_away(&mut cluster, Some("old"));
    done(&restore(&cluster, "monday", "learner1", &["--keep-revisions"]));
    cluster.start_all();
    write(&cluster);
    run(&cluster, "users revoke bob");
    put_data_away(&mut cluster, Some("old2"));

    let refused = restore(&cluster, "tuesday", "learner1", &[]);

    assert!(String::from_utf8_lossy(&refused.stderr).contains("independently"), "{refused:?}");
    done(&restore(&cluster, "tuesday", "learner1", &["--users-as-saved"]));
}

#[test]
fn a_snapshot_with_authentication_is_restored_without_it_only_on_request() {
    without_tls("the configuration must have no users");
    let cluster = Cluster::prepare(|_| {});
    let mut store = Store::default();
    let root = || ROOT.to_owned();
    for edit in [
        Edit::AddUser(root(), Credential::NoPassword),
        Edit::AddRole(root()),
        Edit::GrantRole(root(), root()),
        Edit::Enable(true),
    ] {
        store.apply(&Request::Users(Box::new(edit))).unwrap();
    }
    fs::write(path(&cluster, "etcd.db"), Snapshot::of(&store).collect::<Vec<_>>().concat())
        .unwrap();

    let refused = restore(&cluster, "etcd.db", "learner1", &[]);

    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--without-users"), "{refused:?}");
    assert!(!path(&cluster, "learner1").exists());
    done(&restore(&cluster, "etcd.db", "learner1", &["--without-users"]));
}

#[test]
fn no_empty_cluster_forms_after_a_restore_with_a_mistyped_option() {
    let mut cluster = Cluster::ten_with(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    back_up(&cluster, "saved");
    put_data_away(&mut cluster, Some("old"));
    assert!(!restore(&cluster, "saved", "learner1", &["--kep-indices"]).status.success());

    cluster.start_node("learner1");

    cluster.wait_logged("learner1", "so no empty cluster is formed");
    cluster.kill9_all();
    fs::remove_file(path(&cluster, "restore-failed")).unwrap();
    cluster.start_all();
    assert_eq!(cluster.client(1).send("first").unwrap().json["index"], 1);
}

#[test]
fn neither_job_for_kubernetes_overrides_a_decision_of_the_restore() {
    for job in ["k8s/more/restore.yaml", "k8s/chart/templates/restore.yaml"] {
        let text = read(job);
        assert!(text.contains("args:"), "{job}");
        for option in ["--skip-to", "--keep-", "--above", "-users"] {
            assert!(!text.contains(option), "{job} has {option}");
        }
    }
}

/// Appends a value and writes a key. Returns the index and the revision.
fn write(cluster: &Cluster) -> [u64; 2] {
    let number = |json: &Value| json.as_u64();
    let index = number(&cluster.client(1).send("value").unwrap().json["index"]).unwrap();
    let revision = cluster.poll("the key is written", || {
        number(&cluster.client(1).call(Method::PUT, "/keys/a", &[], "1").ok()?.json["revision"])
    });
    [index, revision]
}

/// Stops all nodes. Moves their data into the subdirectory `old`, or deletes it.
fn put_data_away(cluster: &mut Cluster, old: Option<&str>) {
    cluster.kill9_all();
    for name in [cluster.names_of(Role::Acceptor), cluster.names_of(Role::Learner)].concat() {
        if let Some(old) = old {
            fs::create_dir_all(path(cluster, old)).unwrap();
            fs::rename(path(cluster, &name), path(cluster, old).join(name)).unwrap();
        } else {
            cluster.wipe(&name);
        }
    }
}

fn back_up(cluster: &Cluster, name: &str) {
    done(&paxosd(cluster, "backup", &path(cluster, name), &[]));
}

fn restore(cluster: &Cluster, source: &str, learner: &str, options: &[&str]) -> Output {
    paxosd(cluster, "restore", &path(cluster, source), &[&["--name", learner], options].concat())
}

fn path(cluster: &Cluster, name: impl AsRef<Path>) -> PathBuf {
    cluster.data_dir().join(name)
}

/// Returns a command of the administrator, which runs in the data directory.
fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(line.split(' ')).current_dir(cluster.data_dir());
    command.env("PAXOSD_CONFIG", cluster.config_file()).env("PAXOSD_TOKEN", TOKEN);
    command
}
