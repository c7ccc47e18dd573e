//! Runs an acceptor: a thread saves its votes to disk, and a task answers heartbeats. The thread
//! takes all requests that wait, handles them, syncs the journal once, and only then replies.

mod idle;
mod upkeep;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{Span, error, info, warn};

use self::idle::Idle;
use self::upkeep::Upkeep;
use super::inbox::{Input, Received};
use super::{Shared, disk};
use crate::budget::{Budgets, MemoryBudget, OwnedPermit};
pub use crate::former::handlers::*;
use crate::paxos::acceptor::{IdleAcceptor, Reply, Request, Standing};
use crate::paxos::durable::Durable;
use crate::paxos::event::Event;
use crate::paxos::journal::JournalError;
use crate::paxos::message::{Accepted, Outbound, ToAcceptor, ToProposer, ToWitness};
use crate::paxos::witness::{Voter, Witness};
use crate::storage::{Directory, Segments};
use crate::types::{
    AcceptorId, Ballot, Epoch, EpochId, FormatVersion, LearnerId, Membership, NodeId, Slot,
};

/// Who waits for a reply.
#[derive(Debug)]
pub enum Caller {
    /// The node that asked, over its link.
    Peer,
    /// An HTTP handler.
    Http(oneshot::Sender<Reply>),
}

/// Requests that arrived together.
pub type Turn = Vec<(Caller, Request)>;

/// Turns that may wait for the disk.
const TURNS_WAITING_MAX: usize = 1024;

/// Bytes that a segment needs besides one batch: its summary, and the heads of the records.
const AROUND_BATCH_BYTES: u64 = 4 << 10;

/// The queue of requests for an acceptor.
#[derive(Debug, Clone)]
pub struct AcceptorInbox {
    turns: mpsc::Sender<(Turn, OwnedPermit)>,
    /// Each request holds a permit until the status covers it, so an unused budget means that the
    /// acceptor is idle.
    budget: Arc<MemoryBudget>,
    idle: Option<Idle>,
}

/// The queue is full, or the disk has failed. The offered requests are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overloaded;

impl AcceptorInbox {
    fn new() -> (Self, mpsc::Receiver<(Turn, OwnedPermit)>) {
        let (turns, receiver) = mpsc::channel(TURNS_WAITING_MAX);
        let budget = Budgets::of_process().acceptor_queue.create();
        (Self { turns, budget, idle: None }, receiver)
    }

    /// Queues requests that arrived together.
    ///
    /// # Errors
    /// When the queue is full, or the disk has failed.
    pub fn offer(&self, turn: Turn) -> Result<(), Overloaded> {
        let idle = self.idle.as_ref().filter(|_| self.is_idle());
        if idle.is_some_and(|idle| idle.answers(&turn)) {
            return Ok(());
        }
        let permit = self.budget.try_take_owned(turn_bytes(&turn)).ok_or(Overloaded)?;
        self.turns.try_send((turn, permit)).map_err(|_| Overloaded)
    }

    /// Whether the status covers all requests so far. A thread that fails drops its permits too,
    /// but only after it has closed the queue.
    fn is_idle(&self) -> bool {
        self.budget.used_bytes() == 0 && !self.turns.is_closed()
    }
}

/// The state of an acceptor after its last turn.
#[derive(Debug, Clone)]
pub struct AcceptorStatus {
    /// Whether it votes, and if not, why.
    pub state: AcceptorState,
    /// The highest ballot promised.
    pub promised: Option<Ballot>,
    /// The highest slot it voted in.
    pub highest_voted: Slot,
    /// All slots through this one are trimmed.
    pub trimmed_slot: Slot,
    /// The format version in force, as far as learners have said.
    pub format: FormatVersion,
    /// Its newest vote.
    pub newest_vote: Option<Accepted>,
    /// Bytes of its journal.
    pub journal_bytes: u64,
    /// Learners that are behind, so that the acceptor cannot trim.
    pub lagging: BTreeSet<LearnerId>,
    /// What it tells a linearizable read.
    idle: IdleAcceptor,
    /// What the witness needs.
    voter: Voter,
}

/// Whether an acceptor votes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcceptorState {
    /// The cluster is not formed yet.
    Unformed,
    /// It votes under this epoch.
    Voting(EpochId),
    /// It does not vote, because this epoch has another directory of it, or none.
    Stranger(EpochId),
    /// It does not vote in this epoch, because its directory is an old copy.
    Outdated(EpochId),
    /// Its journal is damaged.
    Damaged(String),
}

impl AcceptorState {
    /// Why it does not vote; `None` when it does, or the cluster is still being formed.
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
    inbox: AcceptorInbox,
    status: watch::Receiver<AcceptorStatus>,
    /// Keeps the directory locked while the journal is damaged, because no thread owns it then.
    _directory: Option<Arc<Directory>>,
}

impl AcceptorHandle {
    /// Its state after the last turn.
    #[must_use]
    pub fn status(&self) -> AcceptorStatus {
        self.status.borrow().clone()
    }

    /// The queue for its requests.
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

/// Opens the directory and starts the thread and the witness. A node with a damaged journal starts
/// too. It does not vote until a seal lets it, and says why.
///
/// # Errors
/// When the directory cannot be used: it is locked, belongs to another node, or cannot be read.
pub fn start(
    shared: &Arc<Shared>,
    witness_inbox: mpsc::Receiver<Input<ToWitness, ()>>,
) -> anyhow::Result<AcceptorHandle> {
    let me = AcceptorId(shared.me.id);
    let mut directory = disk::open_directory(shared)?;
    if directory.is_new() {
        info!(storage = %directory.storage_id(), "new directory");
    }
    let (inbox, turns) = AcceptorInbox::new();
    let (opened, damage) = upkeep::open_journal(shared, &mut directory)?;
    let mut kept = None;
    let status = match opened {
        Ok((durable, recovery)) => {
            if let Some(torn) = recovery.torn {
                let (segment, offset) = (torn.position.generation, torn.position.offset);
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
                shared.compare_with_file(epoch);
            }
            let (sender, status) = watch::channel(status_of(
                &durable,
                shared.config().journal.max_bytes,
                damage.as_ref(),
            ));
            let (permits, upkeep) = (Vec::new(), Upkeep::start(shared, directory, &inbox, damage));
            let worker =
                Worker { shared: shared.clone(), me, turns, permits, status: sender, upkeep };
            let (failed, span) = (shared.failed.clone(), Span::current());
            std::thread::Builder::new()
                .name("acceptor".to_owned())
                .spawn(move || {
                    let _speaker = span.entered();
                    let _guard = failed.on_panic("acceptor");
                    if let Err(error) = worker.run(durable) {
                        error!(%error, "the acceptor's disk failed");
                        failed.fail(anyhow::Error::new(error).context("write the journal"));
                    }
                })
                .context("start the acceptor's thread")?;
            status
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
            kept = Some(Arc::new(directory));
            watch::channel(AcceptorStatus::damaged(why)).1
        }
    };
    let inbox = AcceptorInbox { idle: Some(Idle::new(shared, status.clone())), ..inbox };
    let handle = AcceptorHandle { inbox, status, _directory: kept };
    let witness = WitnessTask::new(shared.clone(), me, handle.status.clone());
    shared.tracker.spawn(witness.run(witness_inbox));
    Ok(handle)
}

impl AcceptorStatus {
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
            idle: IdleAcceptor::default(),
            voter: Voter::default(),
        }
    }
}

fn state_of(standing: Standing) -> AcceptorState {
    match standing {
        Standing::Unformed => AcceptorState::Unformed,
        Standing::Member(epoch) => AcceptorState::Voting(epoch),
        Standing::Stranger(epoch) => AcceptorState::Stranger(epoch),
        Standing::Outdated(epoch) => AcceptorState::Outdated(epoch),
    }
}

fn status_of(
    durable: &Durable<Segments>,
    journal_bytes_max: u64,
    damage: Option<&String>,
) -> AcceptorStatus {
    let acceptor = durable.acceptor();
    let damage = damage.filter(|_| acceptor.needs_old_journal()).cloned();
    AcceptorStatus {
        state: damage.map_or_else(|| state_of(acceptor.standing()), AcceptorState::Damaged),
        promised: acceptor.promised(),
        highest_voted: acceptor.highest_voted(),
        trimmed_slot: acceptor.trimmed_slot(),
        format: acceptor.format(),
        newest_vote: acceptor.newest_vote().cloned(),
        journal_bytes: durable.journal_bytes(),
        lagging: acceptor.lagging_learners(),
        idle: IdleAcceptor::of(acceptor),
        voter: durable.voter(journal_bytes_max),
    }
}

struct Worker {
    shared: Arc<Shared>,
    me: AcceptorId,
    turns: mpsc::Receiver<(Turn, OwnedPermit)>,
    /// The permits of the requests that `status` does not cover yet. This field must come after
    /// `turns`, so that it is dropped later: see [`AcceptorInbox::is_idle`].
    permits: Vec<OwnedPermit>,
    status: watch::Sender<AcceptorStatus>,
    upkeep: Upkeep,
}

impl Worker {
    fn run(mut self, mut durable: Durable<Segments>) -> Result<(), JournalError> {
        let mut warned = None;
        while let Some((mut turn, permit)) = self.turns.blocking_recv() {
            let config = self.shared.config();
            let settings = &config.acceptor;
            durable.set_limits(settings.promise_page_bytes, settings.accept_window_slots);
            let bytes_max = settings.turn_bytes_max;
            let mut bytes = permit.bytes();
            self.permits.push(permit);
            while bytes < bytes_max
                && let Ok((more, permit)) = self.turns.try_recv()
            {
                bytes += permit.bytes();
                self.permits.push(permit);
                turn.extend(more);
            }
            if let Some((slot, bytes)) = drop_too_large(&mut turn, config.journal.segment_bytes)
                && warned.replace(slot) != Some(slot)
            {
                warn!(%slot, bytes, "{TOO_LARGE}");
            }
            durable = self.upkeep.look(&self.shared, durable, config.journal.max_bytes)?;
            if turn.is_empty() {
                self.permits.clear();
                continue;
            }
            for (_, request) in &turn {
                self.shared.ring.expect(&request.message);
            }
            let was = durable.acceptor().standing();
            let started = std::time::Instant::now();
            let answers;
            (durable, answers) = durable.turn(
                turn.into_iter().map(|(caller, request)| ((caller, request.from), request)),
            )?;
            self.shared.metrics.journal_turn(started.elapsed(), answers.len());
            let is = durable.acceptor().standing();
            if was != is {
                self.report_standing(is, durable.acceptor().formed());
            }
            // The witness must know of a promise before anybody can act on it.
            self.status.send_replace(status_of(
                &durable,
                config.journal.max_bytes,
                self.upkeep.damage.as_ref(),
            ));
            self.permits.clear();
            let mut out = Vec::new();
            let mut epoch = durable.acceptor().epoch();
            // Sent from this thread, which has just come from the disk. Waking the links' tasks
            // would take about as long as sending.
            for ((caller, from), answer) in answers {
                if answer.epoch != epoch {
                    self.shared.send_now(epoch, std::mem::take(&mut out));
                    epoch = answer.epoch;
                }
                self.release(caller, from, answer.reply, &mut out);
            }
            self.shared.send_now(epoch, out);
        }
        Ok(())
    }

    fn report_standing(&self, standing: Standing, formed: Option<&Epoch>) {
        match standing {
            Standing::Unformed => {}
            Standing::Member(epoch) => {
                self.shared.ring.event(Event::EpochKnown { epoch });
                if let Some(formed) = formed {
                    self.shared.compare_with_file(formed);
                }
            }
            Standing::Stranger(_) if self.upkeep.damage.is_some() => {}
            Standing::Stranger(_) | Standing::Outdated(_) => {
                let state = state_of(standing);
                let why = state.fault().unwrap_or_default();
                error!("{why}");
                self.shared.ring.note("not-member", None, why);
            }
        }
    }

    fn release(&self, caller: Caller, from: NodeId, reply: Reply, out: &mut Vec<Outbound>) {
        self.note(from, &reply);
        reply.tell_learners(|| self.shared.peers.known().learners(), out);
        match caller {
            Caller::Http(caller) => {
                if caller.send(reply).is_err() {
                    tracing::debug!("the caller has disconnected");
                }
            }
            Caller::Peer => {
                let role = self.shared.peers.known().0.get(&from).map(|it| it.role);
                out.extend(role.and_then(|role| reply.to_sender(self.me, from, role)));
            }
        }
    }

    fn note(&self, from: NodeId, reply: &Reply) {
        let event = match reply {
            Reply::Promise { ballot, .. } => {
                Event::Promises { ballot: *ballot, proposer: ballot.proposer }
            }
            Reply::Vote { vote, .. } => Event::Accepts { ballot: vote.ballot, slot: vote.slot },
            Reply::Nack { ballot, slot, .. } => {
                Event::Refused { ballot: *ballot, slot: *slot, peer: from }
            }
            Reply::Noted { trimmed: Some(slot) } => Event::Trims { slot: *slot },
            Reply::Identity(_)
            | Reply::HighestVote { .. }
            | Reply::Votes { .. }
            | Reply::Noted { trimmed: None }
            | Reply::Begun(_)
            | Reply::AskEpoch
            | Reply::OtherEpoch => return,
        };
        self.shared.ring.event(event);
    }
}

const TOO_LARGE: &str = "no vote for a batch that does not fit into journal.segment_bytes; give \
                         all nodes the same limits and version, and restart the leader";

/// Drops the proposals that would not fit into a segment, because the journal would fail. Only a
/// leader with other limits or an older version sends one. Returns the slot and size of the last.
fn drop_too_large(turn: &mut Turn, segment_bytes: u64) -> Option<(Slot, usize)> {
    let most = segment_bytes.saturating_sub(AROUND_BATCH_BYTES);
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let mut dropped = None;
    turn.retain(|(_, request)| {
        let ToAcceptor::Accept { slot, batch, .. } = &request.message else { return true };
        if batch.len() > most {
            dropped = Some((*slot, batch.len()));
        }
        batch.len() <= most
    });
    dropped
}

fn turn_bytes(turn: &Turn) -> usize {
    turn.iter()
        .map(|(_, request)| match &request.message {
            ToAcceptor::Accept { batch, .. } => batch.len() + 64,
            ToAcceptor::Identify { .. }
            | ToAcceptor::Form { .. }
            | ToAcceptor::Begun { .. }
            | ToAcceptor::Prepare { .. }
            | ToAcceptor::HighestVote { .. }
            | ToAcceptor::Fetch { .. }
            | ToAcceptor::Remembered { .. }
            | ToAcceptor::Durable { .. } => 64,
        })
        .sum()
}

/// Answers heartbeats and questions about the leader at once, even while the disk is slow.
struct WitnessTask {
    shared: Arc<Shared>,
    me: AcceptorId,
    status: watch::Receiver<AcceptorStatus>,
    witness: Witness,
}

impl WitnessTask {
    fn new(shared: Arc<Shared>, me: AcceptorId, status: watch::Receiver<AcceptorStatus>) -> Self {
        let timeout = Duration::from_millis(shared.config().election.timeout_ms);
        let witness = Witness::new(shared.clock.now(), timeout);
        Self { shared, me, status, witness }
    }

    async fn run(mut self, mut inbox: mpsc::Receiver<Input<ToWitness, ()>>) {
        let _guard = self.shared.failed.on_panic("witness");
        let shutdown = self.shared.stop.clone();
        let mut config = self.shared.config_changes();
        loop {
            let input = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                Ok(()) = config.changed() => {
                    let timeout = config.borrow_and_update().election.timeout_ms;
                    let timeout = Duration::from_millis(timeout);
                    self.witness.set_timeout(self.shared.clock.now(), timeout);
                    continue;
                }
                Some(input) = inbox.recv() => input,
                else => return,
            };
            match input {
                Input::Messages(messages) => {
                    for message in messages {
                        self.answer(&message);
                    }
                }
                Input::LinkDown(node) => self.witness.on_link_down(node),
                Input::LinkUp(_) | Input::Call(()) => {}
            }
        }
    }

    fn answer(&mut self, received: &Received<ToWitness>) {
        let now = self.shared.clock.now();
        let status = self.status.borrow();
        let epoch = status.voter.membership.as_ref().map(Membership::id);
        let answer = self.witness.answer(
            now,
            (self.me, &status.voter),
            (received.from, received.epoch),
            &received.message,
        );
        drop(status);
        if let Some(answer) = answer {
            if let Outbound::Proposer(_, ToProposer::HeartbeatAck { ballot, .. }) = &answer {
                self.shared.see_leader(*ballot);
            }
            self.shared.send(epoch, answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Batch, NodeId};
    use bytes::Bytes;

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
        assert_eq!(drop_too_large(&mut turn, 65_536), Some((Slot::FIRST, 65_500)));
        assert_eq!(turn_bytes(&turn), turn_bytes(&accept(60_000)) + turn_bytes(&accept(1)));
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
