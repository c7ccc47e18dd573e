//! Times the acceptors' replies to requests, and keeps the most recent times of each acceptor.
//!
//! Several requests can be open at once, and a missing reply counts as a slow one. Otherwise the
//! slowest acceptor would contribute the fewest samples, and one that hangs would contribute none.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::types::{AcceptorId, Instant};

/// How many samples are kept for each acceptor.
pub(super) const SAMPLES_MAX: usize = 32;

/// The time between two timed requests while samples are needed quickly. All samples are then
/// replaced in four seconds.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(125);

/// A request is no longer awaited after this time, which then counts as its sample.
const REPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// The open requests, and the recent reply times of each acceptor. `Detail` is what the caller
/// wants to remember about a request.
#[derive(Debug)]
pub(crate) struct ReplyTimes<Detail> {
    /// The requests that some acceptor has not answered yet, oldest first.
    open: VecDeque<OpenRequest<Detail>>,
    samples: BTreeMap<AcceptorId, Samples>,
}

/// The most recent times of one kind, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Duration>);

/// A request that was sent to several acceptors.
#[derive(Debug)]
struct OpenRequest<Detail> {
    /// Identifies the replies: a nonce, or a slot.
    key: u64,
    sent_at: Instant,
    detail: Detail,
    /// The acceptors that have not replied yet.
    awaited: Vec<AcceptorId>,
}

impl<Detail> Default for ReplyTimes<Detail> {
    fn default() -> Self {
        Self { open: VecDeque::new(), samples: BTreeMap::new() }
    }
}

impl<Detail: Copy> ReplyTimes<Detail> {
    /// Records that the request `key` was sent to the acceptors in `awaited`.
    pub(crate) fn on_request(
        &mut self,
        now: Instant,
        key: u64,
        detail: Detail,
        awaited: Vec<AcceptorId>,
    ) {
        if !awaited.is_empty() {
            self.open.push_back(OpenRequest { key, sent_at: now, detail, awaited });
        }
    }

    /// Handles the reply of `acceptor` to the request `key`. Returns the time since the request was
    /// sent, and its detail. Returns `None` if no such reply is awaited.
    #[inline]
    pub(crate) fn on_reply(
        &mut self,
        now: Instant,
        key: u64,
        acceptor: AcceptorId,
    ) -> Option<(Duration, Detail)> {
        let position = self.open.iter().position(|request| request.key == key)?;
        let request = self.open.get_mut(position)?;
        request.awaited.swap_remove(request.awaited.iter().position(|id| *id == acceptor)?);
        let reply = (now.since(request.sent_at), request.detail);
        if request.awaited.is_empty() {
            self.open.remove(position);
        }
        Some(reply)
    }

    /// Returns the key and the acceptor of a reply that is overdue. The caller must handle that
    /// reply as if it had just arrived.
    pub(crate) fn overdue_reply(&self, now: Instant) -> Option<(u64, AcceptorId)> {
        let oldest = self.open.front().filter(|it| now.since(it.sent_at) >= REPLY_TIME_MAX)?;
        Some((oldest.key, *oldest.awaited.first()?))
    }

    /// Adds a sample for `acceptor`, in place of its oldest one.
    pub(crate) fn add_sample(&mut self, acceptor: AcceptorId, sample: Duration) {
        self.samples.entry(acceptor).or_default().add(sample);
    }

    /// Forgets the samples and the awaited replies of the acceptors for which `keep` is false.
    pub(crate) fn retain(&mut self, keep: impl Fn(AcceptorId) -> bool) {
        self.samples.retain(|acceptor, _| keep(*acceptor));
        self.open.retain_mut(|request| {
            request.awaited.retain(|acceptor| keep(*acceptor));
            !request.awaited.is_empty()
        });
    }

    pub(super) fn sample_count(&self, acceptor: AcceptorId) -> usize {
        self.samples.get(&acceptor).map_or(0, |samples| samples.0.len())
    }

    /// Returns these percentiles of the samples of `acceptor`, as [`Samples::percentiles`] does.
    pub(crate) fn percentiles<const N: usize>(
        &self,
        acceptor: AcceptorId,
        percents: [usize; N],
    ) -> Option<[Duration; N]> {
        self.samples.get(&acceptor)?.percentiles(percents)
    }
}

impl Samples {
    /// Adds a sample in place of the oldest one.
    pub(crate) fn add(&mut self, sample: Duration) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample.min(REPLY_TIME_MAX));
    }

    /// Returns these percentiles, each below 100. Returns `None` until half of the samples are
    /// there, because a few samples say little.
    pub(crate) fn percentiles<const N: usize>(
        &self,
        percents: [usize; N],
    ) -> Option<[Duration; N]> {
        if self.0.len() < SAMPLES_MAX / 2 {
            return None;
        }
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        let percentile = |percent: usize| sorted.get(sorted.len() * percent / 100).copied();
        Some(percents.map(|percent| percentile(percent).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{acceptor, at};

    #[test]
    fn a_reply_counts_once_and_only_for_its_own_request() {
        let mut times = ReplyTimes::default();
        times.on_request(at(0), 1, 'a', vec![acceptor(4), acceptor(5)]);
        times.on_request(at(10), 2, 'b', vec![acceptor(4)]);

        assert_eq!(times.on_reply(at(15), 2, acceptor(4)), Some((Duration::from_millis(5), 'b')));
        assert_eq!(times.on_reply(at(16), 2, acceptor(4)), None);
        assert_eq!(times.on_reply(at(17), 1, acceptor(6)), None);
        assert_eq!(times.on_reply(at(20), 1, acceptor(5)), Some((Duration::from_millis(20), 'a')));
    }

    #[test]
    fn a_missing_reply_becomes_a_slow_one() {
        let mut times = ReplyTimes::default();
        times.on_request(at(0), 1, (), vec![acceptor(4)]);

        assert_eq!(times.overdue_reply(at(1999)), None);
        assert_eq!(times.overdue_reply(at(2000)), Some((1, acceptor(4))));
        assert_eq!(times.on_reply(at(2000), 1, acceptor(4)), Some((REPLY_TIME_MAX, ())));
        assert_eq!(times.overdue_reply(at(9000)), None);
    }

    #[test]
    fn percentiles_cover_only_the_recent_samples() {
        let mut times = ReplyTimes::<()>::default();
        for ms in 1..=100 {
            assert_eq!(times.percentiles(acceptor(4), [50]).is_some(), ms > 16);
            times.add_sample(acceptor(4), Duration::from_millis(ms));
        }

        let expected = [69, 85, 97].map(Duration::from_millis);
        assert_eq!(times.percentiles(acceptor(4), [0, 50, 90]), Some(expected));
    }
}
