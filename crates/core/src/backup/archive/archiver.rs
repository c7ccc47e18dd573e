//! Writes a continuous backup (an archive) as a series of *chains*, and decides when to begin a new
//! chain. A chain is a *base*, which is a full backup, followed by *increments* with the later
//! slots.
//!
//! A base can take a long time to store, while learners keep old slots only briefly. So a new chain
//! receives increments as soon as the upload of its base begins. The previous chain continues until
//! the new chain is *complete*, which means that its base was stored and verified.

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

/// Once the current backup chain is this old, the archiver begins a new chain with a new full
/// backup.
const CHAIN_AGE_MAX: Duration = Duration::from_hours(24);

/// Limits the length of a backup chain, which is a full backup (its base) followed by increments.
/// The archiver begins a new chain once the increments together exceed this multiple of the base's
/// size. They must also exceed [`INCREMENT_BYTES_BEFORE_NEW_CHAIN_MIN`].
const INCREMENTS_TO_BASE_RATIO_MAX: u64 = 4;
/// Increments of up to this total size never trigger a new full backup, however small the previous
/// full backup is.
const INCREMENT_BYTES_BEFORE_NEW_CHAIN_MIN: u64 = 1 << 30;

/// The archiver replaces a stalled chain with a new one. A chain counts as stalled once it has made
/// no progress for this long, or for three times `Archiver::interval` if that is longer.
const STALL_BEFORE_NEW_CHAIN_MIN: Duration = Duration::from_secs(30);

/// The maximum pause between two attempts to store a full backup, as a multiple of
/// `Archiver::interval`. The pause doubles after each failure.
const BASE_RETRY_INTERVALS_MAX: u32 = 16;

/// The archiver times its requests so that each increment has about this size. The size is less
/// than one log segment, and a learner always keeps at least one segment. So the learner has not
/// yet deleted the next slots when the archiver requests them.
const TARGET_INCREMENT_BYTES: u64 = 4 << 20;

/// The time between the first two requests for increments after a new full backup has begun. Each
/// later period is at most twice the previous one.
const FIRST_ROUND_PERIOD: Duration = Duration::from_millis(250);

/// Backs up one cluster continuously, as chains of a full backup (the *base*) and increments.
///
/// The caller does all I/O. It calls [`Archiver::round`] whenever [`Round::next_at`] is reached.
/// When [`Archiver::wants_base`] returns `true`, the caller requests a base from a learner and
/// passes the response to [`Archiver::begin`]. It then runs [`Base::store`] concurrently with the
/// rounds, and reports the result with [`Archiver::on_base`].
#[derive(Debug)]
pub struct Archiver {
    /// The longest time between two requests for an increment.
    interval: Duration,
    /// The target size of one object in the bucket, in bytes. Larger uploads are split into several
    /// objects.
    object_bytes: usize,
    /// The newest chain whose full backup (base) was stored and verified. It receives increments
    /// until `next_chain` replaces it.
    complete_chain: Option<ChainWriter>,
    /// The new chain, while its full backup (base) is still being uploaded.
    next_chain: Option<ChainWriter>,
    /// When `wants_base` last told the caller to request a full backup.
    base_requested_at: Option<Instant>,
    /// The pause after `base_requested_at` before the next request for a full backup, as a multiple
    /// of `interval`.
    base_retry_intervals: u32,
}

/// The state for appending to one chain, which is a full backup followed by increments. No other
/// archiver writes to that chain.
#[derive(Debug)]
struct ChainWriter {
    /// The name of the chain's folder in the bucket.
    chain: String,
    /// When the chain's full backup was requested.
    begun_at: Instant,
    /// The log position up to which the chain is stored. `None` once the chain cannot be continued.
    tip: Option<Tip>,
    /// The backup chain contains every write that the cluster had confirmed before this moment.
    up_to_date_at: Instant,
    /// The sequence number of the last learner response that was stored in the chain, or
    /// [`BASE_RESPONSE_NUMBER`] if the chain has no increment yet.
    last_response_number: u64,
    /// An increment whose upload is complete except for its last object. The other two items become
    /// `tip` and `up_to_date_at` once the bucket confirms that object.
    unconfirmed_increment: Option<(UncommittedUpload, Tip, Instant)>,
    /// The uncompressed size of the chain's full backup (its base), in bytes.
    base_size: u64,
    /// The uncompressed size of all increments, in bytes.
    increments_size: u64,
    /// The objects that were stored so far, for checking that the bucket has lost none.
    inventory: Inventory,
    /// If the chain has ended because the bucket lost one of its objects, the name of that object.
    lost_object: Option<String>,
    /// The last object of the chain's full backup. [`Base::store`] sets it after the upload,
    /// possibly on another thread.
    last_base_object: Arc<OnceLock<ObjectId>>,
}

/// The full backup with which a new chain begins, before it is uploaded. Only its header (`head`)
/// has been read from the learner so far. Call [`Base::store`] next.
#[derive(Debug)]
pub struct Base<R> {
    /// The name of the new chain.
    pub chain: String,
    /// Describes the state of the cluster that this full backup contains.
    pub head: Head,
    /// The unread rest of the learner's response.
    response: R,
    /// The target size of one object in the bucket, in bytes. A larger backup is split into several
    /// objects.
    object_bytes: usize,
    /// Shared with the `ChainWriter`, to tell it which object ends the uploaded backup.
    last_base_object: Arc<OnceLock<ObjectId>>,
}

/// The result of [`Archiver::round`].
#[derive(Debug)]
pub struct Round {
    /// When to call `Archiver::round` again.
    pub next_at: Instant,
    /// The names of the backup chains that this round found impossible to continue. Their objects
    /// stay in the bucket.
    pub ended: Vec<String>,
    /// Why an increment could not be fetched or stored, or why the check for lost objects failed.
    pub error: Option<io::Error>,
}

/// Why an archive may be missing a write when its archiver stops.
#[derive(Debug)]
pub enum Shortfall {
    /// No backup chain is usable. A usable chain has a verified full backup, and still receives
    /// increments.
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
    /// of about `object_bytes`. It always begins a chain of its own, so several archivers can share
    /// a bucket without a lock.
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

    /// Returns the name of this archiver's newest chain whose full backup was stored and verified.
    #[must_use]
    pub fn chain(&self) -> Option<&str> {
        self.complete_chain.as_ref().map(|writer| &*writer.chain)
    }

    /// Returns whether this archiver has a chain whose full backup is verified, and which still
    /// receives increments.
    #[must_use]
    pub fn has_live_chain(&self) -> bool {
        self.complete_chain
            .as_ref()
            .is_some_and(|writer| writer.tip.is_some() || planted(Bug::ForgetChainEnd))
    }

    /// If `chain` was abandoned because the bucket lost one of its objects, returns the name of
    /// that object. Only this archiver's newest complete chain is considered.
    #[must_use]
    pub fn lost_object(&self, chain: &str) -> Option<&str> {
        self.complete_chain.as_ref().filter(|writer| writer.chain == chain)?.lost_object.as_deref()
    }

    /// Checks that a restore finds every write that was confirmed before `moment`. Call this when
    /// the archiver stops, after the last call of `round`: from then on, nothing replaces a chain
    /// that has lost an object.
    ///
    /// # Errors
    /// When a write may be missing from the archive.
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

    /// Returns whether the caller must now request a full backup (a base) from a learner, and pass
    /// it to [`begin`](Self::begin). A result of `true` counts as an attempt, and starts the pause
    /// before the next attempt.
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

    /// Begins a new backup chain. `response` is a learner's response to the request for a full
    /// backup, which was sent at `now`. The caller must store the returned `Base`, and then call
    /// [`on_base`](Self::on_base).
    ///
    /// # Errors
    /// When the header at the start of the response cannot be read.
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

    /// Fetches and stores one increment for `complete_chain`, and one for `next_chain`. Skips a
    /// chain that can no longer be continued.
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
            // If the bucket cannot list the chain's objects, still store the increment. But do not
            // tell the cluster that the archive is up to date, because a restore might not find the
            // chain.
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
    /// Returns whether the archiver should begin a new chain with a new full backup. That is the
    /// case if this chain has ended, has stalled, is too old, or has too many bytes of increments.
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

    /// Stops extending the chain, because the bucket has lost its object `name`. Only the first
    /// lost name is recorded.
    fn end_for_loss(&mut self, name: String) {
        self.tip = None;
        self.unconfirmed_increment = None;
        self.lost_object.get_or_insert(name);
    }

    /// Fetches the next increment from the learners and stores it. Ends the backup chain if no
    /// learner's log continues it. If `should_report_age` is set, the request also tells the
    /// cluster how far the chain lags behind. Set that flag only if the chain's full backup is
    /// stored and verified, and the check for lost objects has not failed.
    fn add_increment(
        &mut self,
        now: Instant,
        should_report_age: bool,
        learners: &mut impl Learners,
        bucket: &impl Bucket,
        object_bytes: usize,
    ) -> io::Result<()> {
        self.commit_unconfirmed(bucket)?;
        // Check each time that the chain's completion marker still exists. An idle chain stores
        // nothing, so the archiver would otherwise not notice that the bucket was emptied.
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
        // A failed upload may have stored some objects under `number`, so never reuse that number.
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
    /// Uploads this full backup, reads it back to verify it, and marks its chain as complete.
    /// Returns the uncompressed size of the backup, in bytes.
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

/// Returns the time until the next request for an increment, given that the last `period` has
/// produced `size` bytes. It aims for increments of [`TARGET_INCREMENT_BYTES`].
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
