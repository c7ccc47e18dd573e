//! A single proposer under test, with shortcuts that bring it into each phase.

use super::*;

/// Proposer 1 with a simulated clock. Methods that pass it an input return the resulting effects.
pub(super) struct Lab {
    pub(super) proposer: Proposer,
    /// The current time, in milliseconds.
    pub(super) now: u64,
    /// All effects of the proposer so far.
    pub(super) seen: Vec<Effect>,
}

impl Lab {
    pub(super) fn with(config: ProposerConfig) -> Self {
        Self::seeded(config, [7; 32])
    }

    pub(super) fn seeded(config: ProposerConfig, seed: [u8; 32]) -> Self {
        let proposer = Proposer::new(config, at(0), seed).adapting();
        let mut lab = Self { proposer, now: 0, seen: Vec::new() };
        lab.step(Input::Peers(Peers {
            acceptors: acceptors(),
            proposers: proposers(),
            learners: learners(),
            gateways: [node(GATEWAY)].into(),
            near: BTreeSet::new(),
        }));
        lab
    }

    /// Returns a proposer to which all learners have reported that they know no epoch.
    pub(super) fn unformed() -> Self {
        let mut lab = Self::with(config(1));
        for id in LEARNERS {
            lab.receive_from(id, ToProposer::Epoch(None));
        }
        lab
    }

    /// Returns a follower that knows the epoch and can reach all nodes.
    pub(super) fn following() -> Self {
        let mut lab = Self::unformed();
        for id in 2..=9 {
            lab.link_up(id);
        }
        for id in ACCEPTORS {
            lab.receive(active_identity(id));
        }
        lab.seen.clear();
        lab
    }

    /// Returns a proposer that has won a pre-vote and has begun phase 1.
    pub(super) fn preparing() -> Self {
        let mut lab = Self::following();
        let nonce = lab.await_pre_vote();
        lab.report_no_leader(nonce);
        lab
    }

    /// Returns the leader of a cluster in which nothing was accepted before.
    pub(super) fn leading() -> Self {
        let mut lab = Self::following();
        lab.become_leader();
        lab
    }

    /// Runs one round with a single input, and checks the invariants.
    pub(super) fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.proposer.step(at(self.now), input, &mut out);
        self.proposer.flush(at(self.now), &mut out);
        self.proposer.check_invariants();
        self.seen.extend(out.clone());
        out
    }

    /// Delivers a message of the first epoch whose sender does not matter, or is the gateway.
    pub(super) fn receive(&mut self, message: ToProposer) -> Vec<Effect> {
        self.receive_in_epoch(epoch().id(), message)
    }

    pub(super) fn receive_in_epoch(&mut self, epoch: EpochId, message: ToProposer) -> Vec<Effect> {
        self.step(Input::Received { from: node(GATEWAY), epoch: Some(epoch), message })
    }

    /// Delivers a message from the node `id`, in the proposer's current epoch.
    pub(super) fn receive_from(&mut self, id: u64, message: ToProposer) -> Vec<Effect> {
        let epoch = self.proposer.epoch();
        self.step(Input::Received { from: node(id), epoch, message })
    }

    pub(super) fn link_up(&mut self, id: u64) -> Vec<Effect> {
        self.step(Input::LinkUp(node(id)))
    }

    pub(super) fn link_down(&mut self, id: u64) {
        self.step(Input::LinkDown(node(id)));
    }

    /// Advances the clock by `ms` milliseconds, and runs every timer that becomes due.
    pub(super) fn advance(&mut self, ms: u64) -> Vec<Effect> {
        let until = self.now + ms;
        let mut out = Vec::new();
        while self.now <= until {
            if self.proposer.deadline().is_some_and(|due| due <= at(self.now)) {
                self.proposer.tick(at(self.now), &mut out);
                self.proposer.flush(at(self.now), &mut out);
            }
            self.now += 1;
        }
        self.now = until;
        self.seen.extend(out.clone());
        out
    }

    /// Advances the clock by `ms` milliseconds, while all acceptors reply to the heartbeats.
    pub(super) fn advance_with_acks(&mut self, ms: u64) {
        for _ in 0..2 {
            self.advance(ms / 2);
            for id in ACCEPTORS {
                self.receive(heartbeat_ack(id, self.ballot(), JournalPressure::default()));
            }
        }
    }

    /// Returns whether the leader steps down when a learner asks it to decide the slot `number`.
    pub(super) fn steps_down_for_slot(&mut self, number: u64) -> bool {
        assert!(self.status().is_leader);
        let (from_slot, through) = (slot(number), slot(number));
        self.receive_from(7, ToProposer::ResolveSlots { from_slot, through });
        !self.status().is_leader
    }

    /// Advances the clock until the proposer begins a pre-vote. Returns the nonce of that pre-vote.
    pub(super) fn await_pre_vote(&mut self) -> u64 {
        for _ in 0..20 * TIMEOUT {
            if let Some(nonce) = pre_vote_nonce(&self.advance(1)) {
                return nonce;
            }
        }
        panic!("the proposer never begins a pre-vote");
    }

    /// Lets a quorum reply to the newest pre-vote that there is no leader.
    pub(super) fn win_pre_vote(&mut self) -> Vec<Effect> {
        self.report_no_leader(pre_vote_nonce(&self.seen).unwrap())
    }

    /// Lets a quorum reply to the pre-vote with `nonce` that there is no leader.
    pub(super) fn report_no_leader(&mut self, nonce: u64) -> Vec<Effect> {
        self.receive(pre_vote_reply(4, nonce, false));
        self.receive(pre_vote_reply(5, nonce, false))
    }

    /// Makes the proposer the leader, with promises that report no votes.
    pub(super) fn become_leader(&mut self) {
        if !self.status().in_election {
            let nonce = self.await_pre_vote();
            self.report_no_leader(nonce);
        }
        for id in [4, 5] {
            self.receive(self.promise(id, &[]));
        }
        assert!(self.status().is_leader);
    }

    /// Returns the ballot of the newest phase 1, if there was one.
    pub(super) fn prepared_ballot(&self) -> Option<Ballot> {
        self.last_prepare().map(|(ballot, _)| ballot)
    }

    /// Returns the ballot and the first slot of the newest phase 1, if there was one.
    pub(super) fn last_prepare(&self) -> Option<(Ballot, Slot)> {
        events(&self.seen).into_iter().rev().find_map(|event| {
            if let Event::Prepares { ballot, from_slot } = event {
                Some((ballot, from_slot))
            } else {
                None
            }
        })
    }

    /// Returns the complete promise of acceptor `id` for the newest phase 1. Each of the `votes` is
    /// a slot, a ballot and a value.
    pub(super) fn promise(&self, id: u64, votes: &[(u64, Ballot, &str)]) -> ToProposer {
        let (ballot, from_slot) = self.last_prepare().unwrap();
        promise_page(id, ballot, from_slot.get(), votes, None)
    }

    /// Returns the ballot of the newest phase 1, which must exist.
    pub(super) fn ballot(&self) -> Ballot {
        self.prepared_ballot().unwrap()
    }

    pub(super) fn status(&self) -> ProposerStatus {
        self.proposer.status(at(self.now))
    }

    /// Returns the ids of the acceptors that the status reports as missing.
    pub(super) fn missing(&self) -> Vec<u8> {
        self.status().missing.iter().map(|id| id.node().get()).collect()
    }

    /// Delivers the gateway's message with this `number`.
    pub(super) fn submit(&mut self, number: u64, commands: &[Command]) -> Vec<Effect> {
        self.receive(submission(number, commands))
    }

    /// Fills the window. Each slot contains one write.
    pub(super) fn fill_window(&mut self) {
        for number in 1..=4 {
            self.submit(number, &[write(1, number, &["a"])]);
        }
        assert_eq!(self.status().in_flight, WINDOW_SLOTS);
    }

    /// Returns the slots and batches that were proposed with the newest ballot, in order.
    pub(super) fn proposals(&self) -> Vec<(u64, Batch)> {
        let newest = self.prepared_ballot();
        let proposed = |effect: &Effect| {
            if let Effect::Send(Outbound::Learner(to, ToLearner::Proposed(it))) = effect
                && *to == learner(7)
                && Some(it.ballot) == newest
            {
                Some((it.slot.get(), it.batch.clone()))
            } else {
                None
            }
        };
        self.seen.iter().filter_map(proposed).collect()
    }

    /// Returns the vote of acceptor `id` for the proposal in the slot `number`.
    pub(super) fn vote(&self, id: u64, number: u64) -> Vote {
        let proposals: BTreeMap<_, _> = self.proposals().into_iter().collect();
        let digest = proposals[&number].digest();
        Vote { acceptor: acceptor(id), slot: slot(number), ballot: self.ballot(), digest }
    }

    /// Lets acceptors 4 and 5 vote for the proposal in the slot `number`, which chooses it.
    pub(super) fn choose(&mut self, number: u64) -> Vec<Effect> {
        self.receive(ToProposer::Vote(self.vote(4, number)));
        self.receive(ToProposer::Vote(self.vote(5, number)))
    }
}

/// Returns the nonce of the last pre-vote in `effects`. Probes use the same request, but no event
/// follows them.
fn pre_vote_nonce(effects: &[Effect]) -> Option<u64> {
    effects.windows(2).rev().find_map(|pair| match pair {
        [
            Effect::Send(Outbound::Witness(_, ToPreVoteResponder::IsLeaderAlive { nonce })),
            Effect::Event(Event::Asks),
        ] => Some(*nonce),
        _ => None,
    })
}

pub(super) fn config(id: u64) -> ProposerConfig {
    ProposerConfig {
        me: proposer(id),
        incarnation: Incarnation(1),
        cluster: CLUSTER.to_owned(),
        acceptors: acceptors(),
        learners: learners(),
        limits: LIMITS,
        clock_ms_at_zero: CLOCK,
        settings: ProposerSettings {
            heartbeat: Duration::from_millis(HEARTBEAT),
            timeout: Duration::from_millis(TIMEOUT),
            resend: Duration::from_millis(RESEND),
            drain: Duration::from_millis(DRAIN),
            window_slots: WINDOW_SLOTS,
            spare_delay: Duration::ZERO,
            batch_bytes_min: 1,
            batch_bytes_max: BATCH_BYTES,
            batch_commands_max: BATCH_COMMANDS,
            queue_commands_max: QUEUE_COMMANDS,
            queue_bytes_max: 10_000,
            replace_after: None,
            fill_slots_max: FILL_SLOTS,
            format_max: FormatVersion::NEWEST,
        },
    }
}
