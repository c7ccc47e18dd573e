//! The state of the model, and the course of one run.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::takeover::{Decision, EtcdFiles, Import};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::paxosd::Round;
use super::raft::{EtcdData, Leadership, initial_members};
use crate::rng::SimRng;
use crate::seeded::Coverage;

/// How many machines there are. Those that are no members at first can be added to etcd.
pub(super) const MACHINES: u64 = 6;

/// How often each machine acts in the last phase. A takeover needs far fewer turns.
const CALM_TURNS: u64 = 120;

/// Everything that is true in the model.
#[derive(Debug)]
pub(super) struct World {
    pub(super) rng: SimRng,
    /// The machines by their member id.
    pub(super) machines: BTreeMap<u64, Machine>,
    /// Whether responses can be lost.
    pub(super) is_turbulent: bool,
    /// The writes that etcd has confirmed to its callers.
    pub(super) confirmed: BTreeSet<u64>,
    /// How many writes callers have sent.
    pub(super) writes_sent: u64,
    /// Counts the operator's changes of directories, and the starts of etcd. A process cannot know
    /// about those that follow the responses on which it acts.
    pub(super) disturbances: u64,
    /// Whether a disk was lost whose log had changed since a decision. No member can know of the
    /// writes that only such disks had.
    pub(super) has_lost_changed_log: bool,
    /// Whether any import has succeeded.
    pub(super) has_imported: bool,
    /// The writes with which the cluster of paxosd has formed.
    pub(super) served: Option<BTreeSet<u64>>,
    pub(super) coverage: Coverage,
    pub(super) story: Option<Vec<String>>,
}

/// One machine with its data directory.
#[derive(Debug, Default)]
pub(super) struct Machine {
    pub(super) disk: Disk,
    pub(super) process: Process,
    /// Whether paxosd has ever run here.
    pub(super) has_run_paxosd: bool,
}

/// The durable contents of a data directory.
#[derive(Debug)]
pub(super) struct Disk {
    /// What etcd has stored, wherever the files are now.
    pub(super) etcd: Option<EtcdData>,
    pub(super) etcd_files: EtcdFiles,
    /// Whether etcd has begun a new, empty cluster here after a takeover had moved its files.
    pub(super) has_second_etcd: bool,
    pub(super) is_fenced: bool,
    /// The import, with the writes that it contains.
    pub(super) import: Option<(Import, BTreeSet<u64>)>,
    pub(super) decision: Option<Decision>,
    /// The data of the nodes, from their first start on.
    pub(super) nodes: Option<NodeData>,
}

/// What the nodes of a machine begin with.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeData {
    /// The members with which the nodes form a cluster. `None` stands for flags that list the right
    /// members, on a machine that had no data.
    pub(super) members: Option<BTreeSet<u64>>,
    /// The imported writes, on the source.
    pub(super) writes: Option<BTreeSet<u64>>,
}

/// What runs on a machine.
#[derive(Debug, Default)]
pub(super) enum Process {
    #[default]
    Stopped,
    /// etcd runs, as the leader or not.
    Etcd(Option<Leadership>),
    /// paxosd exchanges reports with the other members.
    TakingOver(Round),
    /// paxosd has deleted its old import, and writes one with this term.
    Importing(u64),
    /// paxosd moves etcd's files aside.
    Finishing,
    /// The nodes of paxosd run.
    Nodes,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            etcd: None,
            etcd_files: EtcdFiles::Absent,
            has_second_etcd: false,
            is_fenced: false,
            import: None,
            decision: None,
            nodes: None,
        }
    }
}

impl Disk {
    /// Returns a directory in which etcd has stored `data`.
    pub(super) fn of_etcd(data: EtcdData) -> Self {
        Self { etcd: Some(data), etcd_files: EtcdFiles::InPlace, ..Self::default() }
    }

    /// Returns etcd's data, if its files are where etcd and a takeover read them.
    pub(super) fn usable_etcd(&self) -> Option<&EtcdData> {
        self.etcd.as_ref().filter(|_| self.etcd_files == EtcdFiles::InPlace)
    }
}

impl World {
    pub(super) fn new(seed: u64, keeps_story: bool) -> Self {
        let mut rng = SimRng::of_seed(seed);
        let (voters, learners) = *[(1, 0), (1, 2), (2, 0), (3, 0), (3, 0), (3, 1), (5, 0)]
            .choose(&mut rng)
            .expect("the list is not empty");
        let members = initial_members(voters, learners);
        let machine = |id| {
            if id > voters + learners {
                return Machine::default();
            }
            let disk = Disk::of_etcd(EtcdData::new(id, members.clone()));
            Machine { disk, process: Process::Etcd(None), has_run_paxosd: false }
        };
        Self {
            rng,
            machines: (1..=MACHINES).map(|id| (id, machine(id))).collect(),
            is_turbulent: true,
            confirmed: BTreeSet::new(),
            writes_sent: 0,
            disturbances: 0,
            has_lost_changed_log: false,
            has_imported: false,
            served: None,
            coverage: Coverage::new(),
            story: keeps_story.then(Vec::new),
        }
    }

    /// Runs the three phases, and panics if a rule is broken.
    pub(super) fn run(&mut self) {
        for _ in 0..self.rng.random_range(20..400) {
            let id = self.any_machine();
            if self.rng.random_bool(0.05) {
                self.stop_or_start_etcd(id);
            }
            self.act(id);
        }
        for _ in 0..self.rng.random_range(0..8) {
            self.disturb();
            for _ in 0..self.rng.random_range(0..200) {
                let id = self.any_machine();
                self.act(id);
            }
        }
        self.note("the calm phase begins", 0);
        self.is_turbulent = false;
        for _ in 0..CALM_TURNS {
            for id in 1..=MACHINES {
                self.ensure_paxosd(id);
                self.act(id);
            }
        }
        self.check_end();
    }

    /// Lets the process on the machine `id` take one small step.
    fn act(&mut self, id: u64) {
        match self.machine(id).process {
            Process::Stopped => {}
            Process::Etcd(_) => self.act_as_etcd(id),
            Process::TakingOver(_) => self.continue_round(id),
            Process::Importing(term) => self.write_import(id, term),
            Process::Finishing => self.continue_finishing(id),
            Process::Nodes => self.try_to_form(id),
        }
        self.check_nothing_is_lost();
    }

    pub(super) fn any_machine(&mut self) -> u64 {
        self.rng.random_range(1..=MACHINES)
    }

    pub(super) fn machine(&self, id: u64) -> &Machine {
        self.machines.get(&id).expect("all ids are those of machines")
    }

    pub(super) fn machine_mut(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).expect("all ids are those of machines")
    }

    /// Counts an event of this `kind` on the machine `id`, or on none if `id` is 0.
    pub(super) fn note(&mut self, kind: &'static str, id: u64) {
        *self.coverage.entry(kind).or_default() += 1;
        let Some(story) = &mut self.story else { return };
        let log = self.machines.get(&id).and_then(|it| it.disk.etcd.as_ref()).map(EtcdData::log);
        story.push(match log {
            Some(log) => format!("m{id}: {kind} (at {}/{})", log.position.term, log.position.index),
            None if id == 0 => kind.to_owned(),
            None => format!("m{id}: {kind}"),
        });
    }
}
