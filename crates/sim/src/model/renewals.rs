//! The directed cases for a learner's deputy: both get the same random slots, which are full of
//! what a copy without keys could get wrong.

use bytes::Bytes;
use paxosd_core::kv::users::{Credential, Edit};
use paxosd_core::kv::{
    Attach, Delete, Extras, Grant, KeyRange, LeaseId, Op, Put, Request, Tick, Txn,
};
use paxosd_core::paxos::learner::{Effect, Input, Learner, RenewalResponder};
use paxosd_core::paxos::message::{Accepted, Outbound, ToGateway, ToLearner};
use paxosd_core::types::{
    Batch, Command, CommandId, FormatVersion, Operation, Pass, Sequence, SessionId, Slot,
};
use rand::RngExt as _;
use uuid::Uuid;

use super::directed::{ballot, formed_learner};
use super::ground::{self, NOW};
use crate::rng::SimRng;

pub(super) fn a_deputy_answers_as_its_learner_will() {
    let answered: usize = (0..200).map(|seed| play(&mut SimRng::of_seed(seed))).sum();
    assert!(answered > 1_000, "deputies have answered only {answered} renewals");
}

/// A deputy cannot know how many values transactions append. If those aged the sessions, it would
/// confirm a renewal whose session its learner has forgotten.
pub(super) fn a_deputy_keeps_the_sessions_of_its_learner() {
    let lease = LeaseId::new(1).expect("it is not 0");
    let other = |number| CommandId { session: SessionId(Uuid::from_u128(2 << 100)), ..id(number) };
    let keys = |request: Request| Operation::Keys { request: request.to_bytes() };
    let append = Extras { then: vec!["1".into(); 200], ..Extras::default() };
    let (mut learner, mut deputy) = (formed_learner(), None);
    let slots = [
        (id(1), Operation::RaiseFormat { version: FormatVersion::TXN_EXTRAS }),
        (id(2), Operation::Open),
        (other(1), Operation::Open),
        (id(3), keys(Request::Grant(Grant { lease, ttl: 9 }))),
        (other(2), keys(append.around(Request::Txn(Txn::default())))),
        (id(4), keys(Request::Renew(lease))),
    ];
    let mut answered = 0;
    for (number, (id, operation)) in (1..).zip(slots) {
        deputy = deputy.or_else(|| learner.deputy());
        let command =
            Command { id, lowest_open: Sequence(0), origin: ground::gateway(), operation };
        answered += give_both(&mut learner, deputy.as_mut(), number, &[command]);
    }
    assert!(answered == 1, "the deputy does not answer");
}

/// Returns how many renewals the deputies have answered.
fn play(rng: &mut SimRng) -> usize {
    let (mut learner, mut deputy, mut answered) = (formed_learner(), None, 0);
    let mut commands: Vec<Command> = Vec::new();
    for number in 1..150 {
        if number % 30 == 0 {
            deputy = learner.deputy();
        }
        let ticks = learner.log().map_or(0, |log| log.store().ticks());
        let operation = match number {
            1 => Operation::RaiseFormat { version: FormatVersion::USERS },
            2 => Operation::Open,
            _ if rng.random_ratio(1, 20) => Operation::Cancel { target: id(number + 1) },
            40 => users(Edit::AddUser("ann".into(), Credential::NoPassword)),
            100 => users(Edit::DeleteUser("ann".into())),
            _ => Operation::Keys { request: request(ticks, rng).to_bytes() }
                .with_pass(rng.random_ratio(1, 8).then_some(Pass::User(1))),
        };
        let origin = ground::gateway();
        commands.push(Command { id: id(number), lowest_open: Sequence(0), origin, operation });
        let repeated = commands.get(rng.random_range(0..5 * commands.len()));
        let both: Vec<_> = commands.last().into_iter().chain(repeated).cloned().collect();
        answered += give_both(&mut learner, deputy.as_mut(), number, &both);
    }
    answered
}

/// Returns how many renewals in this slot the deputy has answered.
fn give_both(
    learner: &mut Learner,
    deputy: Option<&mut RenewalResponder>,
    slot: u64,
    commands: &[Command],
) -> usize {
    let (slot, batch) = (Slot::new(slot), Batch::of(commands));
    let message = ToLearner::Chosen(Accepted { slot, ballot: ballot(5), batch });
    let (epoch, mut early, mut late) = (learner.epoch(), Vec::new(), Vec::new());
    if let Some(deputy) = deputy {
        deputy.step(epoch, &message);
        deputy.flush(&mut early);
    }
    let from = ground::proposer(0).node();
    learner.step(NOW, Input::Received { from, epoch, message }, &mut late);
    learner.flush(NOW, &mut late);
    let (early, late) = (answers(early), answers(late));
    assert!(early.iter().all(|it| late.contains(it)), "a deputy contradicts its learner");
    early.len()
}

fn users(edit: Edit) -> Operation {
    Operation::Keys { request: Request::Users(Box::new(edit)).to_bytes() }
}

pub(super) fn id(number: u64) -> CommandId {
    CommandId { session: SessionId(Uuid::from_u128(1 << 100)), sequence: Sequence(number) }
}

fn request(ticks: u64, rng: &mut SimRng) -> Request {
    let lease = LeaseId::new(rng.random_range(1..=3)).expect("it is not 0");
    let key = Bytes::from(if rng.random() { "mine" } else { "theirs" });
    let txn = |op| Request::Txn(Txn::of(vec![op]));
    let request = match rng.random_range(0..16) {
        0..=3 => {
            return Request::Tick(Tick { after: ticks, clock: 1, reading_us: ticks * 1_000_000 });
        }
        4..=6 => return Request::Grant(Grant { lease, ttl: rng.random_range(1..=2) }),
        7 => Request::Revoke(lease),
        8 | 9 => txn(Op::Put(Put { lease: Attach::To(lease), ..Put::new(key, "") })),
        10 => txn(Op::Delete(Delete { keys: KeyRange::One(key), returns_previous: false })),
        _ => Request::Renew(lease),
    };
    if rng.random() {
        return request;
    }
    Request::Within(vec![KeyRange::One("mine".into())], Box::new(request))
}

fn answers(effects: Vec<Effect>) -> Vec<(CommandId, Bytes)> {
    let mut answers = Vec::new();
    for effect in effects {
        if let Effect::Send(Outbound::Gateway(_, ToGateway::Notices { notices, .. })) = effect {
            answers.extend(notices.into_iter().map(|notice| (notice.id, notice.keys)));
        }
    }
    answers
}
