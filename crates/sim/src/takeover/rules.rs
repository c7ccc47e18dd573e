//! What must hold in a takeover. The rules judge by the state of the model, and never by what a
//! process has observed.

use std::cmp::Reverse;

use paxosd_core::takeover::{Beginning, EtcdLog, Step};

use super::raft::{CLUSTER_ID, EtcdData};
use super::world::World;

impl World {
    /// The cluster of paxosd has every write that etcd has confirmed, before or after it formed.
    pub(super) fn check_nothing_is_lost(&self) {
        let Some(served) = self.served.as_ref().filter(|_| !self.has_lost_changed_log) else {
            return;
        };
        let lost: Vec<_> = self.confirmed.difference(served).collect();
        // A directory of another cluster that lists no other member is a cluster of its own.
        let is_other_cluster = self
            .machines
            .values()
            .filter_map(|it| it.disk.etcd.as_ref())
            .any(|data| data.cluster_id != CLUSTER_ID && self.takes_over_alone(&data.log()));
        assert!(lost.is_empty() || is_other_cluster, "confirmed writes are lost: {lost:?}");
    }

    /// Whether no other member in `log` has the data of the cluster that should be taken over.
    fn takes_over_alone(&self, log: &EtcdLog) -> bool {
        let has_real_data = |id| {
            self.machine(id).disk.etcd.as_ref().is_some_and(|data| data.cluster_id == CLUSTER_ID)
        };
        !log.members.iter().any(|member| has_real_data(member.id))
    }

    pub(super) fn check_nodes_may_start(&self, id: u64) {
        let has_second_etcd = self.machine(id).disk.has_second_etcd;
        assert!(!has_second_etcd, "m{id} starts its nodes beside the data of another etcd");
    }

    /// Checks the `step` that the machine `id` is about to take. `is_current` says whether all
    /// directories are still as that machine's last round has found them.
    pub(super) fn check_step(&self, id: u64, step: &Step, is_current: bool) {
        let disk = &self.machine(id).disk;
        let own = disk.etcd.as_ref().expect("a takeover has etcd's files").log();
        let members = || own.members.iter().map(|member| (member.id, self.machine(member.id)));
        match step {
            Step::Import(_) => {
                // Otherwise a rolling update could not be rolled back.
                let on_etcd = members().find(|(_, machine)| !machine.has_run_paxosd);
                assert!(on_etcd.is_none(), "m{id} imports before all members have run paxosd");
                let lagging = self.lagging_member(&own).filter(|_| is_current);
                assert!(lagging.is_none(), "m{id} imports, but {lagging:?} can never find it");
            }
            Step::Fence => assert!(self.has_imported, "m{id} is fenced before any import"),
            Step::Decide(_) if is_current => {
                let (import, _) = disk.import.as_ref().expect("a decision needs an import");
                for (other, machine) in members() {
                    let Some(log) = machine.disk.usable_etcd().map(EtcdData::log) else { continue };
                    assert!(
                        machine.disk.is_fenced,
                        "m{id} decides while etcd can start on m{other}"
                    );
                    assert!(import.term > log.term, "the term begins below that of m{other}");
                    assert!(import.revision >= log.revision, "m{other} has a higher revision");
                }
            }
            Step::Decide(_)
            | Step::Wait(_)
            | Step::Withdraw
            | Step::Finish(_)
            | Step::RefuseRemoved => {}
        }
    }

    /// Returns a member in `source`'s log that knows no member which lists the source.
    fn lagging_member(&self, source: &EtcdLog) -> Option<u64> {
        let log_of = |id| self.machine(id).disk.usable_etcd().map(EtcdData::log);
        let logs: Vec<_> = source.members.iter().filter_map(|member| log_of(member.id)).collect();
        let informed = || logs.iter().filter(|log| log.member(source.member_id).is_some());
        let is_lagging = |log: &&EtcdLog| informed().all(|it| log.member(it.member_id).is_none());
        logs.iter().find(is_lagging).map(|log| log.member_id)
    }

    /// When all machines have run paxosd undisturbed, the cluster has formed, unless the files give
    /// a reason why it cannot.
    pub(super) fn check_end(&mut self) {
        let outcome = if self.served.is_some() { Some("at rest: serves") } else { self.excuse() };
        self.note(outcome.expect("the takeover is stuck without a reason"), 0);
    }

    /// Returns why the directories do not allow a takeover.
    fn excuse(&self) -> Option<&'static str> {
        let disks = || self.machines.values().map(|machine| &machine.disk);
        if disks().any(|disk| disk.beginning() == Beginning::RefuseTwoStores) {
            return Some("at rest: a second etcd");
        }
        if disks().filter_map(|disk| disk.etcd.as_ref()).any(|it| it.cluster_id != CLUSTER_ID) {
            return Some("at rest: another cluster");
        }
        // A member that has finished cannot take part in another choice. So a takeover is stuck if
        // etcd has changed the members since, or if the source has lost its disk.
        let nodes = || disks().filter_map(|disk| disk.nodes.as_ref());
        let lists: Vec<_> = nodes().filter_map(|data| data.members.as_ref()).collect();
        if lists.iter().any(|list| Some(list) != lists.first()) {
            return Some("at rest: members changed after a finish");
        }
        let usable = || disks().filter_map(|disk| disk.usable_etcd());
        let rank = |data: &&EtcdData| (data.log().position, Reverse(data.log().member_id));
        let Some(newest) = usable().max_by_key(rank) else {
            return nodes().all(|data| data.writes.is_none()).then_some("at rest: no data");
        };
        let log = newest.log();
        let data_of = |id| self.machine(id).disk.usable_etcd();
        let is_unlisted = |data: &EtcdData| {
            let log = data.log();
            log.member(log.member_id).is_none()
        };
        let voters = || log.members.iter().filter(|member| !member.is_learner);
        let with_log = voters().filter(|member| data_of(member.id).is_some()).count();
        let listed = || log.members.iter().filter_map(|member| data_of(member.id));
        let has_lost_disk = log.members.iter().any(|it| self.machine(it.id).disk.etcd.is_none());
        let has_finished_source = nodes().any(|data| data.writes.is_some());
        [
            (log.members.iter().any(|member| member.name.is_empty()), "at rest: never started"),
            (is_unlisted(newest) || listed().any(is_unlisted), "at rest: not in its own log"),
            (log.has_open_member_change, "at rest: an open change of the members"),
            (self.lagging_member(&log).is_some(), "at rest: a member lags"),
            (listed().any(|data| data.is_unreplayable), "at rest: replay refused"),
            (listed().any(|data| data.extra_revisions > 0), "at rest: diverged"),
            (
                2 * with_log <= voters().count()
                    && (!has_finished_source || has_lost_disk && with_log == 0),
                "at rest: no majority",
            ),
        ]
        .into_iter()
        .find_map(|(applies, excuse)| applies.then_some(excuse))
    }
}
