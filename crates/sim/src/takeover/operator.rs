//! What the operator does, and what happens to the directories.

use paxosd_core::takeover::EtcdFiles;
use rand::RngExt as _;

use super::world::{Disk, MACHINES, Process, World};

impl World {
    /// Kills the etcd on the machine `id`, or starts it if it is stopped.
    pub(super) fn stop_or_start_etcd(&mut self, id: u64) {
        if matches!(self.machine(id).process, Process::Etcd(_)) {
            self.machine_mut(id).process = Process::Stopped;
        } else {
            self.start_etcd(id);
        }
    }

    /// Starts paxosd on the machine `id` unless it runs there, as a supervisor would.
    pub(super) fn ensure_paxosd(&mut self, id: u64) {
        if matches!(self.machine(id).process, Process::Stopped | Process::Etcd(_)) {
            self.start_paxosd(id);
        }
    }

    /// Does one thing to one machine, to some, or to all.
    pub(super) fn disturb(&mut self) {
        let share = if self.rng.random_bool(0.6) { 1.0 } else { 0.6 };
        let some: Vec<u64> = (1..=MACHINES).filter(|_| self.rng.random_bool(share)).collect();
        let one = self.any_machine();
        match self.rng.random_range(0..100) {
            0..45 => some.into_iter().for_each(|id| self.ensure_paxosd(id)),
            45..70 => some.into_iter().for_each(|id| self.roll_back(id)),
            70..80 => some.into_iter().for_each(|id| self.kill(id)),
            80..90 => self.lose_disk(one),
            90..93 => self.start_second_etcd(one),
            _ => self.spoil_data(one),
        }
    }

    fn kill(&mut self, id: u64) {
        let kind = match std::mem::take(&mut self.machine_mut(id).process) {
            Process::TakingOver(_) => "paxosd is killed while it waits",
            Process::Importing(_) => "paxosd is killed while it imports",
            Process::Finishing => "paxosd is killed while it finishes",
            Process::Stopped | Process::Etcd(_) | Process::Nodes => return,
        };
        self.note(kind, id);
    }

    /// Returns the machine `id` to etcd. The operator deletes the fence if etcd's files are in
    /// place on this machine, without looking at the other machines.
    fn roll_back(&mut self, id: u64) {
        if matches!(self.machine(id).process, Process::Etcd(_)) {
            return;
        }
        self.kill(id);
        let disk = &mut self.machine_mut(id).disk;
        if disk.etcd_files == EtcdFiles::InPlace && std::mem::take(&mut disk.is_fenced) {
            self.note("the operator deletes a fence", id);
        }
        self.start_etcd(id);
    }

    fn start_etcd(&mut self, id: u64) {
        let machine = self.machine_mut(id);
        if machine.disk.is_fenced || machine.disk.usable_etcd().is_none() {
            return;
        }
        if let Some(data) = &mut machine.disk.etcd {
            data.is_unreplayable = false;
        }
        machine.process = Process::Etcd(None);
        self.disturbances += 1;
        self.note("etcd starts", id);
    }

    /// Deletes the fence although etcd's files have been moved, so etcd begins an empty cluster.
    fn start_second_etcd(&mut self, id: u64) {
        if matches!(self.machine(id).disk.etcd_files, EtcdFiles::PartlyMoved | EtcdFiles::Moved) {
            self.kill(id);
            let disk = &mut self.machine_mut(id).disk;
            disk.is_fenced = false;
            disk.has_second_etcd = true;
            disk.etcd_files = EtcdFiles::PartlyMoved;
            self.disturbances += 1;
            self.note("a second etcd runs", id);
        }
    }

    fn lose_disk(&mut self, id: u64) {
        if let (None, Some(data)) = (&self.served, &self.machine(id).disk.etcd) {
            let mut decisions = self.machines.values().filter_map(|it| it.disk.decision.as_ref());
            self.has_lost_changed_log |= decisions.any(|it| it.is_outdated_by(&data.log()));
            self.kill(id);
            let machine = self.machine_mut(id);
            machine.disk = Disk::default();
            // etcd cannot add this machine again under the same id.
            machine.has_run_paxosd = true;
            self.disturbances += 1;
            self.note("a disk is lost", id);
        }
    }

    /// Gives a member that still runs etcd data that a takeover must not use as it is.
    fn spoil_data(&mut self, id: u64) {
        let choice = self.rng.random_range(0..3);
        let machine = self.machine_mut(id);
        let Some(data) = machine.disk.etcd.as_mut().filter(|_| !machine.has_run_paxosd) else {
            return;
        };
        machine.process = Process::Stopped;
        let kind = match choice {
            0 => {
                data.extra_revisions = 100;
                "a database diverges"
            }
            1 => {
                data.is_unreplayable = true;
                "a log cannot be replayed"
            }
            _ => {
                *data = data.of_other_cluster();
                "a directory belongs to another cluster"
            }
        };
        self.disturbances += 1;
        self.note(kind, id);
    }
}
