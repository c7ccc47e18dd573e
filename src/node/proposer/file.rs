//! Changes the members when an edit of `nodes:` adds or removes acceptors or learners.
//!
//! Each proposer remembers what changed in its file while it ran, until the cluster has it. A
//! proposer that starts remembers nothing, so a file that differs from the cluster changes nothing
//! by itself. By gossip, the proposers tell each other which members their files list. The leader
//! begins the change when all proposers of its file list the same ones.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::Hasher as _;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use xxhash_rust::xxh3::Xxh3;

use super::ProposerHandle;
use crate::config::Config;
use crate::gossip::{State, View};
use crate::node::gossip::{Call, GossipHandle};
use crate::node::{Roles, Shared};
use crate::paxos::proposer::{ChangeMembers, Members};
use crate::types::{AcceptorId, Epoch, LearnerId, NodeId, Role};

/// How often a proposer compares its file with those of the others.
const LOOK: Duration = Duration::from_secs(1);

/// What gossip calls the report of a proposer.
const REPORT: &str = "file_members";

/// The kind of its events.
const FOLLOWS: &str = "file-members";

/// The most nodes in a report, which has to fit into one value of gossip. The cluster takes further
/// ones in a second change.
const REPORTED_MAX: usize = 20;

/// The members that the file of this proposer lists, and listed before.
#[derive(Debug, Clone)]
pub struct Edits {
    /// When the cluster last had everything that the file asked for.
    before: Members,
    now: Members,
    /// The newest epoch that this proposer has been in.
    epoch: u64,
    /// The acceptors of all epochs that this proposer has been in.
    voted: BTreeSet<AcceptorId>,
}

/// The nodes that an edit adds to the members, and those that it removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Difference {
    added: BTreeSet<NodeId>,
    removed: BTreeSet<NodeId>,
}

/// What a proposer tells the others of its file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Report {
    /// A digest of the members that the file lists.
    listed: u64,
    /// The epoch that does not have this difference yet.
    epoch: u64,
    difference: Difference,
}

/// An edit that the cluster does not have yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Edit {
    /// The members that the cluster gets.
    pub(crate) next: Members,
    /// The proposers that run with another file, the new members that are not up, and a leader that
    /// the file does not list.
    pub(crate) waits_for: BTreeSet<NodeId>,
}

impl Edits {
    pub(super) fn new(config: &Config) -> Self {
        let now = listed(config);
        Self { before: now.clone(), now, epoch: 0, voted: BTreeSet::new() }
    }

    /// The file has changed.
    pub(super) fn follow(&mut self, config: &Config, epoch: Option<&Epoch>) {
        self.now = listed(config);
        if let Some(epoch) = epoch {
            self.settle(epoch);
        }
    }

    /// The cluster is in this epoch. If it has everything that the file asked for, forgets that it
    /// was asked: a later command may change it again. If this proposer has missed an epoch, it may
    /// have missed that too, and leaves the edit to the others.
    pub(super) fn settle(&mut self, epoch: &Epoch) {
        let has_missed = self.epoch > 0 && epoch.number() > self.epoch + 1;
        self.epoch = epoch.number();
        self.voted.extend(epoch.acceptors.keys());
        let present = Members::of(epoch);
        if has_missed || self.applied(&self.difference(), &present) == present {
            self.before = self.now.clone();
        }
    }

    /// Whether this proposer has seen `acceptor` as a member.
    pub(crate) fn has_voted(&self, acceptor: NodeId) -> bool {
        self.voted.contains(&AcceptorId(acceptor))
    }

    fn difference(&self) -> Difference {
        let (before, now) = (nodes(&self.before), nodes(&self.now));
        Difference {
            added: now.difference(&before).copied().collect(),
            removed: before.difference(&now).copied().collect(),
        }
    }

    /// The members after this difference, as far as this file agrees with it.
    fn applied(&self, difference: &Difference, present: &Members) -> Members {
        let mut next = present.clone();
        for &node in &difference.added {
            if self.now.acceptors.contains(&AcceptorId(node)) {
                next.acceptors.insert(AcceptorId(node));
            } else if self.now.learners.contains(&LearnerId(node)) {
                next.learners.insert(LearnerId(node));
            }
        }
        let listed = nodes(&self.now);
        for &node in difference.removed.difference(&listed) {
            next.acceptors.remove(&AcceptorId(node));
            next.learners.remove(&LearnerId(node));
        }
        next
    }

    fn report(&self, epoch: u64) -> Report {
        let mut digest = Xxh3::new();
        for acceptor in &self.now.acceptors {
            digest.write(&[b'a', acceptor.node().get()]);
        }
        for learner in &self.now.learners {
            digest.write(&[b'l', learner.node().get()]);
        }
        Report { listed: digest.finish(), epoch, difference: self.difference() }
    }

    /// What the file asks for and the cluster does not have. `proposers` are those of the file
    /// except this one, and `view` is what gossip knows of the nodes.
    pub(super) fn pending(
        &self,
        epoch: &Epoch,
        proposers: &BTreeSet<NodeId>,
        view: &View,
    ) -> Option<Edit> {
        let mine = self.report(epoch.number());
        let others = view.nodes.iter().filter(|node| proposers.contains(&node.member.id));
        let others = others.filter_map(|node| {
            Some((node.member.id, node.metadata.get(REPORT)?.parse::<Report>().ok()?))
        });
        let alike: Vec<_> = others.filter(|(_, theirs)| theirs.listed == mine.listed).collect();
        let present = Members::of(epoch);
        let mut next = self.applied(&mine.difference, &present);
        // A leader that has started since the edit hears of it from the others.
        for (_, theirs) in alike.iter().filter(|(_, theirs)| theirs.epoch == mine.epoch) {
            next = self.applied(&theirs.difference, &next);
        }
        if next == present {
            return None;
        }
        let alike: BTreeSet<NodeId> = alike.into_iter().map(|(node, _)| node).collect();
        let up = view.nodes.iter().filter(|node| node.state == State::Alive);
        let up: BTreeSet<NodeId> = up.map(|node| node.member.id).collect();
        let new: BTreeSet<NodeId> = nodes(&next).difference(&nodes(&present)).copied().collect();
        let waits_for = proposers.difference(&alike).chain(new.difference(&up)).copied();
        Some(Edit { waits_for: waits_for.collect(), next })
    }

    /// The same, with what this node knows now.
    pub(crate) async fn pending_now(
        &self,
        shared: &Shared,
        gossip: &GossipHandle,
        epoch: &Epoch,
    ) -> Option<Edit> {
        let view = gossip.ask(Call::View).await?;
        let config = shared.config();
        let proposers = config.with_role(Role::Proposer).map(|node| node.id);
        let others = proposers.filter(|node| *node != shared.me.id).collect();
        let mut edit = self.pending(epoch, &others, &view)?;
        // It does not see the edit, because the file is no longer its own.
        let leader = shared.leader().map(|ballot| ballot.proposer.node());
        edit.waits_for.extend(leader.filter(|it| config.node(*it).is_none()));
        Some(edit)
    }
}

impl Edit {
    /// The nodes that are members only after the edit, and those that are only before it.
    pub(crate) fn against(&self, epoch: &Epoch) -> (Vec<NodeId>, Vec<NodeId>) {
        let (present, next) = (nodes(&Members::of(epoch)), nodes(&self.next));
        let added = next.difference(&present).copied().collect();
        (added, present.difference(&next).copied().collect())
    }
}

fn listed(config: &Config) -> Members {
    Members {
        acceptors: config.acceptors(),
        learners: config.with_role(Role::Learner).map(|node| LearnerId(node.id)).collect(),
    }
}

fn nodes(members: &Members) -> BTreeSet<NodeId> {
    let acceptors = members.acceptors.iter().map(|it| it.node());
    acceptors.chain(members.learners.iter().map(|it| it.node())).collect()
}

impl fmt::Display for Report {
    /// For example `83b1c20f5a6d7e94 1 +11 -4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { listed, epoch, difference } = self;
        write!(f, "{listed:016x} {epoch}")?;
        let added = difference.added.iter().map(|node| ('+', node));
        let removed = difference.removed.iter().map(|node| ('-', node));
        added.chain(removed).take(REPORTED_MAX).try_for_each(|(sign, it)| write!(f, " {sign}{it}"))
    }
}

impl FromStr for Report {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split(' ');
        let listed = words.next().and_then(|word| u64::from_str_radix(word, 16).ok()).ok_or(())?;
        let epoch = words.next().and_then(|word| word.parse().ok()).ok_or(())?;
        let mut difference = Difference::default();
        for word in words {
            let (is_added, node) = match word.strip_prefix('+') {
                Some(node) => (true, node),
                None => (false, word.strip_prefix('-').ok_or(())?),
            };
            let node = NodeId::new(node.parse().map_err(|_| ())?).map_err(|_| ())?;
            let side = if is_added { &mut difference.added } else { &mut difference.removed };
            side.insert(node);
        }
        Ok(Self { listed, epoch, difference })
    }
}

/// Starts the task of a proposer that reports the members of the file and, on the leader, follows
/// an edit.
pub fn start(shared: &Arc<Shared>, roles: &Roles, gossip: &GossipHandle) {
    let Some(proposer) = roles.proposer.clone() else { return };
    let (shared, stop, gossip) = (shared.clone(), shared.stop.clone(), gossip.clone());
    shared.clone().tracker.spawn(async move {
        stop.run_until_cancelled(follow(&shared, &proposer, &gossip)).await;
    });
}

async fn follow(shared: &Shared, proposer: &ProposerHandle, gossip: &GossipHandle) {
    let mut told = None;
    loop {
        sleep(LOOK).await;
        let Some((epoch, status)) = proposer.members().await else { return };
        let (Some(epoch), Some(edits)) = (epoch, proposer.edits().await) else { continue };
        let report = edits.report(epoch.number()).to_string();
        if gossip.0.send(Call::Publish(vec![(REPORT, report)])).await.is_err() {
            return;
        }
        let edit = edits.pending_now(shared, gossip, &epoch).await;
        let (added, removed) = edit.as_ref().map(|edit| edit.against(&epoch)).unwrap_or_default();
        shared.metrics.members_pending(added.len() + removed.len());
        let Some(edit) = edit.filter(|_| status.is_leader) else {
            told = None;
            continue;
        };
        let change = described(shared, &added, &removed);
        let text = if edit.waits_for.is_empty() {
            let request = ChangeMembers {
                epoch: epoch.number(),
                members: edit.next,
                renewed: BTreeSet::new(),
            };
            match proposer.change(request).await {
                Some(Ok(())) => format!("the members change, because the file {change}"),
                Some(Err(refusal)) => format!("the file {change}, but {refusal}"),
                None => return,
            }
        } else {
            format!("the file {change}; this waits for {}", names(shared, &edit.waits_for))
        };
        if told.as_ref() != Some(&text) {
            info!(kind = FOLLOWS, "{text}");
            shared.ring.note(FOLLOWS, None, text.clone());
            told = Some(text);
        }
    }
}

/// For example `adds acceptor4 and removes acceptor1`.
fn described(shared: &Shared, added: &[NodeId], removed: &[NodeId]) -> String {
    let part = |verb: &str, nodes: &[NodeId]| {
        (!nodes.is_empty()).then(|| format!("{verb} {}", names(shared, nodes)))
    };
    let parts = [part("adds", added), part("removes", removed)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

fn names<'n>(shared: &Shared, nodes: impl IntoIterator<Item = &'n NodeId>) -> String {
    let names: Vec<String> = nodes.into_iter().map(|node| shared.name_of(*node)).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::gossip::{Address, Member, NodeStatus};
    use crate::types::{Ballot, Incarnation, LogLimits, ProposerId, Slot, StorageId, Succession};

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn members(acceptors: &[u64], learners: &[u64]) -> Members {
        Members {
            acceptors: acceptors.iter().map(|&id| AcceptorId(node(id))).collect(),
            learners: learners.iter().map(|&id| LearnerId(node(id))).collect(),
        }
    }

    fn epoch(acceptors: &[u64], learners: &[u64]) -> Epoch {
        let Members { acceptors, learners } = members(acceptors, learners);
        let storage = StorageId(uuid::Uuid::nil());
        Epoch {
            cluster: "paxos".to_owned(),
            acceptors: acceptors.into_iter().map(|id| (id, storage)).collect(),
            learners,
            limits: LogLimits { idempotency_window: 1, session_window: 1, sessions_max: 1 },
            succession: None,
        }
    }

    /// A file that listed the acceptors `before`, and now lists `now`.
    fn edited(before: &[u64], now: &[u64]) -> Edits {
        Edits {
            before: members(before, &[7]),
            now: members(now, &[7]),
            epoch: 1,
            voted: BTreeSet::new(),
        }
    }

    /// What gossip knows: the nodes that are up, each with the report of its file.
    fn view(nodes: &[(u64, Option<Report>)]) -> View {
        let status = |(id, report): &(u64, Option<Report>)| NodeStatus {
            member: Member {
                id: node(*id),
                role: if *id < 4 { Role::Proposer } else { Role::Acceptor },
                address: Address {
                    host: "localhost".parse().unwrap(),
                    port: 3000.try_into().unwrap(),
                },
                monitor_port: None,
            },
            configured: true,
            state: State::Alive,
            incarnation: 1,
            version: 1,
            age: None,
            metadata: report.iter().map(|it| (REPORT.to_owned(), it.to_string())).collect(),
        };
        View { leader: None, nodes: nodes.iter().map(status).collect() }
    }

    fn others() -> BTreeSet<NodeId> {
        [node(2), node(3)].into()
    }

    #[test]
    fn an_edit_waits_for_every_proposer_and_for_new_acceptors() {
        let (old, new) = (edited(&[4, 5, 6], &[4, 5, 6]), edited(&[4, 5, 6], &[5, 6, 10]));
        let epoch = epoch(&[4, 5, 6], &[7]);
        let pending = |nodes: &[(u64, Option<Report>)]| {
            let edit = new.pending(&epoch, &others(), &view(nodes)).unwrap();
            assert_eq!(edit.next, members(&[5, 6, 10], &[7]));
            assert_eq!(edit.against(&epoch), (vec![node(10)], vec![node(4)]));
            edit.waits_for.iter().map(|it| it.get()).collect::<Vec<_>>()
        };
        let (behind, same) = (Some(old.report(1)), Some(new.report(1)));
        assert_eq!(pending(&[(2, same.clone()), (3, behind)]), [3, 10]);
        assert_eq!(pending(&[(2, same.clone()), (3, None), (10, None)]), [3]);
        assert_eq!(pending(&[(2, same.clone()), (3, same), (10, None)]), [0; 0]);
    }

    #[test]
    fn a_file_that_differs_from_the_cluster_changes_nothing_by_itself() {
        let edits = edited(&[4, 5, 6], &[4, 5, 6]);
        let all = view(&[(2, Some(edits.report(2))), (3, Some(edits.report(2)))]);
        assert_eq!(edits.pending(&epoch(&[5, 6, 10], &[7, 8]), &others(), &all), None);
    }

    #[test]
    fn a_leader_that_started_after_the_edit_hears_of_it() {
        let (started, witness) = (edited(&[4, 5], &[4, 5]), edited(&[4, 5, 6], &[4, 5]));
        let present = epoch(&[4, 5, 6], &[7]);
        let heard = |epoch: u64| {
            let reports = [(2, Some(witness.report(epoch))), (3, Some(started.report(1)))];
            started.pending(&present, &others(), &view(&reports))
        };
        assert_eq!(heard(1).unwrap().next, members(&[4, 5], &[7]));
        // The other one has not looked at the new epoch yet, and may find its edit done.
        assert_eq!(heard(0), None);
    }

    #[test]
    fn an_edit_that_was_carried_out_or_taken_back_is_forgotten() {
        let mut edits = edited(&[4, 5, 6], &[4, 5, 6, 10]);
        edits.settle(&epoch(&[4, 5, 6], &[7]));
        assert_eq!(edits.difference().added, [node(10)].into());
        edits.settle(&epoch(&[4, 5, 6, 10], &[7]));
        assert_eq!(edits.difference(), Difference::default());
        // A command removes it again, although the file lists it.
        assert_eq!(edits.pending(&epoch(&[4, 5, 6], &[7]), &BTreeSet::new(), &view(&[])), None);
        let mut late = edited(&[4, 5, 6], &[4, 5, 6, 10]);
        let mut third = epoch(&[4, 5, 6], &[7]);
        let proposer = ProposerId(node(1));
        let ballot = Ballot { round: 1, proposer, incarnation: Incarnation(1) };
        third.succession =
            Some(Succession { number: 3, founded: third.digest(), seal: Slot::FIRST, ballot });
        late.settle(&third);
        assert_eq!(late.difference(), Difference::default(), "the second epoch may have had it");
        let back = Edits { now: members(&[4, 5, 6], &[7]), ..edited(&[4, 5, 6], &[4, 5]) };
        assert_eq!(back.difference(), Difference::default());
    }

    #[test]
    fn a_report_reads_back_and_fits_into_gossip() {
        let all: Vec<u64> = (4..=99).collect();
        let long = edited(&all, &[1]).report(u64::MAX).to_string();
        assert!(long.len() <= 128, "{long}");
        assert_eq!(long.parse::<Report>().unwrap().difference.removed.len(), 19);
        let report = edited(&[4, 5, 6], &[5, 6, 10]).report(2);
        assert!(report.to_string().ends_with(" 2 +10 -4"), "{report}");
        assert_eq!(report.to_string().parse(), Ok(report));
        for wrong in ["", "12", "12 x", "12 1 10", "12 1 +0", "12 1 +10 "] {
            assert_eq!(wrong.parse::<Report>(), Err(()), "{wrong:?}");
        }
        let metadata = BTreeMap::from([(REPORT.to_owned(), "wrong".to_owned())]);
        let mut nodes = view(&[(2, None), (3, None)]);
        nodes.nodes[0].metadata = metadata;
        let edit = edited(&[4], &[5]).pending(&epoch(&[4], &[7]), &others(), &nodes).unwrap();
        assert_eq!(edit.waits_for, [node(2), node(3), node(5)].into());
    }
}
