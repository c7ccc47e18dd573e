//! Runs an acceptor, and reports its state.
//!
//! Requests wait in the `inbox` for the `worker`, a thread that handles them in *turns*: it takes
//! all waiting requests, syncs the journal once, and then replies. The pre-vote responder is a
//! separate task, so it replies to heartbeats even while the disk is slow.

mod identities;
mod idle;
mod inbox;
mod maintenance;
mod pre_vote;
mod worker;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context as _;
use paxosd_core::paxos::acceptor::{IdleAcceptor, Reply, Request, Standing};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::JournalError;
use paxosd_core::paxos::message::{Accepted, ToPreVoteResponder};
use paxosd_core::paxos::pre_vote::Voter;
use paxosd_core::types::exclusion::Exclusion;
use paxosd_core::types::{AcceptorId, Ballot, EpochId, FormatVersion, LearnerId, Slot};
use paxosd_storage::{Directory, Segments};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{Span, error, info, warn};

use self::identities::Identities;
use self::idle::IdleResponder;
pub use self::inbox::{AcceptorInbox, Caller, Overloaded, Turn};
use self::maintenance::Maintenance;
use self::pre_vote::PreVoteTask;
use self::worker::Worker;
use super::inbox::Input;
use super::{Shared, disk};

/// The state of an acceptor after the last requests that it has handled and synced.
#[derive(Debug, Clone)]
pub struct AcceptorStatus {
    /// Whether the acceptor votes, and if not, why.
    pub state: AcceptorState,
    /// The highest ballot promised.
    pub promised: Option<Ballot>,
    /// The highest slot in which the acceptor has voted.
    pub highest_voted: Slot,
    /// The last slot whose vote has been deleted (trimmed) from the journal. All earlier slots are
    /// trimmed too.
    pub trimmed_slot: Slot,
    /// The format version that the cluster currently uses, as last reported by the learners.
    pub format: FormatVersion,
    /// The acceptor's most recent vote.
    pub newest_vote: Option<Accepted>,
    /// The size of the journal in bytes.
    pub journal_bytes: u64,
    /// The learners whose lag prevents the acceptor from trimming its journal.
    pub lagging: BTreeSet<LearnerId>,
    /// The state that is needed to reply to a learner's linearizable read without waking the
    /// acceptor's thread.
    idle_reply_state: IdleAcceptor,
    /// The state that the pre-vote responder needs. That task replies to heartbeats and to queries
    /// about the leader.
    pre_vote_state: Voter,
    /// Why the acceptor is no longer a member, if it has been one.
    exclusion: Option<Exclusion>,
}

/// Whether an acceptor votes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcceptorState {
    /// The cluster is not formed yet.
    Unformed,
    /// The acceptor votes in this epoch.
    Voting(EpochId),
    /// The acceptor does not vote, because the given epoch does not list it as a member, or lists
    /// it with a different data directory.
    Stranger(EpochId),
    /// The acceptor does not vote in this epoch, because its data directory is an old copy.
    Outdated(EpochId),
    /// The acceptor does not vote, because it cannot read its journal. The text says why.
    Damaged(String),
}

impl AcceptorState {
    /// Returns why the acceptor does not vote, or `None` if it votes or the cluster is still being
    /// formed.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        match self {
            Self::Unformed | Self::Voting(_) => None,
            Self::Stranger(epoch) => Some(format!(
                "this acceptor does not vote: epoch {epoch} of the cluster does not have this \
                 acceptor, or has another directory of it, which was lost or replaced; put the \
                 old directory back, or let it vote again with `paxosd members replace NAME`"
            )),
            Self::Outdated(_) => Some(
                "this acceptor does not vote: its directory is an old copy, and other nodes \
                 remember later votes; put the newest files back, or let it vote again with \
                 `paxosd members replace NAME`"
                    .to_owned(),
            ),
            Self::Damaged(why) => Some(format!("this acceptor does not vote: {why}")),
        }
    }
}

/// A handle to the acceptor's thread.
#[derive(Debug, Clone)]
pub struct AcceptorHandle {
    /// The queue of requests for the acceptor's thread.
    inbox: AcceptorInbox,
    /// The acceptor's state, as its thread last published it.
    status: watch::Receiver<AcceptorStatus>,
    /// Keeps the data directory locked if the journal is damaged, and the acceptor cannot continue
    /// under a replacement identity. The acceptor's thread normally holds the lock, but is not
    /// started in that case.
    _locked_directory: Option<Arc<Directory>>,
}

impl AcceptorHandle {
    /// Returns the acceptor's state after the last requests that it has synced.
    #[must_use]
    pub fn status(&self) -> AcceptorStatus {
        self.status.borrow().clone()
    }

    /// Returns the acceptor's request queue.
    #[must_use]
    pub fn inbox(&self) -> AcceptorInbox {
        self.inbox.clone()
    }

    /// Sends a request for an HTTP handler and waits for the reply; `None` when the acceptor does
    /// not vote or is overloaded.
    pub async fn ask(&self, request: Request) -> Option<Reply> {
        let (caller, reply) = oneshot::channel();
        self.inbox.offer(vec![(Caller::Http(caller), request)]).ok()?;
        reply.await.ok()
    }
}

/// Opens the data directory, and starts the acceptor's thread and its pre-vote responder.
///
/// A node with a damaged journal starts too, and reports the damage. It does not vote until it can
/// read the journal again, or a new epoch readmits it.
///
/// # Errors
/// When the directory cannot be used: it is locked, belongs to another node, or cannot be read.
pub fn start(
    shared: &Arc<Shared>,
    pre_vote_inbox: mpsc::Receiver<Input<ToPreVoteResponder, ()>>,
) -> anyhow::Result<AcceptorHandle> {
    let me = AcceptorId(shared.me.id);
    let directory = disk::open_directory(shared)?;
    if directory.is_new() {
        info!(storage = %directory.storage_id(), "new directory");
    }
    let (inbox, turns) = AcceptorInbox::new();
    let (identities, opened) = Identities::open(shared, directory)?;
    let mut locked_directory = None;
    let status = match opened {
        Ok((durable, recovery)) => {
            if let Some(torn) = recovery.torn {
                let segment = torn.position.generation;
                let offset = torn.position.offset;
                let text = format!(
                    "cut off an incomplete write at segment {segment} offset {offset} ({}): \
                     a crash has probably interrupted it",
                    torn.reason
                );
                warn!("{text}");
                shared.ring.note("torn-tail", None, text);
            }
            info!(records = recovery.records, segments = recovery.segments, "journal replayed");
            if let Some(epoch) = durable.acceptor().formed() {
                shared.adopt_epoch(epoch);
            }
            let (sender, status) = watch::channel(current_status(
                &durable,
                shared.config().journal.max_bytes,
                identities.damage_description.as_ref(),
            ));
            let maintenance = Maintenance::start(shared, &identities.directory, &inbox);
            let worker = Worker {
                shared: shared.clone(),
                me,
                request_queue: turns,
                unpublished_request_permits: Vec::new(),
                status: sender,
                maintenance,
                identities,
            };
            let failed = shared.failed.clone();
            let span = Span::current();
            std::thread::Builder::new()
                .name("acceptor".to_owned())
                .spawn(move || {
                    let _span = span.entered();
                    let _guard = failed.on_panic("acceptor");
                    if let Err(error) = worker.run(durable) {
                        error!(%error, "the acceptor's disk failed");
                        failed.fail(error.context("write the journal"));
                    }
                })
                .context("start the acceptor's thread")?;
            status
        }
        Err(ref error @ JournalError::Storage { ref source, .. })
            if error.newer_format().is_some() =>
        {
            let why = format!("its journal cannot be read, because {source}");
            error!("this acceptor does not vote: {why}");
            locked_directory = Some(Arc::new(identities.directory));
            watch::channel(AcceptorStatus::damaged(why)).1
        }
        Err(
            error @ (JournalError::Storage { .. }
            | JournalError::TooLarge { .. }
            | JournalError::SegmentSize { .. }),
        ) => return Err(anyhow::Error::new(error).context("replay the acceptor's journal")),
        Err(
            error @ (JournalError::Damaged { .. }
            | JournalError::Missing { .. }
            | JournalError::Refused { .. }),
        ) => {
            let why = format!(
                "{error}; bring back the original files of this directory, never an older copy, or \
                 continue with the other acceptors"
            );
            error!(%error, "the journal is damaged: this acceptor does not vote");
            shared.ring.note("damaged", None, why.clone());
            locked_directory = Some(Arc::new(identities.directory));
            watch::channel(AcceptorStatus::damaged(why)).1
        }
    };
    let inbox =
        AcceptorInbox { idle_responder: Some(IdleResponder::new(shared, status.clone())), ..inbox };
    let handle = AcceptorHandle { inbox, status, _locked_directory: locked_directory };
    let responder = PreVoteTask::new(shared.clone(), me, handle.status.clone());
    shared.tracker.spawn(responder.run(pre_vote_inbox));
    Ok(handle)
}

impl AcceptorStatus {
    /// Like [`AcceptorState::fault`], but tells a removed or replaced acceptor from one that has
    /// lost its directory.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        match self.exclusion {
            Some(exclusion) => Some(format!("this acceptor does not vote: {}", exclusion.reason())),
            None => self.state.fault(),
        }
    }

    /// Returns the status of an acceptor that does not vote, because it cannot read its journal.
    fn damaged(why: String) -> Self {
        Self {
            state: AcceptorState::Damaged(why),
            promised: None,
            highest_voted: Slot::ZERO,
            trimmed_slot: Slot::ZERO,
            format: FormatVersion::FIRST,
            newest_vote: None,
            journal_bytes: 0,
            lagging: BTreeSet::new(),
            idle_reply_state: IdleAcceptor::default(),
            pre_vote_state: Voter::default(),
            exclusion: None,
        }
    }
}

fn state_from_standing(standing: Standing) -> AcceptorState {
    match standing {
        Standing::Unformed => AcceptorState::Unformed,
        Standing::Member(epoch) => AcceptorState::Voting(epoch),
        Standing::Stranger(epoch) => AcceptorState::Stranger(epoch),
        Standing::Outdated(epoch) => AcceptorState::Outdated(epoch),
    }
}

fn current_status(
    durable: &Durable<Segments>,
    journal_bytes_max: u64,
    damage: Option<&String>,
) -> AcceptorStatus {
    let acceptor = durable.acceptor();
    let damage = damage.filter(|_| acceptor.needs_old_journal()).cloned();
    AcceptorStatus {
        state: damage
            .map_or_else(|| state_from_standing(acceptor.standing()), AcceptorState::Damaged),
        promised: acceptor.promised(),
        highest_voted: acceptor.highest_voted(),
        trimmed_slot: acceptor.trimmed_slot(),
        format: acceptor.format(),
        newest_vote: acceptor.newest_vote().cloned(),
        journal_bytes: durable.journal_bytes(),
        lagging: acceptor.lagging_learners(),
        idle_reply_state: IdleAcceptor::of(acceptor),
        pre_vote_state: durable.voter(journal_bytes_max),
        exclusion: acceptor.exclusion(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use paxosd_core::paxos::message::ToAcceptor;
    use paxosd_core::types::{Batch, NodeId};

    use super::inbox::request_memory_bytes;
    use super::worker::drop_oversized_accepts;
    use super::*;

    fn accept(bytes: usize) -> Turn {
        let message = ToAcceptor::Accept {
            ballot: Ballot::from_proposal_number(101).unwrap(),
            slot: Slot::FIRST,
            first_unchosen: Slot::FIRST,
            learner: None,
            batch: Batch::from_bytes(Bytes::from(vec![0; bytes])),
        };
        let request = Request { from: NodeId::new(1).unwrap(), epoch: None, message };
        vec![(Caller::Peer, request)]
    }

    #[test]
    fn a_proposal_that_does_not_fit_into_a_segment_is_dropped() {
        let mut turn: Turn = [60_000, 65_500, 1].into_iter().flat_map(accept).collect();
        assert_eq!(drop_oversized_accepts(&mut turn, 65_536), Some((Slot::FIRST, 65_500)));
        assert_eq!(
            request_memory_bytes(&turn),
            request_memory_bytes(&accept(60_000)) + request_memory_bytes(&accept(1))
        );
    }

    #[test]
    fn the_queue_takes_one_request_of_any_length_and_then_limits_the_bytes() {
        let (inbox, mut turns) = AcceptorInbox::new();
        assert_eq!(inbox.offer(accept(inbox.budget.bytes_max())), Ok(()));
        assert_eq!(inbox.offer(accept(1)), Err(Overloaded));
        let taken = turns.try_recv().unwrap();
        assert!(!inbox.is_idle());
        drop(taken);
        assert!(inbox.is_idle());
        assert_eq!(inbox.offer(accept(1)), Ok(()));
        drop(turns);
        assert!(!inbox.is_idle(), "the status of a failed acceptor may be out of date");
        assert_eq!(inbox.offer(accept(1)), Err(Overloaded));
    }
}
