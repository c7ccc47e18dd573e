//! The network between the processes of a cluster. Each process reaches every other one through a
//! proxy of its own, so a test can disturb each direction. Callers still reach every node directly.
//!
//! ```text
//!  a ──────► proxy (a, b) ──────► b     bytes from a to b follow the direction a → b,
//!    ◄──────              ◄──────       bytes from b to a the direction b → a,
//!                                       whichever of the two has connected
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, fs};

use hyper::Method;
use paxosd_core::types::Role;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::config::{Schema, document_of};
use crate::layout::{has, machines};
use crate::ports::address;
use crate::proxy::{Crossing, Way, listen};
pub use crate::proxy::{Harm, Passage};

/// All links of a cluster. Keep it as long as the cluster runs.
#[derive(Debug)]
pub struct Network {
    ways: BTreeMap<Direction, Arc<Way>>,
    troubles: BTreeMap<u64, (Vec<Direction>, Passage)>,
    next_trouble: u64,
    listeners: Vec<JoinHandle<()>>,
}

/// One direction between two processes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Direction {
    /// The name of the process that sends.
    pub from: String,
    /// The name of the process that receives.
    pub to: String,
}

/// A fault that has begun, for [`Network::heal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trouble(u64);

impl Network {
    /// Three machines, serving.
    pub fn three_machines<C: Schema>() -> (Cluster<C>, Self) {
        let mut cluster = Cluster::prepare_machines(|_| {});
        let processes = machines(cluster.names());
        let network = Self::start(&mut cluster, &processes);
        (cluster, network)
    }

    /// Starts `processes` of a prepared cluster, and waits until each client node has a leader.
    pub fn start<C: Schema>(cluster: &mut Cluster<C>, processes: &[String]) -> Self {
        let mut network = Self {
            ways: BTreeMap::new(),
            troubles: BTreeMap::new(),
            next_trouble: 0,
            listeners: Vec::new(),
        };
        for name in processes {
            let path = cluster.data_dir().join(format!("{name}.yaml"));
            fs::write(&path, network.behind_proxies(cluster, name, processes)).unwrap();
            cluster.own_files.insert(name.clone(), path);
        }
        cluster.start_processes(processes);
        cluster.wait_for_format();
        for client in cluster.names_of(Role::Client) {
            let caller = cluster.node_caller(&client);
            cluster.poll(&format!("{client} has a leader"), || {
                // This goes through the log, and changes no key.
                let answer = caller.call(Method::DELETE, "/keys/nothing", &[], "").ok()?;
                matches!(answer.status, 200 | 404).then_some(())
            });
        }
        network
    }

    /// Pulls the cable of the process that runs `node`. Its connections stay open, and silent.
    pub fn cut_off(&mut self, node: &str) -> Trouble {
        self.begin_where(Passage::Held, |it| has(&it.from, node) || has(&it.to, node))
    }

    /// Cuts only the links between the nodes `left` and the nodes `right`, in the same way.
    pub fn cut(&mut self, left: &[&str], right: &[&str]) -> Trouble {
        self.begin_where(Passage::Held, |it| it.joins(left, right))
    }

    /// Like [`Network::cut`], but the connections break, and new ones fail at once.
    pub fn reset(&mut self, left: &[&str], right: &[&str]) -> Trouble {
        self.begin_where(Passage::Broken, |it| it.joins(left, right))
    }

    /// Both directions between every two processes.
    pub fn directions(&self) -> Vec<Direction> {
        self.ways.keys().cloned().collect()
    }

    /// Applies `passage` to all `directions`, until it is healed.
    pub fn begin(&mut self, directions: &[Direction], passage: Passage) -> Trouble {
        let number = self.next_trouble;
        self.next_trouble += 1;
        self.troubles.insert(number, (directions.to_vec(), passage));
        self.apply(directions);
        Trouble(number)
    }

    /// Ends one fault. Other faults of the same directions continue.
    pub fn heal(&mut self, trouble: Trouble) {
        let (directions, _) = self.troubles.remove(&trouble.0).unwrap();
        self.apply(&directions);
    }

    /// What faults have done so far to all `directions` together.
    pub fn harm(&self, directions: &[Direction]) -> Harm {
        let mut sum = Harm::default();
        for direction in directions {
            self.ways[direction].add_harm(&mut sum);
        }
        sum
    }

    /// The configuration of the process `from`. In it, the port of every node of another process is
    /// that of a new proxy.
    fn behind_proxies<C: Schema>(
        &mut self,
        cluster: &Cluster<C>,
        from: &str,
        processes: &[String],
    ) -> String {
        let runtime = cluster.runtime();
        let mut document = document_of(&cluster.config);
        let has_machines = document.get("machines").is_some();
        let (list, key) =
            if has_machines { ("machines", "peer_port") } else { ("nodes", "api_port") };
        for entry in document[list].as_sequence_mut().unwrap() {
            let node = entry["name"].as_str().unwrap().replace("machine", "client");
            if has(from, &node) {
                continue;
            }
            let to = processes.iter().find(|to| has(to, &node)).unwrap();
            let crossing = Crossing { there: self.way(from, to), back: self.way(to, from) };
            let port = entry[key].as_u64().unwrap().try_into().unwrap();
            let listener = runtime.block_on(TcpListener::bind((address(port).ip(), 0))).unwrap();
            entry[key] = listener.local_addr().unwrap().port().into();
            self.listeners.push(runtime.spawn(listen(listener, port, crossing)));
        }
        serde_yaml::to_string(&document).unwrap()
    }

    fn way(&mut self, from: &str, to: &str) -> Arc<Way> {
        let direction = Direction { from: from.to_owned(), to: to.to_owned() };
        self.ways.entry(direction).or_insert_with(|| Arc::new(Way::open())).clone()
    }

    fn begin_where(&mut self, passage: Passage, is_cut: impl Fn(&Direction) -> bool) -> Trouble {
        let directions: Vec<Direction> = self.directions().into_iter().filter(is_cut).collect();
        assert!(!directions.is_empty(), "there is no such link");
        self.begin(&directions, passage)
    }

    fn apply(&self, directions: &[Direction]) {
        for direction in directions {
            let troubles = self.troubles.values().filter(|(its, _)| its.contains(direction));
            let worst = troubles.map(|(_, passage)| *passage).max().unwrap_or(Passage::Open);
            self.ways[direction].set(worst);
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for listener in &self.listeners {
            listener.abort();
        }
    }
}

impl Direction {
    /// Whether it leads from one of the nodes `left` to one of the nodes `right`, or back.
    fn joins(&self, left: &[&str], right: &[&str]) -> bool {
        let runs = |process: &str, nodes: &[&str]| nodes.iter().any(|node| has(process, node));
        runs(&self.from, left) && runs(&self.to, right)
            || runs(&self.from, right) && runs(&self.to, left)
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} → {}", self.from, self.to)
    }
}
