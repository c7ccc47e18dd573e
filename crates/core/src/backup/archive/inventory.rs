//! Checks that a bucket still lists every object that an archiver has stored in its chain.
//!
//! One lost object makes the rest of a chain useless, and the archiver would otherwise not notice
//! until a restore fails. Listing a whole archive is slow, so most checks list only two pages of
//! the chain: its newest objects, and a page that rotates through the older ones.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

use super::objects::ObjectId;
use super::{Bucket, is_unreachable};
use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// The minimum time between two checks for lost objects.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(30);

/// How many objects a partial listing of the bucket (a page) checks at once.
const OBJECTS_PER_PAGE: usize = 900;

/// Most checks for lost objects list only a part of the archive. One in this many lists all of it,
/// to prove that the full listing, which a restore needs, still works.
const CHECKS_PER_FULL_LISTING: u64 = 20;

/// The objects that an archiver has stored in one backup chain, and the state of the periodic check
/// that the bucket still has them.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The names of the objects, each with the minimum size in bytes that it must have.
    min_size_by_name: BTreeMap<String, u64>,
    /// How many checks have found no lost object. It determines when a full listing is due.
    passed_check_count: u64,
    /// Each check lists only some of the older objects. This is the position in `min_size_by_name`
    /// at which the next check continues.
    next_older_page_start: usize,
    /// When the last check for lost objects began.
    checked_at: Option<Instant>,
    /// The error of the last check, if it has failed.
    last_check_error: Option<String>,
    /// Whether a partial listing has failed, so that checks list the whole archive instead. Not
    /// every object store supports partial listings.
    needs_full_listing: bool,
}

impl Inventory {
    /// Records that all objects of one full backup or increment must exist. `last` is its last
    /// object.
    pub(super) fn add_response(&mut self, chain: &str, last: ObjectId) {
        last.objects_up_to_this().for_each(|object_id| self.add(object_id.name_in(chain), 1));
    }

    /// Records that the object `name` must exist, with a size of at least `bytes`.
    pub(super) fn add(&mut self, name: String, bytes: usize) {
        self.min_size_by_name.insert(name, u64::try_from(bytes).unwrap_or(0));
    }

    /// Returns the name of a lost object of `chain`, if a check is due and finds one. Between
    /// checks, this does not call the bucket, and repeats the error of the last check if it failed.
    pub(super) fn find_lost_object_if_due(
        &mut self,
        now: Instant,
        chain: &str,
        bucket: &impl Bucket,
    ) -> io::Result<Option<String>> {
        if self
            .checked_at
            .is_some_and(|at| now.since(at) < CHECK_INTERVAL_MIN || planted(Bug::ListChainOnce))
        {
            return self
                .last_check_error
                .clone()
                .map_or(Ok(None), |why| Err(io::Error::other(why)));
        }
        // Wait a full period after a failed check too. A failing listing takes long, and would
        // otherwise leave no time for the increments.
        self.checked_at = Some(now);
        let checked = self.find_lost_object(chain, bucket);
        self.last_check_error = checked.as_ref().err().map(ToString::to_string);
        checked
    }

    /// Runs one check, and returns the name of a lost object if it finds one.
    fn find_lost_object(
        &mut self,
        chain: &str,
        bucket: &impl Bucket,
    ) -> io::Result<Option<String>> {
        let newest = self.min_size_by_name.len().saturating_sub(OBJECTS_PER_PAGE);
        let older =
            if self.next_older_page_start < newest { self.next_older_page_start } else { 0 };
        let has_pages = !self.needs_full_listing
            && !self.passed_check_count.is_multiple_of(CHECKS_PER_FULL_LISTING)
            && self.is_page_fully_listed(chain, newest, bucket)?
            && (older == newest || self.is_page_fully_listed(chain, older, bucket)?);
        // If a page seems to lack an object, confirm that with a listing of the whole archive.
        if !has_pages && let Some(name) = self.find_lost_object_in_full_listing(bucket)? {
            return Ok(Some(name));
        }
        self.passed_check_count += 1;
        self.next_older_page_start = older + OBJECTS_PER_PAGE;
        Ok(None)
    }

    /// Lists the whole archive, and returns the name of the first object that is lost or truncated.
    pub(super) fn find_lost_object_in_full_listing(
        &mut self,
        bucket: &impl Bucket,
    ) -> io::Result<Option<String>> {
        let sizes = sizes_by_name(bucket.list()?);
        while let Some((name, is_listed)) =
            self.update_sizes_and_find_missing_object(&sizes, 0, usize::MAX)
        {
            match bucket.get(&name) {
                // The bucket returns the object, but omits it from listings. Report an error and
                // not a lost object: a loss starts a new backup chain, which would have the same
                // problem.
                Ok(_) if !is_listed => {
                    return Err(io::Error::new(
                        ErrorKind::Unsupported,
                        format!(
                            "the store has {name}, but does not list it; no restore would find it"
                        ),
                    ));
                }
                Err(error) if is_unreachable(&error) => return Err(error),
                // The listing reported too small a size, but the download is complete. So the sizes
                // in this bucket's listings are unreliable. Discard the recorded sizes, and check
                // only that the other objects exist.
                Ok(bytes)
                    if u64::try_from(bytes.len()).ok().as_ref()
                        >= self.min_size_by_name.get(&name) =>
                {
                    self.min_size_by_name.values_mut().for_each(|size| *size = 0);
                }
                Ok(_) | Err(_) => return Ok(Some(name)),
            }
            if planted(Bug::JudgeOneObject) {
                break;
            }
        }
        Ok(None)
    }

    /// Lists the page of objects from the index `first` on, and returns whether all of them exist.
    fn is_page_fully_listed(
        &mut self,
        chain: &str,
        first: usize,
        bucket: &impl Bucket,
    ) -> io::Result<bool> {
        let after = self.min_size_by_name.keys().take(first).next_back().map_or("", String::as_str);
        // Ask for more names than there are objects to check. Interrupted uploads leave unneeded
        // objects between the needed ones.
        let listed = bucket.list_part(chain, after, OBJECTS_PER_PAGE + OBJECTS_PER_PAGE / 9);
        self.needs_full_listing = listed.is_err();
        Ok(self
            .update_sizes_and_find_missing_object(&sizes_by_name(listed?), first, OBJECTS_PER_PAGE)
            .is_none())
    }

    /// Checks `count` objects from the index `first` on against the listed `sizes`. Returns the
    /// first object that is missing or too small, and whether it is listed at all. Each listed size
    /// becomes the object's new minimum size.
    fn update_sizes_and_find_missing_object(
        &mut self,
        sizes: &BTreeMap<String, u64>,
        first: usize,
        count: usize,
    ) -> Option<(String, bool)> {
        self.min_size_by_name.iter_mut().skip(first).take(count).find_map(|(name, known)| {
            let size = sizes.get(name).copied();
            *known = size.unwrap_or(0).max(*known);
            (size < Some(*known)).then(|| (name.clone(), size.is_some()))
        })
    }
}

fn sizes_by_name(listed: Vec<(String, u64, u64)>) -> BTreeMap<String, u64> {
    listed.into_iter().map(|(name, size, _)| (name, size)).collect()
}
