//! The part of the learner's task that serves reads: it queues each one until it may be answered.

use std::time::Duration;

use super::read::{SHORT_BYTES_MAX, short};
use super::{Asker, Call, Known, Task, TooManyReads};
use crate::kv::{Lookup, Store};
use crate::node::answer;
use crate::paxos::learner::{self, ReadToken};
use crate::paxos::message::{Outbound, Question, ReadPage, Reading, Subject, ToGateway};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::types::{CommandId, Index, Instant, LearnerId, NodeId};

/// How long a read from a gateway is kept. The gateway itself gives up much earlier.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Waiting {
    pub(super) call: Call,
    pub(super) since: Instant,
}

impl Task {
    pub(super) fn on_question(&mut self, now: Instant, gateway: NodeId, question: Question) {
        let Question { number, subject } = question;
        let asker = Asker::Gateway { gateway, number };
        let (linearizable, lookup) = match subject {
            Subject::Values(reading) => return self.on_read(now, reading, asker),
            Subject::Keys { linearizable, lookup } => (linearizable, Lookup::decode(lookup)),
        };
        match lookup {
            Ok(lookup) if !self.is_long(&lookup) => {
                self.on_call(now, Call::Ask(linearizable, lookup, gateway, number));
            }
            Ok(_) | Err(_) => self.decline(asker),
        }
    }

    /// Whether the answer would be too long for a link, if it were given now. Then the gateway
    /// should use HTTP at once, and not wait for a quorum twice.
    fn is_long(&self, lookup: &Lookup) -> bool {
        let (Some(log), Lookup::Range(range)) = (self.learner.log(), lookup) else { return false };
        let found = log.store().range(range);
        found.is_ok_and(|found| found.entries.iter().any(|it| it.value().len() > SHORT_BYTES_MAX))
    }

    pub(super) fn on_read(&mut self, now: Instant, reading: Reading, asker: Asker) {
        let passes_on = matches!(asker, Asker::Gateway { .. }) && self.is_behind();
        if passes_on || self.is_full() {
            self.decline(asker);
        } else if reading.linearizable {
            self.await_round(now, Call::Read(reading, asker));
        } else {
            self.next_token += 1;
            let waiting = Waiting { call: Call::Read(reading, asker), since: now };
            self.after.insert((reading.after, self.next_token), waiting);
            self.answer_after();
        }
    }

    /// Answers `call` when a quorum of acceptors has reported its highest votes.
    pub(super) fn await_round(&mut self, now: Instant, call: Call) {
        self.next_token += 1;
        let token = ReadToken(self.next_token);
        self.waiting.insert(token, Waiting { call, since: now });
        self.learner.step(now, learner::Input::Read(token), &mut self.out);
    }

    /// A copy of the keys. It shares the memory.
    pub(super) fn keys(&self) -> Store {
        self.learner.log().map(|log| log.store().clone()).unwrap_or_default()
    }

    /// Whether another learner can answer sooner, so that a gateway should ask that one first.
    pub(super) fn is_behind(&self) -> bool {
        self.learner.is_far_behind() || !*self.caught_up.borrow()
    }

    pub(super) fn decline(&mut self, asker: Asker) {
        match asker {
            Asker::Handler(reply) => answer(reply, Err(TooManyReads)),
            Asker::Gateway { gateway, number } => {
                self.pages.push(gateway, ReadPage { number, body: None });
            }
        }
    }

    /// Whether the learner may serve is checked here, and not when the question arrives: it may
    /// find a fault in this very turn. The gateway then asks over HTTP and gets the reason.
    pub(super) fn send_pages(&mut self) {
        let learner = LearnerId(self.shared.me.id);
        let epoch = self.learner.epoch();
        let serves = self.fault.borrow().is_none();
        let mut sends = Vec::new();
        for (gateway, mut pages) in self.pages.take(self.message_bytes_max()) {
            for page in &mut pages {
                page.body.take_if(|_| !serves);
            }
            sends.push(Outbound::Gateway(gateway, ToGateway::Pages { learner, pages }));
        }
        self.shared.send_now(epoch, sends);
    }

    pub(super) fn answer_read(&mut self, token: ReadToken, index: Index) {
        let Some(waiting) = self.waiting.remove(&token) else { return };
        let after = match &waiting.call {
            Call::Read(reading, _) => reading.after,
            Call::Ask(..)
            | Call::LookUp(..)
            | Call::Keys(..)
            | Call::Find(..)
            | Call::Search(..)
            | Call::Hint(_)
            | Call::Status(_)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Contents(_)
            | Call::Start(_) => Index::ZERO,
        };
        if after > index {
            // The caller wants to read its own write, so that must be delivered too.
            self.after.insert((after, token.0), waiting);
        } else {
            self.answer_waiting(waiting);
        }
    }

    /// Answers the reads whose index has been delivered.
    pub(super) fn answer_after(&mut self) {
        let delivered = self.tail.delivered();
        while let Some(entry) = self.after.first_entry() {
            if entry.key().0 > delivered {
                return;
            }
            let waiting = entry.remove();
            self.answer_waiting(waiting);
        }
    }

    pub(super) fn answer_waiting(&mut self, waiting: Waiting) {
        self.shared.metrics.read(self.shared.clock.now().since(waiting.since));
        match waiting.call {
            Call::Read(reading, Asker::Handler(reply)) => {
                answer(reply, Ok(self.tail.plan(self.marks.all(), &reading)));
            }
            Call::Read(reading, Asker::Gateway { gateway, number }) => {
                let plan = self.tail.plan(self.marks.all(), &reading);
                self.pages.push(gateway, short(number, &plan));
            }
            Call::Ask(_, lookup, gateway, number) => {
                let log = self.learner.log();
                let found = log.map(|log| log.store().look_up(&lookup).to_bytes());
                // A long one is counted as memory, which only HTTP does.
                let body = found.filter(|found| found.len() <= SHORT_BYTES_MAX);
                self.pages.push(gateway, ReadPage { number, body });
            }
            Call::LookUp(name, reply) => {
                answer(reply, Ok(look_up(self.learner.log(), name)));
            }
            Call::Keys(_, reply) => answer(reply, Ok(self.keys())),
            Call::Find(..)
            | Call::Search(..)
            | Call::Hint(_)
            | Call::Status(_)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Contents(_)
            | Call::Start(_) => {}
        }
    }

    /// Whether the limit on waiting reads is reached. Reads whose callers have disconnected do not
    /// count.
    pub(super) fn is_full(&mut self) -> bool {
        let most = self.shared.config().learner.read_waiters_max;
        if self.waiting.len() + self.after.len() >= most {
            self.forget_abandoned();
        }
        self.waiting.len() + self.after.len() >= most
    }

    /// Drops the reads whose callers have disconnected.
    pub(super) fn forget_abandoned(&mut self) {
        let now = self.shared.clock.now();
        let gone: Vec<ReadToken> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| waiting.is_abandoned(now))
            .map(|(&token, _)| token)
            .collect();
        for token in gone {
            self.waiting.remove(&token);
            self.learner.step(now, learner::Input::Forget(token), &mut self.out);
        }
        self.after.retain(|_, waiting| !waiting.is_abandoned(now));
    }
}

impl Waiting {
    /// Whether nobody waits for the answer any more.
    fn is_abandoned(&self, now: Instant) -> bool {
        match &self.call {
            Call::Read(_, Asker::Handler(reply)) => reply.is_closed(),
            Call::Read(_, Asker::Gateway { .. }) | Call::Ask(..) => {
                now.since(self.since) > GATEWAY_TIMEOUT
            }
            Call::LookUp(_, reply) => reply.is_closed(),
            Call::Keys(_, reply) => reply.is_closed(),
            Call::Find(..)
            | Call::Search(..)
            | Call::Hint(_)
            | Call::Status(_)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Contents(_)
            | Call::Start(_) => false,
        }
    }
}

fn look_up(log: Option<&StateMachine>, name: CommandId) -> Known {
    let Some(log) = log else { return (Outcome::Unknown, None) };
    let outcome = log.look_up(name);
    (outcome, if outcome == Outcome::Pending { log.orphan(name) } else { None })
}
