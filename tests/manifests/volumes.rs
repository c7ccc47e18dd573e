//! Tests that the volumes are as large as the page on sizing asks.

use paxosd::config::{Config, Env};
use serde_json::Value;
use testkit::documents::{read, rows};

use super::set::{Set, bytes};
use super::{base, configuration};

#[test]
fn each_learner_has_the_disk_that_the_page_on_sizing_asks_for() {
    let (set, needed) = (base(), learner_bytes(&parse(configuration())));
    for name in ["learner1-data", "learner2-data"] {
        let claim = set.get("PersistentVolumeClaim", name).expect("each learner has a claim");
        assert!(size(claim) >= needed, "{name} needs {needed} bytes");
    }
}

#[test]
fn a_machine_has_the_disk_of_a_learner_and_of_an_acceptor() {
    let config = parse(read("k8s/overlays/three/cluster.yaml"));
    let needed = learner_bytes(&config) + 2 * config.journal.max_bytes;
    let set = Set::parse(&read("k8s/overlays/three/machine/machine.yaml"));
    let claim = set.get("PersistentVolumeClaim", "data").expect("the machine has a claim");
    assert!(size(claim) >= needed, "it needs {needed} bytes");
}

#[test]
fn the_documents_show_the_sum_of_the_volumes() {
    let sum = base().of("PersistentVolumeClaim").map(size).sum::<u64>() >> 30;
    assert!(read("docs/operate/kubernetes.md").contains(&format!("- {sum} GiB of volumes")));
    assert!(read("docs/pt-BR/guia.md").contains(&format!("{sum} GiB em volumes")));
}

/// The disk in the page's row for the `keys.max_bytes` of `config`.
fn learner_bytes(config: &Config) -> u64 {
    let page = read("docs/operate/sizing.md");
    let of = |cell: &str| bytes(&cell.replace(' ', "").trim_end_matches('B').into());
    let rows = rows(&page, &["`keys.max_bytes`", "memory", "disk"]);
    let row = rows.iter().find(|row| of(row[0]) == config.keys.max_bytes);
    of(row.expect("the page has a row for this limit")[2]).expect("a size")
}

pub(super) fn size(claim: &Value) -> u64 {
    bytes(&claim["spec"]["resources"]["requests"]["storage"]).expect("a size")
}

fn parse(text: String) -> Config {
    Config::parse("cluster.yaml".to_owned(), text, &Env::new()).expect("it is valid")
}
