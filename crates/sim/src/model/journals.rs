//! Directed cases about one acceptor whose journal cannot be read, or has the last copy of a slot.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::paxos::acceptor::Reply;
use paxosd_core::paxos::journal::{Generation, Storage as _};
use paxosd_core::paxos::message::{Envelope, Message, ToAcceptor};
use paxosd_core::types::{Batch, Epoch, FormatVersion, Instant, Slot, StorageId, Succession};

use super::directed::ballot;
use super::ground;
use crate::acceptor_host::AcceptorHost;
use crate::disk::{Disk, SimStorage};
use crate::host::{Arrival, Known, Output, SharedDisk};

const SEGMENT: usize = 16 << 10;

/// The seal that names the standby arrives only after the acceptor has read its journal again.
pub(super) fn an_acceptor_votes_as_the_identity_that_its_newest_epoch_names() {
    for restarts in [false, true] {
        let mut one = One::with_votes(3, 100);
        one.restart(0..SEGMENT);
        assert!(!one.host.votes_in(&ground::epoch()));
        let next = epoch(2, one.standby());
        one.heal();
        assert!(one.host.votes_in(&ground::epoch()));
        if restarts {
            one.restart(0..0);
        }
        one.ask(ToAcceptor::Begun { epoch: next.clone() });
        assert!(one.host.votes_in(&next), "a readmitted acceptor does not vote");
        one.restart(0..0);
        assert!(one.host.votes_in(&next) && !one.host.votes_in(&ground::epoch()));
    }
}

/// Epoch 2 names the standby, and epoch 3 the own identity again. The news of epoch 2 comes last.
pub(super) fn old_news_costs_no_journal() {
    let mut one = One::with_votes(3, 100);
    one.restart(0..SEGMENT);
    let (second, third) = (epoch(2, one.standby()), epoch(3, ground::directory(0)));
    one.heal();
    one.ask(ToAcceptor::Begun { epoch: third.clone() });
    one.restart(0..SEGMENT);
    one.ask(ToAcceptor::Begun { epoch: second });
    one.heal();
    assert!(one.host.votes_in(&third), "an acceptor gives up votes that count");
}

/// The acceptor stops after it has adopted its standby, but before it has stored the epoch.
pub(super) fn the_old_journal_stays_until_the_new_one_has_an_epoch() {
    let mut one = One::with_votes(3, 100);
    one.restart(0..SEGMENT);
    let standby = one.standby();
    one.disk.replace(Disk::new(standby, SEGMENT));
    one.disk.borrow_mut().has_old_journal = true;
    one.restart(0..0);
    one.ask(ToAcceptor::Identify { nonce: 0 });
    assert!(one.disk.borrow().has_old_journal, "a damaged journal goes before a seal");
    one.ask(ToAcceptor::Begun { epoch: epoch(2, standby) });
    assert!(!one.disk.borrow().has_old_journal);
}

pub(super) fn a_bad_sector_is_harmless_only_beyond_a_readable_end() {
    let mut one = One::with_votes(3, 100);
    one.restart(8192..12_288);
    assert!(one.host.votes_in(&ground::epoch()), "harmless damage costs the identity");
    one.vote(4, 100);
    assert_eq!(SimStorage(Rc::clone(&one.disk)).segments().len(), 2, "it leaves the bad file");

    // The end is noted only once a second, so the second vote may lie beyond it.
    let mut one = One::with_votes(1, 100);
    let mut files = SimStorage(Rc::clone(&one.disk));
    let noted = files.noted_end().expect("it has voted");
    one.vote(2, 5000);
    files.note_end(noted);
    one.disk.borrow_mut().settle();
    one.restart(4096..8192);
    assert!(!one.host.votes_in(&ground::epoch()), "an acceptor votes without its last batch");
}

pub(super) fn damage_in_a_closed_segment_is_harmless_only_if_that_is_trimmed() {
    for is_trimmed in [false, true] {
        let mut one = One::with_votes(3, 5000);
        if is_trimmed {
            one.trim(3);
        }
        // Promises begin the next segment, and no batch has released the first one yet.
        while one.disk.borrow_mut().bytes_of(Generation::new(2)).is_none() {
            one.ask(ToAcceptor::Prepare { ballot: ballot(1), from_slot: Slot::FIRST });
        }
        one.disk.borrow_mut().bytes_of(Generation::FIRST).expect("it is still there").fill(7);
        one.restart(0..0);
        assert!(one.host.votes_in(&ground::epoch()) == is_trimmed, "damage is misjudged");
    }
}

pub(super) fn a_stuck_learner_gets_trimmed_votes() {
    let mut one = One::with_votes(5, 100);
    one.trim(5);
    one.restart(0..0);
    let counts = [(); 4].map(|()| match one.ask(ToAcceptor::Fetch { from_slot: Slot::new(2) }) {
        Some(Reply::Votes { votes, .. }) => votes.len(),
        other => panic!("{other:?}"),
    });
    assert!(counts == [0, 0, 0, 4], "the last copy of a slot stays unused");
}

struct One {
    now: Instant,
    disk: SharedDisk,
    host: AcceptorHost,
}

impl One {
    fn with_votes(count: u64, bytes: usize) -> Self {
        let disk = Rc::new(RefCell::new(Disk::new(ground::directory(0), SEGMENT)));
        disk.borrow_mut().has_rotted = true;
        let mut one = Self { now: ground::NOW, host: start(&disk, ground::NOW), disk };
        one.ask(ToAcceptor::Form { epoch: ground::epoch() });
        (1..=count).for_each(|slot| one.vote(slot, bytes));
        one
    }

    fn vote(&mut self, slot: u64, bytes: usize) {
        let (slot, batch) = (Slot::new(slot), Batch::from_bytes(vec![1; bytes].into()));
        let (ballot, first_unchosen) = (ballot(1), slot);
        self.ask(ToAcceptor::Accept { ballot, slot, first_unchosen, learner: None, batch });
    }

    fn trim(&mut self, slot: u64) {
        let (learner, storage) = (ground::learner(), ground::learner_directory());
        let (slot, format) = (Slot::new(slot), FormatVersion::FIRST);
        self.ask(ToAcceptor::Durable { learner, storage, slot, format });
    }

    fn restart(&mut self, unreadable: Range<usize>) {
        self.disk.borrow_mut().unreadable = unreadable;
        self.host = start(&self.disk, self.now);
    }

    /// The read errors pass, and so does a minute.
    fn heal(&mut self) {
        self.disk.borrow_mut().unreadable = 0..0;
        self.now = self.now + Duration::from_secs(60);
        self.ask(ToAcceptor::Identify { nonce: 1 });
    }

    fn standby(&self) -> StorageId {
        self.disk.borrow().standby.expect("it has a standby").storage
    }

    fn ask(&mut self, message: ToAcceptor) -> Option<Reply> {
        let (from, epoch) = (ground::proposer(0).node(), Some(ground::epoch().id()));
        let request = Envelope::new(from, epoch, Message::Acceptor(message));
        self.host.turn(self.now, vec![Arrival::Message(request)]);
        let mut out = self.host.on_disk_done().into_iter();
        out.find_map(|it| if let Output::Replied(it) = it { Some(it.reply) } else { None })
    }
}

fn start(disk: &SharedDisk, now: Instant) -> AcceptorHost {
    let (config, clock) = (ground::acceptor_config(0), (now, Duration::ZERO));
    AcceptorHost::start(config, Rc::clone(disk), Known::default(), 1 << 20, clock)
        .expect("it starts")
}

/// A later epoch that names this directory of the acceptor.
fn epoch(number: u64, storage: StorageId) -> Epoch {
    let mut epoch = ground::epoch();
    let (founded, seal) = (epoch.digest(), Slot::new(10 * number));
    epoch.succession = Some(Succession { number, founded, seal, ballot: ballot(1), file: None });
    epoch.acceptors.insert(ground::acceptor(0), storage);
    epoch
}
