//! Clusters whose links a test can cut. Callers still reach every node at its own ports.

use hyper::Method;
use paxosd::types::Role;

use super::proxy::{self, Direction, Passage, Trouble};
use crate::cluster::{Cluster, write_config};
use crate::layout::{has, machines};

/// The links between the processes of a cluster. Keep it as long as the cluster runs.
pub(crate) struct Network(proxy::Network);

impl Network {
    /// The nodes of `config/three.yaml`, serving. Those whose names end with the same digit share
    /// a process.
    pub(crate) fn three_machines() -> (Cluster, Self) {
        let mut cluster = Cluster::prepare_from("config/three.yaml", |_| {});
        let processes = machines(cluster.names());
        let network = Self::start(&mut cluster, &processes);
        (cluster, network)
    }

    /// Starts `processes` of a prepared cluster, and waits until each client node has a leader.
    pub(crate) fn start(cluster: &mut Cluster, processes: &[String]) -> Self {
        let (network, files) =
            proxy::Network::between(&cluster.config, processes, &cluster.runtime());
        for (name, file) in files {
            let path = cluster.data_dir().join(format!("{name}.yaml"));
            write_config(&file, &path);
            cluster.own_files.insert(name, path);
        }
        for name in processes {
            cluster.start_node(name);
        }
        cluster.wait_serving();
        cluster.wait_for_format();
        for client in cluster.names_of(Role::Client) {
            let caller = cluster.node_caller(&client);
            cluster.poll(&format!("{client} has a leader"), || {
                // This goes through the log, and changes no key.
                let answer = caller.call(Method::DELETE, "/keys/nothing", &[], "").ok()?;
                matches!(answer.status, 200 | 404).then_some(())
            });
        }
        Self(network)
    }

    /// Pulls the cable of the process that runs `node`. Its connections stay open, and silent.
    pub(crate) fn cut_off(&mut self, node: &str) -> Trouble {
        self.begin(Passage::Held, |line| has(&line.from, node) || has(&line.to, node))
    }

    /// Cuts only the links between the nodes `left` and the nodes `right`, in the same way.
    pub(crate) fn cut(&mut self, left: &[&str], right: &[&str]) -> Trouble {
        self.begin(Passage::Held, |line| joins(line, left, right))
    }

    /// Like [`Network::cut`], but the connections break, and new ones fail at once.
    pub(crate) fn reset(&mut self, left: &[&str], right: &[&str]) -> Trouble {
        self.begin(Passage::Broken, |line| joins(line, left, right))
    }

    /// Ends a cut.
    pub(crate) fn heal(&mut self, cut: Trouble) {
        self.0.end(cut);
    }

    fn begin(&mut self, passage: Passage, is_cut: impl Fn(&Direction) -> bool) -> Trouble {
        let lines: Vec<Direction> = self.0.lines().into_iter().filter(is_cut).collect();
        assert!(!lines.is_empty(), "there is no such link");
        self.0.begin(&lines, passage)
    }
}

/// Whether `line` leads from one of `left` to one of `right`, or back.
fn joins(line: &Direction, left: &[&str], right: &[&str]) -> bool {
    let runs = |process: &str, nodes: &[&str]| nodes.iter().any(|node| has(process, node));
    runs(&line.from, left) && runs(&line.to, right)
        || runs(&line.from, right) && runs(&line.to, left)
}
