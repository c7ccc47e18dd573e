//! Measures a gateway's two parts of a write: values from callers become a message to the leader,
//! and notices from the learner become answers.

use std::cell::RefCell;
use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use criterion::{BatchSize, Criterion};
use paxosd::paxos::gateway::{self, Effect, GatewayConfig, GatewaySettings, Input};
use paxosd::paxos::message::{Notice, Outbound, ToGateway, ToProposer};
use paxosd::paxos::state_machine::Outcome;
use paxosd::types::{CommandId, FormatVersion, Index, Instant, ProposerId, Slot};

use crate::fixture::{
    COMMANDS, GATEWAYS, LEADER, LEARNERS, at, ballot, epoch, learner, node, value, values,
};

pub(crate) fn bench(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("gateway");
    group.throughput(values(COMMANDS));
    let gateway = RefCell::new(Gateway::open());
    group.bench_function("values to commands", |bencher| {
        bencher.iter_batched(
            || {
                gateway.borrow_mut().answer_all();
                (0..COMMANDS).map(|_| vec![value()]).collect()
            },
            |values: Vec<Vec<Bytes>>| gateway.borrow_mut().submit(values),
            BatchSize::PerIteration,
        );
    });
    gateway.borrow_mut().answer_all();
    group.bench_function("notices to answers", |bencher| {
        bencher.iter_batched(
            || {
                let mut gateway = gateway.borrow_mut();
                gateway.answer_all();
                gateway.submit((0..COMMANDS).map(|_| vec![value()]));
                gateway.notices()
            },
            |notices| gateway.borrow_mut().take(notices),
            BatchSize::PerIteration,
        );
    });
    gateway.borrow_mut().answer_all();
    group.finish();
}

struct Gateway {
    core: gateway::Gateway,
    out: Vec<Effect>,
    slot: Slot,
    index: Index,
    /// Whether the last values were answered.
    is_answered: bool,
}

impl Gateway {
    /// A gateway that knows the leader and whose session is open.
    fn open() -> Self {
        let config = GatewayConfig {
            me: node(GATEWAYS[0]),
            // As shipped.
            settings: GatewaySettings {
                retry: Duration::from_millis(250),
                in_flight_max: 20_000,
                message_bytes_max: 1 << 20,
            },
        };
        let core = gateway::Gateway::new(config, Instant::default(), [7; 32]).with_tags();
        let (slot, index) = (Slot::ZERO, Index::ZERO);
        let mut gateway = Self { core, out: Vec::new(), slot, index, is_answered: true };
        gateway.step(Input::Proposers([ProposerId(node(LEADER))].into()));
        gateway.step(Input::LinkUp(node(LEADER)));
        gateway.take(received(
            LEADER,
            ToGateway::Leading { ballot: ballot(), format: FormatVersion::FIRST },
        ));
        let [name] = gateway.submitted()[..] else { panic!("it asks for a session") };
        gateway.slot = gateway.slot.next();
        gateway.out.clear();
        let notice = Notice {
            id: name,
            outcome: Outcome::Opened,
            slot: gateway.slot,
            ballot: ballot(),
            keys: Bytes::new(),
        };
        gateway.take(notices(vec![notice]));
        gateway.out.clear();
        assert!(gateway.core.status().ready, "its session is open");
        gateway
    }

    fn submit(&mut self, values: impl IntoIterator<Item = Vec<Bytes>>) {
        let deadline = at(Duration::from_secs(5));
        for values in values {
            let name = self.core.submit(Instant::default(), values, None, deadline);
            black_box(name.expect("few are in flight"));
        }
        self.core.flush(Instant::default(), &mut self.out);
        self.is_answered = false;
        black_box(&self.out);
    }

    /// What the learner says once that which was sent last is delivered.
    fn notices(&mut self) -> Input {
        let names = self.submitted();
        assert_eq!(Ok(COMMANDS), u64::try_from(names.len()), "all of them are sent");
        self.out.clear();
        self.slot = self.slot.next();
        let notice = |name| {
            self.index = self.index.next();
            let outcome = Outcome::Applied { first: self.index, last: self.index };
            Notice { id: name, outcome, slot: self.slot, ballot: ballot(), keys: Bytes::new() }
        };
        notices(names.into_iter().map(notice).collect())
    }

    fn take(&mut self, input: Input) {
        self.step(input);
        self.core.flush(Instant::default(), &mut self.out);
        self.is_answered = true;
        black_box(&self.out);
    }

    /// Makes sure that every caller so far has an answer, and that the last ones are good.
    fn answer_all(&mut self) {
        if !self.is_answered {
            let notices = self.notices();
            self.take(notices);
        }
        assert_eq!(self.core.status().in_flight, 0, "all are answered");
        if self.out.is_empty() {
            return;
        }
        let answers = self.out.iter().filter_map(|effect| {
            if let Effect::Done { answer, .. } = effect { Some(answer) } else { None }
        });
        let good = answers.filter(|answer| answer.outcome.indices().is_some()).count();
        assert_eq!(Ok(COMMANDS), u64::try_from(good), "each is told where its value stands");
        self.out.clear();
    }

    /// The names in the messages to the leader that wait.
    fn submitted(&self) -> Vec<CommandId> {
        let messages = self.out.iter().filter_map(|effect| match effect {
            Effect::Send(Outbound::Proposer(_, ToProposer::Submit { commands, .. })) => {
                Some(commands)
            }
            Effect::Send(_) | Effect::Event(_) | Effect::Done { .. } => None,
        });
        messages.flatten().map(|submission| submission.id).collect()
    }

    fn step(&mut self, input: Input) {
        self.core.step(Instant::default(), input, &mut self.out);
    }
}

fn notices(notices: Vec<Notice>) -> Input {
    received(
        LEARNERS[0],
        ToGateway::Notices { learner: learner(LEARNERS[0]), notices, format: FormatVersion::FIRST },
    )
}

fn received(from: u64, message: ToGateway) -> Input {
    Input::Received { from: node(from), epoch: Some(epoch().id()), message }
}
