//! Decides which learner to ask, by which route and when, and which answer counts.

use std::time::Duration;

use crate::types::{Bug, Instant, LearnerId, NodeId, Revision, planted};

/// How long a learner may take before the next one is asked.
pub const HEDGE: Duration = Duration::from_millis(250);

/// The pause between two probes for a quorum. A read with a shorter timeout makes none.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A probe that takes longer has found no quorum.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// A learner mostly lags by less than a millisecond. It is asked again after these pauses.
const LAG_PAUSES_MS: [u64; 3] = [1, 2, 8];

/// The pause before all learners are asked again, because those that answer lag.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// How a question gets to a learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// Over the link between the nodes, for short answers.
    Link,
    /// Within the process.
    Local,
    /// Over HTTP, for all answers.
    Http,
}

/// What a search needs to know of its read.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Read {
    /// The routes that can carry it, the cheapest first.
    pub routes: &'static [Route],
    /// The caller's timeout.
    pub timeout: Duration,
    /// Whether it needs a quorum.
    pub is_linearizable: bool,
    /// The lowest revision that its answer may have.
    pub floor: Revision,
    /// A learner that was slow or has failed. It is the last of the reachable ones.
    pub slow: Option<LearnerId>,
    /// Whether its node counts as cut off only in a long break.
    pub is_patient: bool,
}

impl Read {
    /// A read that takes any answer.
    #[must_use]
    pub const fn new(routes: &'static [Route], is_linearizable: bool, timeout: Duration) -> Self {
        Self {
            routes,
            timeout,
            is_linearizable,
            floor: Revision::ZERO,
            slow: None,
            is_patient: false,
        }
    }
}

/// A learner, as a client node sees it.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    id: LearnerId,
    is_up: bool,
    is_local: bool,
    turn: Turn,
}

/// How far a learner's attempt over HTTP is in this round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    Ahead,
    Asked,
    Over,
}

impl Candidate {
    /// A learner to which the link `is_up` or not, in this process or another.
    #[must_use]
    pub const fn new(id: LearnerId, is_up: bool, is_local: bool) -> Self {
        Self { id, is_up, is_local, turn: Turn::Ahead }
    }

    /// The learner's id.
    #[must_use]
    pub const fn id(self) -> LearnerId {
        self.id
    }
}

/// The order in which the node `me` asks learners: reachable ones first, and among these the local
/// one. Otherwise each node begins with another one, to spread the load.
#[must_use]
pub fn in_order(me: NodeId, mut learners: Vec<Candidate>) -> Vec<Candidate> {
    let turn = usize::from(me.get()) % learners.len().max(1);
    learners.rotate_left(turn);
    learners.sort_by_key(|learner| (!learner.is_up, !learner.is_local));
    learners
}

/// One question to one learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// Whom to ask.
    pub learner: LearnerId,
    /// How.
    pub route: Route,
    /// How long the learner may take to become ready for the read.
    pub timeout: Duration,
    /// An answer below this revision will not count, so the learner need not build it.
    pub floor: Revision,
}

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// With an answer, and its revision if it has one.
    Served(Option<Revision>),
    /// The learner does not answer this read by this route.
    Declined,
    /// The learner was slow, or has failed.
    Failed,
}

/// What the host of a search does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Begin this attempt. Only attempts over HTTP run side by side.
    Ask(Attempt),
    /// Begin an empty linearizable read, in place of the previous one. Reads need no proposer, and
    /// some take long for good reasons, so only this shows that waiting is of no use.
    Probe,
    /// Wait for a reply, for the probe, until the node is cut off, or until this time.
    Wait(Option<Instant>),
    /// Give up: no learner answers.
    Unanswered,
    /// Give up: the learners that answer lag.
    Lagging,
    /// Give up: there is no quorum.
    CutOff,
}

#[derive(Debug, Clone, Copy)]
enum Probe {
    NotBefore(Instant),
    FailsAt(Instant),
}

/// The search for the answer to one read.
#[derive(Debug)]
pub struct Search {
    read: Read,
    learners: Vec<Candidate>,
    began: Instant,
    /// The routes that are left in this round.
    routes: &'static [Route],
    /// When the next attempt may begin. `None` while one runs that must end first.
    next_at: Option<Instant>,
    /// The attempt to repeat next.
    again: Option<Attempt>,
    /// How many answers were below the floor.
    lags: usize,
    probe: Probe,
}

impl Search {
    /// Begins a search among `learners`, which are [`in_order`].
    #[must_use]
    pub const fn new(now: Instant, read: Read, learners: Vec<Candidate>) -> Self {
        let (routes, probe) = (read.routes, Probe::NotBefore(now));
        Self { read, learners, began: now, routes, next_at: Some(now), again: None, lags: 0, probe }
    }

    /// The learner that was slow or has failed, if any.
    #[must_use]
    pub const fn slow(&self) -> Option<LearnerId> {
        self.read.slow
    }

    /// What to do now. Call it again after each step.
    pub fn step(&mut self, now: Instant, is_cut_off: bool) -> Step {
        if is_cut_off && self.read.floor > Revision::ZERO && self.next_at.is_some() {
            self.read.floor = Revision::ZERO;
            self.begin_round(now);
        }
        if self.next_at.is_some_and(|at| at <= now) {
            if let Some(attempt) = self.again.take().or_else(|| self.next_attempt()) {
                self.set_turn(attempt, Turn::Asked);
                self.next_at = (attempt.route == Route::Http).then_some(now + HEDGE);
                return Step::Ask(attempt);
            }
            if self.lags > 0 && self.read.floor > Revision::ZERO {
                if now.since(self.began) >= self.read.timeout {
                    return Step::Lagging;
                }
                self.begin_round(now + ROUND_PAUSE);
            } else if self.learners.iter().any(|learner| learner.turn == Turn::Asked) {
                self.next_at = None;
            } else {
                return Step::Unanswered;
            }
        }
        self.wait(now, is_cut_off)
    }

    /// An attempt has ended. Returns whether its answer is that of the read.
    #[must_use]
    pub fn on_reply(&mut self, now: Instant, attempt: Attempt, reply: Reply) -> bool {
        self.set_turn(attempt, Turn::Over);
        self.next_at = Some(now);
        let takes_any = attempt.route == Route::Http && planted(Bug::StaleHedge);
        match reply {
            Reply::Served(Some(revision)) if revision < self.read.floor && !takes_any => {
                if let Some(&pause_ms) = LAG_PAUSES_MS.get(self.lags) {
                    self.again = Some(attempt);
                    self.next_at = Some(now + Duration::from_millis(pause_ms));
                }
                self.lags += 1;
            }
            Reply::Served(_) => return true,
            Reply::Declined => {}
            Reply::Failed => self.read.slow = self.read.slow.or(Some(attempt.learner)),
        }
        false
    }

    /// The probe has ended. If learners refused it for another reason than a missing quorum, the
    /// read itself gets that reason.
    pub fn on_probe(&mut self, now: Instant, lacks_quorum: bool) {
        self.probe =
            if lacks_quorum { Probe::FailsAt(now) } else { Probe::NotBefore(now + PROBE_INTERVAL) };
    }

    fn wait(&mut self, now: Instant, is_cut_off: bool) -> Step {
        let may_probe = self.read.is_linearizable && self.read.timeout > PROBE_INTERVAL;
        if !is_cut_off || !may_probe || planted(Bug::ReadWhileCutOff) {
            self.probe = Probe::NotBefore(now);
            return Step::Wait(self.next_at);
        }
        match self.probe {
            Probe::NotBefore(at) | Probe::FailsAt(at) if now < at => {
                Step::Wait(Some(self.next_at.map_or(at, |next| next.min(at))))
            }
            Probe::NotBefore(_) => {
                self.probe = Probe::FailsAt(now + PROBE_TIMEOUT);
                Step::Probe
            }
            Probe::FailsAt(_) => Step::CutOff,
        }
    }

    fn next_attempt(&mut self) -> Option<Attempt> {
        let Read { slow, timeout, floor, .. } = self.read;
        loop {
            let (&route, rest) = self.routes.split_first()?;
            let mut free = self.learners.iter().filter(|it| it.turn == Turn::Ahead);
            if route == Route::Http {
                let next = free.min_by_key(|it| (!it.is_up, Some(it.id) == slow))?;
                return Some(Attempt { learner: next.id, route, timeout, floor });
            }
            self.routes = rest;
            let has_route =
                |it: &Candidate| if route == Route::Link { it.is_up } else { it.is_local };
            if let Some(next) = free.find(|it| has_route(it) && Some(it.id) != slow) {
                return Some(Attempt {
                    learner: next.id,
                    route,
                    timeout: HEDGE.min(timeout / 2),
                    floor,
                });
            }
        }
    }

    fn begin_round(&mut self, at: Instant) {
        (self.routes, self.next_at, self.again) = (self.read.routes, Some(at), None);
        for learner in self.learners.iter_mut().filter(|it| it.turn == Turn::Over) {
            learner.turn = Turn::Ahead;
        }
    }

    fn set_turn(&mut self, attempt: Attempt, turn: Turn) {
        if attempt.route == Route::Http
            && let Some(learner) = self.learners.iter_mut().find(|it| it.id == attempt.learner)
        {
            learner.turn = turn;
        }
    }
}
