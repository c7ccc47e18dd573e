//! Chooses the next step of a rollout.
//!
//! The steps come in this order, and each kind waits until the earlier kinds are done:
//!
//! 1. Write the file, unless the pods should get their new program first.
//! 2. Start the nodes that do not run. This takes nothing away, so all start together.
//! 3. Restart the running nodes that need it, one at a time. A node that the leader reaches stops
//!    only while the leader reaches all others (ADR 0066).
//! 4. Stop the removed nodes, once the leader has confirmed twice that they are no members.
//!
//! No step ends a pod whose volume claim is being deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use super::comparison::Comparison;
use super::state::{Desired, FileChange, Leader, Names, Observed, Operator, PodState};
use super::step::{Step, Wait};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Role};

/// How long an election or a new link may take. A node or a leader that has been missing for less
/// time may still return by itself.
pub const SETTLE_TIME: Duration = Duration::from_secs(8);

/// The minimum time between the two confirmations of the members. The proposers compare their files
/// once a second, so the leader may not have reacted to a file that all nodes have just accepted.
pub const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(3);

/// Chooses the steps of one rollout. It remembers only how long things have lasted, and whether the
/// cluster has worked.
#[derive(Debug)]
pub struct Planner {
    /// See [`SETTLE_TIME`].
    settle_time: Duration,
    /// When the first observation was made.
    began: Option<Instant>,
    has_seen_leader: bool,
    /// Whether a [`Step::Restart`] has been returned. From then on, a pod that is not ready may be
    /// the result of that step.
    has_restarted: bool,
    /// Since when each node has been away, without interruption.
    away_since: BTreeMap<String, Instant>,
    /// Since when the leader has confirmed the members, without interruption.
    pub(super) confirmed: Option<Confirmed>,
}

/// The first of a series of observations in which the leader confirmed the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmed {
    /// When that observation was made.
    pub at: Instant,
    /// The version of the `ConfigMap` at that time.
    pub file_version: String,
}

impl Planner {
    /// Creates a planner that has observed nothing. `settle_time` is usually [`SETTLE_TIME`].
    #[must_use]
    pub const fn new(settle_time: Duration) -> Self {
        Self {
            settle_time,
            began: None,
            has_seen_leader: false,
            has_restarted: false,
            away_since: BTreeMap::new(),
            confirmed: None,
        }
    }

    /// Records an observation on which no step will follow.
    pub fn observe(&mut self, now: Instant, desired: &Desired, observed: &Observed) {
        let cluster = Comparison { now, desired, observed };
        self.began.get_or_insert(now);
        self.has_seen_leader |= observed.leader.is_some();
        let away = cluster.nodes_where(|name| observed.is_away(name) || cluster.is_cut_off(name));
        self.away_since.retain(|name, _| away.contains(name));
        for name in away {
            self.away_since.entry(name).or_insert(now);
        }
        let earlier = self.confirmed.take();
        if observed.is_file_written && cluster.wait_before_stop().is_none() {
            let file_version = observed.file_version.clone();
            let earlier = earlier.filter(|earlier| earlier.file_version == file_version);
            self.confirmed = earlier.or(Some(Confirmed { at: now, file_version }));
        }
    }

    /// Returns whether a leader may still appear, although none has been seen. Until this is false,
    /// the cluster must be assumed to work.
    #[must_use]
    pub fn expects_leader(&self, now: Instant, desired: &Desired, observed: &Observed) -> bool {
        let cluster = Comparison { now, desired, observed };
        let is_ready_proposer =
            |name: &str| cluster.has_role(name, Role::Proposer) && cluster.is_ready(name);
        !self.has_seen_leader
            && self.began.is_none_or(|began| now.since(began) < self.settle_time)
            && !cluster.nodes_where(is_ready_proposer).is_empty()
    }

    /// Records the observation, and returns the next step. The operator must observe again after
    /// each step.
    pub fn plan(&mut self, now: Instant, desired: &Desired, observed: &Observed) -> Step {
        self.observe(now, desired, observed);
        let cluster = Comparison { now, desired, observed };
        let step = self
            .write_file(cluster)
            .or_else(|| self.start(cluster))
            .or_else(|| self.restart(cluster))
            .or_else(|| self.stop(cluster))
            .unwrap_or_else(|| self.finish(cluster));
        let step = spare_deleted_claims(step, observed);
        self.has_restarted |= matches!(step, Step::Restart(_));
        step
    }

    /// An old program does not know new settings, and would fail if it restarted with them. So the
    /// file waits for the new programs, unless a node needs the file first.
    fn write_file(&self, cluster: Comparison<'_>) -> Option<Step> {
        let Comparison { desired, observed, .. } = cluster;
        if observed.is_file_written {
            return None;
        }
        let is_urgent = matches!(desired.file_change, FileChange::Repair | FileChange::Topology)
            || desired.operator == Operator::ScriptAtOnce;
        let is_healthy = cluster.nodes_where(|name| observed.is_away(name)).is_empty();
        let has_outdated = !cluster.nodes_where(|name| cluster.is_outdated(name)).is_empty();
        // Once the restarts have begun, the file also waits until the last node is back.
        let can_wait = !is_urgent && if is_healthy { has_outdated } else { self.has_restarted };
        (!can_wait).then_some(Step::WriteFile)
    }

    /// Starts the nodes that do not run, and replaces the outdated pods that serve nobody.
    fn start(&self, cluster: Comparison<'_>) -> Option<Step> {
        let Comparison { now, desired, observed } = cluster;
        // During an election, nobody knows which pods the quorum needs.
        let is_known = observed.leader.is_some()
            || !self.has_seen_leader && !self.expects_leader(now, desired, observed);
        let is_stopped =
            |name: &str| matches!(observed.pod(name), None | Some(PodState::ScaledDown));
        let is_unused =
            |name: &str| is_known && !cluster.is_ready(name) && !cluster.carries_quorum(name);
        let names = match desired.operator {
            Operator::Controller => return None,
            Operator::Script => cluster.nodes_where(|name| {
                is_stopped(name)
                    || cluster.is_outdated(name) && !self.has_restarted && is_unused(name)
            }),
            Operator::ScriptAtOnce => {
                let all_have_file = cluster.nodes_without_file().is_empty();
                cluster.nodes_where(|name| {
                    is_stopped(name)
                        || cluster.is_outdated(name)
                        || all_have_file && cluster.needs_restart(name)
                })
            }
        };
        (!names.is_empty()).then_some(Step::Start(names))
    }

    /// Restarts one node, or says why none may restart now. Returns `None` if no node needs it.
    fn restart(&self, cluster: Comparison<'_>) -> Option<Step> {
        let Comparison { desired, observed, .. } = cluster;
        let pending = cluster.nodes_where(|name| cluster.needs_restart(name));
        if pending.is_empty() || desired.operator == Operator::ScriptAtOnce {
            return None;
        }
        let candidates: Names =
            pending.iter().filter(|name| cluster.is_managed(name)).cloned().collect();
        let Some(first) = candidates.first() else {
            return Some(Step::Wait(Wait::RestartByHand(pending)));
        };
        let choice = match &observed.leader {
            Some(leader) => self.choose_under_leader(cluster, leader, &candidates),
            None => match self.wait_without_leader(cluster) {
                None => Ok(first.clone()),
                Some(Wait::NoLeader) => {
                    self.choose_cut_off(cluster, &candidates).ok_or(Wait::NoLeader)
                }
                Some(wait) => Err(wait),
            },
        };
        Some(choice.map_or_else(Step::Wait, Step::Restart))
    }

    /// If the script has never seen a leader, nothing works, and the restarts may be the repair. It
    /// then waits only for each pod.
    fn wait_without_leader(&self, cluster: Comparison<'_>) -> Option<Wait> {
        let Comparison { now, desired, observed } = cluster;
        let is_repair = desired.operator == Operator::Script
            && !self.has_seen_leader
            && !self.expects_leader(now, desired, observed);
        let unready = cluster.nodes_where(|name| !cluster.is_ready(name));
        if is_repair || planted(Bug::RestartWithoutLeader) {
            cluster.wait_for_away(&unready)
        } else {
            // A restarted pod that is not ready may be why there is no leader, so report that pod.
            let is_restarting = |name: &&String| !cluster.needs_restart(name);
            let restarting = unready.iter().filter(is_restarting).cloned().collect();
            cluster.wait_for_away(&restarting).or(Some(Wait::NoLeader))
        }
    }

    /// Chooses an acceptor that has been cut off from all proposers for a while. Its restart takes
    /// no vote away, and may be what the election waits for, for example after a wrong port.
    fn choose_cut_off(&self, cluster: Comparison<'_>, candidates: &Names) -> Option<String> {
        let is_due = |name: &&String| cluster.is_cut_off(name) && self.has_settled(cluster, name);
        candidates.iter().find(is_due).cloned()
    }

    /// Returns whether `name` has been away for so long that it will not return by itself.
    fn has_settled(&self, cluster: Comparison<'_>, name: &str) -> bool {
        let since = self.away_since.get(name);
        since.is_some_and(|since| cluster.now.since(*since) >= self.settle_time)
    }

    /// Chooses one of the `candidates` that can restart now without harm.
    fn choose_under_leader(
        &self,
        cluster: Comparison<'_>,
        leader: &Leader,
        candidates: &Names,
    ) -> Result<String, Wait> {
        let Comparison { desired, observed, .. } = cluster;
        let is_down = |name: &&String| observed.pod(name) == Some(PodState::Down);
        if let Some(name) = candidates.iter().find(is_down)
            && desired.operator == Operator::Controller
        {
            return Ok(name.clone());
        }
        let away = cluster.nodes_where(|name| {
            if planted(Bug::TrustReadyPod) {
                return !cluster.is_ready(name);
            }
            observed.is_away(name)
        });
        // A node that has restarted and is not back may show a fault of the change, which every
        // further restart would repeat.
        let not_back = away.difference(candidates).cloned().collect();
        if let Some(wait) = cluster.wait_for_away(&not_back)
            && !planted(Bug::RestartBesideAwayNode)
        {
            return Err(wait);
        }
        let away_candidates: Names = away.intersection(candidates).cloned().collect();
        if let Some(wait) = cluster.wait_for_away(&away_candidates) {
            return self.choose_away_node(cluster, leader, &away_candidates).ok_or(wait);
        }
        if let Some(wait) = cluster.wait_before_turn(&away) {
            return Err(wait);
        }
        let next = cluster.next_in_turn(leader, candidates);
        if cluster.can_spare(leader, &next) { Ok(next) } else { Err(Wait::NoSpareVote(next)) }
    }

    /// Chooses a node that has been away for a while, because the restart may repair it. An
    /// acceptor that is not ready may still vote, so it restarts only if no other node is away,
    /// and under the same conditions as a healthy node.
    fn choose_away_node(
        &self,
        cluster: Comparison<'_>,
        leader: &Leader,
        away: &Names,
    ) -> Option<String> {
        let is_harmless = |name: &&String| {
            !cluster.carries_quorum(name)
                || away.len() == 1
                    && cluster.can_spare(leader, name)
                    && cluster.wait_before_turn(away).is_none()
                || planted(Bug::RestartUnreadyVoter)
        };
        away.iter().filter(|name| self.has_settled(cluster, name)).find(is_harmless).cloned()
    }

    /// Stops one removed node, or says why none may stop now. Returns `None` if there is none.
    fn stop(&self, cluster: Comparison<'_>) -> Option<Step> {
        let leaving = &cluster.desired.leaving;
        if leaving.is_empty() {
            return None;
        }
        if let Some(wait) = self.wait_for_confirmation(cluster) {
            return Some(Step::Wait(wait));
        }
        Some(match leaving.iter().find(|name| cluster.is_managed(name)) {
            Some(name) => Step::Stop(name.clone()),
            None => Step::Wait(Wait::StopByHand(leaving.clone())),
        })
    }

    /// Returns `Done` if all nodes run with the file, and otherwise what is missing.
    fn finish(&self, cluster: Comparison<'_>) -> Step {
        let Comparison { desired, observed, .. } = cluster;
        let away = cluster.nodes_where(|name| {
            observed.is_away(name) && observed.pod(name) != Some(PodState::ScaledDown)
        });
        let has_lost_leader = self.has_seen_leader && observed.leader.is_none();
        let wait = cluster
            .wait_for_away(&away)
            .or_else(|| match desired.file_change {
                FileChange::Unchecked => None,
                FileChange::Settings | FileChange::Repair => cluster.wait_for_file_and_members(),
                FileChange::Topology => self.wait_for_confirmation(cluster),
            })
            .or(has_lost_leader.then_some(Wait::NoLeader));
        wait.map_or(Step::Done, Step::Wait)
    }

    /// Waits until the leader has confirmed the members in two observations that are far enough
    /// apart, with the same version of the file. The successors of the leaving nodes must work in
    /// both, because the leader records an edit only a moment after the last proposer has started.
    fn wait_for_confirmation(&self, cluster: Comparison<'_>) -> Option<Wait> {
        let is_confirmed = self.confirmed.as_ref().is_some_and(|confirmed| {
            cluster.now.since(confirmed.at) >= CONFIRMATION_INTERVAL
                || planted(Bug::StopAfterOneConfirmation)
        });
        cluster.wait_before_stop().or((!is_confirmed).then_some(Wait::Confirmation))
    }
}

/// Returns `step`, unless it would end a pod that keeps a deleted volume claim alive.
fn spare_deleted_claims(step: Step, observed: &Observed) -> Step {
    let mut ended = match &step {
        Step::Start(names) => names.clone(),
        Step::Restart(name) | Step::Stop(name) => [name.clone()].into(),
        Step::WriteFile | Step::Wait(_) | Step::Done => return step,
    };
    ended.retain(|name| observed.deleted_claims.contains(name));
    if ended.is_empty() || planted(Bug::EndPodOfDeletedClaim) {
        return step;
    }
    Step::Wait(Wait::ClaimDeleted(ended))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rollout::{Deployment, DesiredNode, FileState, Members, NodeReport};

    #[test]
    fn without_a_leader_the_controller_restarts_only_an_acceptor_that_no_proposer_reaches() {
        let mut desired = desired_without_nodes();
        let mut observed = Observed { is_file_written: true, ..Observed::default() };
        for (name, role, unlinked) in [
            ("acceptor1", Role::Acceptor, &[][..]),
            ("acceptor2", Role::Acceptor, &[]),
            ("proposer1", Role::Proposer, &["acceptor1", "acceptor2"]),
            ("proposer2", Role::Proposer, &["acceptor2"]),
        ] {
            let node = DesiredNode { roles: [role].into(), must_be_member: false };
            desired.nodes.insert(name.to_owned(), node);
            let unlinked = unlinked.iter().map(|&name| name.to_owned()).collect();
            let report = Some(NodeReport { file: FileState::NeedsRestart, unlinked });
            let deployment =
                Deployment { pod: PodState::Ready, is_outdated: false, is_managed: true, report };
            observed.deployments.insert(name.to_owned(), deployment);
        }
        let mut planner = Planner::new(SETTLE_TIME);
        let start = Instant::from_nanos(0);

        assert_eq!(planner.plan(start, &desired, &observed), Step::Wait(Wait::NoLeader));
        let later = planner.plan(start + SETTLE_TIME, &desired, &observed);
        assert_eq!(later, Step::Restart("acceptor2".to_owned()));
    }

    #[test]
    fn the_leader_does_not_restart_while_a_hand_made_successor_lacks_a_link() {
        let mut desired = desired_without_nodes();
        let mut observed = Observed { is_file_written: true, ..Observed::default() };
        for name in ["leader", "successor", "acceptor"] {
            let role = if name == "acceptor" { Role::Acceptor } else { Role::Proposer };
            let node = DesiredNode { roles: [role].into(), must_be_member: false };
            desired.nodes.insert(name.to_owned(), node);
            let unlinked = (name == "successor").then(|| "acceptor".to_owned()).into_iter();
            let report = NodeReport { file: FileState::NeedsRestart, unlinked: unlinked.collect() };
            let deployment = Deployment {
                pod: PodState::Ready,
                is_outdated: false,
                is_managed: name == "leader",
                report: Some(report),
            };
            observed.deployments.insert(name.to_owned(), deployment);
        }
        observed.leader = Some(Leader {
            name: "leader".to_owned(),
            unreached: Names::new(),
            spare_votes: 0,
            members: Some(Members::default()),
        });

        let step = Planner::new(SETTLE_TIME).plan(Instant::from_nanos(0), &desired, &observed);

        assert_eq!(step, Step::Wait(Wait::Unreached(["successor".to_owned()].into())));
    }

    fn desired_without_nodes() -> Desired {
        Desired {
            operator: Operator::Controller,
            file_change: FileChange::Topology,
            nodes: BTreeMap::new(),
            leaving: Names::new(),
        }
    }
}
