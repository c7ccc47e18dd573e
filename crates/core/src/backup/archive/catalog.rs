//! Finds out which moments an archive has, and which chains lead to one of them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};

use super::chains::marker_of;
use super::histories::histories;
use super::objects::{BASE, Download, Place};
use super::replay::replay;
use super::{Bucket, Chain, Extract, Head, is_unreachable};
use crate::types::{Bug, Index, Revision, Slot, planted};

/// If the last response of a chain is damaged, so many are tried to find out where it ends.
const HEADS_TRIED: usize = 4;

/// A chain that is so far behind another one has stopped.
const STOPPED_MS: u64 = 60_000;

/// A complete chain, with its first point and its last one.
pub(super) type Ends<'a> = (&'a Chain, &'a Head, &'a Head);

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
    /// The bucket does not answer, or refuses. The archive may be sound.
    #[error("{0}")]
    Unreachable(io::Error),
    /// The caller must name one of these histories. Each has an id and its last point.
    #[error("its cluster has several histories, as after a rollback or a clone")]
    SeveralHistories(Vec<(String, Head)>),
    /// No chain has the id of the history that the caller has named.
    #[error("it has no such history")]
    UnknownHistory,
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
    /// Whether the bucket refuses to send it, as from a cold class of storage.
    is_refused: bool,
}

/// All chains of an archive.
#[derive(Debug)]
#[non_exhaustive]
pub struct Catalog {
    /// The oldest first.
    pub spans: Vec<Span>,
    /// The beginning of the id of a chain, whose history is wanted.
    history: Option<String>,
}

impl Catalog {
    /// Reads both ends of each chain.
    ///
    /// # Errors
    /// When the bucket cannot be listed or reached.
    pub fn read(bucket: &impl Bucket) -> io::Result<Self> {
        let chains: Vec<_> = Chain::all(bucket)?.into_iter().map(Chain::restorable).collect();
        let ends = |it: &Chain| {
            let last =
                it.responses().next_back().and_then(|last| it.object(last.with_earlier().next()?));
            it.completed_ms.map(|_| (marker_of(&it.name), 0)).into_iter().chain(last)
        };
        bucket.fetch_ahead(chains.iter().flat_map(ends).collect());
        let mut spans =
            chains.into_iter().map(|it| Span::read(bucket, it)).collect::<io::Result<Vec<_>>>()?;
        spans.sort_by_key(|it| it.first.as_ref().or(it.last.as_ref()).map(|head| head.at_ms));
        Ok(Self { spans, history: None })
    }

    /// Lets extracts take the history whose id begins with `id`.
    pub fn choose_history(&mut self, id: &str) {
        self.history = Some(id.to_owned());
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
        let Span { chain, last, .. } =
            self.spans.iter().rfind(|Span { chain, last, .. }| {
                let is_later = last.as_ref().is_some_and(|it| it.tip.slot > slot);
                chain.cluster == cluster && chain.completed_ms.is_none() && is_later
            })?;
        let at_ms = last.as_ref()?.at_ms;
        let has_stopped = |it: &Span| it.last.iter().all(|end| end.at_ms + STOPPED_MS < at_ms);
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
        let history = self.history_for(bucket, cluster, target)?;
        // The first damage is the error to report. `sound` is the furthest point that any chain
        // reaches, which the operator can restore instead.
        let (mut damage, mut sound) =
            (self.unreadable_end(cluster, &history, target), None::<Box<Head>>);
        // A chain that the store does not hand out may be sound, and have the target. To call that
        // damage would make the operator give up data.
        let refusal = self.complete(cluster).filter(|it| it.is_refused).find_map(Span::error);
        let refusal = refusal.filter(|_| chains_for(&history, target).is_err());
        if let Some(error) = damage.take_if(|it| is_unreachable(it)).or(refusal) {
            return Err(ArchiveError::Unreachable(error));
        }
        let tried = if damage.is_some() { Vec::new() } else { chains_for(&history, target)? };
        let slot_of = |head: &Option<Box<Head>>| head.as_ref().map(|it| it.tip.slot);
        // If those fail, the chains that end earlier only show how far a restore can get.
        let is_earlier = |(it, _, last): &&Ends<'_>| {
            !target.distance(last).0 && tried.iter().all(|(other, ..)| other.name != it.name)
        };
        let earlier = history.iter().filter(is_earlier).filter(|_| !planted(Bug::TryOneChain));
        for (position, &(chain, _, last)) in tried.iter().chain(earlier).enumerate() {
            let has_target = position < tried.len();
            if !has_target && slot_of(&sound) >= Some(last.tip.slot) {
                break;
            }
            let reached =
                match replay(bucket, chain, target, scratch().map_err(ArchiveError::Write)?) {
                    Ok(extract) if has_target => {
                        // The damaged end of a second archiver may have had some seconds more.
                        let is_near = |it: &&Span| {
                            it.last.iter().any(|end| end.at_ms + STOPPED_MS > last.at_ms)
                        };
                        let near = self.complete(cluster).filter(is_near).find_map(Span::error);
                        return Ok(self.above_all(
                            extract,
                            damage.or(near.filter(|_| target == Target::Newest)),
                        ));
                    }
                    Ok(_) => Some(Box::new(last.clone())),
                    Err(ArchiveError::Broken(error, reached)) => {
                        damage = damage.or(Some(error));
                        reached
                    }
                    Err(error) => return Err(error),
                };
            sound = std::cmp::max_by_key(sound, reached, slot_of);
        }
        Err(damage.map_or(ArchiveError::Empty, |error| ArchiveError::Broken(error, sound)))
    }

    /// Lets a restore of `extract` jump from the archive's highest revision and latest jump.
    fn above_all<W>(&self, mut extract: Extract<W>, avoided: Option<io::Error>) -> Extract<W> {
        if !planted(Bug::ForgetHighestRevision) {
            extract.seen = self.highest(|head| head.revision);
        }
        if !planted(Bug::ForgetJumpedTime) {
            extract.log.jumped_ms = extract.log.jumped_ms.max(self.highest(|head| head.jumped_ms));
        }
        extract.avoided = extract.avoided.or(avoided.map(|error| error.to_string()));
        extract
    }

    /// The chains of the history that was chosen, or of the only one that has `target`.
    fn history_for(
        &self,
        bucket: &impl Bucket,
        cluster: Option<u64>,
        target: Target,
    ) -> Result<Vec<Ends<'_>>, ArchiveError> {
        let known: Vec<_> = self.complete(cluster).filter_map(Span::ends).collect();
        let mut all = histories(bucket, known).map_err(ArchiveError::Unreachable)?;
        if let Some(id) = &self.history {
            all.retain(|history| history.iter().any(|(chain, ..)| chain.id().starts_with(id)));
            all.first().ok_or(ArchiveError::UnknownHistory)?;
        }
        let best = |history: &Vec<Ends<'_>>| {
            Some(chains_for(history, target).ok()?.first()?.0.name.clone())
        };
        // A revision may be meant of a history whose chains lack it.
        let counts =
            |best: &Option<String>| best.is_some() || matches!(target, Target::Revision(_));
        if all.iter().map(best).filter(counts).collect::<BTreeSet<_>>().len() > 1 {
            let ends = all.iter().filter_map(|history| history.first());
            let named = ends
                .map(|(chain, _, last)| (chain.id().chars().take(8).collect(), (*last).clone()));
            return Err(ArchiveError::SeveralHistories(named.collect()));
        }
        all.sort_by_cached_key(|it| {
            (best(it).is_none(), it.iter().map(|(.., last)| target.distance(last)).min())
        });
        Ok(all.into_iter().next().unwrap_or_default())
    }

    /// Why the end of a chain cannot be read that may go further than `history`.
    fn unreadable_end(
        &self,
        cluster: Option<u64>,
        history: &[Ends<'_>],
        target: Target,
    ) -> Option<io::Error> {
        let may_go_further = |span: &&Span| match (history.first(), &span.last) {
            (None, _) => true,
            _ if target != Target::Newest => false,
            // It is of another history.
            _ if span.first.is_some() && history.iter().all(|it| it.0.name != span.chain.name) => {
                false
            }
            (Some((.., end)), Some(last)) => last.tip.slot >= end.tip.slot,
            (Some((furthest, ..)), None) => span.chain.base_slot() >= furthest.base_slot(),
        };
        self.complete(cluster).filter(may_go_further).find_map(Span::error)
    }

    fn complete(&self, cluster: Option<u64>) -> impl Iterator<Item = &Span> {
        let is_wanted = move |chain: &Chain| cluster.is_none_or(|it| it == chain.cluster);
        self.spans.iter().filter(move |it| it.chain.completed_ms.is_some() && is_wanted(&it.chain))
    }

    fn highest<T: Ord + Default>(&self, field: impl Fn(&Head) -> T) -> T {
        self.spans.iter().flat_map(|span| &span.last).map(field).max().unwrap_or_default()
    }
}

/// The chains of a history that have `target`, the best first.
fn chains_for<'a>(known: &[Ends<'a>], target: Target) -> Result<Vec<Ends<'a>>, ArchiveError> {
    let (_, _, newest) = known.first().ok_or(ArchiveError::Empty)?;
    let heads = || known.iter().flat_map(|(_, first, last)| [*first, *last]);
    let has_target = |(_, first, last): &&Ends<'_>| match target {
        Target::Newest => last.tip.is_like(newest.tip),
        Target::Revision(revision) => (first.revision..=last.revision).contains(&revision),
        // An idle chain gets no increments. The next base shows that nothing has happened.
        Target::Time(at_ms) => {
            first.at_ms <= at_ms && heads().any(|it| it.at_ms >= at_ms && it.tip.is_like(last.tip))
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
    Ok(found.into_iter().copied().collect())
}

impl Span {
    fn read(bucket: &impl Bucket, chain: Chain) -> io::Result<Self> {
        match Self::read_ends(bucket, chain.clone()) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let fault = Some(format!("the chain {} cannot be read: {error}", chain.name));
                Ok(Self { chain, first: None, last: None, fault, is_refused: true })
            }
            read => read,
        }
    }

    fn error(&self) -> Option<io::Error> {
        let kind = if self.is_refused { ErrorKind::PermissionDenied } else { ErrorKind::Other };
        Some(io::Error::new(kind, self.fault.clone()?))
    }

    fn read_ends(bucket: &impl Bucket, chain: Chain) -> io::Result<Self> {
        let mut fault = None;
        let mut head_of = |last: Place| {
            let mut download = Download::new(bucket, &chain.name, last);
            match Head::read(&mut download) {
                Err(error) if !is_unreachable(&error) => {
                    fault.get_or_insert_with(|| download.blame(&error).to_string());
                    None
                }
                head => Some(head),
            }
        };
        let base = chain.objects.keys().next().copied().filter(|place| place.response == BASE);
        let base = base.unwrap_or(Place { response: BASE, number: 0, is_last: false });
        let first = match chain.completed_ms.map(|_| chain.first_head(bucket)) {
            Some(Err(error)) if !is_unreachable(&error) => head_of(base),
            marked => marked,
        };
        let first = first.transpose()?;
        let last = chain.responses().rev().take(HEADS_TRIED).find_map(head_of).transpose()?;
        Ok(Self { chain, last: last.or_else(|| first.clone()), first, fault, is_refused: false })
    }

    fn ends(&self) -> Option<Ends<'_>> {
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
