//! The report in which a proposer tells the other proposers its round trips to the acceptors.
//!
//! Gossip carries the report as one short line, so proposers of earlier releases pass it on without
//! reading it. In `check=7 at=4 4=1-2 5=1400-1520`, the proposer runs in one process with acceptor
//! 4, and its round trip to acceptor 5 usually takes 140 ms, and 152 ms when it is slow. Unknown
//! words are ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{AcceptorId, NodeId};

/// The gossip key under which a proposer publishes its round trips to the acceptors.
pub const ROUND_TRIPS_KEY: &str = "round_trips";

/// The longest value that gossip carries under one key.
const LINE_BYTES_MAX: usize = 128;

/// The unit of the times in a report.
const TIME_UNIT: Duration = Duration::from_micros(100);

/// A time is published again once it has changed by a sixteenth, and by this much more.
const REPUBLISH_MARGIN: Duration = Duration::from_millis(1);

/// What one proposer has measured.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// In a leader's report, a new number asks the other proposers to measure again. A follower
    /// repeats the number once it has done so.
    pub(super) check: Option<u16>,
    /// The acceptor of the epoch that runs in the proposer's process.
    pub(super) local_acceptor: Option<AcceptorId>,
    /// By how much the proposer's process stalls longer than a healthy one.
    pub(super) stall: Duration,
    /// The round trip to each acceptor that the proposer can reach.
    pub(super) round_trips: BTreeMap<AcceptorId, RoundTrip>,
}

/// The recent round trips to one acceptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RoundTrip {
    /// The 70th percentile. A write crosses several links, so most writes are slow once about a
    /// third of the round trips are.
    pub(super) usual: Duration,
    /// The 90th percentile.
    pub(super) slow: Duration,
}

impl RoundTrip {
    /// The percentiles of `usual` and `slow`.
    pub(super) const PERCENTILES: [usize; 2] = [70, 90];
}

impl Report {
    /// Reads the line that another proposer has published.
    pub(super) fn parse(line: &str) -> Self {
        let acceptor = |text: &str| Some(AcceptorId(NodeId::new(text.parse().ok()?).ok()?));
        let time = |text: &str| Some(TIME_UNIT * u32::from(text.parse::<u16>().ok()?));
        let round_trip = |text: &str| {
            let (usual, slow) = text.split_once('-')?;
            Some(RoundTrip { usual: time(usual)?, slow: time(slow)? })
        };
        let mut report = Self::default();
        for (name, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
            match name {
                "check" => report.check = value.parse().ok(),
                "at" => report.local_acceptor = acceptor(value),
                "stall" => report.stall = time(value).unwrap_or_default(),
                _ => report.round_trips.extend(acceptor(name).zip(round_trip(value))),
            }
        }
        report
    }

    /// Returns the line to publish. If gossip cannot carry all round trips, the longest ones are
    /// left out. At least six always fit.
    pub(super) fn to_line(&self) -> String {
        let units = |time: Duration| time.as_micros() / TIME_UNIT.as_micros();
        let mut round_trips: Vec<_> = self.round_trips.iter().collect();
        round_trips.sort_by_key(|(_, round_trip)| round_trip.usual);
        let mut words = Vec::new();
        words.extend(self.check.map(|check| format!("check={check}")));
        words.extend(self.local_acceptor.map(|acceptor| format!("at={}", acceptor.node())));
        words.extend((!self.stall.is_zero()).then(|| format!("stall={}", units(self.stall))));
        for (acceptor, RoundTrip { usual, slow }) in round_trips {
            words.push(format!("{}={}-{}", acceptor.node(), units(*usual), units(*slow)));
            if words.join(" ").len() > LINE_BYTES_MAX {
                words.pop();
                break;
            }
        }
        words.join(" ")
    }

    /// Returns whether this report differs enough from the `published` one to replace it.
    pub(super) fn differs_from(&self, published: &Self) -> bool {
        let differ = |new: Duration, old: Duration| new.abs_diff(old) > old / 16 + REPUBLISH_MARGIN;
        let mut pairs = self.round_trips.values().zip(published.round_trips.values());
        self.check != published.check
            || self.local_acceptor != published.local_acceptor
            || differ(self.stall, published.stall)
            || !self.round_trips.keys().eq(published.round_trips.keys())
            || pairs.any(|(new, old)| differ(new.usual, old.usual) || differ(new.slow, old.slow))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::acceptor;

    #[test]
    fn a_line_is_read_as_it_was_written() {
        let line = "check=7 at=4 stall=30 4=1-2 5=1400-1520";
        let report = Report::parse(line);

        let (usual, slow) = (Duration::from_millis(140), Duration::from_millis(152));
        assert_eq!(report.round_trips.get(&acceptor(5)), Some(&RoundTrip { usual, slow }));
        assert_eq!(report.to_line(), line);
    }

    #[test]
    fn unknown_and_malformed_words_are_ignored() {
        let report = Report::parse("new=1 at=x 4=1 0=1-2 6=1-99999999999 = 5=3-4");
        assert_eq!(report.to_line(), "5=3-4");
    }

    #[test]
    fn the_longest_round_trips_are_left_out_of_a_full_line() {
        let words = (90..99).map(|id| format!("{id}={}-20000", 20_000 - id));
        let line = format!("check=65535 at=90 {}", words.collect::<Vec<_>>().join(" "));

        let kept = Report::parse(&Report::parse(&line).to_line()).round_trips;
        assert!(kept.into_keys().eq((92..99).map(acceptor)));
    }

    #[test]
    fn small_changes_are_not_published() {
        let published = Report::parse("4=1-2 5=1400-1520");
        assert!(!Report::parse("4=9-11 5=1480-1500").differs_from(&published));
        for line in ["4=1-20 5=1400-1520", "4=1-2 5=1200-1520", "4=1-2", "at=4 4=1-2 5=1400-1520"] {
            assert!(Report::parse(line).differs_from(&published), "{line}");
        }
    }
}
