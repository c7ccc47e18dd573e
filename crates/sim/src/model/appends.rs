//! Directed cases for the guards of writes: the order of a stream's lines, the owners of
//! idempotency keys, and files that are sent again.

use std::time::Duration;

use bytes::Bytes;
use paxosd_core::paxos::gateway::{
    Effect, Gateway, GatewayConfig, GatewaySettings, Input, StreamId,
};
use paxosd_core::paxos::message::{Notice, Outbound, RejectReason, ToGateway, ToProposer};
use paxosd_core::paxos::state_machine::{Delivery, Outcome, StateMachine};
use paxosd_core::types::{
    Batch, Command, FileLines, FormatVersion, IdempotencyKey, Index, Instant, KeyOwner, Operation,
    WriteGuards,
};

use super::directed::ballot;
use super::ground;

const STREAM: StreamId = StreamId(1);
const RETRY: Duration = Duration::from_secs(1);

/// The format version before guards.
const UNGUARDED: FormatVersion = FormatVersion::AUTHORS;

pub(super) fn a_line_waits_for_a_lost_line_before_it() {
    for format in [FormatVersion::GUARDS, UNGUARDED] {
        let mut small = Small::new(format);
        small.accept_line("1");
        let lost = small.take_sent();
        assert_eq!(lost.len(), 1);
        let is_pipelined = !small.gateway.must_line_wait(STREAM);
        if is_pipelined {
            small.accept_line("2");
            small.accept_line("3");
        }
        small.run();
        assert!(small.log.count() == 0, "a line overtakes the line before it");

        small.wait(3 * RETRY);
        small.run();
        let expected = if format == UNGUARDED { 1 } else { 3 };
        assert_eq!(small.outcomes, (1..=expected).map(applied).collect::<Vec<_>>());
    }
}

pub(super) fn a_stream_ends_with_its_first_failed_line() {
    let mut small = Small::new(FormatVersion::GUARDS);
    small.accept_line("1");
    let ids = small.take_sent().iter().map(|command| command.id).collect();
    let number = small.last_message_number;
    small.accept_line("2");
    let in_transit = small.take_sent();

    let proposer = ballot(1).proposer;
    small.tell(ToGateway::Refused { proposer, number, ids, reason: RejectReason::NoSpace });
    small.accept_line("3");
    small.deliver(&in_transit);
    small.run();

    let expected = [Outcome::NotApplied, Outcome::OutOfOrder, Outcome::OutOfOrder];
    assert!(small.outcomes == expected, "a stream continues after a gap");
    assert_eq!(small.log.count(), 0);
}

pub(super) fn guards_wait_for_their_format() {
    let mut small = Small::new(UNGUARDED);
    small.accept(keyed("k", KeyOwner(1), None));
    let format = Batch::of(&small.take_sent()).format();
    assert!(format <= UNGUARDED, "a gateway sends what an older learner cannot read");
}

pub(super) fn an_idempotency_key_belongs_to_its_caller() {
    let mut small = Small::new(FormatVersion::GUARDS);
    let [ann, bob] = [KeyOwner(1), KeyOwner(2)];
    small.write(keyed("k", ann, None));
    small.restart_learner();
    assert!(small.write(keyed("k", bob, None)) == applied(2), "one caller's key hides another's");
    assert_eq!(small.write(keyed("k", ann, None)), repeated(1));
    assert_eq!(small.write(keyed("k", bob, None)), repeated(2));
}

pub(super) fn a_retry_across_the_upgrade_is_recognised() {
    let mut small = Small::new(FormatVersion::GUARDS);
    let unguarded = |key: &str| {
        let mut write = keyed(key, KeyOwner(1), None);
        *write.guards_mut().expect("it is a write") = None;
        write
    };
    small.write(unguarded("old first"));
    small.write(keyed("new first", KeyOwner(1), None));
    let retries = [keyed("old first", KeyOwner(1), None), unguarded("new first")];
    let outcomes = retries.map(|retry| small.write(retry));
    assert!(outcomes == [repeated(1), repeated(2)], "a retry across the upgrade is appended");
}

pub(super) fn a_file_outlasts_the_keys_of_its_lines() {
    let mut small = Small::new(FormatVersion::GUARDS);
    let line = |owner, number: u64| {
        let lines = FileLines { file: IdempotencyKey::of(b"f"), first: number, last: number };
        keyed(&format!("f/{number}"), KeyOwner(owner), Some(lines))
    };
    let last_line = ground::epoch().limits.idempotency_window + 1;
    for number in 1..=last_line {
        small.write(line(1, number));
    }
    small.restart_learner();

    let again = small.write(line(1, 1));
    assert!(again == Outcome::AlreadySent { last_line }, "a line of a file is appended twice");
    assert_eq!(small.write(line(1, last_line)), repeated(last_line));
    assert_eq!(small.write(line(1, last_line + 1)), applied(last_line + 1));
    assert_eq!(small.write(line(2, 1)), applied(last_line + 2));
}

fn keyed(key: &str, owner: KeyOwner, lines: Option<FileLines>) -> Operation {
    let key = Some(IdempotencyKey::of(key.as_bytes()));
    let guards = Some(Box::new(WriteGuards { owner, after: None, lines }));
    Operation::Write { key, guards, values: vec![Bytes::from_static(b"1")] }
}

fn applied(index: u64) -> Outcome {
    Outcome::Applied { first: Index::new(index), last: Index::new(index) }
}

fn repeated(index: u64) -> Outcome {
    Outcome::Repeated { first: Index::new(index), last: Index::new(index) }
}

/// A gateway and a log, which gets the gateway's commands unless a case takes them first.
struct Small {
    now: Instant,
    /// The format version that the gateway is told.
    format: FormatVersion,
    gateway: Gateway,
    effects: Vec<Effect>,
    /// The number of the gateway's last `Submit`.
    last_message_number: u64,
    /// What the gateway's callers were told.
    outcomes: Vec<Outcome>,
    log: StateMachine,
}

impl Small {
    fn new(format: FormatVersion) -> Self {
        let settings = GatewaySettings { retry: RETRY, in_flight_max: 9, message_bytes_max: 999 };
        let config = GatewayConfig { me: ground::gateway(), settings };
        let mut small = Self {
            now: ground::NOW,
            format,
            gateway: Gateway::new(config, ground::NOW, [0; 32]),
            effects: Vec::new(),
            last_message_number: 0,
            outcomes: Vec::new(),
            log: StateMachine::new(ground::epoch().limits),
        };
        // A new leader does not know the format version, so the gateway has it from the learner.
        small.tell(ToGateway::Leading { ballot: ballot(1), format: FormatVersion::FIRST });
        small.run();
        small
    }

    fn deadline(&self) -> Instant {
        self.now + 10 * RETRY
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.gateway.tick(self.now, &mut self.effects);
    }

    fn accept(&mut self, write: Operation) {
        self.gateway.accept(self.now, write, self.deadline()).expect("it has room");
    }

    fn accept_line(&mut self, text: &'static str) {
        let write = Operation::Write { key: None, guards: None, values: vec![text.into()] };
        self.gateway.accept_line(self.now, STREAM, write, self.deadline(), &mut self.effects);
    }

    fn write(&mut self, write: Operation) -> Outcome {
        self.accept(write);
        self.run();
        self.outcomes.pop().expect("the write has an outcome")
    }

    /// Delivers the gateway's commands until it sends no more.
    fn run(&mut self) {
        loop {
            let commands = self.take_sent();
            if commands.is_empty() {
                return;
            }
            self.deliver(&commands);
        }
    }

    fn take_sent(&mut self) -> Vec<Command> {
        self.gateway.flush(self.now, &mut self.effects);
        let mut sent = Vec::new();
        for effect in self.effects.drain(..) {
            if let Effect::Done { answer, .. } = effect {
                self.outcomes.push(answer.outcome);
            } else if let Effect::Send(Outbound::Proposer(_, message)) = effect
                && let ToProposer::Submit { number, commands, .. } = message
            {
                self.last_message_number = number;
                let decoded = commands.into_iter().map(|it| Command::decode(it.command));
                sent.extend(decoded.map(|command| command.expect("a command reads back")));
            }
        }
        sent
    }

    fn deliver(&mut self, commands: &[Command]) {
        let (slot, ballot) = (self.log.slot().next(), ballot(1));
        let delivered =
            self.log.deliver(slot, ballot, Batch::of(commands)).expect("it is readable");
        let notice =
            |Delivery { id, outcome, .. }| Notice { id, outcome, slot, ballot, keys: "".into() };
        let notices = delivered.deliveries.into_iter().map(notice).collect();
        self.tell(ToGateway::Notices { learner: ground::learner(), format: self.format, notices });
    }

    fn tell(&mut self, message: ToGateway) {
        let input = Input::Received { from: ballot(1).proposer.node(), epoch: None, message };
        self.gateway.step(self.now, input, &mut self.effects);
    }

    fn restart_learner(&mut self) {
        let restored = StateMachine::from_snapshot(ground::epoch().limits, self.log.snapshot());
        self.log = restored.expect("a snapshot reads back");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_a_leader_has_shuffled_need_one_further_slot() {
        let mut small = Small::new(FormatVersion::GUARDS);
        for text in ["1", "2", "3", "4", "5", "6", "7"] {
            small.accept_line(text);
        }
        let sent = small.take_sent();
        for positions in [[5, 3, 1].as_slice(), &[0, 6], &[4, 2]] {
            small.wait(RETRY / 4);
            let commands: Vec<Command> = positions.iter().map(|&at| sent[at].clone()).collect();
            small.deliver(&commands);
        }
        assert!(small.gateway.must_line_wait(STREAM));

        // Only the lines of the first slot are due.
        small.wait(RETRY / 2);
        let again = small.take_sent();
        small.deliver(&again);

        assert_eq!(small.take_sent(), []);
        assert_eq!(small.outcomes, (1..=7).map(applied).collect::<Vec<_>>());
    }
}
