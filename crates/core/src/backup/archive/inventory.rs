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

/// The minimum time between two checks.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// The number of objects in one page of a check.
const PAGE_OBJECTS: usize = 900;

/// One in this many checks lists the whole archive, because a restore must be able to do that too.
const FULL_LISTING_EVERY: u64 = 20;

/// The objects of one chain that a restore needs, and the progress of their checks.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The names of the objects, each with the minimum size in bytes that it must have.
    objects: BTreeMap<String, u64>,
    /// The number of checks that have passed.
    checks: u64,
    /// The index in `objects` at which the next page of older objects begins.
    next: usize,
    checked_at: Option<Instant>,
    /// The error of the last check, if it has failed.
    failure: Option<String>,
    /// Whether the listing of a page has failed, so that checks list the whole archive instead. Not
    /// every store can list pages.
    needs_full_listing: bool,
}

impl Inventory {
    /// Adds all objects of the response whose last object is `last`.
    pub(super) fn add_response(&mut self, chain: &str, last: ObjectId) {
        last.with_earlier().for_each(|object_id| self.add(object_id.name_in(chain), 1));
    }

    pub(super) fn add(&mut self, name: String, bytes: usize) {
        self.objects.insert(name, u64::try_from(bytes).unwrap_or(0));
    }

    /// Returns the name of a lost object of `chain`, if a check is due and finds one. Between
    /// checks, this does not call the bucket, and repeats the error of the last check if it failed.
    pub(super) fn find_loss(
        &mut self,
        now: Instant,
        chain: &str,
        bucket: &impl Bucket,
    ) -> io::Result<Option<String>> {
        if self
            .checked_at
            .is_some_and(|at| now.since(at) < CHECK_PERIOD || planted(Bug::ListChainOnce))
        {
            return self.failure.clone().map_or(Ok(None), |why| Err(io::Error::other(why)));
        }
        // Wait a full period after a failed check too. A failing listing takes long, and would
        // otherwise leave no time for the increments.
        self.checked_at = Some(now);
        let checked = self.check(chain, bucket);
        self.failure = checked.as_ref().err().map(ToString::to_string);
        checked
    }

    fn check(&mut self, chain: &str, bucket: &impl Bucket) -> io::Result<Option<String>> {
        let newest = self.objects.len().saturating_sub(PAGE_OBJECTS);
        let older = if self.next < newest { self.next } else { 0 };
        let has_pages = !self.needs_full_listing
            && !self.checks.is_multiple_of(FULL_LISTING_EVERY)
            && self.has_page(chain, newest, bucket)?
            && (older == newest || self.has_page(chain, older, bucket)?);
        // If a page seems to lack an object, confirm that with a listing of the whole archive.
        if !has_pages && let Some(name) = self.first_lost(bucket)? {
            return Ok(Some(name));
        }
        self.checks += 1;
        self.next = older + PAGE_OBJECTS;
        Ok(None)
    }

    /// Lists the whole archive, and returns the name of the first object that is lost or truncated.
    pub(super) fn first_lost(&mut self, bucket: &impl Bucket) -> io::Result<Option<String>> {
        let sizes = sizes_in(bucket.list()?);
        while let Some((name, is_listed)) = self.first_missing(&sizes, 0, usize::MAX) {
            match bucket.get(&name) {
                // The store has the object but does not list it. Report an error instead of a loss,
                // because a new chain would have the same problem.
                Ok(_) if !is_listed => {
                    return Err(io::Error::new(
                        ErrorKind::Unsupported,
                        format!(
                            "the store has {name}, but does not list it; no restore would find it"
                        ),
                    ));
                }
                Err(error) if is_unreachable(&error) => return Err(error),
                // The object is complete, so the listing measures sizes differently. Ignore the
                // recorded sizes, and check only the names of the other objects.
                Ok(bytes)
                    if u64::try_from(bytes.len()).ok().as_ref() >= self.objects.get(&name) =>
                {
                    self.objects.values_mut().for_each(|size| *size = 0);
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
    fn has_page(&mut self, chain: &str, first: usize, bucket: &impl Bucket) -> io::Result<bool> {
        let after = self.objects.keys().take(first).next_back().map_or("", String::as_str);
        // Request more than one page of names, because interrupted uploads leave unneeded objects
        // between the needed ones.
        let listed = bucket.list_part(chain, after, PAGE_OBJECTS + PAGE_OBJECTS / 9);
        self.needs_full_listing = listed.is_err();
        Ok(self.first_missing(&sizes_in(listed?), first, PAGE_OBJECTS).is_none())
    }

    /// Checks `count` objects from the index `first` on against the listed `sizes`. Returns the
    /// first object that is missing or too small, and whether it is listed at all. Each listed size
    /// becomes the object's new minimum size.
    fn first_missing(
        &mut self,
        sizes: &BTreeMap<String, u64>,
        first: usize,
        count: usize,
    ) -> Option<(String, bool)> {
        self.objects.iter_mut().skip(first).take(count).find_map(|(name, known)| {
            let size = sizes.get(name).copied();
            *known = size.unwrap_or(0).max(*known);
            (size < Some(*known)).then(|| (name.clone(), size.is_some()))
        })
    }
}

fn sizes_in(listed: Vec<(String, u64, u64)>) -> BTreeMap<String, u64> {
    listed.into_iter().map(|(name, size, _)| (name, size)).collect()
}
