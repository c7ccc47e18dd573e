//! The directed case about slots that have waited for space on a learner's disk.

use std::cell::RefCell;
use std::rc::Rc;

use paxosd_core::paxos::log_file::{Entry, LogFile};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::types::{Batch, Slot};

use super::directed::ballot;
use super::ground;
use crate::disk::{Disk, SimStorage};

const SEGMENT_BYTES: usize = 16 << 10;

/// So many slots need several segments.
const SLOTS: u64 = 1000;

/// The acceptors can trim only what the learners have stored, and they may share the full disk.
pub(super) fn a_full_disk_takes_the_start_of_a_backlog() {
    let disk = Rc::new(RefCell::new(Disk::new(ground::learner_directory(), SEGMENT_BYTES)));
    let opened = LogFile::open(ground::learner_directory(), SimStorage(Rc::clone(&disk)), None);
    let log = opened.and_then(|(log, _)| log.keep_epoch(ground::epoch())).expect("the disk works");
    let mut state = StateMachine::new(ground::epoch().limits);
    let entry = |slot| {
        let delivered = state.deliver(Slot::new(slot), ballot(1), Batch::of(&[]));
        Entry { delivered: delivered.expect("the batch is valid"), at_ms: 0 }
    };
    let mut backlog: Vec<_> = (1..=SLOTS).map(entry).collect();

    disk.borrow_mut().is_full = true;
    let (log, _) = log.append_what_fits(&mut backlog).expect("it writes only what fits");
    assert!(log.slot() > Slot::ZERO, "a backlog waits although its start fits");
    assert!(!backlog.is_empty(), "the disk is too full for all of it");

    disk.borrow_mut().is_full = false;
    let (log, _) = log.append_what_fits(&mut backlog).expect("the disk works");
    assert!(log.slot() == Slot::new(SLOTS) && backlog.is_empty(), "a backlog stays");
}
