//! Decides which clusters run at the same time, across all test programs of this computer.
//!
//! Most tests mostly wait, so several run at once. They have deadlines, which a test that keeps the
//! processors busy would make them miss. So one lock keeps the two kinds apart: usual tests share
//! it, and a [`heavy`] test has it alone.

use std::cell::Cell;
use std::fs::{self, File};
use std::time::Duration;
use std::{env, thread};

/// Usual clusters for each processor.
const PER_PROCESSOR: usize = 2;

/// The pause between two looks for a free permit.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    static IS_HEAVY: Cell<bool> = const { Cell::new(false) };
}

/// Lets the clusters of this test run alone, because `_why`.
pub fn heavy(_why: &str) {
    IS_HEAVY.set(true);
}

/// The right to run one cluster, until it is dropped. A test holds one at a time.
#[derive(Debug)]
pub struct Turn {
    _lock: File,
    _permit: Option<File>,
}

impl Turn {
    /// Waits for a turn.
    pub fn take() -> Self {
        let lock = open("lock");
        if IS_HEAVY.get() {
            lock.lock().unwrap();
            return Self { _lock: lock, _permit: None };
        }
        // Usual tests overtake a heavy one that waits, so heavy ones gather and run in a row.
        let permit = permit();
        lock.lock_shared().unwrap();
        Self { _lock: lock, _permit: Some(permit) }
    }
}

/// Waits until few enough usual clusters run.
fn permit() -> File {
    let permits = PER_PROCESSOR * thread::available_parallelism().map_or(1, usize::from);
    // Only the first in the queue polls.
    let queue = open("queue");
    queue.lock().unwrap();
    loop {
        let mut all = (0..permits).map(|number| open(&number.to_string()));
        if let Some(free) = all.find(|permit| permit.try_lock().is_ok()) {
            return free;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn open(name: &str) -> File {
    let dir = env::temp_dir().join("paxosd-e2e-turns");
    fs::create_dir_all(&dir).unwrap();
    File::create(dir.join(name)).unwrap()
}
