//! Writes chains. Its host runs one [`Archiver::round`] after the other, and stores each [`Base`]
//! beside them.

use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::chains::{marker_of, name_for};
use super::inventory::Inventory;
use super::objects::{BASE, Download, Place, Upload, Uploaded, check_parts};
use super::{Bucket, Head, Learners, Tip};
use crate::types::{Bug, Instant, planted};

/// A new chain begins after this time.
const CHAIN_LIFE: Duration = Duration::from_secs(24 * 60 * 60);

/// It also begins when the increments are larger than so many bases, and than so many bytes.
const BASES_MAX: u64 = 4;
const INCREMENT_BYTES_MIN: u64 = 1 << 30;

/// And when a chain has got nothing for three intervals, and for so long.
const STALL_MIN: Duration = Duration::from_secs(30);

/// After each failed base, the pause doubles, up to so many intervals.
const PAUSE_MAX: u32 = 16;

/// Rounds come so often that an increment has about this size. A learner keeps a segment at least.
const ROUND_BYTES: u64 = 4 << 20;

/// The time from the start of a chain to its second round. Each later period at most doubles.
const FIRST_PERIOD: Duration = Duration::from_millis(250);

/// Follows one cluster.
#[derive(Debug)]
pub struct Archiver {
    interval: Duration,
    object_bytes: usize,
    /// The newest complete chain. It goes on until the next one is complete.
    complete: Option<Writer>,
    /// The chain whose base is being stored.
    next: Option<Writer>,
    /// When the host last asked for a base.
    asked_at: Option<Instant>,
    /// How many intervals later it may ask again.
    pause: u32,
}

/// The one writer of a chain.
#[derive(Debug)]
struct Writer {
    chain: String,
    begun: Instant,
    /// Absent when the chain cannot go on.
    tip: Option<Tip>,
    /// The chain has every write that was confirmed before this moment.
    as_of: Instant,
    last_response: u64,
    /// An increment whose last object may or may not be stored, with its tip and its moment.
    doubtful: Option<(Uploaded, Tip, Instant)>,
    base_size: u64,
    increments_size: u64,
    inventory: Inventory,
    /// The object whose loss has ended the chain.
    lost: Option<String>,
    /// The last object of the base, once that is stored.
    base_end: Arc<OnceLock<Place>>,
}

/// A base whose head has arrived.
#[derive(Debug)]
pub struct Base<R> {
    /// The name of its chain.
    pub chain: String,
    /// What it contains.
    pub head: Head,
    response: R,
    object_bytes: usize,
    end: Arc<OnceLock<Place>>,
}

/// What has happened in a round.
#[derive(Debug)]
#[non_exhaustive]
pub struct Round {
    /// When the next one is due.
    pub next_at: Instant,
    /// The chains that cannot go on. What they have stays.
    pub ended: Vec<String>,
    /// Why a chain has not got its increment.
    pub error: Option<io::Error>,
}

/// Why an archive may lack a write when its archiver stops.
#[doc(hidden)]
#[derive(Debug)]
pub enum Shortfall {
    /// No chain is complete and live.
    NoChain,
    /// The bucket has lost this object of the chain.
    Lost(String),
    /// The last increment is not stored.
    Behind,
    /// The bucket cannot tell whether the chain is whole.
    Unchecked(io::Error),
}

impl Archiver {
    /// An archiver that asks at least every `interval`. It never continues an existing chain.
    #[must_use]
    pub const fn new(interval: Duration, object_bytes: usize) -> Self {
        Self { interval, object_bytes, complete: None, next: None, asked_at: None, pause: 1 }
    }

    /// The name of its newest complete chain.
    #[must_use]
    pub fn chain(&self) -> Option<&str> {
        self.complete.as_ref().map(|writer| &*writer.chain)
    }

    /// Whether it has a complete chain that still takes increments.
    #[doc(hidden)]
    #[must_use]
    pub fn has_live_chain(&self) -> bool {
        self.complete.as_ref().is_some_and(|it| it.tip.is_some() || planted(Bug::ForgetChainEnd))
    }

    /// The object whose loss has ended `chain`, if that is its newest complete one.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_object(&self, chain: &str) -> Option<&str> {
        self.complete.as_ref().filter(|it| it.chain == chain)?.lost.as_deref()
    }

    /// Checks that a restore finds every write that was confirmed before `moment`. The host asks
    /// this after its last round, because no later one will replace a chain that has lost a part.
    ///
    /// # Errors
    /// Why a write may be missing.
    #[doc(hidden)]
    pub fn check_at_stop(
        &mut self,
        moment: Instant,
        bucket: &impl Bucket,
    ) -> Result<(), Shortfall> {
        let is_live = self.has_live_chain();
        let writer = self.complete.as_mut().ok_or(Shortfall::NoChain)?;
        if !is_live {
            return Err(writer.lost.clone().map_or(Shortfall::NoChain, Shortfall::Lost));
        }
        if writer.as_of < moment && !planted(Bug::StopWhileBehind) {
            return Err(Shortfall::Behind);
        }
        if planted(Bug::StopWithoutListing) {
            return Ok(());
        }
        let lost = writer.inventory.first_lost(bucket).map_err(Shortfall::Unchecked)?;
        lost.map(Shortfall::Lost).map_or(Ok(()), Err)
    }

    /// Whether the host must ask for a base now, and [`begin`](Self::begin) with it.
    pub fn wants_base(&mut self, now: Instant) -> bool {
        let wants = self.next.is_none()
            && self
                .complete
                .as_ref()
                .is_none_or(|writer| writer.needs_successor(now, self.interval))
            && self.asked_at.is_none_or(|at| now.since(at) >= self.interval * self.pause);
        self.asked_at = wants.then_some(now).or(self.asked_at);
        wants
    }

    /// Begins a chain with the `response` to a request that was sent at `now`. The host stores the
    /// base, and then calls [`on_base`](Self::on_base).
    ///
    /// # Errors
    /// When the response has no head.
    pub fn begin<R: Read>(
        &mut self,
        now: Instant,
        mut response: R,
        random: u64,
    ) -> io::Result<Base<R>> {
        let head = Head::read(&mut response)?;
        let chain = name_for(head.tip, random);
        let end = Arc::default();
        self.next = Some(Writer {
            chain: chain.clone(),
            begun: now,
            tip: Some(head.tip),
            as_of: now,
            last_response: BASE,
            doubtful: None,
            base_size: 0,
            increments_size: 0,
            inventory: Inventory::default(),
            lost: None,
            base_end: Arc::clone(&end),
        });
        Ok(Base { chain, head, response, object_bytes: self.object_bytes, end })
    }

    /// The base is stored and has this size, or has failed.
    pub fn on_base(&mut self, size: Option<u64>) {
        self.pause = if size.is_some() { 1 } else { PAUSE_MAX.min(2 * self.pause) };
        if let Some((mut writer, base_size)) = self.next.take().zip(size) {
            writer.inventory.add(marker_of(&writer.chain), 1);
            if let Some(&last) = writer.base_end.get() {
                writer.inventory.add_response(&writer.chain, last);
            }
            self.complete = Some(Writer { base_size, ..writer });
        }
    }

    /// Adds an increment to each chain that goes on.
    pub fn round(
        &mut self,
        now: Instant,
        learners: &mut impl Learners,
        bucket: &impl Bucket,
    ) -> Round {
        let mut round = Round { next_at: now + self.interval, ended: Vec::new(), error: None };
        let next = self.next.as_mut().filter(|_| !planted(Bug::FollowAfterBase));
        for (writer, is_complete) in [(self.complete.as_mut(), true), (next, false)] {
            let Some(writer) = writer.filter(|writer| writer.tip.is_some()) else { continue };
            let (since, size) = (now.since(writer.as_of), writer.increments_size);
            // A chain that cannot be listed still gets its increments, but is not reported.
            let checked = is_complete.then(|| writer.check(now, bucket));
            let is_reported =
                checked.is_some_and(|it| it.map_err(|error| round.error = Some(error)).is_ok());
            match writer.follow(now, is_reported, learners, (bucket, self.object_bytes)) {
                Err(error) if planted(Bug::HideChainEnd) => round.error = Some(error),
                _ if writer.tip.is_none() => {
                    round.ended.push(writer.chain.clone());
                    round.next_at = now;
                }
                Err(error) => round.error = Some(error),
                Ok(()) => {
                    let period = next_period(since, writer.increments_size - size);
                    round.next_at = round.next_at.min(now + period);
                }
            }
        }
        round
    }
}

impl Writer {
    fn needs_successor(&self, now: Instant, interval: Duration) -> bool {
        self.tip.is_none()
            || now.since(self.as_of) >= STALL_MIN.max(3 * interval)
            || now.since(self.begun) >= CHAIN_LIFE
            || self.increments_size > (BASES_MAX * self.base_size).max(INCREMENT_BYTES_MIN)
    }

    /// Ends the chain if the bucket has lost any of it.
    fn check(&mut self, now: Instant, bucket: &impl Bucket) -> io::Result<()> {
        if let Some(name) = self.inventory.find_loss(now, &self.chain, bucket)? {
            self.end_for_loss(name);
        }
        Ok(())
    }

    /// Keeps the name of the first loss.
    fn end_for_loss(&mut self, name: String) {
        (self.tip, self.doubtful) = (None, None);
        self.lost.get_or_insert(name);
    }

    fn follow(
        &mut self,
        now: Instant,
        is_complete: bool,
        learners: &mut impl Learners,
        (bucket, object_bytes): (&impl Bucket, usize),
    ) -> io::Result<()> {
        self.settle(bucket)?;
        // An idle chain stores nothing, so it would not notice that the bucket was emptied.
        let marker = marker_of(&self.chain);
        match is_complete.then(|| bucket.get(&marker)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                self.end_for_loss(marker);
            }
            Some(Err(error)) => return Err(error),
            Some(Ok(_)) | None => {}
        }
        let Some(tip) = self.tip else { return Ok(()) };
        let age_ms = u64::try_from(now.since(self.as_of).as_millis()).ok().filter(|_| is_complete);
        let Some(mut response) = learners.increment(tip, age_ms)? else {
            self.tip = None;
            return Ok(());
        };
        let head = Head::read(&mut response)?;
        let next = Tip { anchor: head.tip.anchor.or(tip.anchor), ..head.tip };
        if next.slot == tip.slot {
            check_parts(&mut response, self.last_response + 1)?;
            (self.tip, self.as_of) = (Some(next), now);
            return Ok(());
        }
        if planted(Bug::AdvanceBeforeStored) {
            self.tip = Some(next);
        }
        let number = self.last_response + 1;
        let uploaded = Upload::run(bucket, (&self.chain, number), (&head, response), object_bytes);
        if uploaded.is_ok() || !planted(Bug::ReuseObjectName) {
            self.last_response = number;
        }
        self.doubtful = Some((uploaded?, next, now));
        self.settle(bucket)
    }

    /// Sends the last object of an increment until the bucket confirms it. So increments never
    /// overlap.
    fn settle(&mut self, bucket: &impl Bucket) -> io::Result<()> {
        if let Some((uploaded, tip, as_of)) = &self.doubtful {
            bucket.put(&uploaded.last.name_in(&self.chain), uploaded.last_bytes.clone())?;
            self.increments_size += uploaded.size;
            self.inventory.add_response(&self.chain, uploaded.last);
            self.inventory.add(uploaded.last.name_in(&self.chain), uploaded.last_bytes.len());
            (self.tip, self.as_of, self.doubtful) = (Some(*tip), *as_of, None);
        }
        Ok(())
    }
}

impl<R: Read> Base<R> {
    /// Stores it, reads it back, and marks its chain as complete. Returns its size.
    ///
    /// # Errors
    /// When the learner or the bucket fails.
    pub fn store(self, bucket: &impl Bucket) -> io::Result<u64> {
        let Self { chain, head, response, object_bytes, end } = self;
        let mark = || bucket.put(&marker_of(&chain), head.to_part().into());
        if planted(Bug::CompleteBeforeBase) {
            mark()?;
        }
        let Uploaded { last, last_bytes, size } =
            Upload::run(bucket, (&chain, BASE), (&head, response), object_bytes)?;
        bucket.put(&last.name_in(&chain), last_bytes)?;
        let mut stored = Download::new(bucket, &chain, last);
        let found =
            Head::read(&mut stored).and_then(|it| Ok((it, check_parts(&mut stored, BASE)?)));
        if found.map_err(|error| stored.blame(&error))? != (head.clone(), size) {
            return Err(io::Error::other("the bucket returns another base than it has taken"));
        }
        end.get_or_init(|| last);
        mark().map(|()| size)
    }
}

/// The time until the next round, if the last `period` has brought `size` bytes.
fn next_period(period: Duration, size: u64) -> Duration {
    let steady_us = period.as_micros() * u128::from(ROUND_BYTES) / u128::from(size.max(1));
    let longest = (2 * period).max(FIRST_PERIOD);
    let steady = u64::try_from(steady_us).ok().filter(|_| size > 0).map(Duration::from_micros);
    steady.map_or(longest, |steady| steady.min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_come_sooner_under_load_and_slow_down_step_by_step() {
        let second = Duration::from_secs(1);
        assert_eq!(next_period(10 * second, 10 * ROUND_BYTES), second);
        assert_eq!(next_period(second, 1), 2 * second);
        assert_eq!(next_period(Duration::ZERO, 0), FIRST_PERIOD);
    }
}
