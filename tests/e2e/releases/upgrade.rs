//! Upgrades from the last release, node by node, and back, while clients write.

use std::fs;
use std::time::{Duration, Instant};

use hyper::Method;
use paxosd::types::{FormatVersion, Role};
use rand::seq::SliceRandom;
use serde_json::json;
use serde_yaml::Value as Yaml;
use testkit::http::Stream;
use testkit::load::Load;
use testkit::secured::ask_for_tokens;

use crate::Cluster;
use crate::rng;
use crate::support::released;

/// Writers at each client.
const WRITERS: usize = 4;

/// The program of a node, and the highest format version that its file allows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    Released,
    /// The way back stays open.
    Held,
    Newest,
}

struct Rollout {
    cluster: Cluster,
    /// The writers of each client.
    loads: [Option<Load>; 2],
    failed: Vec<String>,
    sent: Vec<testkit::load::Sent>,
    /// How often [`Self::use_keys`] has written its key.
    key_version: u64,
    /// A watch of that key at each client, and the revision of its last change.
    watches: [Option<Stream>; 2],
    key_revision: u64,
}

impl Rollout {
    fn start() -> Self {
        let mut cluster = Cluster::prepare(|config| {
            ask_for_tokens(config);
            config.api.users = true;
        });
        cluster.deadline = Instant::now() + Duration::from_secs(300);
        let (failed, sent) = (Vec::new(), Vec::new());
        let (loads, watches) = ([None, None], [None, None]);
        let (key_version, key_revision) = (0, 0);
        let mut rollout = Self { cluster, loads, failed, sent, key_version, watches, key_revision };
        for name in rollout.cluster.names() {
            rollout.start_node(&name, Version::Released);
        }
        rollout.cluster.wait_serving();
        rollout.cluster.wait_for_format();
        rollout.write_through(1);
        rollout.write_through(2);
        rollout
    }

    /// Writers as callers are behind a load balancer: it sends nobody to a client that restarts.
    fn write_through(&mut self, client: u8) {
        let label = format!("client{client}-{}", self.sent.len());
        let caller = self.cluster.client(client);
        let load = Load::through(&[caller], &label, WRITERS);
        self.loads[usize::from(client) - 1] = Some(load);
    }

    fn stop_writing_through(&mut self, client: u8) {
        let books = self.loads[usize::from(client) - 1].take().unwrap().finish();
        self.failed.extend(books.others().iter().map(|sent| format!("{sent:?}")));
        self.sent.extend(books.0);
    }

    fn start_node(&mut self, name: &str, version: Version) {
        let mut text = fs::read_to_string(self.cluster.config_file()).unwrap();
        // The file has all settings, and the release knows no higher `format_max`.
        if version != Version::Newest {
            let mut file: Yaml = serde_yaml::from_str(&text).unwrap();
            file["cluster"]["format_max"] = released::LAST_FORMAT.into();
            text = serde_yaml::to_string(&file).unwrap();
        }
        let own = self.cluster.data_dir().join(format!("{name}.yaml"));
        fs::write(&own, text).unwrap();
        self.cluster.own_files.insert(name.to_owned(), own);
        if version == Version::Released {
            self.cluster.programs.insert(name.to_owned(), released::program(released::LAST));
        } else {
            self.cluster.programs.remove(name);
        }
        self.cluster.start_node(name);
    }

    /// Replaces the nodes one by one, in random order.
    fn replace_all(&mut self, version: Version, rng: &mut rand_chacha::ChaCha8Rng) {
        let mut names = self.cluster.names();
        names.shuffle(rng);
        for name in names {
            let client = name.strip_prefix("client").map(|number| number.parse::<u8>().unwrap());
            if let Some(client) = client {
                self.stop_writing_through(client);
                self.watches[usize::from(client) - 1] = None;
            }
            self.cluster.terminate(&name);
            self.start_node(&name, version);
            self.cluster.wait_healthy(&name);
            if let Some(client) = client {
                self.write_through(client);
            }
            for load in self.loads.iter().flatten() {
                load.wait_for(&self.cluster, WRITERS);
            }
            self.use_keys();
        }
    }

    /// Writes a key with a new lease through each client, and reads it through the other one. The
    /// watch at each client gets it; it stays open until that client is replaced.
    fn use_keys(&mut self) {
        for (client, watch) in (1..).zip(&mut self.watches) {
            let client = self.cluster.client(client);
            watch.get_or_insert_with(|| {
                client.stream("/watch/keys?key=turn", Some(self.key_revision))
            });
        }
        for (one, other) in [(1, 2), (2, 1)] {
            let (one, other) = (self.cluster.client(one), self.cluster.client(other));
            let lease = one.post("/leases", &json!({ "ttl": 600 })).unwrap().json;
            let path = format!("/keys/turn?lease={}", lease["id"]);
            let put = one.call(Method::PUT, &path, &[], "mine").unwrap();
            assert_eq!(put.status, 200, "{} after {lease}", put.json);
            self.key_version += 1;
            let read = other.get("/keys/turn").unwrap().json;
            assert_eq!(read["version"], self.key_version, "{read}");
            self.key_revision = read["revision"].as_u64().unwrap();
            for watch in self.watches.iter_mut().flatten() {
                let (revision, data) = crate::keys::basics::change(watch);
                assert_eq!(revision, self.key_revision, "{data}");
            }
        }
    }

    fn format_of(&self, name: &str) -> Option<u64> {
        self.cluster.health(name)?.1["format_version"].as_u64()
    }
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_cluster_is_upgraded_node_by_node_and_back_without_a_failed_write() {
    let mut rng = rng("a_cluster_is_upgraded");
    let mut rollout = Rollout::start();
    rollout.replace_all(Version::Held, &mut rng);
    let voting = [Role::Acceptor, Role::Learner, Role::Proposer];
    let voting: Vec<String> =
        voting.iter().flat_map(|role| rollout.cluster.names_of(*role)).collect();
    for name in &voting {
        let held = Some(released::LAST_FORMAT);
        let format =
            rollout.cluster.poll(&format!("{name} knows the format"), || rollout.format_of(name));
        assert_eq!(Some(format), held, "{name}: the way back is open");
    }
    rollout.replace_all(Version::Released, &mut rng);
    rollout.replace_all(Version::Newest, &mut rng);
    for name in &voting {
        let newest = u64::from(FormatVersion::NEWEST.get());
        let is_raised = || (rollout.format_of(name) == Some(newest)).then_some(());
        rollout.cluster.poll(&format!("{name} uses format {newest}"), is_raised);
    }
    rollout.stop_writing_through(1);
    rollout.stop_writing_through(2);
    assert_eq!(rollout.failed, [""; 0], "no write fails");
    let values = rollout.cluster.agreed_values(&["learner1", "learner2"]);
    testkit::load::Books(std::mem::take(&mut rollout.sent)).check(&values);

    // From here on there is no way back: the released program refuses the directories.
    for name in ["learner2", "acceptor3"] {
        rollout.cluster.terminate(name);
        rollout.start_node(name, Version::Released);
        if name == "learner2" {
            assert!(!rollout.cluster.wait_ended(name).success());
        } else {
            rollout.cluster.wait_logged(name, "this acceptor does not vote");
            rollout.cluster.terminate(name);
        }
        rollout.start_node(name, Version::Newest);
        rollout.cluster.wait_healthy(name);
    }
    assert_eq!(rollout.cluster.agreed_values(&["learner1", "learner2"]), values);
}
