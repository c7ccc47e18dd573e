//! The host of a simulated acceptor: its journal, its standby identity and its witness.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use paxosd_core::paxos::acceptor::{AcceptorConfig, EpochReply, IdleAcceptor, Request, Standing};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::{JournalError, Storage as _};
use paxosd_core::paxos::message::{Envelope, Message, ToAcceptor, ToPreVoteResponder};
use paxosd_core::paxos::pre_vote::{PreVoteResponder, Voter};
use paxosd_core::paxos::standby::{Rereads, Standby, Switch};
use paxosd_core::types::{
    AcceptorId, Epoch, EpochId, Instant, LearnerId, Membership, NodeId, StorageId,
};

use crate::disk::{Disk, SimStorage};
use crate::host::{Arrival, Known, Output, SharedDisk, SpaceReports};
use crate::report::role_of;

/// An acceptor with its journal and its witness.
#[derive(Debug)]
pub(crate) struct AcceptorHost {
    me: AcceptorId,
    config: AcceptorConfig,
    /// Present while it runs as its standby.
    pub(crate) rereads: Option<Rereads>,
    durable: Option<Durable<SimStorage>>,
    /// What the witness knows of the acceptor.
    voter: Voter,
    /// What it answers from while it is idle.
    idle: IdleAcceptor,
    witness: PreVoteResponder,
    disk: SharedDisk,
    learners: BTreeSet<LearnerId>,
    journal_bytes_max: u64,
    space: SpaceReports,
    pub(crate) is_writing: bool,
    /// Replies of the turn whose sync is under way.
    held: Vec<(NodeId, EpochReply)>,
}

impl AcceptorHost {
    /// Replays the journal.
    pub(crate) fn start(
        config: AcceptorConfig,
        disk: SharedDisk,
        known: Known,
        journal_bytes_max: u64,
        (now, timeout): (Instant, Duration),
    ) -> Result<Self, JournalError> {
        let me = config.me;
        let (durable, rereads) = match open(&config, &disk) {
            Err(error) if error.is_damage() && disk.borrow().has_rotted => {
                let standby = Rc::new(RefCell::new(standby_of(&disk)));
                (open(&config, &standby)?, Some(Rereads::after(now)))
            }
            opened => (opened?, None),
        };
        let witness = PreVoteResponder::new(now, timeout);
        let voter = durable.voter(journal_bytes_max);
        Ok(Self {
            me,
            config,
            rereads,
            idle: IdleAcceptor::of(durable.acceptor()),
            durable: Some(durable),
            voter,
            witness,
            disk,
            space: SpaceReports::to(&known),
            learners: known.learners,
            journal_bytes_max,
            is_writing: false,
            held: Vec::new(),
        })
    }

    /// The acceptor, to look at.
    pub(crate) fn durable(&self) -> Option<&Durable<SimStorage>> {
        self.durable.as_ref()
    }

    /// Whether its journal waits for no check and no repair.
    pub(crate) fn is_sound(&self) -> bool {
        !self.disk.borrow().needs_check() && self.durable().is_none_or(|it| it.damaged().is_empty())
    }

    /// Whether the acceptor votes in `epoch`.
    pub(crate) fn votes_in(&self, epoch: &Epoch) -> bool {
        self.voter.votes && self.voter.membership.as_ref().is_some_and(|it| it.id() == epoch.id())
    }

    pub(crate) fn stored_epoch(&self) -> Option<&Epoch> {
        Some(self.voter.membership.as_ref()?.epoch())
    }

    /// Answers beside the journal.
    pub(crate) fn on_witness(
        &mut self,
        now: Instant,
        sender: (NodeId, Option<EpochId>),
        message: &ToPreVoteResponder,
    ) -> Option<Output> {
        let answer = self.witness.answer(now, (self.me, &self.voter), sender, message)?;
        Some(Output::Send(self.voter.membership.as_ref().map(Membership::id), answer))
    }

    pub(crate) fn turn(&mut self, now: Instant, arrivals: Vec<Arrival>) -> Vec<Output> {
        let mut requests = Vec::new();
        for arrival in arrivals {
            match arrival {
                Arrival::Message(Envelope { from, epoch, message: Message::Acceptor(message) }) => {
                    requests.push((from, Request { from, epoch, message }));
                }
                Arrival::LinkDown(node) => self.witness.on_link_down(node),
                Arrival::Known(known) => {
                    (self.space, self.learners) = (SpaceReports::to(&known), known.learners);
                }
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::LinkUp(_)
                | Arrival::Readable(..)
                | Arrival::FormatReply(..)
                | Arrival::Submit { .. }
                | Arrival::Line { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::Read(_)
                | Arrival::Forget(_)
                | Arrival::Leave
                | Arrival::ChangeMembers(_)
                | Arrival::HandOver(_)
                | Arrival::Timer => {}
            }
        }
        match self.choose_identity(now, &mut requests) {
            Ok(change) => change.into_iter().chain(self.answer(now, requests)).collect(),
            Err(error) => vec![Output::Failed(error)],
        }
    }

    /// Resumes the own identity or adopts the standby, if that is due before `requests`.
    fn choose_identity(
        &mut self,
        now: Instant,
        requests: &mut Vec<(NodeId, Request)>,
    ) -> Result<Option<Output>, JournalError> {
        if self.durable().is_some_and(|durable| durable.acceptor().needs_standby()) {
            standby_identity(&self.disk);
        }
        let (own, standby) = (self.disk.borrow().id, self.disk.borrow().standby);
        let (Some(standby), Some(durable)) = (standby, &mut self.durable) else { return Ok(None) };
        let mut change = None;
        if self.rereads.as_mut().is_some_and(|it| it.begins(now))
            && let opened = open(&self.config, &self.disk)
            && !opened.as_ref().is_err_and(JournalError::is_damage)
        {
            (*durable, self.rereads) = (opened?, None);
            change = Some(Output::Resumes(durable.acceptor().epoch()));
            requests.extend(self.space.proposers.iter().map(|proposer| {
                let (from, message) = (proposer.node(), ToAcceptor::Identify { nonce: 0 });
                (from, Request { from, epoch: None, message })
            }));
        }
        match standby.switch((self.me, own), durable.acceptor(), requests.iter().map(|it| &it.1)) {
            None => {}
            Some(Switch::Stay(own_epoch)) => {
                self.disk.borrow_mut().standby = Some(Standby { own_epoch, ..standby });
            }
            Some(Switch::Adopt) => {
                self.disk.replace(standby_of(&self.disk));
                (*durable, self.rereads) = (open(&self.config, &self.disk)?, None);
                return Ok(Some(Output::Adopts(own)));
            }
        }
        durable.set_standby(standby);
        requests.retain(|(_, request)| standby.admits(self.me, request));
        Ok(change)
    }

    fn answer(&mut self, now: Instant, requests: Vec<(NodeId, Request)>) -> Vec<Output> {
        let is_sound = self.is_sound();
        if requests.is_empty() && is_sound {
            return Vec::new();
        }
        if let [(from, request)] = &requests[..]
            && is_sound
            && let Some(reply) = self.idle.answer(request)
        {
            return self.release(*from, EpochReply { epoch: request.epoch, reply });
        }
        let Some(mut durable) = self.durable.take() else { return Vec::new() };
        for file in SimStorage(Rc::clone(&self.disk)).scrub(|| durable.checks()) {
            if durable.on_damage(file) && !self.disk.borrow().has_rotted {
                return vec![Output::FalseDamage(file.to_string())];
            }
        }
        durable.tick(now);
        let free_bytes = self.disk.borrow().free_bytes();
        let reports = self.space.report(now, durable.space(free_bytes, self.journal_bytes_max));
        match durable.repair().and_then(|durable| durable.turn(requests)) {
            Err(error) => vec![Output::Failed(error)],
            Ok((durable, answers)) => {
                self.durable = Some(durable);
                self.held = answers;
                self.is_writing = true;
                let early = self.disk.borrow().is_dirty().then_some(Output::Early);
                early.into_iter().chain(reports).chain([Output::DiskStarted]).collect()
            }
        }
    }

    pub(crate) fn on_disk_done(&mut self) -> Vec<Output> {
        self.disk.borrow_mut().settle();
        self.is_writing = false;
        if let Some(durable) = &self.durable {
            self.voter = durable.voter(self.journal_bytes_max);
            self.idle = IdleAcceptor::of(durable.acceptor());
        }
        let standing = self.durable.as_ref().map(|durable| durable.acceptor().standing());
        let mut out = Vec::new();
        if matches!(standing, Some(Standing::Outdated(_))) {
            out.push(Output::Forgetful);
        }
        // A seal makes the old votes void, even if a later epoch has already removed the acceptor.
        let has_stored_seal = self.stored_epoch().is_some_and(|epoch| epoch.number() > 1);
        if self.durable().is_some_and(|it| !it.acceptor().needs_old_journal())
            && std::mem::take(&mut self.disk.borrow_mut().has_old_journal)
            && !has_stored_seal
        {
            out.push(Output::DropsJournal);
        }
        for (to, answer) in std::mem::take(&mut self.held) {
            out.extend(self.release(to, answer));
        }
        out
    }

    /// A reply leaves, for the node that asked and for the learners.
    fn release(&self, to: NodeId, answer: EpochReply) -> Vec<Output> {
        let mut out = vec![Output::Replied(answer.clone())];
        let EpochReply { epoch, reply } = answer;
        let mut sends = Vec::new();
        reply.tell_learners(|| self.learners.clone(), &mut sends);
        sends.extend(reply.to_sender(self.me, to, role_of(to)));
        out.extend(sends.into_iter().map(|outbound| Output::Send(epoch, outbound)));
        out
    }
}

/// Opens the journal on `disk`, under the identity of that disk.
fn open(config: &AcceptorConfig, disk: &SharedDisk) -> Result<Durable<SimStorage>, JournalError> {
    let config = AcceptorConfig { storage: disk.borrow().id, ..config.clone() };
    let (mut durable, _) = Durable::open(config, SimStorage(Rc::clone(disk)))?;
    durable.await_learners();
    if disk.borrow().has_old_journal {
        durable.after_damage();
    }
    // What recovery cleared and synced is done before the node takes part.
    disk.borrow_mut().settle();
    Ok(durable)
}

/// The empty directory of the standby of `disk`, which gets one if necessary.
fn standby_of(disk: &SharedDisk) -> Disk {
    let bytes = SimStorage(Rc::clone(disk)).segment_bytes().try_into().unwrap_or(usize::MAX);
    let mut empty = Disk::new(standby_identity(disk).storage, bytes);
    empty.has_old_journal = true;
    empty
}

/// The standby identity of `disk`, which gets one if necessary.
fn standby_identity(disk: &SharedDisk) -> Standby {
    let disk = &mut *disk.borrow_mut();
    // No directory of the simulator is ever copied, so this is as new as a random number.
    let storage = StorageId(uuid::Uuid::from_u128(disk.id.0.as_u128().wrapping_add(1 << 64)));
    *disk.standby.get_or_insert(Standby { storage, own_epoch: 0 })
}
