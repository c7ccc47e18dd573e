//! A program that writes all year, and remembers what was confirmed.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use super::hosts::Desk;
use super::{JOURNAL_BYTES, PATIENCE};

const PAUSE: Duration = Duration::from_millis(500);

/// The size of the writes that fill the journals.
const LARGE_BYTES: usize = 30_000;

/// So many of them stay in the list after each step.
pub(super) const LARGE_VALUES: usize = 3;

/// The confirmed writes. Each is a value of the list, or a key.
#[derive(Default)]
pub(super) struct Confirmed {
    values: Vec<String>,
    keys: Vec<String>,
}

/// Writes until it is dropped.
pub(super) struct Writer {
    desk: Arc<Desk>,
    confirmed: Arc<Mutex<Confirmed>>,
}

impl Writer {
    pub(super) fn start(desk: &Arc<Desk>) -> Self {
        let confirmed = Arc::default();
        let (its_desk, its_list) = (Arc::downgrade(desk), Arc::downgrade(&confirmed));
        thread::spawn(move || {
            for number in 1.. {
                let Some(()) = write(&its_desk, &its_list, number) else { return };
                sleep(PAUSE);
            }
        });
        Self { desk: Arc::clone(desk), confirmed }
    }

    /// No write is under way while the guard lives.
    pub(super) fn pause(&self) -> MutexGuard<'_, Confirmed> {
        self.confirmed.lock().unwrap()
    }

    /// Writes half as much again as a journal holds, so the acceptors must trim.
    pub(super) fn assert_writes_go_on(&self, step: usize) {
        let (mut confirmed, large) = (self.pause(), "x".repeat(LARGE_BYTES));
        for number in 0..LARGE_VALUES {
            let value = format!("{step}-{number}-{large}");
            self.insist(&format!("send {value} --key {step}-{number}"));
            confirmed.values.push(value);
        }
        // One key again and again, so that the store does not fill.
        let line =
            |number| format!("{{\"key\":\"large\",\"value\":\"{step}-{number}-{large}\"}}\n");
        let lines: String = (0..=JOURNAL_BYTES * 3 / 2 / LARGE_BYTES).map(line).collect();
        fs::write(self.desk.path("large.jsonl"), lines).unwrap();
        self.insist("keys import large.jsonl --overwrite");
    }

    /// Returns how many writes it has looked for.
    pub(super) fn assert_nothing_is_lost(&self) -> usize {
        let confirmed = self.pause();
        let list = self.insist("read --all");
        let mut list = list.lines().map(|line| line.trim_matches('"'));
        for value in &confirmed.values {
            assert!(list.any(|it| it == value), "the value {value:.20} is lost, or out of order");
        }
        let keys = self.insist("keys list");
        let keys: BTreeSet<&str> = keys.lines().collect();
        for key in &confirmed.keys {
            assert!(keys.contains(key.as_str()), "the key {key} is lost");
        }
        confirmed.values.len() + confirmed.keys.len()
    }

    /// Repeats a command while the cluster elects a leader.
    fn insist(&self, line: &str) -> String {
        let began = Instant::now();
        loop {
            match self.desk.run(line) {
                Ok(printed) => return printed,
                Err(_) if began.elapsed() < PATIENCE => sleep(PAUSE),
                Err(text) => panic!("paxosd {line:.40}: {text:.2000}\n{:?}", self.desk.run("why")),
            }
        }
    }
}

/// Tries one write. Returns `None` when the year is over.
fn write(desk: &Weak<Desk>, confirmed: &Weak<Mutex<Confirmed>>, number: u64) -> Option<()> {
    let (desk, confirmed) = (desk.upgrade()?, confirmed.upgrade()?);
    let (mut confirmed, name) = (confirmed.lock().ok()?, format!("w{number}"));
    let (line, list) = if number.is_multiple_of(2) {
        (format!("send {name}"), &mut confirmed.values)
    } else {
        (format!("keys put {name} 1"), &mut confirmed.keys)
    };
    list.extend(desk.run(&format!("{line} --timeout-ms 2000")).is_ok().then_some(name));
    Some(())
}
