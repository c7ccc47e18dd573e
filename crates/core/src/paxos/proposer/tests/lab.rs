//! A single proposer under test, with shortcuts that bring it into each phase.

use super::*;

/// Proposer 1. `seen` contains all its effects.
pub(super) struct Lab {
    pub(super) proposer: Proposer,
    pub(super) now: u64,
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

    /// No learner knows an epoch.
    pub(super) fn unformed() -> Self {
        let mut lab = Self::with(config(1));
        for id in LEARNERS {
            lab.tell_from(id, ToProposer::Epoch(None));
        }
        lab
    }

    /// It knows the epoch and can reach all nodes.
    pub(super) fn following() -> Self {
        let mut lab = Self::unformed();
        for id in 2..=9 {
            lab.link_up(id);
        }
        for id in ACCEPTORS {
            lab.tell(active(id));
        }
        lab.seen.clear();
        lab
    }

    /// A quorum has said that there is no leader.
    pub(super) fn preparing() -> Self {
        let mut lab = Self::following();
        let nonce = lab.asks();
        lab.unled(nonce);
        lab
    }

    /// A quorum has promised. Nothing was accepted before.
    pub(super) fn leading() -> Self {
        let mut lab = Self::following();
        lab.promised();
        lab
    }

    pub(super) fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.proposer.step(at(self.now), input, &mut out);
        self.proposer.flush(at(self.now), &mut out);
        self.proposer.check_invariants();
        self.seen.extend(out.clone());
        out
    }

    pub(super) fn tell(&mut self, message: ToProposer) -> Vec<Effect> {
        self.tell_under(epoch().id(), message)
    }

    pub(super) fn tell_under(&mut self, digest: EpochId, message: ToProposer) -> Vec<Effect> {
        self.step(Input::Received { from: node(GATEWAY), epoch: Some(digest), message })
    }

    pub(super) fn tell_from(&mut self, id: u64, message: ToProposer) -> Vec<Effect> {
        let epoch = self.proposer.epoch();
        self.step(Input::Received { from: node(id), epoch, message })
    }

    pub(super) fn link_up(&mut self, id: u64) -> Vec<Effect> {
        self.step(Input::LinkUp(node(id)))
    }

    pub(super) fn link_down(&mut self, id: u64) {
        self.step(Input::LinkDown(node(id)));
    }

    /// Lets time pass.
    pub(super) fn pass(&mut self, ms: u64) -> Vec<Effect> {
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

    /// Lets time pass, while all acceptors answer its heartbeats.
    pub(super) fn pass_with_answers(&mut self, ms: u64) {
        for _ in 0..2 {
            self.pass(ms / 2);
            for id in ACCEPTORS {
                self.tell(heartbeat_ack(id, self.ballot(), JournalPressure::default()));
            }
        }
    }

    /// Whether it steps down when a learner asks it to decide the slot `number`.
    pub(super) fn is_deposed_for(&mut self, number: u64) -> bool {
        assert!(self.status().is_leader);
        let (from_slot, through) = (slot(number), slot(number));
        self.tell_from(7, ToProposer::ResolveSlots { from_slot, through });
        !self.status().is_leader
    }

    /// Waits until it asks for a leader. Returns the number of the question.
    pub(super) fn asks(&mut self) -> u64 {
        for _ in 0..20 * TIMEOUT {
            let out = self.pass(1);
            let nonce = out.iter().find_map(|effect| {
                if let Effect::Send(Outbound::Witness(_, ToWitness::IsLeaderAlive { nonce })) =
                    effect
                {
                    Some(*nonce)
                } else {
                    None
                }
            });
            if let Some(nonce) = nonce {
                return nonce;
            }
        }
        panic!("it never asks");
    }

    /// A quorum says that there is no leader.
    pub(super) fn unled(&mut self, nonce: u64) -> Vec<Effect> {
        self.tell(led(4, nonce, false));
        self.tell(led(5, nonce, false))
    }

    /// Makes it the leader. Nothing was accepted before.
    pub(super) fn promised(&mut self) {
        if !self.status().in_election {
            let nonce = self.asks();
            self.unled(nonce);
        }
        for id in [4, 5] {
            self.tell(self.promise(id, &[]));
        }
        assert!(self.status().is_leader);
    }

    /// The ballot of its newest phase 1.
    pub(super) fn prepared(&self) -> Option<Ballot> {
        self.prepares().map(|(ballot, _)| ballot)
    }

    pub(super) fn prepares(&self) -> Option<(Ballot, Slot)> {
        events(&self.seen).into_iter().rev().find_map(|event| {
            if let Event::Prepares { ballot, from_slot } = event {
                Some((ballot, from_slot))
            } else {
                None
            }
        })
    }

    /// The complete promise of an acceptor in the newest phase 1.
    pub(super) fn promise(&self, id: u64, votes: &[(u64, Ballot, &str)]) -> ToProposer {
        let (ballot, from_slot) = self.prepares().unwrap();
        page(id, ballot, from_slot.get(), votes, None)
    }

    /// The last ballot that it led with.
    pub(super) fn ballot(&self) -> Ballot {
        self.prepared().unwrap()
    }

    pub(super) fn status(&self) -> ProposerStatus {
        self.proposer.status(at(self.now))
    }

    pub(super) fn missing(&self) -> Vec<u8> {
        self.status().missing.iter().map(|id| id.node().get()).collect()
    }

    pub(super) fn submit(&mut self, number: u64, commands: &[Command]) -> Vec<Effect> {
        self.tell(submission(number, commands))
    }

    /// Fills the window. Each slot contains one write.
    pub(super) fn fill_window(&mut self) {
        for number in 1..=4 {
            self.submit(number, &[write(1, number, &["a"])]);
        }
        assert_eq!(self.status().in_flight, WINDOW);
    }

    /// The proposals with its newest ballot, in order.
    pub(super) fn proposals(&self) -> Vec<(u64, Batch)> {
        let newest = self.prepared();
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

    /// An acceptor's vote for the proposal in a slot.
    pub(super) fn vote(&self, id: u64, number: u64) -> Vote {
        let proposals: BTreeMap<_, _> = self.proposals().into_iter().collect();
        let digest = proposals[&number].digest();
        Vote { acceptor: acceptor(id), slot: slot(number), ballot: self.ballot(), digest }
    }

    /// A quorum votes for the proposal in a slot.
    pub(super) fn choose(&mut self, number: u64) -> Vec<Effect> {
        self.tell(ToProposer::Vote(self.vote(4, number)));
        self.tell(ToProposer::Vote(self.vote(5, number)))
    }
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
            window_slots: WINDOW,
            spare_delay: Duration::ZERO,
            batch_bytes_min: 1,
            batch_bytes_max: BATCH_BYTES,
            batch_commands_max: BATCH_COMMANDS,
            queue_commands_max: QUEUE,
            queue_bytes_max: 10_000,
            replace_after: None,
            fill_slots_max: FILL,
            format_max: FormatVersion::NEWEST,
        },
    }
}
