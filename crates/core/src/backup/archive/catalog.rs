//! Finds out which moments an archive can restore, and from which of its chains. A chain is a full
//! backup followed by increments.
//!
//! Chains can overlap, be damaged, or belong to different clusters. After a rollback, even the
//! chains of one cluster can have diverging histories. A restore must not silently return another
//! state than the operator asked for. So the catalog tries every chain that covers the requested
//! moment, and otherwise reports why it failed and how far a restore can get.
//!
//! A *point* is the state at the end of a full backup or of an increment, described by its
//! [`Head`].

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Write};

use super::chains::completion_marker_name;
use super::histories::group_into_histories;
use super::objects::{BASE_RESPONSE_NUMBER, ObjectId, ResponseDownload};
use super::replay::replay;
use super::{Bucket, Chain, Extract, Head, is_unreachable};
use crate::types::planted::{Bug, planted};
use crate::types::{Index, Revision, Slot};

/// If the last increment of a chain is unreadable, the ones before it are tried, up to this many in
/// total.
const LAST_RESPONSES_TRIED_MAX: usize = 4;

/// A backup chain counts as no longer written if its newest data is this much older than that of
/// another chain.
const STOPPED_CHAIN_LAG_MS: u64 = 60_000;

/// A complete backup chain, with the descriptions of the first and the last state that it can
/// restore.
pub(super) type ChainWithEnds<'a> = (&'a Chain, &'a Head, &'a Head);

/// The moment to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The end of the archive.
    Newest,
    /// The state with every write that was confirmed before this time, in milliseconds since 1970.
    Time(u64),
    /// The latest state in which the key-value store's revision is at most this one.
    Revision(Revision),
}

/// Why no state could be extracted from an archive.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The archive has no backup chain whose full backup is complete.
    #[error("it has no complete chain")]
    Empty,
    /// The archive has several clusters, and the caller must name one.
    #[error("it has the chains of several clusters")]
    SeveralClusters,
    /// No chain covers the requested moment. The `Head` describes the nearest moment that the
    /// archive can restore.
    #[error("no chain has that moment")]
    Outside(Box<Head>),
    /// An object is missing or damaged. The `Head`, if there is one, describes the latest moment
    /// that can still be restored.
    #[error("{0}")]
    Broken(io::Error, Option<Box<Head>>),
    /// The values of the list cannot be written to the temporary file.
    #[error("cannot write a temporary file: {0}")]
    Write(io::Error),
    /// The bucket does not respond, or refuses access. The archive may be intact.
    #[error("{0}")]
    Unreachable(io::Error),
    /// The cluster was rolled back or cloned, so its chains form several diverging histories, and
    /// the caller must choose one. Each item has the id of a history and its last state.
    #[error("its cluster has several histories, as after a rollback or a clone")]
    SeveralHistories(Vec<(String, Head)>),
    /// The id that was passed to `Catalog::choose_history` matches no chain.
    #[error("it has no such history")]
    UnknownHistory,
}

/// A backup chain (a full backup and its increments), with the range of moments that it can
/// restore.
#[derive(Debug)]
pub struct Span {
    /// The chain.
    pub chain: Chain,
    /// The earliest state that the chain can restore, which is that of its full backup. `None` if
    /// the chain is not complete, or that state's description cannot be read.
    pub first: Option<Head>,
    /// The latest state of the chain whose description can be read.
    pub last: Option<Head>,
    /// Why `first` or `last` could not be read, if there was an error.
    pub fault: Option<String>,
    /// Whether the bucket refuses to send the chain's objects, for example because they are in a
    /// cold storage class.
    is_access_denied: bool,
}

/// A listing of all backup chains in an archive. `Catalog::extract` rebuilds a past state of the
/// cluster from them.
#[derive(Debug)]
pub struct Catalog {
    /// The chains, the oldest first.
    pub spans: Vec<Span>,
    /// Selects among the diverging histories of a cluster that was rolled back or cloned. It is a
    /// prefix of the id of a chain in the chosen history.
    chosen_history_id: Option<String>,
}

impl Catalog {
    /// Lists the chains in `bucket`, and reads the first and the last state that each can restore.
    ///
    /// # Errors
    /// When the bucket cannot be listed or reached.
    pub fn read(bucket: &impl Bucket) -> io::Result<Self> {
        let chains: Vec<_> =
            Chain::all(bucket)?.into_iter().map(Chain::completed_if_only_marker_missing).collect();
        let ends = |chain: &Chain| {
            let last = chain
                .last_object_of_each_response()
                .next_back()
                .and_then(|last| chain.object_name_and_size(last.objects_up_to_this().next()?));
            chain
                .completed_ms
                .map(|_| (completion_marker_name(&chain.name), 0))
                .into_iter()
                .chain(last)
        };
        bucket.fetch_ahead(chains.iter().flat_map(ends).collect());
        let mut spans = chains
            .into_iter()
            .map(|chain| Span::read(bucket, chain))
            .collect::<io::Result<Vec<_>>>()?;
        spans.sort_by_key(|span| span.first.as_ref().or(span.last.as_ref()).map(|head| head.at_ms));
        Ok(Self { spans, chosen_history_id: None })
    }

    /// Chooses among the diverging histories of a cluster that was rolled back or cloned.
    /// [`Catalog::extract`] then uses the history with a chain whose id begins with `id`.
    pub fn choose_history(&mut self, id: &str) {
        self.chosen_history_id = Some(id.to_owned());
    }

    /// Returns the ids of the clusters that have a complete chain.
    #[must_use]
    pub fn clusters(&self) -> BTreeSet<u64> {
        self.complete_spans(None).map(|span| span.chain.cluster).collect()
    }

    /// Returns the highest index of the list of values anywhere in the archive, in any cluster.
    /// Clients may have seen that index.
    #[must_use]
    pub fn highest_index(&self) -> Index {
        self.max_over_last_heads(|head| head.index)
    }

    /// Returns the newest backup chain of `cluster` that has writes after `slot`, although the
    /// upload of its full backup has not finished.
    ///
    /// The returned `bool` is `true` if all finished chains ended long before this chain. That is
    /// abnormal: while a new full backup is being uploaded, the previous chain should keep growing.
    #[must_use]
    pub fn incomplete_after(&self, cluster: u64, slot: Slot) -> Option<(&Chain, bool)> {
        let Span { chain, last, .. } =
            self.spans.iter().rfind(|Span { chain, last, .. }| {
                let is_later = last.as_ref().is_some_and(|head| head.tip.slot > slot);
                chain.cluster == cluster && chain.completed_ms.is_none() && is_later
            })?;
        let at_ms = last.as_ref()?.at_ms;
        let has_stopped =
            |span: &Span| span.last.iter().all(|end| end.at_ms + STOPPED_CHAIN_LAG_MS < at_ms);
        Some((chain, self.complete_spans(Some(cluster)).all(has_stopped)))
    }

    /// Returns the state of `cluster` at `target`, by replaying a chain. If that fails, tries the
    /// other chains that cover the target. `cluster` may be `None` if the archive has only one.
    /// `scratch` must create a temporary file for the values of the list.
    ///
    /// # Errors
    /// When no intact chain of the cluster covers the target.
    pub fn extract<W: Write>(
        &self,
        bucket: &impl Bucket,
        (cluster, target): (Option<u64>, Target),
        mut scratch: impl FnMut() -> io::Result<W>,
    ) -> Result<Extract<W>, ArchiveError> {
        if cluster.is_none() && self.clusters().len() > 1 {
            return Err(ArchiveError::SeveralClusters);
        }
        let history = self.select_history(bucket, cluster, target)?;
        // If no replay succeeds, report the first `damage` that was found. `furthest_intact` is the
        // latest state that any chain reaches, which the operator can restore instead.
        let mut damage = self.unreadable_end_error(cluster, &history, target);
        let mut furthest_intact = None::<Box<Head>>;
        // If the object store denies access to a chain, report that and not damage. The chain may
        // be intact and cover the target, and the operator should not give it up.
        let refusal = self
            .complete_spans(cluster)
            .filter(|it| it.is_access_denied)
            .find_map(Span::fault_as_error);
        let refusal = refusal.filter(|_| chains_covering(&history, target).is_err());
        if let Some(error) = damage.take_if(|error| is_unreachable(error)).or(refusal) {
            return Err(ArchiveError::Unreachable(error));
        }
        let tried = if damage.is_some() { Vec::new() } else { chains_covering(&history, target)? };
        let slot_of = |head: &Option<Box<Head>>| head.as_ref().map(|head| head.tip.slot);
        // If all chains that cover the target fail, also replay the chains that end before the
        // target. That only serves to report how far a restore can get.
        let is_earlier = |(chain, _, last): &&ChainWithEnds<'_>| {
            !target.distance_sort_key(last).0
                && tried.iter().all(|(other, ..)| other.name != chain.name)
        };
        let earlier = history.iter().filter(is_earlier).filter(|_| !planted(Bug::TryOneChain));
        for (position, &(chain, _, last)) in tried.iter().chain(earlier).enumerate() {
            let has_target = position < tried.len();
            if !has_target && slot_of(&furthest_intact) >= Some(last.tip.slot) {
                break;
            }
            let reached =
                match replay(bucket, chain, target, scratch().map_err(ArchiveError::Write)?) {
                    Ok(extract) if has_target => {
                        // Another archiver may have written a parallel chain whose end is damaged.
                        // That chain may have contained a few more seconds of writes, so report its
                        // damage along with the result.
                        let is_near = |span: &&Span| {
                            span.last
                                .iter()
                                .any(|end| end.at_ms + STOPPED_CHAIN_LAG_MS > last.at_ms)
                        };
                        let near = self
                            .complete_spans(cluster)
                            .filter(is_near)
                            .find_map(Span::fault_as_error);
                        return Ok(self.raise_to_archive_maximum(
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
            furthest_intact = std::cmp::max_by_key(furthest_intact, reached, slot_of);
        }
        Err(damage
            .map_or(ArchiveError::Empty, |error| ArchiveError::Broken(error, furthest_intact)))
    }

    /// Prepares the rebuilt state `extract` so that a restored cluster reuses no revision that
    /// clients may have seen. To that end, copies two maxima from the whole archive: the highest
    /// revision, and the last time at which a restore skipped revisions. `avoided` is damage that
    /// the replay has worked around.
    fn raise_to_archive_maximum<W>(
        &self,
        mut extract: Extract<W>,
        avoided: Option<io::Error>,
    ) -> Extract<W> {
        if !planted(Bug::ForgetHighestRevision) {
            extract.highest_revision_seen = self.max_over_last_heads(|head| head.revision);
        }
        if !planted(Bug::ForgetJumpedTime) {
            extract.log.jumped_ms =
                extract.log.jumped_ms.max(self.max_over_last_heads(|head| head.jumped_ms));
        }
        extract.avoided = extract.avoided.or(avoided.map(|error| error.to_string()));
        extract
    }

    /// Returns the chains to restore from. A rollback can split a cluster's chains into diverging
    /// histories. This selects the history that the caller has chosen, or else the only history
    /// that covers `target`, or else the history nearest to `target`.
    fn select_history(
        &self,
        bucket: &impl Bucket,
        cluster: Option<u64>,
        target: Target,
    ) -> Result<Vec<ChainWithEnds<'_>>, ArchiveError> {
        let known: Vec<_> =
            self.complete_spans(cluster).filter_map(Span::chain_with_ends).collect();
        let mut all = group_into_histories(bucket, known).map_err(ArchiveError::Unreachable)?;
        if let Some(id) = &self.chosen_history_id {
            all.retain(|history| history.iter().any(|(chain, ..)| chain.id().starts_with(id)));
            all.first().ok_or(ArchiveError::UnknownHistory)?;
        }
        let best = |history: &Vec<ChainWithEnds<'_>>| {
            Some(chains_covering(history, target).ok()?.first()?.0.name.clone())
        };
        // After a rollback, the same revision number can occur in several diverging histories. The
        // operator may mean any of them, even one for which the archive lacks that revision. So for
        // a revision, every history counts as a candidate.
        let is_candidate =
            |best: &Option<String>| best.is_some() || matches!(target, Target::Revision(_));
        if all.iter().map(best).filter(is_candidate).collect::<BTreeSet<_>>().len() > 1 {
            let ends = all.iter().filter_map(|history| history.first());
            let named = ends
                .map(|(chain, _, last)| (chain.id().chars().take(8).collect(), (*last).clone()));
            return Err(ArchiveError::SeveralHistories(named.collect()));
        }
        all.sort_by_cached_key(|history| {
            (
                best(history).is_none(),
                history.iter().map(|(.., last)| target.distance_sort_key(last)).min(),
            )
        });
        Ok(all.into_iter().next().unwrap_or_default())
    }

    /// Returns the error of a backup chain whose end is unreadable, if that chain may be newer than
    /// all chains in `history`. The newest state of the archive is then unknown.
    fn unreadable_end_error(
        &self,
        cluster: Option<u64>,
        history: &[ChainWithEnds<'_>],
        target: Target,
    ) -> Option<io::Error> {
        let may_go_further = |span: &&Span| match (history.first(), &span.last) {
            (None, _) => true,
            _ if target != Target::Newest => false,
            // This chain is readable but not part of `history`, so its end is irrelevant.
            _ if span.first.is_some()
                && history.iter().all(|ends| ends.0.name != span.chain.name) =>
            {
                false
            }
            (Some((.., end)), Some(last)) => last.tip.slot >= end.tip.slot,
            (Some((furthest, ..)), None) => span.chain.base_slot() >= furthest.base_slot(),
        };
        self.complete_spans(cluster).filter(may_go_further).find_map(Span::fault_as_error)
    }

    /// Returns the complete chains of `cluster`, or of all clusters for `None`.
    fn complete_spans(&self, cluster: Option<u64>) -> impl Iterator<Item = &Span> {
        let is_wanted = move |chain: &Chain| cluster.is_none_or(|wanted| wanted == chain.cluster);
        self.spans
            .iter()
            .filter(move |span| span.chain.completed_ms.is_some() && is_wanted(&span.chain))
    }

    /// Returns the maximum of `field` over the last readable state of each chain.
    fn max_over_last_heads<T: Ord + Default>(&self, field: impl Fn(&Head) -> T) -> T {
        self.spans.iter().flat_map(|span| &span.last).map(field).max().unwrap_or_default()
    }
}

/// Returns those of the `known` chains that can restore `target`, the best first. `known` must
/// belong to one history, and begin with the chain that reaches the highest slot.
fn chains_covering<'a>(
    known: &[ChainWithEnds<'a>],
    target: Target,
) -> Result<Vec<ChainWithEnds<'a>>, ArchiveError> {
    let (_, _, newest) = known.first().ok_or(ArchiveError::Empty)?;
    let heads = || known.iter().flat_map(|(_, first, last)| [*first, *last]);
    let has_target = |(_, first, last): &&ChainWithEnds<'_>| match target {
        Target::Newest => last.tip.has_same_state(newest.tip),
        Target::Revision(revision) => (first.revision..=last.revision).contains(&revision),
        // An idle cluster produces no increments, so the chain's last time can be older than the
        // target. The chain still covers the target if the archive has the same state at a later
        // time, for example in the next full backup.
        Target::Time(at_ms) => {
            first.at_ms <= at_ms
                && heads().any(|head| head.at_ms >= at_ms && head.tip.has_same_state(last.tip))
        }
    };
    let mut found: Vec<_> = known.iter().filter(has_target).collect();
    // Prefer a chain that continues past the target revision. A chain that ends at that revision
    // may miss later appends to the list of values, which do not raise the revision. Among equal
    // chains, prefer the newest full backup.
    found.sort_by_key(|(_, first, last)| {
        (target == Target::Revision(last.revision), Reverse(first.at_ms))
    });
    if found.is_empty() {
        let nearest = heads().min_by_key(|head| target.distance_sort_key(head)).unwrap_or(newest);
        return Err(ArchiveError::Outside(Box::new(nearest.clone())));
    }
    Ok(found.into_iter().copied().collect())
}

impl Span {
    /// Like `read_ends`, but records a denied access in `fault` instead of failing.
    fn read(bucket: &impl Bucket, chain: Chain) -> io::Result<Self> {
        match Self::read_ends(bucket, chain.clone()) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let fault = Some(format!("the chain {} cannot be read: {error}", chain.name));
                Ok(Self { chain, first: None, last: None, fault, is_access_denied: true })
            }
            read => read,
        }
    }

    fn fault_as_error(&self) -> Option<io::Error> {
        let kind =
            if self.is_access_denied { ErrorKind::PermissionDenied } else { ErrorKind::Other };
        Some(io::Error::new(kind, self.fault.clone()?))
    }

    /// Reads the descriptions of the first and the last state of `chain`. Damage is recorded in
    /// `fault`; only an unreachable bucket is an error.
    fn read_ends(bucket: &impl Bucket, chain: Chain) -> io::Result<Self> {
        let mut fault = None;
        let mut head_of = |last: ObjectId| {
            let mut download = ResponseDownload::new(bucket, &chain.name, last);
            match Head::read(&mut download) {
                Err(error) if !is_unreachable(&error) => {
                    fault.get_or_insert_with(|| download.with_object_name(&error).to_string());
                    None
                }
                head => Some(head),
            }
        };
        let base = chain
            .objects
            .keys()
            .next()
            .copied()
            .filter(|object_id| object_id.response_number == BASE_RESPONSE_NUMBER);
        let base = base.unwrap_or(ObjectId {
            response_number: BASE_RESPONSE_NUMBER,
            number: 0,
            is_last: false,
        });
        let first = match chain.completed_ms.map(|_| chain.first_head(bucket)) {
            Some(Err(error)) if !is_unreachable(&error) => head_of(base),
            marked => marked,
        };
        let first = first.transpose()?;
        let last = chain
            .last_object_of_each_response()
            .rev()
            .take(LAST_RESPONSES_TRIED_MAX)
            .find_map(head_of)
            .transpose()?;
        Ok(Self {
            chain,
            last: last.or_else(|| first.clone()),
            first,
            fault,
            is_access_denied: false,
        })
    }

    /// Returns the chain with its first and last restorable state, or `None` if either is unknown.
    fn chain_with_ends(&self) -> Option<ChainWithEnds<'_>> {
        Some((&self.chain, self.first.as_ref()?, self.last.as_ref()?))
    }
}

impl Target {
    /// Returns a sort key for how far the state `head` is from this target: whether it lies after
    /// the target, and by how much it differs. States before the target sort first, because a later
    /// state may include the mistake that the operator wants to undo.
    fn distance_sort_key(self, head: &Head) -> (bool, u64) {
        match self {
            Self::Newest => (false, u64::MAX - head.at_ms),
            Self::Time(at_ms) => (head.at_ms > at_ms, at_ms.abs_diff(head.at_ms)),
            Self::Revision(revision) => {
                (head.revision > revision, revision.get().abs_diff(head.revision.get()))
            }
        }
    }
}
