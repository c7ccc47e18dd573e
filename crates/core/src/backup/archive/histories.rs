//! Groups the backup chains of a cluster by history, which is the sequence of commands that they
//! record.
//!
//! A cluster that is rolled back to snapshots of its disks, or is cloned, keeps its id but chooses
//! other commands for the same slots. A restore must not mix up such histories. Where two chains
//! overlap, their contents reveal the fork. Across a gap between chains, the only evidence is a
//! revision, an index or a time that goes backwards.

use std::cmp::Reverse;
use std::io;

use super::catalog::ChainWithEnds;
use super::objects::{ObjectId, ResponseDownload};
use super::replay::read_next_entries;
use super::{Bucket, Chain, Head, is_unreachable};
use crate::types::planted::{Bug, planted};
use crate::types::{BatchDigest, Slot};

/// The clocks of two learners are assumed to differ by less than this.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// Groups `chains` so that no two chains in a group (a history) have diverged. Each group begins
/// with the chain that reaches the highest slot. A chain that ends before a fork belongs to the
/// groups of both branches.
pub(super) fn group_into_histories<'a>(
    bucket: &impl Bucket,
    mut chains: Vec<ChainWithEnds<'a>>,
) -> io::Result<Vec<Vec<ChainWithEnds<'a>>>> {
    chains.sort_by_key(|(_, first, last)| Reverse((last.tip.slot, first.tip.slot, last.at_ms)));
    let mut all: Vec<Vec<ChainWithEnds<'a>>> = Vec::new();
    for chain in chains {
        let mut has_joined = false;
        for history in &mut all {
            let mut verdicts =
                history.iter().map(|longer_chain| have_diverged(bucket, chain, *longer_chain));
            if verdicts.find(|verdict| !matches!(verdict, Ok(false))).transpose()?.is_none() {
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

/// Returns whether the chain `shorter` ends in a state that the chain `longer` never had. `longer`
/// must reach at least the same slot.
fn have_diverged(
    bucket: &impl Bucket,
    shorter: ChainWithEnds<'_>,
    longer: ChainWithEnds<'_>,
) -> io::Result<bool> {
    let (_, begin, end) = shorter;
    let (longer_chain, first, last) = longer;
    if last.tip.hash == end.tip.hash || planted(Bug::MixHistories) {
        return Ok(false);
    }
    // The shorter chain ends at a lower slot but at a later time. So the cluster was rolled back to
    // an earlier state, and the chains count as diverged even if no command differs yet.
    if end.at_ms > last.at_ms + CLOCK_SKEW_MS_MAX {
        return Ok(true);
    }
    if first.tip.hash == end.tip.hash {
        return Ok(false);
    }
    let exceeds = |later: &Head| end.revision > later.revision || end.index > later.index;
    // The chains share no slots. So the only evidence of a fork is a revision, an index or a time
    // that is lower in the later chain.
    if end.tip.slot < first.tip.slot {
        return Ok(exceeds(first)
            || begin.at_ms > last.at_ms
            || end.at_ms > first.at_ms + CLOCK_SKEW_MS_MAX);
    }
    // The hashes differ, as checked above. At the same slot, that proves a fork.
    if exceeds(last) || [first, last].iter().any(|head| head.tip.slot == end.tip.slot) {
        return Ok(true);
    }
    match end.tip.anchor {
        // The shorter chain has no commands after the slot at which the longer chain begins.
        // Without a fork, `end` and `first` would therefore have the same hash, but their hashes
        // differ.
        Some((slot, _)) if slot <= first.tip.slot => Ok(true),
        Some((slot, digest)) => match batch_digest_at(bucket, longer_chain, slot) {
            Err(error) if is_unreachable(&error) => Err(error),
            // A damaged object does not prove that the chains have diverged. A replay of the chain
            // will report the damage.
            found => Ok(found.ok().flatten().is_some_and(|found| found != digest)),
        },
        None => Ok(end.revision < first.revision || end.index < first.index),
    }
}

/// Returns the digest of the batch that an increment of `chain` has in `slot`. `None` if no
/// increment has that slot.
fn batch_digest_at(
    bucket: &impl Bucket,
    chain: &Chain,
    slot: Slot,
) -> io::Result<Option<BatchDigest>> {
    let increments: Vec<ObjectId> = chain.last_object_of_each_response().skip(1).collect();
    let mut low = 0;
    let mut high = increments.len();
    let mut found = None;
    while low < high {
        // Bias the binary search towards the first increments. The wanted slot is the end of
        // another chain, and most chains end soon after the next chain begins.
        let middle = low.midpoint(high).min(4 * low);
        let Some(&last) = increments.get(middle) else { break };
        let mut increment = ResponseDownload::new(bucket, &chain.name, last);
        if Head::read(&mut increment)?.tip.slot < slot {
            low = middle + 1;
        } else {
            high = middle;
            found = Some(increment);
        }
    }
    let Some(mut increment) = found else { return Ok(None) };
    while let Some(entries) = read_next_entries(&mut increment)? {
        if let Some(entry) = entries.iter().find(|entry| entry.slot == slot) {
            return Ok(Some(entry.batch.digest()));
        }
    }
    Ok(None)
}
