//! Directed cases about a gateway whose machine returns to a snapshot. Random runs lose only a few
//! messages, and save only idle gateways.

use std::time::Duration;

use paxosd_core::paxos::codec::command::BatchBuilder;
use paxosd_core::paxos::codec::frame;
use paxosd_core::paxos::gateway::{Effect, Gateway, GatewayConfig, GatewaySettings, Input};
use paxosd_core::paxos::message::{Envelope, Message, Notice, Outbound, ToGateway, ToProposer};
use paxosd_core::paxos::proposer::{self, Proposer};
use paxosd_core::paxos::state_machine::{Delivery, Outcome, StateMachine};
use paxosd_core::types::{FormatVersion, Instant};

use super::directed::ballot;
use super::ground;
use super::proposer::born;

pub(super) fn a_gateway_is_heard_after_many_lost_messages() {
    let mut small = Small::new();
    let snapshot = small.gateway.clone();
    for _ in 0..100 {
        small.write();
    }
    small.gateway = snapshot;
    assert!(small.write() == [Outcome::Forgotten], "a gateway stays mute");
    assert!(matches!(small.write()[..], [Outcome::Applied { .. }]));
}

pub(super) fn a_write_in_the_snapshot_is_not_applied_again() {
    let mut small = Small::new();
    small.submit();
    let snapshot = small.gateway.clone();
    small.run();
    small.write();
    // A new proposer does not know the numbers of the lost messages.
    (small.gateway, small.proposer) = (snapshot, born(0, 2));
    assert!(small.run() == [Outcome::Forgotten], "a write is applied twice");
    assert_eq!(small.log.count(), 2);
}

/// Here the log forgets, and not the gateway. Only rare seeds evict a session at that moment.
pub(super) fn a_write_in_doubt_gets_no_second_name() {
    let mut small = Small::new();
    small.submit();
    small.gateway.flush(small.now, &mut Vec::new());
    small.log = StateMachine::new(ground::epoch().limits);
    small.now = small.now + Duration::from_secs(2);
    let mut out = Vec::new();
    small.gateway.tick(small.now, &mut out);
    assert!(small.run_with(out) == [Outcome::Forgotten], "a write may be applied twice");
}

/// The first attempt to open a session is chosen late, when the log has forgotten that session.
pub(super) fn a_late_opening_revives_no_session() {
    let (mut small, mut late) = (Small::unopened(), Vec::new());
    small.gateway.flush(small.now, &mut late);
    small.now = small.now + Duration::from_secs(2);
    small.gateway.tick(small.now, &mut Vec::new());
    small.run();
    small.submit();
    let mut write = Vec::new();
    small.gateway.flush(small.now, &mut write);
    assert!(matches!(small.run_with(write.clone())[..], [Outcome::Applied { .. }]));
    (small.log, small.proposer) = (StateMachine::new(ground::epoch().limits), born(0, 2));
    small.run_with(late);
    small.run_with(write);
    assert!(small.log.count() == 0, "a write is applied twice");
}

/// A gateway and a log. The proposer does not lead: the log gets each message that it takes.
struct Small {
    now: Instant,
    gateway: Gateway,
    proposer: Proposer,
    log: StateMachine,
}

impl Small {
    fn new() -> Self {
        let mut small = Self::unopened();
        small.run();
        small
    }

    fn unopened() -> Self {
        let retry = Duration::from_secs(1);
        let settings = GatewaySettings { retry, in_flight_max: 9, message_bytes_max: 999 };
        let (config, now) = (GatewayConfig { me: ground::gateway(), settings }, ground::NOW);
        let gateway = Gateway::new(config, now, [0; 32]).with_tags();
        let log = StateMachine::new(ground::epoch().limits);
        let mut small = Self { now, gateway, proposer: born(0, 1), log };
        small.tell(
            ToGateway::Leading { ballot: ballot(1), format: FormatVersion::FIRST },
            &mut Vec::new(),
        );
        small
    }

    fn write(&mut self) -> Vec<Outcome> {
        self.submit();
        self.run()
    }

    fn submit(&mut self) {
        self.now = self.now + Duration::from_millis(1);
        let deadline = self.now + Duration::from_secs(5);
        self.gateway.submit(self.now, vec!["1".into()], None, deadline).expect("it has room");
    }

    fn run(&mut self) -> Vec<Outcome> {
        self.run_with(Vec::new())
    }

    /// Passes messages until none is left. Returns what callers are told.
    fn run_with(&mut self, mut out: Vec<Effect>) -> Vec<Outcome> {
        let mut told = Vec::new();
        loop {
            self.gateway.flush(self.now, &mut out);
            match out.pop() {
                Some(Effect::Send(Outbound::Proposer(_, submit))) => self.pass(&submit, &mut out),
                Some(Effect::Done { answer, .. }) => told.push(answer.outcome),
                Some(_) => {}
                None => return told,
            }
        }
    }

    fn pass(&mut self, submit: &ToProposer, out: &mut Vec<Effect>) {
        let ToProposer::Submit { commands, .. } = submit else { return };
        let (from, message, mut replies) = (ground::gateway(), submit.clone(), Vec::new());
        self.proposer.step(
            self.now,
            proposer::Input::Received { from, epoch: None, message },
            &mut replies,
        );
        let Some(proposer::Effect::Send(Outbound::Gateway(_, reply))) = replies.pop() else {
            return;
        };
        if !matches!(reply, ToGateway::Refused { .. }) {
            return self.tell(reply, out);
        }
        let (slot, ballot, mut batch) =
            (self.log.slot().next(), ballot(1), BatchBuilder::default());
        for submission in commands {
            batch.push(&submission.command);
        }
        let delivered = self.log.deliver(slot, ballot, batch.finish()).expect("it is readable");
        let notice =
            |Delivery { id, outcome, .. }| Notice { id, outcome, slot, ballot, keys: "".into() };
        let notices = delivered.deliveries.into_iter().map(notice).collect();
        self.tell(
            ToGateway::Notices {
                learner: ground::learner(),
                notices,
                format: FormatVersion::FIRST,
            },
            out,
        );
    }

    /// Sends the gateway a message, through its encoding.
    fn tell(&mut self, message: ToGateway, out: &mut Vec<Effect>) {
        let from = ballot(1).proposer.node();
        let sent = frame::encode(&Envelope::new(from, None, Message::Gateway(message)));
        let arrived = frame::decode(sent).map(|it| it.message);
        let Ok(Message::Gateway(message)) = arrived else { panic!("{arrived:?}") };
        self.gateway.step(self.now, Input::Received { from, epoch: None, message }, out);
    }
}
