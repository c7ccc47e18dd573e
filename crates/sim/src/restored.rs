//! Clusters that begin with a backup of an older one. Its callers may still repeat their writes.

use std::rc::Rc;

use paxosd_core::backup::{
    Authentication, Backup, Choices, Contents, Facts, Indices, Plan, Revisions, end_part, load,
    slots_part,
};
use paxosd_core::paxos::log_file::{Entry, LogFile, StoredEntry};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, FormatVersion, IdempotencyKey,
    Incarnation, Index, LearnerId, LogLimits, NodeId, Operation, ProposerId, Revision, Sequence,
    SessionId, StorageId,
};
use rand::RngExt;
use uuid::Uuid;

use crate::disk::SimStorage;
use crate::gossip::CLOCK_MS;
use crate::oracle::OperationId;
use crate::report::{ACCEPTORS, PROPOSERS};
use crate::rng::{Of, SimRng};
use crate::roles::CLUSTER;
use crate::workload::new_values;
use crate::world::{Liveness, World};

/// How many indices a restored cluster may leave out.
const SKIPPED_MAX: u64 = 1_000;

impl World {
    /// Restores a backup into the directory of the first learner, if the seed says so.
    pub(crate) fn begin_with_backup(&mut self) {
        // While the cluster is being formed, nobody else has the backup.
        let slots = self.options.restored.filter(|_| !self.options.wipes_early);
        let (Some(slots), Some(learner)) = (slots, self.learners().first().copied()) else {
            return;
        };
        // Programs of the first release cannot read everything that a restored cluster has.
        self.programs.values_mut().for_each(|program| *program = FormatVersion::NEWEST);
        let mut rng = SimRng::new(self.plan.seed, Of::Options).fork(1);
        let mut log = StateMachine::new(self.options.limits);
        let mut entries = Vec::new();
        for number in 1..=slots {
            let operation = self.old_operation(number, &mut rng);
            entries.push(deliver(&mut log, operation));
        }
        let backup = backup_of(&log, &entries, self.options.limits);
        let backup = Backup::open(&backup[..]).expect("the backup is whole");
        let is_named = rng.random_bool(0.5);
        let skip_to = is_named.then(|| log.index().plus(rng.random_range(2..=SKIPPED_MAX)));
        let revisions = if rng.random_bool(0.2) { Revisions::Keep } else { Revisions::Skip };
        // Some restores find old data that is ahead of the clock, on either side of the two rates.
        let seen = [0, 0, 1 << 44, 1 << 48].get(rng.random_range(0..4_usize)).copied();
        let seen = seen.unwrap_or(0);
        let unnamed = if rng.random_bool(0.2) { Indices::Keep } else { Indices::Skip };
        let indices = skip_to.map_or(unnamed, Indices::SkipTo);
        let has_old_index = indices == Indices::Skip && rng.random_bool(0.5);
        let index = Index::new(if has_old_index { seen } else { 0 });
        let old = Facts { index, revision: Revision::new(seen), ..Facts::default() };
        let choices = Choices { indices, revisions, ..Choices::default() };
        let plan = Plan::decide(
            choices,
            &Facts::of(&log),
            std::slice::from_ref(&old),
            Authentication::Users,
        );
        let plan = plan.expect("the choices are valid");
        entries.extend(plan.apply(CLUSTER, backup.contents(), &mut log, 0).1);
        // Another cluster began with the same backup a moment ago, and had the same callers. If the
        // indices are ahead of the clock, two jumps differ, but the later need not be higher.
        let earlier_jump = plan.jump.filter(|_| old.index == Index::ZERO);
        let elsewhere =
            earlier_jump.and_then(|jump| jump.index_at(CLOCK_MS - 1)).unwrap_or_default();
        let answered = skip_to.map_or(log.index(), Index::previous).max(old.index).max(elsewhere);
        let Some(node) = self.nodes.get(&learner.node()) else { return };
        let mut files = SimStorage(Rc::clone(&node.disk));
        let id = node.disk.borrow().id;
        let (store, _) = LogFile::open(id, files.clone(), None).expect("the disk is empty");
        let filled = load(store, &mut files, CLUSTER, backup, &plan, 0);
        filled.expect("simulated files can be written");
        node.disk.borrow_mut().settle();
        let delivered: Vec<_> = entries.into_iter().map(|entry| entry.delivered).collect();
        for slot in &delivered {
            self.on_keys_delivered(slot);
        }
        self.oracle.on_restored(&delivered, answered);
        let elsewhere = earlier_jump.and_then(|jump| jump.revision_at(CLOCK_MS - 1));
        if let Some(keys) = self.keys.as_mut().filter(|_| plan.skips_revisions()) {
            keys.on_answered_elsewhere(elsewhere.unwrap_or_default().max(old.revision));
        }
    }

    /// What a caller of the old cluster did.
    fn old_operation(&mut self, number: u64, rng: &mut SimRng) -> Operation {
        if number == 1 {
            return Operation::Open;
        }
        // No node has the number 0, so no operation of this cluster has the same one.
        let id = number * 100;
        let values = new_values(id, self.options.padding_max, rng);
        let key = rng.random_bool(0.5).then(|| IdempotencyKey::of(&id.to_le_bytes()));
        if let Some(key) = key {
            self.workload.keyed.push((key, values.clone()));
        }
        self.oracle.on_submit(OperationId(id), key, values.clone());
        Operation::Write { key, guards: None, values }
    }

    /// Whether a learner other than `id` has what the cluster began with.
    pub(crate) fn has_copy(&self, id: NodeId) -> bool {
        let mut others = self.learners().into_iter().map(LearnerId::node).filter(|it| *it != id);
        others.any(|other| {
            let is_left = self.nodes.get(&other).is_some_and(|it| it.liveness != Liveness::Lost);
            is_left && self.oracle.has_beginning(LearnerId(other))
        })
    }
}

/// Delivers the next slot of the old cluster.
fn deliver(log: &mut StateMachine, operation: Operation) -> Entry {
    let slot = log.slot().next();
    let command = Command {
        id: CommandId { session: SessionId(Uuid::from_u128(7)), sequence: Sequence(slot.get()) },
        lowest_open: Sequence(1),
        origin: old_ballot().proposer.node(),
        operation,
    };
    let delivered = log.deliver(slot, old_ballot(), Batch::of(&[command]));
    Entry { delivered: delivered.expect("this program reads what it writes"), at_ms: 0 }
}

fn backup_of(log: &StateMachine, entries: &[Entry], limits: LogLimits) -> Vec<u8> {
    let acceptor = AcceptorId(NodeId::new(ACCEPTORS).expect("it is a valid id"));
    let epoch = Epoch {
        cluster: "old".to_owned(),
        acceptors: [(acceptor, StorageId(Uuid::nil()))].into(),
        learners: [].into(),
        limits,
        succession: None,
        machines: None,
    };
    let (slot, index, format, hash) = (log.slot(), log.index(), log.format(), log.hash());
    let mut backup = Contents { epoch, slot, index, format, hash }.to_bytes();
    for some in entries.chunks(8) {
        backup.extend(slots_part(some.iter().map(StoredEntry::from).collect()));
    }
    backup.extend(end_part());
    backup
}

/// The ballot at which everything in the old cluster was chosen.
fn old_ballot() -> Ballot {
    let proposer = ProposerId(NodeId::new(PROPOSERS).expect("it is a valid id"));
    Ballot { round: 1, proposer, incarnation: Incarnation(1) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;
    use crate::runner;

    #[test]
    fn restored_clusters_continue_after_their_backup() {
        let restored = |seed: &u64| {
            let options = Options::draw(&mut SimRng::new(*seed, Of::Options), false);
            options.restored.is_some_and(|slots| slots > 5) && !options.wipes_early
        };
        // In the last one, the members change, and then the restored learner loses its segments.
        for seed in (0..).filter(restored).take(25).chain([81_848_905_659]) {
            let report = runner::run(seed, false);
            assert_eq!(report.violation, None, "seed {seed}");
            assert!(report.counters.writes > 0, "seed {seed}");
        }
    }
}
