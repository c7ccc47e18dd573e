//! An acceptor in the model: the real one, on a disk, with a record of what it has answered.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use paxosd_core::paxos::acceptor::{self, Acceptor, Reply, Request};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::message::{Accepted, ToAcceptor, Vote};
use paxosd_core::types::{Ballot, EpochId, FormatVersion, NodeId, Slot};

use super::catalogue::Kind;
use super::ground::{self, ACCEPTORS, Order};
use super::lexicon::{Lexicon, ReplyId, RequestId, Set};
use crate::disk::{Disk, SimStorage};
use crate::rng::{Of, SimRng};

/// More than any check writes, so that a journal stays in its first segment.
const SEGMENT_BYTES: usize = 1 << 15;

/// What can happen to an acceptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// A request arrives, is made durable, and is answered.
    Request(RequestId),
    /// A request arrives, and the sync of its record fails: the process ends, its disk torn, and
    /// comes back.
    Torn(RequestId),
    /// The process ends between two requests, and comes back.
    Crash,
    /// The learner has everything through this slot on disk.
    Durable(Slot),
}

/// The kind.
pub(super) struct Acceptors {
    pub(super) lexicon: Arc<Lexicon>,
    /// Planted: it comes back without anything since it was formed.
    pub(super) forgets: bool,
}

/// An acceptor, alive.
pub(super) struct Machine {
    place: usize,
    disk: Rc<RefCell<Disk>>,
    durable: Option<Durable<SimStorage>>,
    /// The highest ballot that it told of, or came back with after a crash.
    said: Option<Ballot>,
    /// Every vote it ever had on disk.
    cast: Set,
}

/// A promise, a refusal, or the news of a later epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Response {
    pub(super) id: ReplyId,
    pub(super) is_refusal: bool,
}

/// What the model sees of an acceptor.
#[derive(Debug, Clone, Copy)]
pub(super) struct View {
    /// Every vote it ever had on disk.
    pub(super) cast: Set,
    /// Its promise is not below any ballot that it told of, or came back with.
    pub(super) keeps_word: bool,
    /// After a crash it would be what it is.
    pub(super) outlives_crash: bool,
}

impl Kind for Acceptors {
    type Machine = Machine;
    type Event = Event;
    type Output = Option<Response>;
    type View = View;

    fn birth(&self, place: usize) -> Machine {
        let disk = Disk::new(ground::directory(place), SEGMENT_BYTES);
        let disk = Rc::new(RefCell::new(disk));
        let durable = Some(open(place, &disk));
        let mut machine = Machine { place, disk, durable, said: None, cast: Set::default() };
        if place >= ACCEPTORS {
            return machine;
        }
        let form = ToAcceptor::Form { epoch: ground::epoch() };
        let epoch = Some(ground::epoch().id());
        let answer = machine.turn(ground::proposer(0).node(), epoch, form);
        answer.expect("an acceptor answers who it is");
        machine
    }

    fn step(&self, machine: &mut Machine, event: Event) -> Option<Response> {
        match event {
            Event::Request(request) => {
                let (epoch, message) = self.lexicon.spell_request(request);
                let from = ground::proposer(request.sender).node();
                let reply = machine.turn(from, Some(epoch), message)?;
                self.hear(machine, reply)
            }
            Event::Torn(request) => {
                let (epoch, message) = self.lexicon.spell_request(request);
                machine.disk.borrow_mut().is_failing = true;
                // Nothing is heard of it: where there was nothing to write, the answer is lost.
                drop(machine.turn(ground::proposer(request.sender).node(), Some(epoch), message));
                self.restart(machine);
                None
            }
            Event::Crash => {
                self.restart(machine);
                None
            }
            Event::Durable(slot) => {
                let (learner, storage) = (ground::learner(), ground::learner_directory());
                let report =
                    ToAcceptor::Durable { learner, storage, slot, format: FormatVersion::FIRST };
                drop(machine.turn(learner.node(), machine.acceptor().epoch(), report));
                None
            }
        }
    }

    fn moved(&self, place: usize, order: Order) -> usize {
        ground::moved(place, order)
    }

    fn renamed(&self, event: Event, _: Order) -> Event {
        event
    }

    /// What an acceptor does next depends on its own fields; what it does after a crash, on what
    /// its journal gives back, which is a fold over records: of two journals that give back the
    /// same acceptor, the same further records make the same. Where records lie on the disk decides
    /// nothing as long as one segment holds them.
    fn look(&self, machine: &Machine) -> (String, View) {
        let acceptor = machine.acceptor();
        let (alive, restarted) = (format!("{acceptor:?}"), machine.restarted());
        let view = View {
            cast: machine.cast,
            keeps_word: acceptor.promised() >= machine.said,
            outlives_crash: durable_part(&alive) == durable_part(&restarted),
        };
        let Machine { said, cast, .. } = machine;
        (format!("{alive} {restarted} {said:?} {cast:?}"), view)
    }
}

impl Acceptors {
    /// Notes what leaves the acceptor. A vote stays here until a leader hears of a quorum at once.
    fn hear(&self, machine: &mut Machine, answer: acceptor::EpochReply) -> Option<Response> {
        match answer.reply {
            Reply::Promise { ballot, .. } => {
                machine.said = machine.said.max(Some(ballot));
                Some(Response { id: self.lexicon.reply(answer), is_refusal: false })
            }
            Reply::Vote { vote, .. } => {
                assert!(vote.acceptor == ground::acceptor(machine.place), "it votes for itself");
                machine.said = machine.said.max(Some(vote.ballot));
                machine.cast = machine.cast.or(self.lexicon.vote(vote));
                None
            }
            Reply::Nack { .. } | Reply::Begun(_) => {
                Some(Response { id: self.lexicon.reply(answer), is_refusal: true })
            }
            // Answers to the news of an epoch, and to requests of an epoch that it does not know
            // yet. The proposer could only repeat the news, which never leaves the network.
            Reply::Identity(_) | Reply::AskEpoch | Reply::OtherEpoch => None,
            Reply::HighestVote { .. } | Reply::Votes { .. } | Reply::Noted { .. } => {
                unreachable!("no proposer asks for these")
            }
        }
    }

    fn restart(&self, machine: &mut Machine) {
        if self.forgets {
            let Machine { place, said, cast, .. } = *machine;
            *machine = Machine { said, cast, ..self.birth(place) };
            return;
        }
        machine.durable = None;
        // What it tears, if something was unsynced, is the same in every life.
        machine.disk.borrow_mut().crash(&mut SimRng::new(0, Of::Options));
        machine.durable = Some(open(machine.place, &machine.disk));
        // A record that outlived the crash of its own turn counts, although nobody was told.
        machine.said = machine.said.max(machine.acceptor().promised());
        let fetch = ToAcceptor::Fetch { from_slot: Slot::FIRST };
        let epoch = machine.acceptor().epoch();
        let answer = machine.turn(ground::learner().node(), epoch, fetch);
        if let Some(Reply::Votes { votes, .. }) = answer.map(|it| it.reply) {
            for Accepted { slot, ballot, batch } in votes {
                let acceptor = ground::acceptor(machine.place);
                let vote = Vote { acceptor, slot, ballot, digest: batch.digest() };
                machine.cast = machine.cast.or(self.lexicon.vote(vote));
            }
        }
    }
}

impl Machine {
    /// One turn with one request; none when the disk fails, which ends the process.
    fn turn(
        &mut self,
        from: NodeId,
        epoch: Option<EpochId>,
        message: ToAcceptor,
    ) -> Option<acceptor::EpochReply> {
        let durable = self.durable.take()?;
        let request = Request { from, epoch, message };
        let (durable, replies) = durable.turn([((), request)]).ok()?;
        self.disk.borrow_mut().settle();
        self.durable = Some(durable);
        replies.into_iter().next().map(|((), answer)| answer)
    }

    fn acceptor(&self) -> &Acceptor {
        self.durable.as_ref().expect("between two events it is up").acceptor()
    }

    /// What a copy of its disk gives back.
    fn restarted(&self) -> String {
        let disk = Rc::new(RefCell::new(self.disk.borrow().clone()));
        format!("{:?}", open(self.place, &disk).acceptor())
    }
}

/// Returns the part of an acceptor's `Debug` text that must survive a restart. The fields from
/// `learner_reports` on need not, because the learners repeat their reports.
fn durable_part(shown: &str) -> &str {
    shown.split_once(", learner_reports: ").expect("an acceptor shows all its fields").0
}

pub(super) fn open(place: usize, disk: &Rc<RefCell<Disk>>) -> Durable<SimStorage> {
    let storage = SimStorage(Rc::clone(disk));
    let opened = Durable::open(ground::acceptor_config(place), storage);
    opened.expect("a crash damages no journal").0
}
