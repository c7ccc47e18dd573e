//! Decides which learner to ask for a read, by which route and when, and which response to accept.

use std::time::Duration;

use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId, NodeId, Revision};

/// How long a learner may take before the next learner is also asked, unless reads were measured
/// to take longer.
pub const HEDGE: Duration = Duration::from_millis(250);

/// The pause between two probes, the empty reads that test whether a quorum is reachable. A read
/// whose timeout is not longer than this makes no probes.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A test read (probe) that takes longer than this many hedge delays counts as having found no
/// quorum.
const QUORUM_PROBE_HEDGE_DELAYS: u32 = 2;

/// The pauses before a lagging learner is asked again, in milliseconds. A learner usually lags by
/// less than a millisecond.
const LAGGING_LEARNER_RETRY_PAUSES_MS: [u64; 3] = [1, 2, 8];

/// The pause before all learners are asked again, after every learner that responded was lagging.
const PAUSE_BEFORE_ASKING_ALL_AGAIN: Duration = Duration::from_millis(50);

/// How a request reaches a learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// Over the persistent connection between the nodes. Only for short responses.
    Link,
    /// By a direct call to the learner that runs in this process.
    Local,
    /// Over HTTP, for responses of any size.
    Http,
}

/// The properties of a read that decide which learners are asked, how, and for how long.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    /// The transports that can carry the read (such as the link between nodes, or HTTP), cheapest
    /// first.
    pub routes: &'static [Route],
    /// The caller's timeout.
    pub timeout: Duration,
    /// Whether the read needs confirmation by a quorum.
    pub is_linearizable: bool,
    /// The lowest revision that the response may have.
    pub floor: Revision,
    /// A learner that was slow or has failed. It is tried last among the reachable learners.
    pub slow: Option<LearnerId>,
    /// Whether the read keeps waiting while the leader is briefly unreachable. If so, this node is
    /// treated as disconnected from the cluster only after a long outage.
    pub is_patient: bool,
}

impl Read {
    /// Returns a read that accepts a response at any revision.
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
    /// The learner's id.
    id: LearnerId,
    /// Whether this node's persistent connection to the learner is up.
    is_link_up: bool,
    /// Whether the learner runs in this process.
    is_local: bool,
    /// Whether this learner has been asked over HTTP, and whether that request has finished.
    http_state: HttpState,
}

/// The state of the HTTP request to one learner. When the search starts over, a finished request is
/// reset to `NotAsked`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HttpState {
    /// The learner has not been asked yet.
    NotAsked,
    /// The attempt is in flight.
    InFlight,
    /// The attempt has finished.
    Finished,
}

impl Candidate {
    /// Describes a learner. `is_up` says whether the link to it is up, and `is_local` whether it
    /// runs in this process.
    #[must_use]
    pub const fn new(id: LearnerId, is_up: bool, is_local: bool) -> Self {
        Self { id, is_link_up: is_up, is_local, http_state: HttpState::NotAsked }
    }

    /// The learner's id.
    #[must_use]
    pub const fn id(self) -> LearnerId {
        self.id
    }

    /// Whether this node's link to the learner is up.
    #[must_use]
    pub const fn is_link_up(self) -> bool {
        self.is_link_up
    }

    pub(super) const fn is_local(self) -> bool {
        self.is_local
    }
}

/// Sorts `learners` into the order in which the node `me` asks them: reachable learners first, and
/// among these the local one. Otherwise each node starts with a different learner, to spread the
/// load.
#[must_use]
pub fn in_order(me: NodeId, mut learners: Vec<Candidate>) -> Vec<Candidate> {
    let rotation = usize::from(me.get()) % learners.len().max(1);
    learners.rotate_left(rotation);
    learners.sort_by_key(|learner| (!learner.is_link_up, !learner.is_local));
    learners
}

/// One request to one learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt {
    /// The learner to ask.
    pub learner: LearnerId,
    /// The transport that carries the request: the link between the nodes, a local call, or HTTP.
    pub route: Route,
    /// How long the learner may take to become ready for the read.
    pub timeout: Duration,
    /// A response below this revision will be discarded, so the learner need not build it.
    pub floor: Revision,
}

/// The result of one request to one learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// The learner responded, with this revision if the response has one.
    Served(Option<Revision>),
    /// The read was not served over the transport that was tried, for example because the response
    /// is too long for the link between the nodes. The search continues, and does not mark the
    /// learner as slow.
    Declined,
    /// The learner was slow, or has failed.
    Failed,
}

/// The next action that the caller of `Search::step` must perform to get a read served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Send this request to a learner. Earlier requests keep running until their timeouts. At most
    /// one request that does not use HTTP runs at a time.
    Ask(Attempt),
    /// Begin a *probe*: an empty linearizable read that tests whether a quorum is reachable. It
    /// replaces any previous probe. A missing leader or a slow read does not prove that the quorum
    /// is gone, because reads need no leader and may be slow for good reasons. Only a failed probe
    /// shows that waiting is useless.
    Probe,
    /// Wait until an attempt or the quorum probe finishes, the node loses contact with the leader,
    /// or this time is reached.
    Wait(Option<Instant>),
    /// Give up: no learner responds.
    Unanswered,
    /// Give up: every learner that responds is behind the read's minimum revision.
    Lagging,
    /// Give up: there is no quorum.
    CutOff,
}

/// The state of the probe, an empty read that tests whether a quorum is reachable.
#[derive(Debug, Clone, Copy)]
enum Probe {
    /// No test read for a quorum is running, and the next one may begin at this time.
    NotBefore(Instant),
    /// The caller's read fails at this time, unless the running test read reaches a quorum first.
    FailsAt(Instant),
}

/// A running attempt over a link or within this process.
#[derive(Debug, Clone, Copy)]
struct DirectAttempt {
    learner: LearnerId,
    /// From this time on, the learner counts as slow, and other learners are asked too.
    overdue_at: Instant,
    /// When the search stops waiting for the attempt, so that the host needs no timer for it.
    expires_at: Instant,
}

/// The search for a learner that serves one read.
///
/// The I/O layer calls [`Search::step`] in a loop, and carries out each [`Step`]. It reports each
/// finished attempt with [`Search::on_reply`], and each finished quorum probe with
/// [`Search::on_probe`]. The search is over when `on_reply` returns `true`, or when `step` gives
/// up.
///
/// A *round* tries each route, and each learner over HTTP, once. Another round follows only if a
/// learner responded below the read's minimum revision.
#[derive(Debug)]
pub struct Search {
    /// The requirements of the read, such as its timeout and its minimum revision.
    read: Read,
    /// The learners that can serve the read, in order of preference.
    learners: Vec<Candidate>,
    began_at: Instant,
    /// The transports (link, local call, HTTP) that are left to try before the search starts over.
    remaining_routes: &'static [Route],
    /// When the next attempt may begin. `None` while the search must wait for a running attempt.
    next_attempt_at: Option<Instant>,
    /// How long an attempt may take before the next one begins beside it.
    hedge_delay: Duration,
    /// Whether the host keeps an overdue direct attempt running. Otherwise it awaits that attempt
    /// alone, which must therefore end when it is overdue.
    keeps_direct_attempts: bool,
    direct_attempt: Option<DirectAttempt>,
    /// An attempt to repeat before any other, because its learner was lagging.
    attempt_to_retry: Option<Attempt>,
    /// How many responses were below the read's minimum revision.
    lagging_responses: usize,
    /// The state of the empty test read that checks whether a quorum is reachable.
    quorum_probe: Probe,
}

impl Search {
    /// Begins a search among `learners`, which are [`in_order`].
    #[must_use]
    pub const fn new(now: Instant, read: Read, learners: Vec<Candidate>) -> Self {
        Self {
            read,
            learners,
            began_at: now,
            remaining_routes: read.routes,
            next_attempt_at: Some(now),
            hedge_delay: HEDGE,
            keeps_direct_attempts: false,
            direct_attempt: None,
            attempt_to_retry: None,
            lagging_responses: 0,
            quorum_probe: Probe::NotBefore(now),
        }
    }

    /// Sets how long an attempt may take before the next one begins beside it. The default is
    /// [`HEDGE`]. The host must then also keep an overdue attempt running if it does not use HTTP.
    pub const fn set_hedge_delay(&mut self, delay: Duration) {
        self.hedge_delay = delay;
        self.keeps_direct_attempts = true;
    }

    /// Returns until when the host may wait for the running attempt over a link or within this
    /// process, without calling [`Search::step`]. Returns `None` if no such attempt runs.
    #[must_use]
    pub fn direct_attempt_overdue_at(&self) -> Option<Instant> {
        self.direct_attempt.map(|attempt| attempt.overdue_at)
    }

    /// The learner that was slow or has failed, if any.
    #[must_use]
    pub const fn slow(&self) -> Option<LearnerId> {
        self.read.slow
    }

    /// Returns the next action to perform. `is_cut_off` says whether this node has lost contact
    /// with the leader. Call this again after carrying out each step.
    pub fn step(&mut self, now: Instant, is_cut_off: bool) -> Step {
        self.check_direct_attempt(now);
        // A node that is cut off from the leader may reach only learners that no longer advance. So
        // start again without the read's minimum revision (`floor`).
        if is_cut_off && self.read.floor > Revision::ZERO && self.next_attempt_at.is_some() {
            self.read.floor = Revision::ZERO;
            self.begin_round(now);
        }
        if self.next_attempt_at.is_some_and(|at| at <= now) {
            if let Some(attempt) = self.attempt_to_retry.take().or_else(|| self.next_attempt()) {
                return Step::Ask(self.begin_attempt(now, attempt));
            }
            // Every route and learner has been tried. Start over if a lagging learner may still
            // catch up, or else wait for the attempts in flight.
            if self.lagging_responses > 0 && self.read.floor > Revision::ZERO {
                if now.since(self.began_at) >= self.read.timeout {
                    return Step::Lagging;
                }
                self.begin_round(now + PAUSE_BEFORE_ASKING_ALL_AGAIN);
            } else if self.direct_attempt.is_some()
                || self.learners.iter().any(|learner| learner.http_state == HttpState::InFlight)
            {
                self.next_attempt_at = None;
            } else {
                return Step::Unanswered;
            }
        }
        self.wait_or_probe_quorum(now, is_cut_off)
    }

    /// Handles the end of an attempt. Returns `true` if its response is the result of the read.
    #[must_use]
    pub fn on_reply(&mut self, now: Instant, attempt: Attempt, reply: Reply) -> bool {
        self.set_http_state(attempt, HttpState::Finished);
        self.direct_attempt.take_if(|_| attempt.route != Route::Http);
        self.next_attempt_at = Some(now);
        let takes_any = attempt.route == Route::Http && planted(Bug::StaleHedge);
        match reply {
            Reply::Served(Some(revision)) if revision < self.read.floor && !takes_any => {
                if let Some(&pause_ms) = LAGGING_LEARNER_RETRY_PAUSES_MS.get(self.lagging_responses)
                {
                    self.attempt_to_retry = Some(attempt);
                    self.next_attempt_at = Some(now + Duration::from_millis(pause_ms));
                }
                self.lagging_responses += 1;
            }
            Reply::Served(_) => return true,
            Reply::Declined => {}
            Reply::Failed => self.read.slow = self.read.slow.or(Some(attempt.learner)),
        }
        false
    }

    /// Handles the result of the read that tests for a quorum. `lacks_quorum` must be `false` if
    /// that read failed for any other reason, because the real read then reports the same failure.
    pub fn on_probe(&mut self, now: Instant, lacks_quorum: bool) {
        self.quorum_probe =
            if lacks_quorum { Probe::FailsAt(now) } else { Probe::NotBefore(now + PROBE_INTERVAL) };
    }

    /// Records that `attempt` begins, and schedules the next one.
    fn begin_attempt(&mut self, now: Instant, mut attempt: Attempt) -> Attempt {
        // Leave the next attempt half of a short timeout.
        let half_timeout = self.read.timeout / 2;
        if attempt.route == Route::Http {
            self.set_http_state(attempt, HttpState::InFlight);
            self.next_attempt_at = Some(now + self.hedge_delay.min(half_timeout.max(HEDGE)));
            return attempt;
        }
        let delay = self.hedge_delay.min(half_timeout);
        if !self.keeps_direct_attempts || planted(Bug::CancelFirstAttempt) {
            attempt.timeout = delay;
        }
        let overdue_at = now + delay;
        let expires_at = now + attempt.timeout;
        self.direct_attempt =
            Some(DirectAttempt { learner: attempt.learner, overdue_at, expires_at });
        self.next_attempt_at = Some(overdue_at);
        attempt
    }

    /// Marks the learner of an overdue direct attempt as slow, and gives up an expired attempt.
    fn check_direct_attempt(&mut self, now: Instant) {
        let Some(attempt) = self.direct_attempt.filter(|it| it.overdue_at <= now) else { return };
        self.read.slow = self.read.slow.or(Some(attempt.learner));
        if attempt.expires_at <= now {
            self.direct_attempt = None;
            self.next_attempt_at = Some(now);
        }
    }

    /// Returns the step to take while no attempt can begin. If the node is cut off from the leader,
    /// a linearizable read that is overdue meanwhile tests whether a quorum is reachable.
    fn wait_or_probe_quorum(&mut self, now: Instant, is_cut_off: bool) -> Step {
        let expires_at = self.direct_attempt.map(|attempt| attempt.expires_at);
        let wake_at = self.next_attempt_at.into_iter().chain(expires_at).min();
        let may_probe = self.read.is_linearizable
            && self.read.timeout > PROBE_INTERVAL
            && self.direct_attempt.is_none_or(|attempt| attempt.overdue_at <= now);
        if !is_cut_off || !may_probe || planted(Bug::ReadWhileCutOff) {
            self.quorum_probe = Probe::NotBefore(now);
            return Step::Wait(wake_at);
        }
        match self.quorum_probe {
            Probe::NotBefore(at) | Probe::FailsAt(at) if now < at => {
                Step::Wait(Some(wake_at.map_or(at, |next| next.min(at))))
            }
            Probe::NotBefore(_) => {
                let timeout = self.hedge_delay * QUORUM_PROBE_HEDGE_DELAYS;
                self.quorum_probe = Probe::FailsAt(now + timeout);
                Step::Probe
            }
            Probe::FailsAt(_) => Step::CutOff,
        }
    }

    /// Returns the next attempt, or `None` if every route has been tried. `Route::Link` and
    /// `Route::Local` get one attempt each, and `Route::Http` one for each learner.
    fn next_attempt(&mut self) -> Option<Attempt> {
        let Read { slow, timeout, floor, .. } = self.read;
        loop {
            let (&route, rest) = self.remaining_routes.split_first()?;
            let mut untried =
                self.learners.iter().filter(|learner| learner.http_state == HttpState::NotAsked);
            if route == Route::Http {
                let next = untried
                    .min_by_key(|learner| (!learner.is_link_up, Some(learner.id) == slow))?;
                return Some(Attempt { learner: next.id, route, timeout, floor });
            }
            self.remaining_routes = rest;
            let has_route = |learner: &Candidate| {
                if route == Route::Link { learner.is_link_up } else { learner.is_local }
            };
            if self.direct_attempt.is_none()
                && let Some(next) =
                    untried.find(|learner| has_route(learner) && Some(learner.id) != slow)
            {
                return Some(Attempt { learner: next.id, route, timeout, floor });
            }
        }
    }

    /// Starts over at the time `at`, so that every transport and every learner is tried again.
    /// Requests that are still in flight are not repeated.
    fn begin_round(&mut self, at: Instant) {
        self.remaining_routes = self.read.routes;
        self.next_attempt_at = Some(at);
        self.attempt_to_retry = None;
        for learner in
            self.learners.iter_mut().filter(|learner| learner.http_state == HttpState::Finished)
        {
            learner.http_state = HttpState::NotAsked;
        }
    }

    /// Records the state of the HTTP request to the learner of `attempt`. Does nothing if the
    /// attempt did not use HTTP.
    fn set_http_state(&mut self, attempt: Attempt, http_state: HttpState) {
        if attempt.route == Route::Http
            && let Some(learner) =
                self.learners.iter_mut().find(|candidate| candidate.id == attempt.learner)
        {
            learner.http_state = http_state;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[test]
    fn a_slow_attempt_keeps_running_beside_the_second() {
        let mut search = search_over(&[Route::Link, Route::Local, Route::Http]);
        let Step::Ask(first) = search.step(at(0), false) else { panic!("no attempt") };
        assert_eq!((first.route, first.timeout), (Route::Link, TIMEOUT));
        assert_eq!(search.step(at(0), false), Step::Wait(Some(at(600))));
        let Step::Ask(second) = search.step(at(600), false) else { panic!("no attempt") };
        assert_eq!(second.route, Route::Http);
        assert_ne!(second.learner, first.learner);
        assert!(search.on_reply(at(700), first, Reply::Served(None)));
    }

    #[test]
    fn by_default_a_direct_attempt_ends_when_it_is_overdue() {
        let learner = Candidate::new(LearnerId(NodeId::new(1).unwrap()), true, false);
        let mut search =
            Search::new(at(0), Read::new(&[Route::Link], true, TIMEOUT), vec![learner]);
        assert_matches!(search.step(at(0), false), Step::Ask(first) if first.timeout == HEDGE);
    }

    #[test]
    fn a_direct_attempt_is_awaited_until_the_timeout() {
        let mut search = search_over(&[Route::Link]);
        let Step::Ask(first) = search.step(at(0), false) else { panic!("no attempt") };
        assert_eq!(search.step(at(600), false), Step::Wait(Some(at(5000))));
        assert_eq!(search.step(at(5000), false), Step::Unanswered);
        assert_eq!(search.slow(), Some(first.learner));
    }

    #[test]
    fn a_node_that_is_cut_off_probes_only_for_an_overdue_read() {
        let mut search = search_over(&[Route::Link]);
        search.step(at(0), true);
        assert_eq!(search.step(at(0), true), Step::Wait(Some(at(600))));
        assert_eq!(search.step(at(600), true), Step::Probe);
        assert_eq!(search.step(at(600), true), Step::Wait(Some(at(1800))));
        assert_eq!(search.step(at(1800), true), Step::CutOff);
    }

    /// A search among a local learner and another one, with a hedge delay of 600 ms.
    fn search_over(routes: &'static [Route]) -> Search {
        let learner = |id| Candidate::new(LearnerId(NodeId::new(id).unwrap()), true, id == 1);
        let read = Read::new(routes, true, TIMEOUT);
        let mut search = Search::new(at(0), read, vec![learner(1), learner(2)]);
        search.set_hedge_delay(Duration::from_millis(600));
        search
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }
}
