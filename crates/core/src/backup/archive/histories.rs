//! Tells which chains of a cluster belong to the same history.
//!
//! A cluster that returns to snapshots of its disks, or is cloned, keeps its id and chooses other
//! commands for the same slots. Where two chains overlap, their contents show that. Across a gap,
//! only a revision, an index or a time that goes back shows it.

use std::cmp::Reverse;
use std::io;

use super::catalog::Ends;
use super::objects::{Download, Place};
use super::replay::next_slots;
use super::{Bucket, Chain, Head, is_unreachable};
use crate::types::{BatchDigest, Bug, Slot, planted};

/// The clocks of two learners differ by less.
const SKEW_MS: u64 = 60_000;

/// The chains of each history, the furthest first. One from before a fork is in both.
pub(super) fn histories<'a>(
    bucket: &impl Bucket,
    mut chains: Vec<Ends<'a>>,
) -> io::Result<Vec<Vec<Ends<'a>>>> {
    chains.sort_by_key(|(_, first, last)| Reverse((last.tip.slot, first.tip.slot, last.at_ms)));
    let mut all: Vec<Vec<Ends<'a>>> = Vec::new();
    for chain in chains {
        let mut has_joined = false;
        for history in &mut all {
            let mut verdicts = history.iter().map(|further| contradicts(bucket, chain, *further));
            if verdicts.find(|it| !matches!(it, Ok(false))).transpose()?.is_none() {
                history.push(chain);
                has_joined = true;
            }
        }
        if !has_joined {
            all.push(vec![chain]);
        }
    }
    Ok(all)
}

/// Whether the first chain ends in a state that the `further` one never had.
fn contradicts(
    bucket: &impl Bucket,
    (_, begin, end): Ends<'_>,
    (further, first, last): Ends<'_>,
) -> io::Result<bool> {
    if last.tip.hash == end.tip.hash || planted(Bug::MixHistories) {
        return Ok(false);
    }
    // It has gone back, even if it has no other command yet.
    if end.at_ms > last.at_ms + SKEW_MS {
        return Ok(true);
    }
    if first.tip.hash == end.tip.hash {
        return Ok(false);
    }
    let exceeds = |later: &Head| end.revision > later.revision || end.index > later.index;
    if end.tip.slot < first.tip.slot {
        return Ok(exceeds(first) || begin.at_ms > last.at_ms || end.at_ms > first.at_ms + SKEW_MS);
    }
    if exceeds(last) || [first, last].iter().any(|it| it.tip.slot == end.tip.slot) {
        return Ok(true);
    }
    match end.tip.anchor {
        // Slots without commands leave the hash as it is.
        Some((slot, _)) if slot <= first.tip.slot => Ok(true),
        Some((slot, digest)) => match digest_at(bucket, further, slot) {
            Err(error) if is_unreachable(&error) => Err(error),
            // A replay reports the damage.
            found => Ok(found.ok().flatten().is_some_and(|found| found != digest)),
        },
        None => Ok(end.revision < first.revision || end.index < first.index),
    }
}

/// The digest of the commands that an increment of `chain` has in `slot`.
fn digest_at(bucket: &impl Bucket, chain: &Chain, slot: Slot) -> io::Result<Option<BatchDigest>> {
    let increments: Vec<Place> = chain.responses().skip(1).collect();
    let (mut low, mut high, mut found) = (0, increments.len(), None);
    while low < high {
        // Most chains end soon after the next one begins.
        let middle = low.midpoint(high).min(4 * low);
        let Some(&last) = increments.get(middle) else { break };
        let mut increment = Download::new(bucket, &chain.name, last);
        if Head::read(&mut increment)?.tip.slot < slot {
            low = middle + 1;
        } else {
            (high, found) = (middle, Some(increment));
        }
    }
    let Some(mut increment) = found else { return Ok(None) };
    while let Some(entries) = next_slots(&mut increment)? {
        if let Some(entry) = entries.iter().find(|entry| entry.slot == slot) {
            return Ok(Some(entry.batch.digest()));
        }
    }
    Ok(None)
}
