//! A process of paxosd that carries out the steps of a takeover. Each action makes at most one
//! durable change, so a kill can come between any two.

use std::collections::BTreeSet;

use paxosd_core::takeover::{
    Beginning, EtcdFiles, Import, OwnFiles, Report, Response, Responses, Step, members_to_ask,
    next_step,
};
use rand::RngExt as _;

use super::raft::revision_of;
use super::world::{Disk, NodeData, Process, World};

/// One round of requests to the other members. Each request is answered at another moment. If a
/// response is late, the previous response of that member counts.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The members that have not been asked yet.
    pending: Vec<u64>,
    responses: Responses,
    /// The value of `World::disturbances` before the oldest of the responses.
    disturbances: u64,
}

impl Disk {
    /// Returns the report of a process that runs on this directory.
    fn report(&self) -> Report {
        Report {
            log: self.etcd.as_ref().expect("a takeover has etcd's files").log(),
            import: self.import.as_ref().map(|(import, _)| *import),
            is_fenced: self.is_fenced,
            decision: self.decision.clone(),
        }
    }

    /// Returns what the next start of paxosd does.
    pub(super) fn beginning(&self) -> Beginning {
        let own = match (&self.nodes, &self.decision) {
            (Some(_), _) => OwnFiles::Data,
            (None, Some(_)) => OwnFiles::Decision,
            (None, None) => OwnFiles::Absent,
        };
        Beginning::decide(self.etcd_files, own, self.is_fenced)
    }
}

impl World {
    /// Starts paxosd on the machine `id`, in place of whatever runs there.
    pub(super) fn start_paxosd(&mut self, id: u64) {
        let machine = self.machine_mut(id);
        machine.process = Process::Stopped;
        machine.has_run_paxosd = true;
        match machine.disk.beginning() {
            Beginning::Normal => self.start_nodes(id, NodeData::default()),
            Beginning::TakeOver => {
                let own = machine.disk.report();
                if own.log.member(id).is_some() {
                    self.begin_round(id, &own, &Responses::new());
                } else if self.is_turbulent {
                    self.note("a member's own log does not list it", id);
                }
            }
            Beginning::Finish => {
                machine.process = Process::Finishing;
                self.note("a start finishes an interrupted takeover", id);
            }
            Beginning::RefuseTwoStores | Beginning::RefuseMovedFiles if !self.is_turbulent => {}
            Beginning::RefuseTwoStores | Beginning::RefuseMovedFiles => {
                self.note("a start is refused beside a second etcd", id);
            }
        }
    }

    /// Asks the next member, or takes the next step if all have been asked.
    pub(super) fn continue_round(&mut self, id: u64) {
        let Process::TakingOver(round) = &mut self.machine_mut(id).process else { return };
        let Some(peer) = round.pending.pop() else {
            let round = std::mem::take(round);
            return self.take_step(id, &round);
        };
        let is_lost = self.is_turbulent && self.rng.random_bool(0.05);
        let response =
            if is_lost { Response::Silent(String::new()) } else { self.response_of(peer) };
        if let Process::TakingOver(round) = &mut self.machine_mut(id).process {
            round.responses.insert(peer, response);
        }
    }

    fn response_of(&self, id: u64) -> Response {
        let machine = self.machine(id);
        match machine.process {
            Process::Stopped | Process::Finishing => Response::Silent(String::new()),
            Process::Etcd(_) => Response::Etcd,
            Process::TakingOver(_) | Process::Importing(_) => {
                Response::Report(Box::new(machine.disk.report()))
            }
            Process::Nodes if self.served.is_some() => Response::InCluster,
            Process::Nodes if machine.disk.nodes.as_ref().is_some_and(|it| it.writes.is_some()) => {
                Response::OtherData
            }
            Process::Nodes => Response::WithoutLog,
        }
    }

    fn begin_round(&mut self, id: u64, own: &Report, last_responses: &Responses) {
        let pending = members_to_ask(own, last_responses).iter().map(|member| member.id).collect();
        let round = Round { pending, responses: Responses::new(), disturbances: self.disturbances };
        self.machine_mut(id).process = Process::TakingOver(round);
    }

    /// Sometimes lets the new round of the machine `id` keep a response from its `last` round.
    fn keep_late_response(&mut self, id: u64, last: &Round) {
        let peer = self.any_machine();
        let is_late = self.is_turbulent && self.rng.random_bool(0.3);
        let Process::TakingOver(round) = &mut self.machine_mut(id).process else { return };
        if let Some(response) = last.responses.get(&peer).filter(|_| is_late)
            && round.pending.contains(&peer)
        {
            round.pending.retain(|other| *other != peer);
            round.responses.insert(peer, response.clone());
            round.disturbances = last.disturbances;
        }
    }

    fn take_step(&mut self, id: u64, round: &Round) {
        let own = self.machine(id).disk.report();
        let step = next_step(&own, &round.responses);
        self.check_step(id, &step, round.disturbances == self.disturbances);
        self.begin_round(id, &own, &round.responses);
        self.keep_late_response(id, round);
        let machine = self.machine_mut(id);
        let kind = match step {
            Step::Wait(_) => return,
            Step::Import(_) if machine.disk.etcd.as_ref().is_some_and(|it| it.is_unreplayable) => {
                machine.process = Process::Stopped;
                "a replay is refused"
            }
            Step::Import(term) => {
                machine.process = Process::Importing(term);
                let old = machine.disk.import.take();
                if old.is_some() { "an import is replaced" } else { "an import begins" }
            }
            Step::Fence => {
                machine.disk.is_fenced = true;
                "a member is fenced"
            }
            Step::Decide(decision) => {
                machine.disk.decision = Some(decision);
                "the source decides"
            }
            Step::Withdraw => {
                machine.disk.decision = None;
                "the source withdraws"
            }
            Step::Finish(decision) => {
                machine.disk.decision = Some(decision);
                machine.process = Process::Finishing;
                "a member begins to finish"
            }
            Step::RefuseRemoved => {
                machine.process = Process::Stopped;
                "a removed member is refused"
            }
        };
        self.note(kind, id);
    }

    pub(super) fn write_import(&mut self, id: u64, term: u64) {
        let disk = &mut self.machine_mut(id).disk;
        let data = disk.etcd.as_ref().expect("a takeover has etcd's files");
        let writes = data.all_writes();
        let revision = revision_of(&writes) + data.extra_revisions;
        disk.import = Some((Import { position: data.log().position, term, revision }, writes));
        disk.decision = None;
        let own = disk.report();
        self.has_imported = true;
        self.begin_round(id, &own, &Responses::new());
    }

    /// Makes the next change of `Step::Finish`.
    pub(super) fn continue_finishing(&mut self, id: u64) {
        let disk = &mut self.machine_mut(id).disk;
        disk.is_fenced = true;
        match disk.etcd_files {
            EtcdFiles::InPlace => disk.etcd_files = EtcdFiles::PartlyMoved,
            EtcdFiles::PartlyMoved => disk.etcd_files = EtcdFiles::Moved,
            EtcdFiles::Moved | EtcdFiles::Absent => {
                let decision = disk.decision.take().expect("it was stored first");
                let import = disk.import.take().filter(|_| decision.source == id);
                let members = decision.members.iter().map(|member| member.id).collect();
                let data = NodeData { members: Some(members), writes: import.map(|it| it.1) };
                self.start_nodes(id, data);
                self.note("a member has finished", id);
            }
        }
    }

    /// Starts the nodes. At their first start, they begin with `data`.
    fn start_nodes(&mut self, id: u64, data: NodeData) {
        self.check_nodes_may_start(id);
        let machine = self.machine_mut(id);
        machine.disk.is_fenced = true;
        machine.disk.nodes.get_or_insert(data);
        machine.process = Process::Nodes;
    }

    /// Forms the cluster if the machine `id` has the data, and all members run without other data.
    pub(super) fn try_to_form(&mut self, id: u64) {
        let Some(NodeData { members: Some(members), writes: Some(writes) }) =
            &self.machine(id).disk.nodes
        else {
            return;
        };
        let agrees = |other: &u64| {
            let machine = self.machine(*other);
            let has_same =
                |theirs: &Option<BTreeSet<u64>>, own| theirs.as_ref().is_none_or(|it| it == own);
            matches!(machine.process, Process::Nodes)
                && machine.disk.nodes.as_ref().is_some_and(|data| {
                    has_same(&data.members, members) && has_same(&data.writes, writes)
                })
        };
        if self.served.is_none() && members.iter().all(agrees) {
            self.served = Some(writes.clone());
            self.note("the cluster forms", id);
        }
    }
}
