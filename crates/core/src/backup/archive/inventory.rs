//! Checks that a bucket still lists all that an archiver has stored in its chain.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

use super::objects::Place;
use super::{Bucket, is_unreachable};
use crate::types::{Bug, Instant, planted};

const PERIOD: Duration = Duration::from_secs(30);

/// Each check lists so many of the newest objects, and so many of the others in turn.
const PART_OBJECTS: usize = 900;

/// One in so many checks lists the whole archive: a restore lists the other chains too.
const WHOLE_EVERY: u64 = 20;

/// The objects that a restore needs.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// Each with the least size that it must have.
    objects: BTreeMap<String, u64>,
    checks: u64,
    /// The position of the next part.
    next: usize,
    checked_at: Option<Instant>,
    /// Why that check has failed.
    failure: Option<String>,
    /// Whether the listing of a part has failed. Not every store has that.
    needs_whole: bool,
}

impl Inventory {
    /// Adds all objects of the response that ends at `last`.
    pub(super) fn add_response(&mut self, chain: &str, last: Place) {
        last.with_earlier().for_each(|place| self.add(place.name_in(chain), 1));
    }

    pub(super) fn add(&mut self, name: String, bytes: usize) {
        self.objects.insert(name, u64::try_from(bytes).unwrap_or(0));
    }

    /// A lost object of `chain`. It asks the bucket only if a check is due.
    pub(super) fn find_loss(
        &mut self,
        now: Instant,
        chain: &str,
        bucket: &impl Bucket,
    ) -> io::Result<Option<String>> {
        if self.checked_at.is_some_and(|at| now.since(at) < PERIOD || planted(Bug::ListChainOnce)) {
            return self.failure.clone().map_or(Ok(None), |why| Err(io::Error::other(why)));
        }
        // A listing that fails takes long, and the increments need the time in between.
        self.checked_at = Some(now);
        let checked = self.check(chain, bucket);
        self.failure = checked.as_ref().err().map(ToString::to_string);
        checked
    }

    fn check(&mut self, chain: &str, bucket: &impl Bucket) -> io::Result<Option<String>> {
        let newest = self.objects.len().saturating_sub(PART_OBJECTS);
        let older = if self.next < newest { self.next } else { 0 };
        let has_parts = !self.needs_whole
            && !self.checks.is_multiple_of(WHOLE_EVERY)
            && self.has_part(chain, newest, bucket)?
            && (older == newest || self.has_part(chain, older, bucket)?);
        // In doubt, the whole listing decides.
        if !has_parts && let Some(name) = self.first_lost(bucket)? {
            return Ok(Some(name));
        }
        self.checks += 1;
        self.next = older + PART_OBJECTS;
        Ok(None)
    }

    /// The first lost object, by a listing of the whole archive.
    pub(super) fn first_lost(&mut self, bucket: &impl Bucket) -> io::Result<Option<String>> {
        let sizes = sizes_in(bucket.list()?);
        while let Some((name, is_listed)) = self.first_lacking(&sizes, 0, usize::MAX) {
            match bucket.get(&name) {
                // A new chain would fare no better.
                Ok(_) if !is_listed => {
                    return Err(io::Error::new(
                        ErrorKind::Unsupported,
                        format!(
                            "the store has {name}, but does not list it; no restore would find it"
                        ),
                    ));
                }
                Err(error) if is_unreachable(&error) => return Err(error),
                // The bucket counts sizes in another way. So only the names of the others count.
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

    fn has_part(&mut self, chain: &str, first: usize, bucket: &impl Bucket) -> io::Result<bool> {
        let after = self.objects.keys().take(first).next_back().map_or("", String::as_str);
        // Responses that broke off have left objects in between.
        let listed = bucket.list_part(chain, after, PART_OBJECTS + PART_OBJECTS / 9);
        self.needs_whole = listed.is_err();
        Ok(self.first_lacking(&sizes_in(listed?), first, PART_OBJECTS).is_none())
    }

    /// The first of `count` objects from the position `first` that the listed `sizes` lack, or make
    /// too small. Also whether it is listed at all.
    fn first_lacking(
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
