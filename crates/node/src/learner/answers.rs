//! The part of the learner's task that serves reads. The core decides which reads to let in, and
//! when each may be answered.

use std::time::Duration;

use paxosd_core::kv::{Lookup, Store};
use paxosd_core::paxos::learner::{Known, ReadKind, ReadQueue, ReadToken, Readiness};
use paxosd_core::paxos::message::{Outbound, Question, ReadPage, Reading, Subject, ToGateway};
use paxosd_core::types::{CommandId, Index, Instant, LearnerId, NodeId};
use paxosd_core::watch::hub;
use tokio::sync::oneshot;

use super::read::{SHORT_BYTES_MAX, short};
use super::{Asker, Task, TooManyReads};
use crate::answer;

/// How long a read from a gateway is kept. The gateway itself gives up much earlier.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(5);

type Reply<T> = oneshot::Sender<Result<T, TooManyReads>>;

/// A read that waits for its answer.
pub(super) struct Waiting {
    read: Read,
    since: Instant,
}

/// What is read, and for whom.
enum Read {
    Values(Reading, Asker),
    /// Some keys for a gateway, with the number of its question.
    Lookup(Lookup, NodeId, u64),
    Outcome(CommandId, Reply<Known>),
    Store(Reply<Store>),
    /// The hub wants to know that the learner is up to date.
    Confirmation,
}

impl Task {
    /// A gateway asks over its link.
    pub(super) fn on_question(&mut self, now: Instant, gateway: NodeId, question: Question) {
        let Question { number, subject } = question;
        let asker = Asker::Gateway { gateway, number };
        let (linearizable, lookup) = match subject {
            Subject::Values(reading) => return self.on_read(now, reading, asker),
            Subject::Keys { linearizable, lookup } => (linearizable, Lookup::decode(lookup)),
        };
        match lookup {
            Ok(lookup) if !self.is_long(&lookup) => {
                self.on_ask(now, linearizable, lookup, (gateway, number));
            }
            Ok(_) | Err(_) => self.decline(asker),
        }
    }

    /// Somebody reads values. An HTTP handler has checked already that the learner admits its read.
    pub(super) fn on_read(&mut self, now: Instant, reading: Reading, asker: Asker) {
        let is_refused = matches!(asker, Asker::Gateway { .. }) && !self.admits_questions();
        if is_refused || self.is_full() {
            self.decline(asker);
        } else if reading.linearizable {
            self.await_round(now, reading.after, Read::Values(reading, asker));
        } else {
            let waiting = Waiting { read: Read::Values(reading, asker), since: now };
            self.reads.push_stale(reading.after, waiting);
            self.answer_delivered();
        }
    }

    /// A gateway looks up keys.
    pub(super) fn on_ask(
        &mut self,
        now: Instant,
        linearizable: bool,
        lookup: Lookup,
        (gateway, number): (NodeId, u64),
    ) {
        let read = Read::Lookup(lookup, gateway, number);
        if !self.admits_questions() || self.is_full() {
            self.decline(Asker::Gateway { gateway, number });
        } else if linearizable {
            self.await_round(now, Index::ZERO, read);
        } else {
            self.answer_waiting(Waiting { read, since: now });
        }
    }

    /// A handler asks what became of a command.
    pub(super) fn on_look_up(&mut self, now: Instant, request: CommandId, reply: Reply<Known>) {
        if self.is_full() {
            answer(reply, Err(TooManyReads));
        } else {
            self.await_round(now, Index::ZERO, Read::Outcome(request, reply));
        }
    }

    /// A handler asks for a copy of the keys.
    pub(super) fn on_keys(&mut self, now: Instant, linearizable: bool, reply: Reply<Store>) {
        if !linearizable {
            answer(reply, Ok(self.keys()));
        } else if self.is_full() {
            answer(reply, Err(TooManyReads));
        } else {
            self.await_round(now, Index::ZERO, Read::Store(reply));
        }
    }

    /// The hub begins a round. It has one at a time, so the limit on waiting reads does not count.
    pub(super) fn confirm_for_hub(&mut self, now: Instant) {
        self.await_round(now, Index::ZERO, Read::Confirmation);
    }

    /// The learner has every write that was answered before this read arrived.
    pub(super) fn on_ready(&mut self, token: ReadToken, index: Index) {
        if let Some(waiting) = self.reads.on_ready(token, index) {
            self.answer_waiting(waiting);
        }
    }

    /// Answers the reads whose index has been delivered.
    pub(super) fn answer_delivered(&mut self) {
        while let Some(waiting) = self.reads.pop_delivered(self.tail.delivered()) {
            self.answer_waiting(waiting);
        }
    }

    /// Whether the learner may serve is checked here, and not when the question arrives: it may
    /// find a fault in this very turn. The gateway then asks over HTTP and gets the reason.
    pub(super) fn send_pages(&mut self) {
        let learner = LearnerId(self.shared.me.id);
        let epoch = self.learner.epoch();
        let serves = self.published.fault.borrow().is_none();
        let mut sends = Vec::new();
        for (gateway, mut pages) in self.pages.take(self.message_bytes_max()) {
            for page in &mut pages {
                page.body.take_if(|_| !serves);
            }
            sends.push(Outbound::Gateway(gateway, ToGateway::Pages { learner, pages }));
        }
        self.shared.send_now(epoch, sends);
    }

    /// Drops the reads whose callers have disconnected.
    pub(super) fn forget_abandoned(&mut self) {
        let now = self.shared.clock.now();
        for input in self.reads.forget(|waiting| waiting.is_abandoned(now)) {
            self.learner.step(now, input, &mut self.out);
        }
    }

    /// Drops all reads that wait. Their callers turn to other learners.
    pub(super) fn decline_waiting(&mut self) {
        self.reads = ReadQueue::default();
    }

    /// Whether the learner takes reads that gateways send over their links.
    fn admits_questions(&self) -> bool {
        // The learner may have caught up in this turn, but readers see its values only afterwards.
        let has_caught_up = *self.published.caught_up.borrow();
        Readiness { has_caught_up, ..self.learner.readiness() }.admit(ReadKind::OverLink).is_ok()
    }

    /// Whether the limit on waiting reads is reached. Reads whose callers have disconnected do not
    /// count.
    fn is_full(&mut self) -> bool {
        let most = self.shared.config().learner.read_waiters_max;
        if self.reads.waiting() >= most {
            self.forget_abandoned();
        }
        self.reads.waiting() >= most
    }

    /// Whether the lookup would take too long for this task, or its answer be too long for a link.
    /// This is checked before the quorum round too, so that the gateway need not wait for two.
    fn is_long(&self, lookup: &Lookup) -> bool {
        self.learner.log().is_some_and(|log| !log.store().is_short(lookup, SHORT_BYTES_MAX))
    }

    /// Answers `read` when the acceptors have confirmed it, and the index `after` is delivered.
    fn await_round(&mut self, now: Instant, after: Index, read: Read) {
        let input = self.reads.push_linearizable(after, Waiting { read, since: now });
        self.learner.step(now, input, &mut self.out);
    }

    fn answer_waiting(&mut self, waiting: Waiting) {
        if !matches!(waiting.read, Read::Confirmation) {
            self.shared.metrics.read(self.shared.clock.now().since(waiting.since));
        }
        match waiting.read {
            Read::Confirmation => self.watches.step(hub::Input::Confirmed),
            Read::Values(reading, asker) => {
                let plan = self.tail.plan(self.marks.all(), &reading);
                match asker {
                    Asker::Handler(reply) => answer(reply, Ok(plan)),
                    // Only over HTTP does a gateway say whether it checks users.
                    Asker::Gateway { .. } if self.are_users_enabled() => self.decline(asker),
                    Asker::Gateway { gateway, number } => {
                        self.pages
                            .push(gateway, short(number, &plan, self.shared.cluster.founded()));
                    }
                }
            }
            Read::Lookup(lookup, gateway, number) => {
                let log = self.learner.log().filter(|_| !self.is_long(&lookup));
                let found = log.map(|log| log.store().look_up(&lookup).to_bytes());
                // A long answer needs a memory budget, and only HTTP has one.
                let body = found.filter(|found| found.len() <= SHORT_BYTES_MAX);
                self.pages.push(gateway, ReadPage { number, body });
            }
            Read::Outcome(request, reply) => answer(reply, Ok(self.learner.look_up(request))),
            Read::Store(reply) => answer(reply, Ok(self.keys())),
        }
    }

    pub(super) fn decline(&mut self, asker: Asker) {
        match asker {
            Asker::Handler(reply) => answer(reply, Err(TooManyReads)),
            Asker::Gateway { gateway, number } => {
                self.pages.push(gateway, ReadPage { number, body: None });
            }
        }
    }

    /// A copy of the keys. It shares the memory.
    fn keys(&self) -> Store {
        self.learner.log().map(|log| log.store().clone()).unwrap_or_default()
    }
}

impl Waiting {
    /// Whether nobody waits for the answer any more.
    fn is_abandoned(&self, now: Instant) -> bool {
        match &self.read {
            Read::Values(_, Asker::Handler(reply)) => reply.is_closed(),
            Read::Values(_, Asker::Gateway { .. }) | Read::Lookup(..) => {
                now.since(self.since) > GATEWAY_TIMEOUT
            }
            Read::Outcome(_, reply) => reply.is_closed(),
            Read::Store(reply) => reply.is_closed(),
            Read::Confirmation => false,
        }
    }
}
