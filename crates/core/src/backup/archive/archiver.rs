//! Writes the chains of an archive, and decides when to begin a new chain.
//!
//! A base can take a long time to store, while learners keep old slots only briefly. So a new chain
//! receives increments as soon as its base begins, and the previous chain continues until the new
//! one is complete.

use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::chains::{completion_marker_name, new_chain_name};
use super::inventory::Inventory;
use super::objects::{
    BASE_RESPONSE_NUMBER, ObjectId, ResponseDownload, UncommittedUpload, UploadingReader,
    verify_remaining_parts,
};
use super::{Bucket, Head, Learners, Tip};
use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// The age of a chain at which a new chain begins.
const CHAIN_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A new chain also begins when the increments are larger than this multiple of the base, and
/// larger than [`INCREMENT_BYTES_BEFORE_NEW_CHAIN_MIN`].
const INCREMENTS_TO_BASE_RATIO_MAX: u64 = 4;
/// Increments of up to this total size never cause a new chain, however small the base is.
const INCREMENT_BYTES_BEFORE_NEW_CHAIN_MIN: u64 = 1 << 30;

/// A new chain also begins when a chain has made no progress for three intervals, and for at least
/// this long.
const STALL_BEFORE_NEW_CHAIN_MIN: Duration = Duration::from_secs(30);

/// The maximum pause between two attempts to store a base, in intervals. The pause doubles after
/// each failure.
const BASE_RETRY_INTERVALS_MAX: u32 = 16;

/// The target size of an increment, which sets how often rounds run. A learner always keeps at
/// least one segment of its log, and this size is smaller. So the learner still has the next slots
/// when the next round requests them.
const TARGET_INCREMENT_BYTES: u64 = 4 << 20;

/// The time from the start of a chain to its second round. Each later period is at most twice the
/// previous one.
const FIRST_ROUND_PERIOD: Duration = Duration::from_millis(250);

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
    complete_chain: Option<ChainWriter>,
    /// The chain whose base is being stored.
    next_chain: Option<ChainWriter>,
    /// When the host last requested a base.
    base_requested_at: Option<Instant>,
    /// How many intervals after `base_requested_at` the host may request another base.
    base_retry_intervals: u32,
}

/// The state of the only writer of a chain.
#[derive(Debug)]
struct ChainWriter {
    chain: String,
    begun_at: Instant,
    /// The end of the chain. `None` once the chain cannot be continued.
    tip: Option<Tip>,
    /// The chain has every write that was confirmed before this moment.
    up_to_date_at: Instant,
    /// The sequence number of the last learner response that was stored in the chain, or
    /// [`BASE_RESPONSE_NUMBER`] if the chain has no increment yet.
    last_response_number: u64,
    /// An increment whose last object the bucket has not confirmed yet. The other two items become
    /// the new `tip` and `up_to_date_at` after that confirmation.
    unconfirmed_increment: Option<(UncommittedUpload, Tip, Instant)>,
    /// The uncompressed size of the base, in bytes.
    base_size: u64,
    /// The uncompressed size of all increments, in bytes.
    increments_size: u64,
    inventory: Inventory,
    /// If the chain has ended because the bucket lost one of its objects, the name of that object.
    lost_object: Option<String>,
    /// The last object of the base. [`Base::store`] sets it, possibly on another thread.
    last_base_object: Arc<OnceLock<ObjectId>>,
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
    last_base_object: Arc<OnceLock<ObjectId>>,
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
            complete_chain: None,
            next_chain: None,
            base_requested_at: None,
            base_retry_intervals: 1,
        }
    }

    /// Returns the name of this archiver's newest complete chain.
    #[must_use]
    pub fn chain(&self) -> Option<&str> {
        self.complete_chain.as_ref().map(|writer| &*writer.chain)
    }

    /// Returns whether this archiver has a complete chain that still receives increments.
    #[doc(hidden)]
    #[must_use]
    pub fn has_live_chain(&self) -> bool {
        self.complete_chain
            .as_ref()
            .is_some_and(|writer| writer.tip.is_some() || planted(Bug::ForgetChainEnd))
    }

    /// Returns the name of the object whose loss has ended `chain`, if `chain` is this archiver's
    /// newest complete chain.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_object(&self, chain: &str) -> Option<&str> {
        self.complete_chain.as_ref().filter(|writer| writer.chain == chain)?.lost_object.as_deref()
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
        let writer = self.complete_chain.as_mut().ok_or(Shortfall::NoChain)?;
        if !is_live {
            return Err(writer.lost_object.clone().map_or(Shortfall::NoChain, Shortfall::Lost));
        }
        if writer.up_to_date_at < moment && !planted(Bug::StopWhileBehind) {
            return Err(Shortfall::Behind);
        }
        if planted(Bug::StopWithoutListing) {
            return Ok(());
        }
        let lost_object = writer
            .inventory
            .find_lost_object_in_full_listing(bucket)
            .map_err(Shortfall::Unchecked)?;
        lost_object.map(Shortfall::Lost).map_or(Ok(()), Err)
    }

    /// Returns whether the host must now request a base, and pass it to [`begin`](Self::begin). A
    /// result of `true` counts as an attempt, and starts the pause before the next one.
    pub fn wants_base(&mut self, now: Instant) -> bool {
        let wants = self.next_chain.is_none()
            && self
                .complete_chain
                .as_ref()
                .is_none_or(|writer| writer.needs_successor(now, self.interval))
            && self
                .base_requested_at
                .is_none_or(|at| now.since(at) >= self.interval * self.base_retry_intervals);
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
        let chain = new_chain_name(head.tip, random);
        let last_base_object = Arc::default();
        self.next_chain = Some(ChainWriter {
            chain: chain.clone(),
            begun_at: now,
            tip: Some(head.tip),
            up_to_date_at: now,
            last_response_number: BASE_RESPONSE_NUMBER,
            unconfirmed_increment: None,
            base_size: 0,
            increments_size: 0,
            inventory: Inventory::default(),
            lost_object: None,
            last_base_object: Arc::clone(&last_base_object),
        });
        Ok(Base { chain, head, response, object_bytes: self.object_bytes, last_base_object })
    }

    /// Reports the result of [`Base::store`]: the size of the base, or `None` if it has failed. On
    /// success, the new chain replaces the previous complete chain.
    pub fn on_base(&mut self, size: Option<u64>) {
        self.base_retry_intervals = if size.is_some() {
            1
        } else {
            BASE_RETRY_INTERVALS_MAX.min(2 * self.base_retry_intervals)
        };
        if let Some((mut writer, base_size)) = self.next_chain.take().zip(size) {
            writer.inventory.add(completion_marker_name(&writer.chain), 1);
            if let Some(&last) = writer.last_base_object.get() {
                writer.inventory.add_response(&writer.chain, last);
            }
            self.complete_chain = Some(ChainWriter { base_size, ..writer });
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
        let next_chain = self.next_chain.as_mut().filter(|_| !planted(Bug::FollowAfterBase));
        for (writer, is_complete) in [(self.complete_chain.as_mut(), true), (next_chain, false)] {
            let Some(writer) = writer.filter(|writer| writer.tip.is_some()) else { continue };
            let since = now.since(writer.up_to_date_at);
            let size = writer.increments_size;
            // A chain that cannot be listed still gets its increments. But its age is not reported
            // to the cluster, because a restore might not find the chain.
            let checked = is_complete.then(|| writer.end_if_object_lost(now, bucket));
            let should_report_age = checked
                .is_some_and(|result| result.map_err(|error| round.error = Some(error)).is_ok());
            match writer.add_increment(now, should_report_age, learners, bucket, self.object_bytes)
            {
                Err(error) if planted(Bug::HideChainEnd) => round.error = Some(error),
                _ if writer.tip.is_none() => {
                    round.ended.push(writer.chain.clone());
                    round.next_at = now;
                }
                Err(error) => round.error = Some(error),
                Ok(()) => {
                    let period = next_round_period(since, writer.increments_size - size);
                    round.next_at = round.next_at.min(now + period);
                }
            }
        }
        round
    }
}

impl ChainWriter {
    /// Returns whether a new chain should begin, because this chain has ended, has stalled, or is
    /// too old or too long.
    fn needs_successor(&self, now: Instant, interval: Duration) -> bool {
        self.tip.is_none()
            || now.since(self.up_to_date_at) >= STALL_BEFORE_NEW_CHAIN_MIN.max(3 * interval)
            || now.since(self.begun_at) >= CHAIN_AGE_MAX
            || self.increments_size
                > (INCREMENTS_TO_BASE_RATIO_MAX * self.base_size)
                    .max(INCREMENT_BYTES_BEFORE_NEW_CHAIN_MIN)
    }

    /// Ends the chain if the bucket has lost any of its objects.
    fn end_if_object_lost(&mut self, now: Instant, bucket: &impl Bucket) -> io::Result<()> {
        if let Some(name) = self.inventory.find_lost_object_if_due(now, &self.chain, bucket)? {
            self.end_for_loss(name);
        }
        Ok(())
    }

    /// Ends the chain because the object `name` is lost. Only the first lost name is recorded.
    fn end_for_loss(&mut self, name: String) {
        self.tip = None;
        self.unconfirmed_increment = None;
        self.lost_object.get_or_insert(name);
    }

    /// Fetches the next increment from the learners and stores it. Ends the chain if no learner can
    /// continue it. `should_report_age` says that the chain is complete and verified, so that its
    /// age is reported to the cluster.
    fn add_increment(
        &mut self,
        now: Instant,
        should_report_age: bool,
        learners: &mut impl Learners,
        bucket: &impl Bucket,
        object_bytes: usize,
    ) -> io::Result<()> {
        self.commit_unconfirmed(bucket)?;
        // Read the marker in every round. An idle chain stores nothing, so it would otherwise not
        // notice that the bucket was emptied.
        let marker = completion_marker_name(&self.chain);
        match should_report_age.then(|| bucket.get(&marker)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                self.end_for_loss(marker);
            }
            Some(Err(error)) => return Err(error),
            Some(Ok(_)) | None => {}
        }
        let Some(tip) = self.tip else { return Ok(()) };
        let age_ms = u64::try_from(now.since(self.up_to_date_at).as_millis())
            .ok()
            .filter(|_| should_report_age);
        let Some(mut response) = learners.increment(tip, age_ms)? else {
            self.tip = None;
            return Ok(());
        };
        let head = Head::read(&mut response)?;
        let next = Tip { anchor: head.tip.anchor.or(tip.anchor), ..head.tip };
        // There are no new slots, so there is nothing to store. The chain is up to date.
        if next.slot == tip.slot {
            verify_remaining_parts(&mut response, self.last_response_number + 1)?;
            self.tip = Some(next);
            self.up_to_date_at = now;
            return Ok(());
        }
        if planted(Bug::AdvanceBeforeStored) {
            self.tip = Some(next);
        }
        let number = self.last_response_number + 1;
        let uploaded = UploadingReader::store_all_but_last_object(
            bucket,
            &self.chain,
            number,
            &head,
            response,
            object_bytes,
        );
        // A failed upload may have stored some objects, so its number is used up too.
        if uploaded.is_ok() || !planted(Bug::ReuseObjectName) {
            self.last_response_number = number;
        }
        self.unconfirmed_increment = Some((uploaded?, next, now));
        self.commit_unconfirmed(bucket)
    }

    /// Stores the last object of the pending increment, if there is one. The chain advances only
    /// once the bucket has confirmed that object, so increments never overlap.
    fn commit_unconfirmed(&mut self, bucket: &impl Bucket) -> io::Result<()> {
        if let Some((uploaded, tip, up_to_date_at)) = &self.unconfirmed_increment {
            bucket.put(&uploaded.last.name_in(&self.chain), uploaded.last_bytes.clone())?;
            self.increments_size += uploaded.size;
            self.inventory.add_response(&self.chain, uploaded.last);
            self.inventory.add(uploaded.last.name_in(&self.chain), uploaded.last_bytes.len());
            self.tip = Some(*tip);
            self.up_to_date_at = *up_to_date_at;
            self.unconfirmed_increment = None;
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
        let Self { chain, head, response, object_bytes, last_base_object } = self;
        let mark = || bucket.put(&completion_marker_name(&chain), head.to_part().into());
        if planted(Bug::CompleteBeforeBase) {
            mark()?;
        }
        let UncommittedUpload { last, last_bytes, size } =
            UploadingReader::store_all_but_last_object(
                bucket,
                &chain,
                BASE_RESPONSE_NUMBER,
                &head,
                response,
                object_bytes,
            )?;
        bucket.put(&last.name_in(&chain), last_bytes)?;
        let mut stored = ResponseDownload::new(bucket, &chain, last);
        let found = Head::read(&mut stored).and_then(|stored_head| {
            Ok((stored_head, verify_remaining_parts(&mut stored, BASE_RESPONSE_NUMBER)?))
        });
        if found.map_err(|error| stored.with_object_name(&error))? != (head.clone(), size) {
            return Err(io::Error::other(
                "the base that was read back differs from the one stored",
            ));
        }
        last_base_object.get_or_init(|| last);
        mark().map(|()| size)
    }
}

/// Returns the time until the next round, if the last `period` has produced `size` bytes. It aims
/// for increments of [`TARGET_INCREMENT_BYTES`].
fn next_round_period(period: Duration, size: u64) -> Duration {
    let steady_us =
        period.as_micros() * u128::from(TARGET_INCREMENT_BYTES) / u128::from(size.max(1));
    let longest = (2 * period).max(FIRST_ROUND_PERIOD);
    let steady = u64::try_from(steady_us).ok().filter(|_| size > 0).map(Duration::from_micros);
    steady.map_or(longest, |steady| steady.min(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_come_sooner_under_load_and_slow_down_step_by_step() {
        let second = Duration::from_secs(1);
        assert_eq!(next_round_period(10 * second, 10 * TARGET_INCREMENT_BYTES), second);
        assert_eq!(next_round_period(second, 1), 2 * second);
        assert_eq!(next_round_period(Duration::ZERO, 0), FIRST_ROUND_PERIOD);
    }
}
