//! Writes the chains of an archive, and decides when to begin a new chain.
//!
//! A base can take a long time to store, while learners keep old slots only briefly. So a new chain
//! receives increments as soon as its base begins, and the previous chain continues until the new
//! one is complete.

use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::chains::{marker_of, name_for};
use super::inventory::Inventory;
use super::objects::{BASE, Download, ObjectId, Upload, Uploaded, check_parts};
use super::{Bucket, Head, Learners, Tip};
use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// The age of a chain at which a new chain begins.
const CHAIN_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A new chain also begins when the increments are larger than this multiple of the base, and
/// larger than [`INCREMENT_BYTES_MIN`].
const INCREMENTS_PER_BASE_MAX: u64 = 4;
/// Increments of up to this total size never cause a new chain, however small the base is.
const INCREMENT_BYTES_MIN: u64 = 1 << 30;

/// A new chain also begins when a chain has made no progress for three intervals, and for at least
/// this long.
const STALL_MIN: Duration = Duration::from_secs(30);

/// The maximum pause between two attempts to store a base, in intervals. The pause doubles after
/// each failure.
const PAUSE_INTERVALS_MAX: u32 = 16;

/// The target size of an increment, which sets how often rounds run. A learner always keeps at
/// least one segment of its log, and this size is smaller. So the learner still has the next slots
/// when the next round requests them.
const ROUND_BYTES: u64 = 4 << 20;

/// The time from the start of a chain to its second round. Each later period is at most twice the
/// previous one.
const FIRST_PERIOD: Duration = Duration::from_millis(250);

/// Archives one cluster continuously.
///
/// The host calls [`Archiver::round`] whenever [`Round::next_at`] is reached. When
/// [`Archiver::wants_base`] returns `true`, the host requests a base from a learner and passes the
/// response to [`Archiver::begin`]. It then runs [`Base::store`] concurrently with the rounds, and
/// reports the result with [`Archiver::on_base`].
#[derive(Debug)]
pub struct Archiver {
    interval: Duration,
    object_bytes: usize,
    /// The newest complete chain. It receives increments until the next chain is complete.
    complete: Option<Writer>,
    /// The chain whose base is being stored.
    next: Option<Writer>,
    /// When the host last requested a base.
    base_requested_at: Option<Instant>,
    /// How many intervals after `base_requested_at` the host may request another base.
    pause_intervals: u32,
}

/// The state of the only writer of a chain.
#[derive(Debug)]
struct Writer {
    chain: String,
    begun: Instant,
    /// The end of the chain. `None` once the chain cannot be continued.
    tip: Option<Tip>,
    /// The chain has every write that was confirmed before this moment.
    as_of: Instant,
    /// The sequence number of the last learner response that was stored in the chain, or [`BASE`]
    /// if the chain has no increment yet.
    last_response: u64,
    /// An increment whose last object the bucket has not confirmed yet. The other two items become
    /// the new `tip` and `as_of` after that confirmation.
    unconfirmed: Option<(Uploaded, Tip, Instant)>,
    /// The uncompressed size of the base, in bytes.
    base_size: u64,
    /// The uncompressed size of all increments, in bytes.
    increments_size: u64,
    inventory: Inventory,
    /// If the chain has ended because the bucket lost one of its objects, the name of that object.
    lost: Option<String>,
    /// The last object of the base. [`Base::store`] sets it, possibly on another thread.
    base_end: Arc<OnceLock<ObjectId>>,
}

/// The base of a new chain, of which only the head has been read. Call [`Base::store`] next.
#[derive(Debug)]
pub struct Base<R> {
    /// The name of the new chain.
    pub chain: String,
    /// The state at the end of the base.
    pub head: Head,
    response: R,
    object_bytes: usize,
    end: Arc<OnceLock<ObjectId>>,
}

/// The result of [`Archiver::round`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Round {
    /// When the next round is due.
    pub next_at: Instant,
    /// The chains that cannot be continued. Their objects stay in the bucket.
    pub ended: Vec<String>,
    /// Why a chain did not get its increment, or could not be checked.
    pub error: Option<io::Error>,
}

/// Why an archive may be missing a write when its archiver stops.
#[doc(hidden)]
#[derive(Debug)]
pub enum Shortfall {
    /// No chain is both complete and still receiving increments.
    NoChain,
    /// The bucket has lost this object of the chain.
    Lost(String),
    /// The archiver has not stored an increment with the latest writes.
    Behind,
    /// The bucket cannot be listed, so it is unknown whether the chain has all its objects.
    Unchecked(io::Error),
}

impl Archiver {
    /// Creates an archiver that requests an increment at least every `interval`, and stores objects
    /// of about `object_bytes`. It never continues an existing chain, so archivers need no lock.
    #[must_use]
    pub const fn new(interval: Duration, object_bytes: usize) -> Self {
        Self {
            interval,
            object_bytes,
            complete: None,
            next: None,
            base_requested_at: None,
            pause_intervals: 1,
        }
    }

    /// Returns the name of this archiver's newest complete chain.
    #[must_use]
    pub fn chain(&self) -> Option<&str> {
        self.complete.as_ref().map(|writer| &*writer.chain)
    }

    /// Returns whether this archiver has a complete chain that still receives increments.
    #[doc(hidden)]
    #[must_use]
    pub fn has_live_chain(&self) -> bool {
        self.complete
            .as_ref()
            .is_some_and(|writer| writer.tip.is_some() || planted(Bug::ForgetChainEnd))
    }

    /// Returns the name of the object whose loss has ended `chain`, if `chain` is this archiver's
    /// newest complete chain.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_object(&self, chain: &str) -> Option<&str> {
        self.complete.as_ref().filter(|writer| writer.chain == chain)?.lost.as_deref()
    }

    /// Checks that a restore finds every write that was confirmed before `moment`. The host calls
    /// this after its last round, because no later round will replace a chain that has lost an
    /// object.
    ///
    /// # Errors
    /// When a write may be missing from the archive.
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

    /// Returns whether the host must now request a base, and pass it to [`begin`](Self::begin). A
    /// result of `true` counts as an attempt, and starts the pause before the next one.
    pub fn wants_base(&mut self, now: Instant) -> bool {
        let wants = self.next.is_none()
            && self
                .complete
                .as_ref()
                .is_none_or(|writer| writer.needs_successor(now, self.interval))
            && self
                .base_requested_at
                .is_none_or(|at| now.since(at) >= self.interval * self.pause_intervals);
        self.base_requested_at = wants.then_some(now).or(self.base_requested_at);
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
            unconfirmed: None,
            base_size: 0,
            increments_size: 0,
            inventory: Inventory::default(),
            lost: None,
            base_end: Arc::clone(&end),
        });
        Ok(Base { chain, head, response, object_bytes: self.object_bytes, end })
    }

    /// Reports the result of [`Base::store`]: the size of the base, or `None` if it has failed. On
    /// success, the new chain replaces the previous complete chain.
    pub fn on_base(&mut self, size: Option<u64>) {
        self.pause_intervals =
            if size.is_some() { 1 } else { PAUSE_INTERVALS_MAX.min(2 * self.pause_intervals) };
        if let Some((mut writer, base_size)) = self.next.take().zip(size) {
            writer.inventory.add(marker_of(&writer.chain), 1);
            if let Some(&last) = writer.base_end.get() {
                writer.inventory.add_response(&writer.chain, last);
            }
            self.complete = Some(Writer { base_size, ..writer });
        }
    }

    /// Adds an increment to the complete chain and to the chain whose base is being stored, unless
    /// they have ended.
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
            let since = now.since(writer.as_of);
            let size = writer.increments_size;
            // A chain that cannot be listed still gets its increments. But its age is not reported
            // to the cluster, because a restore might not find the chain.
            let checked = is_complete.then(|| writer.check(now, bucket));
            let is_reported = checked
                .is_some_and(|result| result.map_err(|error| round.error = Some(error)).is_ok());
            match writer.add_increment(now, is_reported, learners, bucket, self.object_bytes) {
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
    /// Returns whether a new chain should begin, because this chain has ended, has stalled, or is
    /// too old or too long.
    fn needs_successor(&self, now: Instant, interval: Duration) -> bool {
        self.tip.is_none()
            || now.since(self.as_of) >= STALL_MIN.max(3 * interval)
            || now.since(self.begun) >= CHAIN_AGE_MAX
            || self.increments_size
                > (INCREMENTS_PER_BASE_MAX * self.base_size).max(INCREMENT_BYTES_MIN)
    }

    /// Ends the chain if the bucket has lost any of its objects.
    fn check(&mut self, now: Instant, bucket: &impl Bucket) -> io::Result<()> {
        if let Some(name) = self.inventory.find_loss(now, &self.chain, bucket)? {
            self.end_for_loss(name);
        }
        Ok(())
    }

    /// Ends the chain because the object `name` is lost. Only the first lost name is recorded.
    fn end_for_loss(&mut self, name: String) {
        self.tip = None;
        self.unconfirmed = None;
        self.lost.get_or_insert(name);
    }

    /// Fetches the next increment from the learners and stores it. Ends the chain if no learner can
    /// continue it. `is_reported` says that the chain is complete and verified, so that its age is
    /// reported to the cluster.
    fn add_increment(
        &mut self,
        now: Instant,
        is_reported: bool,
        learners: &mut impl Learners,
        bucket: &impl Bucket,
        object_bytes: usize,
    ) -> io::Result<()> {
        self.commit_unconfirmed(bucket)?;
        // Read the marker in every round. An idle chain stores nothing, so it would otherwise not
        // notice that the bucket was emptied.
        let marker = marker_of(&self.chain);
        match is_reported.then(|| bucket.get(&marker)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                self.end_for_loss(marker);
            }
            Some(Err(error)) => return Err(error),
            Some(Ok(_)) | None => {}
        }
        let Some(tip) = self.tip else { return Ok(()) };
        let age_ms = u64::try_from(now.since(self.as_of).as_millis()).ok().filter(|_| is_reported);
        let Some(mut response) = learners.increment(tip, age_ms)? else {
            self.tip = None;
            return Ok(());
        };
        let head = Head::read(&mut response)?;
        let next = Tip { anchor: head.tip.anchor.or(tip.anchor), ..head.tip };
        // There are no new slots, so there is nothing to store. The chain is up to date.
        if next.slot == tip.slot {
            check_parts(&mut response, self.last_response + 1)?;
            self.tip = Some(next);
            self.as_of = now;
            return Ok(());
        }
        if planted(Bug::AdvanceBeforeStored) {
            self.tip = Some(next);
        }
        let number = self.last_response + 1;
        let uploaded = Upload::run(bucket, &self.chain, number, &head, response, object_bytes);
        // A failed upload may have stored some objects, so its number is used up too.
        if uploaded.is_ok() || !planted(Bug::ReuseObjectName) {
            self.last_response = number;
        }
        self.unconfirmed = Some((uploaded?, next, now));
        self.commit_unconfirmed(bucket)
    }

    /// Stores the last object of the pending increment, if there is one. The chain advances only
    /// once the bucket has confirmed that object, so increments never overlap.
    fn commit_unconfirmed(&mut self, bucket: &impl Bucket) -> io::Result<()> {
        if let Some((uploaded, tip, as_of)) = &self.unconfirmed {
            bucket.put(&uploaded.last.name_in(&self.chain), uploaded.last_bytes.clone())?;
            self.increments_size += uploaded.size;
            self.inventory.add_response(&self.chain, uploaded.last);
            self.inventory.add(uploaded.last.name_in(&self.chain), uploaded.last_bytes.len());
            self.tip = Some(*tip);
            self.as_of = *as_of;
            self.unconfirmed = None;
        }
        Ok(())
    }
}

impl<R: Read> Base<R> {
    /// Stores the base, reads it back, and marks its chain as complete. Returns the uncompressed
    /// size of the base, in bytes.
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
            Upload::run(bucket, &chain, BASE, &head, response, object_bytes)?;
        bucket.put(&last.name_in(&chain), last_bytes)?;
        let mut stored = Download::new(bucket, &chain, last);
        let found = Head::read(&mut stored)
            .and_then(|stored_head| Ok((stored_head, check_parts(&mut stored, BASE)?)));
        if found.map_err(|error| stored.with_object_name(&error))? != (head.clone(), size) {
            return Err(io::Error::other(
                "the base that was read back differs from the one stored",
            ));
        }
        end.get_or_init(|| last);
        mark().map(|()| size)
    }
}

/// Returns the time until the next round, if the last `period` has produced `size` bytes. It aims
/// for increments of [`ROUND_BYTES`].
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
