//! The format version rises only when every node allows it, whatever its role and its binary.

use std::fs;

use paxosd::types::FormatVersion;
use serde_yaml::Value as Yaml;

use crate::Cluster;
use crate::disks::{done, finding};
use crate::support::released;

#[test]
fn a_client_node_holds_the_format_back_even_while_it_is_down() {
    let mut cluster = Cluster::ten_with(|config| config.cluster.format_max = 8);
    cluster.wait_for_format();
    cluster.terminate("client2");
    set_format_max(&cluster, "cluster.yaml", 10);
    wait_until_held(&cluster, "because client2 does not answer");
    assert_eq!(format_in_force(&cluster), Some(8));

    set_format_max(&cluster, "client2.yaml", 9);
    cluster.own_files.insert("client2".to_owned(), cluster.data_dir().join("client2.yaml"));
    cluster.start_node("client2");
    wait_for_format(&cluster, 9);
    wait_until_held(&cluster, "because client2 allows no newer one");
    assert!(done(&cluster, "status").contains("The format stays at version 9"));
    assert_eq!(format_in_force(&cluster), Some(9));

    // The running node reloads the setting.
    set_format_max(&cluster, "client2.yaml", 10);
    wait_for_format(&cluster, 10);

    // A setting below the version in force changes nothing.
    set_format_max(&cluster, "cluster.yaml", 1);
    cluster.kill9_all();
    cluster.start_all();
    done(&cluster, "keys put key value");
    assert_eq!(format_in_force(&cluster), Some(10));
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_node_of_the_last_release_holds_the_format_back_until_it_is_upgraded() {
    let mut cluster = released::beside_last_release(&["acceptor3"]);
    cluster.start_all();
    wait_for_format(&cluster, released::LAST_FORMAT);
    assert!(finding(&cluster, "versions_differ").contains("acceptor3"));
    // Without the rule, the leader would propose the raise with its next heartbeat.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(format_in_force(&cluster), Some(released::LAST_FORMAT));

    cluster.terminate("acceptor3");
    cluster.programs.clear();
    cluster.start_node("acceptor3");
    wait_for_format(&cluster, FormatVersion::NEWEST.get().into());
}

/// Writes the common configuration, with this `cluster.format_max`, into the file `name`.
fn set_format_max(cluster: &Cluster, name: &str, format_max: u64) {
    let text = fs::read_to_string(cluster.config_file()).unwrap();
    let mut file: Yaml = serde_yaml::from_str(&text).unwrap();
    file["cluster"]["format_max"] = format_max.into();
    let draft = cluster.data_dir().join("draft.yaml");
    fs::write(&draft, serde_yaml::to_string(&file).unwrap()).unwrap();
    fs::rename(draft, cluster.data_dir().join(name)).unwrap();
}

fn format_in_force(cluster: &Cluster) -> Option<u64> {
    cluster.health("learner1")?.1["format_version"].as_u64()
}

/// Waits until `why` gives this reason. At first it can also name nodes that have not yet reloaded.
fn wait_until_held(cluster: &Cluster, reason: &str) {
    cluster.poll(reason, || finding(cluster, "format_held").contains(reason).then_some(()));
}

fn wait_for_format(cluster: &Cluster, version: u64) {
    let is_in_force = || (format_in_force(cluster) == Some(version)).then_some(());
    cluster.poll(&format!("format {version} is in force"), is_in_force);
}
