//! etcd's side of the model: Raft with changes of one member at a time.
//!
//! Messages arrive at once or never. As in etcd, a change of the members takes effect on a member
//! when that member knows it to be committed.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::takeover::{EtcdLog, EtcdMember, Position};
use rand::RngExt as _;

use super::world::{Disk, Process, World};

/// The id of the cluster that the operator wants to take over.
pub(super) const CLUSTER_ID: u64 = 7;

/// What one member of etcd has stored.
#[derive(Debug, Clone)]
pub(super) struct EtcdData {
    pub(super) cluster_id: u64,
    member_id: u64,
    /// The members before the first entry.
    first_members: Vec<EtcdMember>,
    entries: Vec<Entry>,
    /// The highest term that the member has seen.
    term: u64,
    /// How many entries the member knows to be committed. Its database has them all.
    committed: usize,
    /// Revisions that only this member's database has, because of a fault of etcd.
    pub(super) extra_revisions: u64,
    /// Whether the end of the log has an entry that paxosd refuses to replay.
    pub(super) is_unreplayable: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    term: u64,
    content: Content,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Content {
    /// The entry with which a leader begins its term.
    Empty,
    Write(u64),
    /// The members from this entry on.
    Members(Vec<EtcdMember>),
}

/// How many entries of the leader's log each other member has acknowledged.
#[derive(Debug, Default)]
pub(super) struct Leadership(BTreeMap<u64, usize>);

/// Returns the members of a new cluster. The voters have the lowest ids.
pub(super) fn initial_members(voters: u64, learners: u64) -> Vec<EtcdMember> {
    (1..=voters + learners).map(|id| member(id, id > voters)).collect()
}

fn member(id: u64, is_learner: bool) -> EtcdMember {
    EtcdMember { id, name: format!("m{id}"), peer_urls: Vec::new(), is_learner }
}

impl EtcdData {
    pub(super) const fn new(member_id: u64, first_members: Vec<EtcdMember>) -> Self {
        Self {
            cluster_id: CLUSTER_ID,
            member_id,
            first_members,
            entries: Vec::new(),
            term: 1,
            committed: 0,
            extra_revisions: 0,
            is_unreplayable: false,
        }
    }

    /// Returns this member's data in another cluster, which has the same members, a later term and
    /// a higher revision.
    pub(super) fn of_other_cluster(&self) -> Self {
        let term = self.term + 10;
        let other_writes = (0..100).map(|number| Content::Write(u64::MAX - number));
        let entries = other_writes.map(|content| Entry { term, content }).collect();
        let empty = Self::new(self.member_id, self.members_after(self.entries.len()).to_vec());
        Self { cluster_id: CLUSTER_ID + 1, entries, term, ..empty }
    }

    /// Returns what a takeover reads from the files.
    pub(super) fn log(&self) -> EtcdLog {
        EtcdLog {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            position: self.position(),
            term: self.term,
            revision: revision_of(&self.writes_in(self.committed)) + self.extra_revisions,
            members: self.members_after(self.entries.len()).to_vec(),
            has_open_member_change: self.has_open_member_change(),
        }
    }

    /// Returns the writes that a replay of the whole log gives.
    pub(super) fn all_writes(&self) -> BTreeSet<u64> {
        self.writes_in(self.entries.len())
    }

    /// Whether the log ends in a change of the members that is not known to be committed.
    fn has_open_member_change(&self) -> bool {
        self.members_after(self.committed) != self.members_after(self.entries.len())
    }

    fn position(&self) -> Position {
        let index = u64::try_from(self.entries.len()).expect("logs are short");
        Position { term: self.entries.last().map_or(0, |entry| entry.term), index }
    }

    fn writes_in(&self, count: usize) -> BTreeSet<u64> {
        let write = |entry: &Entry| match entry.content {
            Content::Write(write) => Some(write),
            Content::Empty | Content::Members(_) => None,
        };
        self.entries.iter().take(count).filter_map(write).collect()
    }

    fn members_after(&self, count: usize) -> &[EtcdMember] {
        let last_change = self.entries.iter().take(count).rev().find_map(|it| match &it.content {
            Content::Members(members) => Some(members),
            Content::Empty | Content::Write(_) => None,
        });
        last_change.unwrap_or(&self.first_members)
    }

    /// Returns the voters according to the committed entries.
    fn voters(&self) -> Vec<u64> {
        let members = self.members_after(self.committed).iter();
        members.filter(|member| !member.is_learner).map(|member| member.id).collect()
    }

    fn append(&mut self, content: Content) {
        self.entries.push(Entry { term: self.term, content });
    }
}

/// Returns the revision of a store with these `writes`.
pub(super) fn revision_of(writes: &BTreeSet<u64>) -> u64 {
    1 + u64::try_from(writes.len()).expect("logs are short")
}

impl World {
    /// Lets the etcd on the machine `id` take one step.
    pub(super) fn act_as_etcd(&mut self, id: u64) {
        if self.running_etcd(id).is_none() {
            return;
        }
        if !matches!(self.machine(id).process, Process::Etcd(Some(_))) {
            let has_leader =
                self.machines.values().any(|it| matches!(it.process, Process::Etcd(Some(_))));
            if self.rng.random_bool(if has_leader { 0.03 } else { 0.5 }) {
                self.campaign(id);
            }
            return;
        }
        match self.rng.random_range(0..100) {
            0..4 => self.propose_member_change(id),
            4..50 => {
                self.writes_sent += 1;
                let write = Content::Write(self.writes_sent);
                self.etcd_mut(id).append(write);
            }
            _ => {}
        }
        for _ in 0..self.rng.random_range(0..5) {
            let follower = self.any_machine();
            self.replicate(id, follower);
        }
        self.advance_commit(id);
    }

    /// Returns the data of the machine `id`, if it runs etcd as a member of the cluster.
    fn running_etcd(&self, id: u64) -> Option<&EtcdData> {
        let machine = self.machine(id);
        let data = machine.disk.usable_etcd().filter(|data| data.cluster_id == CLUSTER_ID);
        data.filter(|_| matches!(machine.process, Process::Etcd(_)))
    }

    fn etcd_mut(&mut self, id: u64) -> &mut EtcdData {
        self.machine_mut(id).disk.etcd.as_mut().expect("etcd runs there")
    }

    /// Makes the running member `id` a follower in `term`.
    fn follow(&mut self, id: u64, term: u64) {
        self.etcd_mut(id).term = term;
        self.machine_mut(id).process = Process::Etcd(None);
    }

    fn campaign(&mut self, id: u64) {
        let data = self.etcd_mut(id);
        let voters = data.voters();
        if !voters.contains(&id) {
            return;
        }
        data.term += 1;
        let (term, position) = (data.term, data.position());
        let mut granted = 1;
        for &voter in &voters {
            // A member that is already in this term has voted in it.
            let Some(data) = self.running_etcd(voter).filter(|data| data.term < term) else {
                continue;
            };
            let agrees = data.position() <= position;
            if self.rng.random_bool(0.85) {
                self.follow(voter, term);
                granted += usize::from(agrees);
            }
        }
        if 2 * granted > voters.len() {
            self.etcd_mut(id).append(Content::Empty);
            self.machine_mut(id).process = Process::Etcd(Some(Leadership::default()));
            self.note("etcd elects a leader", id);
        }
    }

    /// Sends `follower` the log of `leader`, or a prefix of it.
    fn replicate(&mut self, leader: u64, follower: u64) {
        let Some(theirs) = self.running_etcd(follower).filter(|_| follower != leader) else {
            return;
        };
        let their_term = theirs.term;
        let own = self.etcd_mut(leader).clone();
        let is_member = own.members_after(own.committed).iter().any(|it| it.id == follower);
        if !is_member || !matches!(self.machine(leader).process, Process::Etcd(Some(_))) {
            return;
        }
        if their_term > own.term {
            return self.follow(leader, their_term);
        }
        self.follow(follower, own.term);
        let count = own.entries.len().saturating_sub(self.rng.random_range(0..8) / 5);
        let sent = own.entries.get(..count).expect("it is a prefix");
        let theirs = self.etcd_mut(follower);
        if !theirs.entries.starts_with(sent) {
            theirs.entries = sent.to_vec();
        }
        theirs.committed = theirs.committed.max(own.committed.min(count));
        if let Process::Etcd(Some(Leadership(acknowledged))) = &mut self.machine_mut(leader).process
        {
            acknowledged.insert(follower, count);
        }
    }

    /// Commits the entries that a majority has, and confirms their writes.
    fn advance_commit(&mut self, id: u64) {
        let Process::Etcd(Some(Leadership(acknowledged))) = &self.machine(id).process else {
            return;
        };
        let data = self.running_etcd(id).expect("the leader runs");
        let count_of = |voter: &u64| {
            if *voter == id {
                data.entries.len()
            } else {
                acknowledged.get(voter).copied().unwrap_or(0)
            }
        };
        let mut counts: Vec<usize> = data.voters().iter().map(count_of).collect();
        counts.sort_unstable();
        let count = counts.get(counts.len().saturating_sub(1) / 2).copied().unwrap_or(0);
        let last = count.checked_sub(1).and_then(|index| data.entries.get(index));
        if count <= data.committed || last.is_none_or(|entry| entry.term != data.term) {
            return;
        }
        let data = self.etcd_mut(id);
        data.committed = count;
        let (writes, is_removed) = (data.writes_in(count), !data.voters().contains(&id));
        self.confirmed.extend(writes);
        if is_removed {
            self.machine_mut(id).process = Process::Stopped;
        }
    }

    /// Proposes to add, promote or remove a member, unless an earlier change may be open.
    fn propose_member_change(&mut self, leader: u64) {
        let id = self.any_machine();
        let is_learner = self.rng.random_bool(0.3);
        let has_started = self.rng.random_bool(0.9);
        let is_unused = self.machine(id).disk.etcd.is_none() && !self.machine(id).has_run_paxosd;
        let data = self.etcd_mut(leader);
        let last_committed = data.committed.checked_sub(1).and_then(|it| data.entries.get(it));
        if data.has_open_member_change() || last_committed.is_none_or(|it| it.term != data.term) {
            return;
        }
        let mut members = data.members_after(data.committed).to_vec();
        let was_listed = data.first_members.iter().any(|it| it.id == id)
            || (0..=data.entries.len())
                .any(|count| data.members_after(count).iter().any(|it| it.id == id));
        match members.iter_mut().find(|member| member.id == id) {
            Some(member) if member.is_learner => member.is_learner = false,
            Some(_) if data.voters().len() > 1 => members.retain(|member| member.id != id),
            None if is_unused && !was_listed => {
                let name = if has_started { format!("m{id}") } else { String::new() };
                members.push(EtcdMember { name, ..member(id, is_learner) });
                members.sort_by_key(|member| member.id);
            }
            Some(_) | None => return,
        }
        data.append(Content::Members(members));
        let new_data = EtcdData::new(id, data.first_members.clone());
        if !was_listed && has_started {
            let machine = self.machine_mut(id);
            machine.disk = Disk::of_etcd(new_data);
            machine.process = Process::Etcd(None);
        }
        self.note("etcd changes a member", id);
    }
}
