//! Tests of the pre-vote, and of the choice of ballots.

use std::assert_matches;

use super::*;

#[test]
fn phase_1_starts_only_if_a_quorum_reports_no_leader() {
    let mut lab = Lab::following();
    let nonce = lab.await_pre_vote();
    lab.receive(pre_vote_reply(4, nonce, false));
    lab.receive(pre_vote_reply(4, nonce, false));
    lab.receive(pre_vote_reply(5, nonce, true));
    lab.receive(pre_vote_reply(20, nonce, false));
    lab.receive(pre_vote_reply(6, nonce - 1, false));
    assert_eq!(lab.prepared_ballot(), None);
    lab.receive(pre_vote_reply(6, nonce, false));
    assert!(lab.prepared_ballot().is_some());
}

#[test]
fn while_a_quorum_hears_a_leader_only_the_pre_vote_is_repeated() {
    let mut lab = Lab::following();
    for _ in 0..20 {
        let nonce = lab.await_pre_vote();
        lab.receive(pre_vote_reply(4, nonce, true));
        lab.receive(pre_vote_reply(5, nonce, true));
        lab.receive(pre_vote_reply(6, nonce, false));
        assert_eq!(lab.prepared_ballot(), None);
    }
}

#[test]
fn a_follower_starts_a_pre_vote_only_if_heartbeats_stop() {
    let mut lab = Lab::following();
    for _ in 0..100 {
        lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 2) });
        assert_eq!(events(&lab.advance(HEARTBEAT)), []);
    }
    assert_eq!(lab.status().leader, Some(ballot(5, 2)));
    let silence = lab.advance(TIMEOUT * 3 / 2);
    assert!(events(&silence).contains(&Event::Asks));
    assert_eq!(lab.status().leader, None);
}

#[test]
fn a_broken_link_to_the_leader_is_noticed_at_once() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    lab.link_down(3);
    assert_eq!(lab.advance(HEARTBEAT / 2), []);
    lab.link_down(2);
    assert_eq!(events(&lab.advance(HEARTBEAT / 2)), [Event::Asks]);
}

#[test]
fn an_old_leader_is_not_followed_again() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Heartbeat { ballot: ballot(6, 3) });
    assert_eq!(events(&lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 2) })), []);
    assert_eq!(lab.status().leader, Some(ballot(6, 3)));
}

#[test]
fn ballots_rise_with_the_clock_and_above_every_ballot_seen() {
    let mut lab = Lab::following();
    let nonce = lab.await_pre_vote();
    let asked_at = CLOCK + lab.now;
    lab.report_no_leader(nonce);
    assert_eq!(lab.prepared_ballot().unwrap().round, asked_at);
    // Another node's clock is ahead. The next ballot is just above the one seen.
    let far = ballot(10 * CLOCK, 2);
    lab.receive(nack(4, lab.prepared_ballot().unwrap(), Refusal::Promised(far)));
    let nonce = lab.await_pre_vote();
    lab.report_no_leader(nonce);
    assert_eq!(lab.prepared_ballot().unwrap().round, 10 * CLOCK + 1);
}

#[test]
fn two_starts_in_the_same_millisecond_have_different_ballots() {
    let lives = [1, 2].map(|life| {
        let config = ProposerConfig { incarnation: Incarnation(life), ..config(1) };
        let mut lab = Lab::with(config);
        lab.receive(active_identity(4));
        lab.receive(active_identity(5));
        let nonce = lab.await_pre_vote();
        lab.report_no_leader(nonce);
        lab.prepared_ballot().unwrap()
    });
    assert_eq!(lives[0].round, lives[1].round);
    assert_ne!(lives[0], lives[1]);
}

#[test]
fn two_proposers_that_start_together_elect_one_leader() {
    for seed in 0..40 {
        let mut duel = Duel::new(seed);
        duel.run(3_000);
        let leaders: Vec<_> = duel.leaders().collect();
        assert_eq!(leaders.len(), 1, "seed {seed}");
        // The leader stays, because no proposer replaces a leader that sends heartbeats.
        duel.run(3_000);
        assert_eq!(duel.leaders().collect::<Vec<_>>(), leaders, "seed {seed}");
    }
}

#[test]
fn two_proposers_that_collided_wait_for_different_times() {
    let waits: BTreeSet<u64> = (0..20)
        .map(|seed| {
            let mut lab = Lab::seeded(config(1), [seed; 32]);
            lab.receive(active_identity(4));
            lab.receive(active_identity(5));
            let nonce = lab.await_pre_vote();
            lab.report_no_leader(nonce);
            let ballot = ballot(2 * CLOCK, 2);
            lab.receive(nack(4, lab.prepared_ballot().unwrap(), Refusal::Promised(ballot)));
            let collided = lab.now;
            lab.await_pre_vote();
            lab.now - collided
        })
        .collect();
    assert!(waits.len() > 10, "{waits:?}");
    assert!(waits.iter().all(|wait| *wait <= TIMEOUT / 2 + 1), "{waits:?}");
}

#[test]
fn a_successor_prepares_at_once_without_a_pre_vote() {
    let mut lab = Lab::following();
    lab.receive(ToProposer::Heartbeat { ballot: ballot(5, 2) });
    let effects = lab.receive(ToProposer::Resign { ballot: ballot(5, 2) });
    assert_matches!(events(&effects)[..], [Event::Prepares { .. }]);
    assert!(lab.prepared_ballot().unwrap() > ballot(5, 2));
}

/// Two proposers and three acceptors with disks. Each message takes one millisecond.
struct Duel {
    now: u64,
    proposers: BTreeMap<NodeId, Proposer>,
    acceptors: BTreeMap<AcceptorId, (Option<Durable<Disk>>, PreVoteResponder)>,
    in_transit: Vec<(NodeId, Option<EpochId>, Outbound)>,
}

impl Duel {
    fn new(seed: u8) -> Self {
        let proposers = [1, 2].map(|id| {
            let mut rng = [seed; 32];
            rng[0] = u8::try_from(id).unwrap();
            let mut proposer = Proposer::new(config(id), at(0), rng).adapting();
            let peers = Peers { proposers: proposers(), ..Peers::default() };
            proposer.step(at(0), Input::Peers(peers), &mut Vec::new());
            for learner in LEARNERS {
                let (from, message) = (node(learner), ToProposer::Epoch(None));
                let unformed = Input::Received { from, epoch: None, message };
                proposer.step(at(0), unformed, &mut Vec::new());
            }
            (node(id), proposer)
        });
        let acceptors = ACCEPTORS.map(|id| {
            let config = AcceptorConfig {
                me: acceptor(id),
                cluster: CLUSTER.to_owned(),
                storage: directory(id),
                page_bytes: 1_000,
                accept_window_slots: 100,
                trim_slots: 10,
                asks_to_vote: false,
            };
            let (durable, _) = Durable::open(config, Disk::new(1 << 16)).unwrap();
            (
                acceptor(id),
                (Some(durable), PreVoteResponder::new(at(0), Duration::from_millis(TIMEOUT))),
            )
        });
        Self {
            now: 0,
            proposers: proposers.into(),
            acceptors: acceptors.into(),
            in_transit: Vec::new(),
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1;
            for (from, epoch, outbound) in std::mem::take(&mut self.in_transit) {
                self.deliver(from, epoch, outbound);
            }
            let now = at(self.now);
            let mut sent = Vec::new();
            for (&id, proposer) in &mut self.proposers {
                let mut out = Vec::new();
                if proposer.deadline().is_some_and(|due| due <= now) {
                    proposer.tick(now, &mut out);
                    proposer.flush(now, &mut out);
                }
                sent.push((id, proposer.epoch(), out));
            }
            for (id, epoch, out) in sent {
                self.send(id, epoch, out);
            }
        }
    }

    fn send(&mut self, from: NodeId, epoch: Option<EpochId>, out: Vec<Effect>) {
        for effect in out {
            if let Effect::Send(outbound) = effect {
                self.in_transit.push((from, epoch, outbound));
            }
        }
    }

    fn deliver(&mut self, from: NodeId, epoch: Option<EpochId>, outbound: Outbound) {
        let now = at(self.now);
        match outbound {
            Outbound::Proposer(to, message) => {
                let Some(proposer) = self.proposers.get_mut(&to.node()) else { return };
                let mut out = Vec::new();
                let input = Input::Received { from, epoch, message };
                proposer.step(now, input, &mut out);
                proposer.flush(now, &mut out);
                let epoch = proposer.epoch();
                self.send(to.node(), epoch, out);
            }
            Outbound::Acceptor(to, message) => {
                let (durable, _) = self.acceptors.get_mut(&to).unwrap();
                let request = Request { from, epoch, message };
                let (next, replies) = durable.take().unwrap().turn([((), request)]).unwrap();
                *durable = Some(next);
                for ((), EpochReply { epoch, reply }) in replies {
                    let outbound = reply.to_sender(to, from, Role::Proposer);
                    self.in_transit.extend(outbound.map(|outbound| (to.node(), epoch, outbound)));
                }
            }
            Outbound::Witness(to, message) => {
                let (durable, responder) = self.acceptors.get_mut(&to).unwrap();
                let voter = durable.as_ref().unwrap().voter(u64::MAX);
                let outbound = responder.answer(now, (to, &voter), (from, epoch), &message);
                self.in_transit.extend(outbound.map(|outbound| (to.node(), epoch, outbound)));
            }
            Outbound::Learner(..) | Outbound::Gateway(..) => {}
        }
    }

    fn leaders(&self) -> impl Iterator<Item = Ballot> {
        let statuses = self.proposers.values().map(|it| it.status(at(self.now)));
        statuses.filter(|it| it.is_leader).filter_map(|it| it.leader)
    }
}
