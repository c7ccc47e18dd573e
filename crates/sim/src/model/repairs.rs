//! Directed cases about damage, with three learners that lose no message. Random runs damage only
//! one learner, and never give one a wrong state.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use paxosd_core::kv::Request;
use paxosd_core::paxos::learner::LearnerConfig;
use paxosd_core::paxos::log_file::{LogFile, LogReader as _, Retention};
use paxosd_core::paxos::message::{
    Accepted, Envelope, Identity, Message, Outbound, ToAcceptor, ToLearner, ToProposer,
};
use paxosd_core::paxos::scrub::FileId;
use paxosd_core::types::{
    Batch, Command, CommandId, Epoch, FormatVersion, Instant, LearnerId, NodeId, Operation,
    Revision, Sequence, SessionId, Slot,
};
use rand::RngExt as _;
use uuid::Uuid;

use super::directed::{ballot, learner_config};
use super::ground;
use crate::bank::{self, Balances, Transfer};
use crate::disk::{Disk, Harm, SimStorage, journal_piece};
use crate::host::{Arrival, Known, Output, ids};
use crate::learner_host::LearnerHost;
use crate::report::LEARNERS;
use crate::rng::SimRng;

/// Each learner has lost another part of the same volume.
pub(super) fn three_damaged_copies_repair_each_other() {
    let mut three = Three::with_volumes(&learners());
    for (place, id) in learners().into_iter().enumerate() {
        let [_, volumes, ..] = three.files(id).files_by_kind();
        let (value_file, files) = (
            volumes
                .into_iter()
                .max_by_key(|it| three.files(id).read_file(*it).ok().flatten().map(|it| it.len())),
            three.files(id),
        );
        value_file
            .and_then(|it| files.harm(it, Harm::FlippedBit, |length| (length - 20) * place / 2))
            .expect("it has volumes");
        files.0.borrow_mut().is_scrub_due = true;
    }
    three.assert_repaired();
}

/// Retention moves the events of transfers into volumes, and one learner then loses a volume. All
/// transfers are sent again after a restart.
pub(super) fn transfers_outlast_retention_a_repair_and_a_restart() {
    let ([first, ..], mut three) = (learners(), Three::new(&learners()));
    let (mut rng, mut sent) = (SimRng::of_seed(1), Vec::new());
    for number in 1..=90 {
        let log = three.running.get(&first).and_then(|it| it.learner().log()).expect("it runs");
        let mut transfer = Transfer::new(number, log.store(), &mut rng);
        transfer.last_index = rng.random_ratio(1, 4).then(|| log.index().next());
        sent.push(Operation::Keys { request: transfer.request().to_bytes() });
        three.choose(|_| sent.last().expect("it was just added").clone());
    }
    let [_, volumes, ..] = three.files(first).files_by_kind();
    let value_file = volumes.first().expect("the events have moved into volumes");
    three.files(first).harm(*value_file, Harm::Missing, |_| 0).expect("it has the file");
    three.start(first);
    three.assert_repaired();
    let before = three.running.get(&first).map(LearnerHost::values);
    for retry in &sent {
        three.choose(|_| retry.clone());
    }
    three.assert_repaired();
    for host in three.running.values() {
        let (values, mut replayed) = (host.values(), Balances::new());
        assert!(Some(&values) == before.as_ref(), "a retry appends again");
        host.list().iter().for_each(bank::assert_filters);
        for value in &values {
            bank::replay(&mut replayed, value);
        }
        let balances = host.learner().log().map(|log| bank::balances(log.store()));
        assert!(!replayed.is_empty() && Some(replayed) == balances, "events are lost");
    }
}

/// The checkpoint is older than the lost start, so nothing names the newest volumes.
pub(super) fn volumes_survive_a_lost_start() {
    let ([first, ..], mut three) = (learners(), Three::with_volumes(&learners()));
    let (files, old) = (three.files(first), three.files(first).0.borrow().start.clone());
    while files.0.borrow().start == old {
        three.write_both(&value("a"));
    }
    files.harm(FileId::Start, Harm::Missing, |_| 0).expect("it has the file");
    three.start(first);
    three.assert_repaired();
}

/// The files of segments are used again, with the old values in them.
pub(super) fn a_value_is_never_taken_for_a_batch() {
    let ([first, ..], piece) = (learners(), [journal_piece(200), vec![b'-']].concat());
    let mut three = Three::new(&[first]);
    for round in 0..40 {
        three.write_both(&Operation::Write {
            key: None,
            guards: None,
            values: vec![piece.repeat(1 + round % 8).into()],
        });
        three.start(first);
    }
}

pub(super) fn a_read_does_not_skip_a_lost_write() {
    let ([first, ..], mut three) = (learners(), Three::new(&learners()));
    for _ in 0..60 {
        three.choose(|_| value("a"));
    }
    let [segments, ..] = three.files(first).files_by_kind();
    let harmed = segments
        .get(1)
        .and_then(|it| three.files(first).harm(*it, Harm::LostWrite, |length| length / 2));
    harmed.expect("it has segments");
    three.files(first).0.borrow_mut().is_scrub_due = true;
    three.assert_repaired();
}

pub(super) fn a_damaged_snapshot_is_written_again() {
    let [first, second, _] = learners();
    let mut three = Three::with_volumes(&[first]);
    let [_, _, snapshots, ..] = three.files(first).files_by_kind();
    for snapshot in snapshots {
        three.files(first).harm(snapshot, Harm::FlippedBit, |length| length / 2);
    }
    three.start(second);
    three.choose(|_| value("a"));
    three.assert_repaired();
}

/// Its disk is full, so the learner cannot write the checkpoint again.
pub(super) fn a_learner_without_its_checkpoint_is_no_copy() {
    let ([first, ..], mut three) = (learners(), Three::with_volumes(&learners()));
    let files = three.files(first);
    files.harm(FileId::Checkpoint, Harm::FlippedBit, |length| length / 2);
    files.0.borrow_mut().is_scrub_due = true;
    files.0.borrow_mut().is_full = true;
    three.wait();
    assert!(three.reported.get(&first) == Some(&Slot::ZERO), "a damaged learner counts as a copy");
    files.0.borrow_mut().is_full = false;
    three.assert_repaired();
    assert_eq!(three.reported.get(&first), Some(&three.slot));
}

pub(super) fn only_the_learner_that_differs_begins_again() {
    let ([first, ..], mut three) = (learners(), Three::new(&learners()));
    three.choose(|id| value(if id == first { "b" } else { "a" }));
    three.wait();
    assert!(three.outvoted == [first].into(), "one learner outvotes two");
}

pub(super) fn learners_in_a_dispute_confirm_nothing() {
    let [first, second, _] = learners();
    let mut three = Three::new(&[first, second]);
    three.choose(|id| value(if id == first { "b" } else { "a" }));
    three.wait();
    assert!(std::mem::take(&mut three.notices) > 0);
    three.choose(|_| value("a"));
    assert!(three.notices == 0, "a disputed learner confirms a write");
}

/// Two learners have lost the same volume, and the third one has not sent it yet.
pub(super) fn holes_delay_only_the_removal_of_a_learner_that_can_fill_them() {
    let ([first, second, third], mut three) = (learners(), Three::with_volumes(&learners()));
    three.running.remove(&third);
    for files in [first, second].map(|id| three.files(id)) {
        let [_, volumes, ..] = files.files_by_kind();
        volumes.first().and_then(|it| files.harm(*it, Harm::Missing, |_| 0)).expect("it has one");
        files.0.borrow_mut().is_scrub_due = true;
    }
    three.wait();
    assert!(three.lets_go(first, &[]), "holes delay a readmission");
    assert!(three.lets_go(first, &[second]), "a removal waits in vain");
    assert!(!three.lets_go(first, &[third]), "a removal drops the last copy");
    three.start(third);
    three.assert_repaired();
    assert!(three.lets_go(first, &[third]));
}

/// Nobody else has a copy, and no byte is damaged.
pub(super) fn a_lone_learner_outlasts_read_errors() {
    let [first, ..] = learners();
    for (unreadable, restarts) in [(0..4096, true), (1024..1536, true), (0..4096, false)] {
        let mut three = Three::with_volumes(&[first]);
        for _ in 0..7 {
            three.choose(|_| value("abcdefgh"));
        }
        let SimStorage(disk) = three.files(first);
        disk.borrow_mut().unreadable = unreadable;
        disk.borrow_mut().has_rotted = true;
        if restarts {
            three.start(first);
        }
        disk.borrow_mut().is_scrub_due = true;
        three.wait();
        disk.borrow_mut().unreadable = 0..0;
        three.assert_repaired();
    }
}

/// During its read errors, the only other learner is far behind.
pub(super) fn an_older_snapshot_hides_no_newer_state() {
    let [first, second, _] = learners();
    let mut three = Three::with_volumes(&[first, second]);
    three.running.remove(&second);
    for _ in 0..80 {
        three.write_both(&value("a"));
    }
    let SimStorage(disk) = three.files(first);
    disk.borrow_mut().unreadable = 0..4096;
    disk.borrow_mut().has_rotted = true;
    three.start(first);
    disk.borrow_mut().unreadable = 0..0;
    three.start(second);
    three.wait();
    three.choose(|_| value("a"));
    three.assert_repaired();
}

pub(super) fn a_repair_needs_little_space() {
    for restarts in [false, true] {
        let ([first, ..], mut three) = (learners(), Three::new(&learners()));
        for _ in 0..200 {
            three.choose(|_| value("abc"));
        }
        let files = three.files(first);
        let ([segments, ..], used) = (files.files_by_kind(), files.0.borrow().used_bytes());
        files.0.borrow_mut().capacity = Some(used * 10 / 7);
        let harm = |file: &FileId| files.harm(*file, Harm::FlippedBit, |_| 20);
        segments.get(3).and_then(harm).expect("it has segments");
        if restarts {
            three.start(first);
        }
        files.0.borrow_mut().is_scrub_due = true;
        three.assert_repaired();
    }
}

/// Three learners, with a leader that tells them what is chosen.
struct Three {
    now: Instant,
    slot: Slot,
    /// For the learners that start from now on.
    retention: Retention,
    disks: BTreeMap<NodeId, SimStorage>,
    running: BTreeMap<NodeId, LearnerHost>,
    /// What each has told the acceptors.
    reported: BTreeMap<NodeId, Slot>,
    outvoted: BTreeSet<NodeId>,
    /// How many messages the gateway has got.
    notices: usize,
}

impl Three {
    fn new(running: &[NodeId]) -> Self {
        let disk = |id| {
            let files =
                SimStorage(Rc::new(RefCell::new(Disk::new(ground::learner_directory(), 4096))));
            let opened = LogFile::open(ground::learner_directory(), files.clone(), None);
            opened.and_then(|(log, _)| log.keep_epoch(epoch())).expect("the disk works");
            (id, files)
        };
        let mut three = Self {
            now: ground::NOW,
            slot: Slot::ZERO,
            retention: Retention::default(),
            disks: learners().map(disk).into(),
            running: BTreeMap::new(),
            reported: BTreeMap::new(),
            outvoted: BTreeSet::new(),
            notices: 0,
        };
        for id in running {
            three.start(*id);
        }
        three.choose(|_| Operation::RaiseFormat { version: FormatVersion::NEWEST });
        three.choose(|_| Operation::Open);
        three
    }

    fn with_volumes(running: &[NodeId]) -> Self {
        let mut three = Self::new(running);
        for _ in 0..80 {
            three.write_both(&value("a"));
        }
        three
    }

    /// Chooses a write to the list and one to the keys, so that the values move into volumes.
    fn write_both(&mut self, write: &Operation) {
        self.choose(|_| write.clone());
        self.choose(|_| Operation::Keys { request: Request::Compact(Revision::FIRST).to_bytes() });
    }

    fn files(&self, id: NodeId) -> SimStorage {
        self.disks.get(&id).expect("it is a learner").clone()
    }

    fn start(&mut self, id: NodeId) {
        let mut config = LearnerConfig { me: LearnerId(id), ..learner_config() };
        config.settings.checkpoint_indices = 10;
        let known = Known::of(learners().into_iter());
        let host =
            LearnerHost::start(config, self.files(id).0, known, (1024, self.retention), self.now);
        self.running.insert(
            id,
            host.ok().unwrap_or_else(|| panic!("a learner finds damage on a sound disk")),
        );
    }

    /// Tells each learner that this is the next slot.
    fn choose(&mut self, operation: impl Fn(NodeId) -> Operation) {
        self.slot = self.slot.next();
        let (slot, sequence) = (self.slot, Sequence(self.slot.get()));
        let id = CommandId { session: SessionId(Uuid::from_u128(1 << 32)), sequence };
        self.give_all(|to| {
            let command = Command {
                id,
                lowest_open: sequence,
                origin: ground::gateway(),
                operation: operation(to),
            };
            let chosen = Accepted { slot, ballot: ballot(1), batch: Batch::of(&[command]) };
            arrival(ballot(1).proposer.node(), ToLearner::Chosen(chosen))
        });
    }

    /// Whether the learner `id` agrees to a change that removes the `leaving` ones.
    fn lets_go(&mut self, id: NodeId, leaving: &[NodeId]) -> bool {
        let leaving = leaving.iter().copied().map(LearnerId).collect();
        let ask = ToLearner::AwaitStored { nonce: 1, slot: self.slot, leaving };
        let host = self.running.get_mut(&id).expect("it runs");
        let out = host.turn(self.now, vec![arrival(ballot(1).proposer.node(), ask)]);
        out.iter().any(|it| {
            matches!(it, Output::Send(_, Outbound::Proposer(_, ToProposer::Stored { .. })))
        })
    }

    /// Lets a minute pass.
    fn wait(&mut self) {
        for _ in 0..60 {
            self.now = self.now + Duration::from_secs(1);
            self.give_all(|_| Arrival::Timer);
        }
    }

    fn assert_repaired(&mut self) {
        self.wait();
        for host in self.running.values() {
            assert!(
                host.learner().status().durable_slot == self.slot,
                "a learner never catches up"
            );
            assert!(host.unrepaired().is_none(), "a learner stays damaged");
        }
    }

    /// Gives something to each learner, and lets all happen that follows from it.
    fn give_all(&mut self, first: impl Fn(NodeId) -> Arrival) {
        let mut waiting: VecDeque<_> = learners().map(|id| (id, Some(first(id)))).into();
        for _ in 0..10_000 {
            let Some((id, next)) = waiting.pop_front() else { return };
            let Some(host) = self.running.get_mut(&id) else { continue };
            let out = match next {
                Some(next) => host.turn(self.now, vec![next]),
                None => host.on_disk_done(self.now),
            };
            waiting.extend(out.into_iter().filter_map(|output| self.carry_out(id, output)));
        }
        panic!("the learners never come to rest");
    }

    /// Who acts next because of `output`: with an arrival, or because its disk is done.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the cases look at little")]
    fn carry_out(&mut self, id: NodeId, output: Output) -> Option<(NodeId, Option<Arrival>)> {
        match output {
            Output::DiskStarted => return Some((id, None)),
            Output::Send(_, Outbound::Learner(to, message)) => {
                return Some((to.node(), Some(arrival(id, message))));
            }
            Output::Send(
                _,
                Outbound::Acceptor(acceptor, ToAcceptor::HighestVote { nonce, .. }),
            ) => {
                let answer = ToLearner::HighestVote { acceptor, nonce, slot: self.slot };
                return Some((id, Some(arrival(acceptor.node(), answer))));
            }
            Output::Send(_, Outbound::Acceptor(acceptor, ToAcceptor::Fetch { from_slot }))
                if from_slot < self.slot =>
            {
                let answer = ToLearner::Votes {
                    acceptor,
                    from_slot,
                    votes: Vec::new(),
                    next_slot: None,
                    trimmed_slot: self.slot,
                };
                return Some((id, Some(arrival(acceptor.node(), answer))));
            }
            Output::Send(_, Outbound::Acceptor(_, ToAcceptor::Durable { slot, .. })) => {
                self.reported.insert(id, slot);
            }
            Output::Send(_, Outbound::Gateway(..)) => self.notices += 1,
            Output::Reopens => self.start(id),
            Output::Send(_, Outbound::Acceptor(acceptor, ToAcceptor::Identify { .. })) => {
                let mut all = (0..3).map(|place| ground::identity(place, Some(epoch())));
                let identity = Identity { active: true, ..all.find(|it| it.acceptor == acceptor)? };
                return Some((id, Some(arrival(acceptor.node(), ToLearner::Identity(identity)))));
            }
            Output::Outvoted => drop(self.outvoted.insert(id)),
            Output::ValuesLost => panic!("a learner leaves out sound values"),
            Output::Failed(_) | Output::FalseDamage(_) => panic!("{output:?}"),
            _ => {}
        }
        None
    }
}

fn learners() -> [NodeId; 3] {
    Vec::from_iter(ids(LEARNERS, 3, |id| id)).try_into().expect("they are three")
}

fn epoch() -> Epoch {
    Epoch { learners: learners().map(LearnerId).into(), ..ground::epoch() }
}

fn arrival(from: NodeId, message: ToLearner) -> Arrival {
    Arrival::Message(Envelope::new(from, Some(epoch().id()), Message::Learner(message)))
}

fn value(letter: &str) -> Operation {
    Operation::Write {
        key: None,
        guards: None,
        values: vec![Bytes::from(format!("\"{}\"", letter.repeat(200)))],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxosd_core::types::StorageId;

    #[test]
    fn a_value_that_only_acceptors_still_have_is_not_lost_in_a_transfer() {
        assert_eq!(crate::runner::run(876_024_658_189, false).violation, None);
    }

    #[test]
    fn a_limit_frees_a_tight_disk_without_a_checkpoint() {
        let ([first, ..], limit) =
            (learners(), |values| Retention { values: Some(values), ..Retention::default() });
        let mut three = Three::new(&[first]);
        three.retention = limit(100);
        three.start(first);
        for _ in 0..60 {
            three.choose(|_| value("a"));
        }
        let (mut files, reader) = (three.files(first), three.files(first));
        let opened = LogFile::open_directory(
            ground::learner_directory(),
            (&mut files, &reader),
            |it| Ok(it.clone()),
            0,
        );
        let mut log = opened.unwrap().log;
        log.space(1000, 0);
        while let Some(mut chore) = log.next_chore(limit(10), 0) {
            while chore.step(&mut files, &reader).unwrap() {}
            log.finish_chore(chore);
        }
        assert!((20..=50).contains(&log.start().deleted_index().get()));
    }

    #[test]
    fn the_checkpoint_of_another_directory_is_damage() {
        let ([first, ..], own) = (learners(), StorageId(Uuid::from_u128(99)));
        let foreign = Three::with_volumes(&[first]).files(first).0.borrow().checkpoint.clone();
        let files = SimStorage(Rc::new(RefCell::new(Disk::new(own, 4096))));
        LogFile::open(own, files.clone(), None).unwrap().0.keep_epoch(epoch()).unwrap();
        files.0.borrow_mut().checkpoint = foreign;
        let opened =
            LogFile::open_directory(own, (&mut files.clone(), &files), |it| Ok(it.clone()), 0);
        let log = opened.unwrap().log;
        assert_eq!((log.slot(), log.condition().damaged), (Slot::ZERO, vec![FileId::Checkpoint]));
    }

    #[test]
    fn a_transfer_keeps_the_values_that_its_sender_has_deleted() {
        let [first, second, _] = learners();
        let mut three = Three::with_volumes(&[first, second]);
        three.running.remove(&first);
        three.retention.values = Some(80);
        three.start(second);
        for _ in 0..40 {
            three.write_both(&value("a"));
        }
        three.retention = Retention::default();
        three.start(first);
        three.write_both(&value("a"));
        three.assert_repaired();
        let oldest = |id| three.running[&id].learner().status().oldest_index.get();
        assert!(oldest(first) == 1 && oldest(second) > 1);
    }

    #[test]
    fn no_third_learner_copies_a_disputed_state() {
        let [first, second, third] = learners();
        let mut three = Three::with_volumes(&[first, second]);
        three.choose(|id| value(if id == first { "b" } else { "a" }));
        three.wait();
        three.start(third);
        three.wait();
        assert!(three.outvoted.is_empty());
        assert_eq!(three.running[&third].learner().status().delivered_slot, Slot::ZERO);
    }

    #[test]
    fn any_harm_to_any_file_is_repaired_while_running_and_after_a_restart() {
        let [first, ..] = learners();
        let files = Three::with_volumes(&[first]).files(first).files_by_kind();
        assert!(files.iter().all(|of_kind| !of_kind.is_empty()), "{files:?}");
        for file in files.into_iter().flatten() {
            for (harm, restarts) in Harm::ALL.into_iter().flat_map(|it| [(it, false), (it, true)]) {
                println!("{file}, {harm:?}, restart: {restarts}");
                let mut three = Three::with_volumes(&learners());
                three.files(first).harm(file, harm, |length| length / 2);
                three.files(first).0.borrow_mut().is_scrub_due = true;
                if restarts {
                    three.start(first);
                }
                three.assert_repaired();
                // Any damage that is left now counts as a false alarm.
                three.files(first).0.borrow_mut().has_rotted = false;
                three.files(first).0.borrow_mut().is_scrub_due = true;
                three.start(first);
                three.assert_repaired();
            }
        }
    }
}
