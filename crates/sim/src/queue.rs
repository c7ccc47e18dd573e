//! The queue of events, in the order of their time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use paxosd_core::types::Instant;

use crate::world::Happening;

/// The events that will happen.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    events: BinaryHeap<Reverse<Queued>>,
    pushed: u64,
}

impl Queue {
    pub(crate) fn push(&mut self, at: Instant, happening: Happening) {
        self.pushed += 1;
        self.events.push(Reverse(Queued { at, number: self.pushed, happening }));
    }

    /// When the next event happens.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.events.peek().map(|Reverse(queued)| queued.at)
    }

    /// Takes the next event.
    pub(crate) fn pop(&mut self) -> Option<(Instant, Happening)> {
        self.events.pop().map(|Reverse(queued)| (queued.at, queued.happening))
    }
}

/// An event in the queue: ordered by time, then by when it was put there.
#[derive(Debug)]
struct Queued {
    at: Instant,
    number: u64,
    happening: Happening,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Ord for Queued {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Eq for Queued {}
