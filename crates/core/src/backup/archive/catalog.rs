//! Finds out which moments an archive has, and which chains lead to one of them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, Write};

use super::objects::{BASE, Download, Place};
use super::replay::replay;
use super::{Bucket, Chain, Extract, Head};
use crate::types::{Bug, Index, Revision, Slot, planted};

/// If the last response of a chain is damaged, so many are tried to find out where it ends.
const HEADS_TRIED: usize = 4;

/// A chain that is so far behind another one has stopped.
const STOPPED_MS: u64 = 60_000;

/// The moment to go back to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The end of the archive.
    Newest,
    /// Before the first slot with a later time, in milliseconds since 1970.
    Time(u64),
    /// After the last command that does not pass this revision.
    Revision(Revision),
}

/// Why nothing was extracted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// No chain is complete.
    #[error("it has no complete chain")]
    Empty,
    /// The caller must name one of its clusters.
    #[error("it has the chains of several clusters")]
    SeveralClusters,
    /// No chain has the target. This point is the nearest one.
    #[error("no chain has that moment")]
    Outside(Box<Head>),
    /// An object is missing or damaged. The chain is sound through this point, if through any.
    #[error("{0}")]
    Broken(io::Error, Option<Box<Head>>),
    /// The values cannot be written.
    #[error("cannot write a temporary file: {0}")]
    Write(io::Error),
}

/// A chain, and the moments that it has.
#[derive(Debug)]
#[non_exhaustive]
pub struct Span {
    /// The chain.
    pub chain: Chain,
    /// Its first point. Absent unless it is complete.
    pub first: Option<Head>,
    /// Its last point that can be read.
    pub last: Option<Head>,
    /// Why one of its ends cannot be read.
    pub fault: Option<String>,
}

/// All chains of an archive.
#[derive(Debug)]
#[non_exhaustive]
pub struct Catalog {
    /// The oldest first.
    pub spans: Vec<Span>,
}

impl Catalog {
    /// Reads both ends of each chain.
    ///
    /// # Errors
    /// When the bucket cannot be listed.
    pub fn read(bucket: &impl Bucket) -> io::Result<Self> {
        let mut spans: Vec<_> =
            Chain::all(bucket)?.into_iter().map(|it| Span::read(bucket, it)).collect();
        spans.sort_by_key(|span| span.first.as_ref().map_or(span.chain.written_ms, |it| it.at_ms));
        Ok(Self { spans })
    }

    /// The clusters that have a complete chain.
    #[must_use]
    pub fn clusters(&self) -> BTreeSet<u64> {
        self.complete(None).map(|span| span.chain.cluster).collect()
    }

    /// The highest index that callers of any of its clusters are known to have seen.
    #[must_use]
    pub fn highest_index(&self) -> Index {
        self.highest(|head| head.index)
    }

    /// A chain of `cluster` that is not complete and has writes after `slot`. Also whether all
    /// complete chains have stopped long before it, which no base in progress explains.
    #[must_use]
    pub fn incomplete_after(&self, cluster: u64, slot: Slot) -> Option<(&Chain, bool)> {
        let Span { chain, .. } = self.spans.iter().rfind(|Span { chain, last, .. }| {
            let is_later = last.as_ref().is_some_and(|it| it.tip.slot > slot);
            chain.cluster == cluster && chain.completed_ms.is_none() && is_later
        })?;
        let has_stopped = |it: &Span| it.chain.written_ms + STOPPED_MS < chain.written_ms;
        Some((chain, self.complete(Some(cluster)).all(has_stopped)))
    }

    /// Replays a chain up to `target`. If that fails, it tries the others that have the target.
    /// `scratch` makes a place for the values of the list.
    ///
    /// # Errors
    /// When no sound chain of the cluster has the target.
    pub fn extract<W: Write>(
        &self,
        bucket: &impl Bucket,
        (cluster, target): (Option<u64>, Target),
        mut scratch: impl FnMut() -> io::Result<W>,
    ) -> Result<Extract<W>, ArchiveError> {
        if cluster.is_none() && self.clusters().len() > 1 {
            return Err(ArchiveError::SeveralClusters);
        }
        let mut first_error = None;
        for chain in self.chains_for(cluster, target)? {
            match replay(bucket, chain, target, scratch().map_err(ArchiveError::Write)?) {
                Ok(extract) => return Ok(self.above_all(extract, first_error)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(ArchiveError::Empty))
    }

    /// Lets a restore of `extract` jump from the archive's highest revision and latest jump.
    fn above_all<W>(&self, mut extract: Extract<W>, avoided: Option<ArchiveError>) -> Extract<W> {
        if !planted(Bug::ForgetHighestRevision) {
            extract.seen = self.highest(|head| head.revision);
        }
        if !planted(Bug::ForgetJumpedTime) {
            extract.log.jumped_ms = extract.log.jumped_ms.max(self.highest(|head| head.jumped_ms));
        }
        extract.avoided = extract.avoided.or(avoided.map(|error| error.to_string()));
        extract
    }

    /// The chains that have `target`, the best first.
    fn chains_for(
        &self,
        cluster: Option<u64>,
        target: Target,
    ) -> Result<Vec<&Chain>, ArchiveError> {
        let known: Vec<_> = self.complete(cluster).filter_map(Span::ends).collect();
        // A learner's clock may have been ahead. Slots alone do not tell either: disks can go back.
        let is_overtaken = |chain: &Chain, last: &Head| {
            known.iter().any(|(other, _, end)| {
                end.tip.slot > last.tip.slot && other.written_ms >= chain.written_ms
            })
        };
        let newest = known.iter().max_by_key(|(it, _, last)| (!is_overtaken(it, last), last.at_ms));
        // An end that cannot be read may be the newest one.
        let may_be_newer = |span: &&Span| match newest {
            Some((chain, ..)) => {
                target == Target::Newest && span.chain.written_ms >= chain.written_ms
            }
            None => true,
        };
        if let Some(fault) =
            self.complete(cluster).filter(may_be_newer).find_map(|it| it.fault.clone())
        {
            let sound = newest.map(|(_, _, last)| Box::new((*last).clone()));
            return Err(ArchiveError::Broken(io::Error::other(fault), sound));
        }
        let (_, _, newest) = newest.ok_or(ArchiveError::Empty)?;
        let heads = || known.iter().flat_map(|(_, first, last)| [*first, *last]);
        let has_target = |(_, first, last): &&(&Chain, &Head, &Head)| match target {
            Target::Newest => last.tip.is_like(newest.tip),
            Target::Revision(revision) => (first.revision..=last.revision).contains(&revision),
            // An idle chain gets no increments. The next base shows that nothing has happened.
            Target::Time(at_ms) => {
                first.at_ms <= at_ms
                    && heads().any(|it| it.at_ms >= at_ms && it.tip.is_like(last.tip))
            }
        };
        let mut found: Vec<_> = known.iter().filter(has_target).collect();
        // A chain that ends at the revision may lack later values of the list.
        found.sort_by_key(|(_, first, last)| {
            (target == Target::Revision(last.revision), Reverse(first.at_ms))
        });
        if found.is_empty() {
            let nearest = heads().min_by_key(|head| target.distance(head)).unwrap_or(newest);
            return Err(ArchiveError::Outside(Box::new(nearest.clone())));
        }
        Ok(found.into_iter().map(|(chain, ..)| *chain).collect())
    }

    fn complete(&self, cluster: Option<u64>) -> impl Iterator<Item = &Span> {
        let is_wanted = move |chain: &Chain| cluster.is_none_or(|it| it == chain.cluster);
        self.spans.iter().filter(move |it| it.chain.completed_ms.is_some() && is_wanted(&it.chain))
    }

    fn highest<T: Ord + Default>(&self, field: impl Fn(&Head) -> T) -> T {
        self.spans.iter().flat_map(|span| &span.last).map(field).max().unwrap_or_default()
    }
}

impl Span {
    fn read(bucket: &impl Bucket, chain: Chain) -> Self {
        let mut fault = None;
        let mut head_of = |last: Place| {
            let mut download = Download::new(bucket, &chain.name, last);
            let head = Head::read(&mut download).map_err(|error| download.blame(&error));
            head.map_err(|error| fault = fault.take().or(Some(error.to_string()))).ok()
        };
        let base = chain.objects.first().copied().filter(|place| place.response == BASE);
        let base = base.unwrap_or(Place { response: BASE, number: 0, is_last: false });
        let first = chain
            .completed_ms
            .and_then(|_| chain.first_head(bucket).ok().or_else(|| head_of(base)));
        let last =
            chain.responses().rev().take(HEADS_TRIED).find_map(head_of).or_else(|| first.clone());
        Self { chain, first, last, fault }
    }

    fn ends(&self) -> Option<(&Chain, &Head, &Head)> {
        Some((&self.chain, self.first.as_ref()?, self.last.as_ref()?))
    }
}

impl Target {
    /// Earlier points come first: a later one may have the mistake that somebody wants to undo.
    fn distance(self, head: &Head) -> (bool, u64) {
        match self {
            Self::Newest => (false, u64::MAX - head.at_ms),
            Self::Time(at_ms) => (head.at_ms > at_ms, at_ms.abs_diff(head.at_ms)),
            Self::Revision(it) => (head.revision > it, it.get().abs_diff(head.revision.get())),
        }
    }
}
