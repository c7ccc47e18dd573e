//! A directed case for the history that ends after a number of revisions.

use paxosd_core::kv::{Op, Put, Quota, Request, Txn};
use paxosd_core::paxos::learner::{Effect, Input};
use paxosd_core::paxos::message::{Outbound, ToLearner, ToProposer};
use paxosd_core::types::{FormatVersion, Operation, Revision};

use super::directed::ballot;
use super::ground::{self, LATER};
use super::upgrades::after;

pub(super) fn a_learner_proposes_to_drop_the_revisions_beyond_its_count() {
    let keys = |request: Request| Operation::Keys { request: request.to_bytes() };
    let resize =
        Request::Resize { from: Quota::NEW, to: Quota { max_bytes: 80_000, ..Quota::NEW } };
    let first =
        [Operation::RaiseFormat { version: FormatVersion::NEWEST }, Operation::Open, keys(resize)];
    let put = keys(Request::Txn(Txn::of(vec![Op::Put(Put::new("k", vec![0; 743]))])));
    let (mut learner, mut out) = (after(first.into_iter().chain(vec![put; 49])), Vec::new());
    let first_unchosen = learner.status().delivered_slot.next();
    let message = ToLearner::Heartbeat { ballot: ballot(5), first_unchosen };
    let (from, epoch) = (ground::proposer(0).node(), learner.epoch());
    learner.step(LATER, Input::Received { from, epoch, message }, &mut out);
    learner.keep_revisions(20);
    learner.tick(LATER, &mut out);
    let wanted = Request::Expire(Revision::new(30)).to_bytes();
    let proposes = |effect: &Effect| {
        matches!(effect, Effect::Send(Outbound::Proposer(_, ToProposer::Submit { commands, .. }))
            if commands.iter().any(|it| it.command.ends_with(&wanted)))
    };
    assert!(out.iter().any(proposes), "the history keeps too many revisions");
}
