//! Compares a proposer's configuration file with the version of that file that the log has
//! recorded, and plans the change of the members.
//!
//! A proposer remembers an edit only while it runs, so an edit that comes with a restart would be
//! lost. The record in the log preserves the previous file. But a proposer that starts with an old
//! file also differs from the record. So a majority of the recorded proposers must report the same
//! file before the difference is applied.

use std::collections::{BTreeMap, BTreeSet};

use super::{Edit, OtherNodes, member_node_ids};
use crate::paxos::proposer::Members;
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::xxh3_64;
use crate::types::{AcceptorId, Epoch, FileRecord, LearnerId, Listing, NodeId, Role};

/// The key under which a proposer publishes [`KnownFile::report`] by gossip.
pub const RECORD_KEY: &str = "file_listing";

/// What a proposer knows about the configuration file: the nodes that its own copy lists, and the
/// version that the replicated log last recorded as applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownFile {
    pub(in crate::paxos) me: NodeId,
    /// The proposers, acceptors and learners that the configuration file lists.
    pub(in crate::paxos) listed: Listing,
    pub(in crate::paxos) record: Option<FileRecord>,
    /// The nodes that the configuration file listed when this proposer started. Set only if the
    /// listed proposers have changed since. Until the log has recorded a configuration, a majority
    /// of the proposers in this listing must confirm an edit.
    pub(in crate::paxos) listing_at_start: Option<Listing>,
}

/// The change that the leader must make so that the cluster's members match its configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePlan {
    /// The next members, which may equal the current ones, and the nodes that delay the change.
    pub edit: Edit,
    /// The proposers that have not confirmed the edit: the previous configuration file lists them,
    /// but they do not report the new one. Empty if they are a minority, which cannot block the
    /// edit.
    pub unconfirmed_by: BTreeSet<NodeId>,
    /// The nodes of the configuration file. They are written to the log together with the change,
    /// to record which configuration was last applied.
    pub(in crate::paxos) record: Option<Listing>,
    /// The number of the epoch for which the plan was made.
    pub(in crate::paxos) epoch: u64,
    /// The proposer's configuration file, and the log's record of it, when the plan was made.
    pub(in crate::paxos) based_on: KnownFile,
}

impl KnownFile {
    /// Creates the state of the proposer `me`. Its configuration file lists the nodes in `listed`,
    /// and `record` is the last applied file according to the log.
    #[must_use]
    pub const fn new(me: NodeId, listed: Listing, record: Option<FileRecord>) -> Self {
        Self { me, listed, record, listing_at_start: None }
    }

    /// The nodes that the configuration file lists.
    #[must_use]
    pub const fn listed(&self) -> Listing {
        self.listed
    }

    /// Returns a copy for a configuration file that lists the nodes in `listed`. A proposer cannot
    /// run with a file that removes it, but it still reports that file, to confirm the edit.
    #[must_use]
    pub const fn with_listing(self, listed: Listing) -> Self {
        Self { listed, ..self }
    }

    /// Returns what this proposer publishes by gossip: a digest of its configuration file, and the
    /// number of the last file that the log has recorded. Gossip can be late, and the number keeps
    /// a report from before the last edit from looking like the next edit.
    #[must_use]
    pub fn report(&self) -> String {
        let number = self.record.filter(|_| !planted(Bug::CountOldFile)).map_or(0, |it| it.number);
        format!("{:016x} {number}", xxh3_64(self.listed.bytes()))
    }

    /// Returns the change that the configuration file asks for in `epoch`, if any. `seen` is the
    /// edit that running proposers have observed, and `reports` is what the nodes have published
    /// under [`RECORD_KEY`].
    #[must_use]
    pub fn plan(
        &self,
        epoch: &Epoch,
        seen: Option<Edit>,
        others: &OtherNodes<'_>,
        reports: &BTreeMap<NodeId, &str>,
    ) -> Option<FilePlan> {
        let present = Members::of(epoch);
        let after_seen = seen.as_ref().map_or(&present, |edit| &edit.next).clone();
        let seen_plan = seen.map(|edit| self.plan_for_seen_edit(epoch, edit));
        let own_report = self.report();
        let disagrees =
            |node: &NodeId| *node != self.me && reports.get(node) != Some(&own_report.as_str());
        // Compare our configuration file with the version that the log has recorded. If there is no
        // record, or the two are equal, the only possible change is `seen`: an edit that proposers
        // have observed while running.
        let Some(recorded) =
            self.recorded_listing(&present).filter(|listing| *listing != self.listed)
        else {
            // Here, a proposer counts as disagreeing only if the current configuration file no
            // longer lists it. The edit waits for the listed proposers anyway, and those with an
            // older binary would never publish the report that `disagrees` checks.
            let disagrees = |node: &NodeId| disagrees(node) && !others.proposers.contains(node);
            let first = self.listing_at_start.filter(|_| self.record.is_none());
            let unconfirmed_by = first.map_or_default(|listing| {
                proposers_blocking_majority(listing, &present, disagrees)
            });
            return seen_plan.map(|plan| FilePlan { unconfirmed_by, ..plan });
        };
        let next = self.apply_difference(recorded, &after_seen);
        let added = member_node_ids(&next).into_iter().filter(|node| !is_member(&present, *node));
        let waits_for = others.proposers.iter().copied().filter(disagrees);
        let waits_for = waits_for.chain(added.filter(|node| !others.up.contains(node)));
        let waits_for = waits_for.chain(others.unlisted_leader).collect();
        // Require a majority of the recorded proposers to report the same configuration file, even
        // if only the list of proposers changes. Otherwise a minority with an old or wrong file
        // could record itself as all the proposers, and then confirm its next edit alone.
        let mut unconfirmed_by = proposers_blocking_majority(recorded, &present, disagrees);
        let is_trusted = next == after_seen && planted(Bug::TrustSeenEdit);
        if is_trusted || planted(Bug::FollowWithoutMajority) {
            unconfirmed_by.clear();
        }
        let seen_plan = seen_plan.filter(|_| unconfirmed_by.is_empty());
        let edit = Edit { next, waits_for };
        let record = Some(self.listed);
        let epoch = epoch.number();
        let full_plan = FilePlan { edit, unconfirmed_by, record, epoch, based_on: *self };
        // `full_plan` applies every difference from the recorded configuration file, and an older
        // difference may block it for a long time. If only the newly observed edit (`seen_plan`) is
        // ready, apply that edit first.
        Some(seen_plan.filter(|plan| plan.is_ready() && !full_plan.is_ready()).unwrap_or(full_plan))
    }

    /// Handles an operator's command that changes the members from `present` to `next`. If the
    /// command contradicts a pending edit of the configuration file, the command wins because it is
    /// newer. Returns the nodes to record in the log, so that the contradicted part of the edit
    /// counts as applied. Returns `None` if there is no contradiction.
    pub(in crate::paxos) fn listing_if_edit_overruled(
        &self,
        present: &Members,
        next: &Members,
    ) -> Option<Listing> {
        let recorded = self.record?.listing;
        let mut listing = recorded;
        for node in recorded.differences(self.listed) {
            let role = self.listed.role_of(node);
            let is_listed = matches!(role, Some(Role::Acceptor | Role::Learner));
            if is_member(present, node) == is_listed && is_member(next, node) != is_listed {
                listing.set(node, role);
            }
        }
        (listing != recorded).then_some(listing)
    }

    /// Returns a plan for only the `edit` that running proposers have observed. The log's record of
    /// the configuration file changes only for the nodes that `edit` adds or removes.
    fn plan_for_seen_edit(&self, epoch: &Epoch, edit: Edit) -> FilePlan {
        let (added, removed) = edit.against(epoch);
        let record = self.record.map(|FileRecord { mut listing, .. }| {
            for node in added.into_iter().chain(removed) {
                listing.set(node, self.listed.role_of(node));
            }
            listing
        });
        FilePlan {
            edit,
            unconfirmed_by: BTreeSet::new(),
            record,
            epoch: epoch.number(),
            based_on: *self,
        }
    }

    /// Returns the nodes of the configuration file that the log last recorded, if there is one.
    fn recorded_listing(&self, present: &Members) -> Option<Listing> {
        let mut listing = self.record?.listing;
        if planted(Bug::UndoCommand) {
            for node in self.listed.with_role(Role::Acceptor) {
                listing.set(node, is_member(present, node).then_some(Role::Acceptor));
            }
        }
        Some(listing)
    }

    /// Applies to `members` the difference between the `recorded` configuration file and the
    /// current one, and returns the result.
    fn apply_difference(&self, recorded: Listing, members: &Members) -> Members {
        let mut next = members.clone();
        for node in recorded.differences(self.listed).filter(|_| !planted(Bug::ForgetEdit)) {
            let role = self.listed.role_of(node);
            next.acceptors.remove(&AcceptorId(node));
            next.learners.remove(&LearnerId(node));
            next.acceptors.extend((role == Some(Role::Acceptor)).then_some(AcceptorId(node)));
            next.learners.extend((role == Some(Role::Learner)).then_some(LearnerId(node)));
        }
        next
    }
}

impl FilePlan {
    /// Returns whether the leader may carry out the plan now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.edit.waits_for.is_empty() && self.unconfirmed_by.is_empty()
    }

    /// Returns whether `leader` must hand over to this proposer, because the edited configuration
    /// file removes that leader and nothing else delays the plan. Returns `false` if the file
    /// removes this proposer too.
    #[must_use]
    pub fn needs_successor_of(&self, leader: NodeId) -> bool {
        let is_listed = |node| self.based_on.listed.role_of(node).is_some();
        !is_listed(leader)
            && is_listed(self.based_on.me)
            && self.edit.waits_for == [leader].into()
            && self.unconfirmed_by.is_empty()
    }

    /// Returns the plan as confirmed by an operator. It then no longer waits for a majority of the
    /// proposers to report the same configuration file.
    #[must_use]
    pub fn confirmed(self) -> Self {
        Self { unconfirmed_by: BTreeSet::new(), ..self }
    }
}

/// Returns the proposers that block an edit: those of the previous configuration, `before`, for
/// which `disagrees` holds. Returns an empty set if they are a minority, because a majority has
/// then confirmed the edit.
fn proposers_blocking_majority(
    before: Listing,
    present: &Members,
    disagrees: impl Fn(&NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let proposers = confirming_proposers(before, present);
    let disagreeing: BTreeSet<NodeId> = proposers.iter().copied().filter(disagrees).collect();
    if 2 * disagreeing.len() < proposers.len() { BTreeSet::new() } else { disagreeing }
}

/// Returns the proposers that may confirm an edit of the configuration file; a majority of them is
/// needed. They are the proposers in the `recorded` file, running or not. A proposer is excluded
/// once an operator's command has removed the acceptor and the learner on its machine.
fn confirming_proposers(recorded: Listing, present: &Members) -> BTreeSet<NodeId> {
    let is_removed = |id: u8, role| {
        NodeId::new(id.into())
            .is_ok_and(|node| recorded.role_of(node) == Some(role) && !is_member(present, node))
    };
    // The four nodes of a machine (proposer, acceptor, learner and client node) have consecutive
    // ids, and the proposer has the first.
    let has_left =
        |id| id % 4 == 1 && is_removed(id + 1, Role::Acceptor) && is_removed(id + 2, Role::Learner);
    let all = recorded.with_role(Role::Proposer);
    let staying: BTreeSet<NodeId> =
        all.iter().copied().filter(|proposer| !has_left(proposer.get())).collect();
    if staying.is_empty() { all } else { staying }
}

fn is_member(members: &Members, node: NodeId) -> bool {
    members.acceptors.contains(&AcceptorId(node)) || members.learners.contains(&LearnerId(node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{acceptor, epoch, node};

    /// A file with these proposers and acceptors, and the learners of [`epoch`].
    fn file(proposers: &[u64], acceptors: &[u64]) -> Listing {
        let of = |ids: &[u64], role| ids.iter().map(|id| (node(*id), role)).collect::<Vec<_>>();
        let learners = epoch().learners.iter().map(|it| (it.node(), Role::Learner)).collect();
        let all = [of(proposers, Role::Proposer), of(acceptors, Role::Acceptor), learners];
        all.concat().into_iter().collect()
    }

    /// Returns the plan of proposer 1, if the `agreeing` proposers have the same file. The
    /// acceptors 4, 5 and 6 vote, and all nodes below 20 are up. `seen` lists the acceptors after
    /// an observed edit.
    fn plan(
        (recorded, listed): (Listing, Listing),
        agreeing: &[u64],
        seen: Option<&[u64]>,
    ) -> Option<FilePlan> {
        let record = FileRecord::after(None, epoch().digest(), recorded);
        let known = KnownFile::new(node(1), listed, Some(record));
        let report = known.report();
        let reports = agreeing.iter().map(|id| (node(*id), report.as_str())).collect();
        let proposers = &listed.with_role(Role::Proposer) - &[node(1)].into();
        let up = (1..20).map(node).collect();
        let others = OtherNodes { proposers, up, ..OtherNodes::default() };
        let seen = seen.map(|ids| {
            let acceptors = ids.iter().map(|id| acceptor(*id)).collect();
            Edit { next: Members { acceptors, ..Members::of(&epoch()) }, waits_for: [].into() }
        });
        known.plan(&epoch(), seen, &others, &reports)
    }

    fn acceptors(plan: &FilePlan) -> Vec<u8> {
        plan.edit.next.acceptors.iter().map(|it| it.node().get()).collect()
    }

    #[test]
    fn the_difference_to_the_record_waits_for_all_proposers_and_for_new_members() {
        let files = (file(&[1, 2, 3], &[4, 5, 6]), file(&[1, 2, 3], &[5, 6, 10]));
        assert_eq!(plan(files, &[2], None).unwrap().edit.waits_for, [node(3)].into());
        let ready = plan(files, &[2, 3], None).unwrap();
        assert!(ready.is_ready());
        assert_eq!((acceptors(&ready), ready.record), (vec![5, 6, 10], Some(files.1)));
        let down = plan((files.0, file(&[1, 2, 3], &[4, 5, 6, 20])), &[2, 3], None).unwrap();
        assert_eq!(down.edit.waits_for, [node(20)].into());
    }

    #[test]
    fn only_an_edit_that_lacks_nothing_else_asks_its_unlisted_leader_to_hand_over() {
        let recorded = file(&[1, 2, 3], &[4, 5, 6]);
        let asks = |listed, agreeing| {
            let mut plan = plan((recorded, listed), agreeing, None).unwrap();
            plan.edit.waits_for.insert(node(3));
            plan.needs_successor_of(node(3))
        };
        assert!(asks(file(&[1, 2], &[4, 5]), &[2]));
        assert!(!asks(file(&[1, 2], &[4, 5, 20]), &[2]), "a new member is down");
        assert!(!asks(file(&[1], &[4, 5]), &[]), "this may be an old file");
        assert!(!asks(file(&[1, 2, 3], &[4, 5]), &[2]), "the leader only lacks the file");
        assert!(!asks(file(&[2], &[4, 5]), &[2]), "the file removes this proposer too");
    }

    #[test]
    fn neither_the_recorded_file_nor_an_edit_of_other_nodes_undoes_a_command() {
        // Commands have added acceptor 6, and removed acceptor 10.
        let recorded = file(&[1], &[4, 5, 10]);
        assert_eq!(plan((recorded, recorded), &[], None), None);
        let edited = plan((recorded, file(&[1], &[4, 5, 10, 11])), &[], None).unwrap();
        assert_eq!(acceptors(&edited), [4, 5, 6, 11]);
    }

    #[test]
    fn a_command_wins_over_an_edit_that_still_waits() {
        let record = FileRecord::after(None, epoch().digest(), file(&[1], &[4, 5]));
        let known = KnownFile::new(node(1), file(&[1], &[4, 5, 6, 10]), Some(record));
        let present = Members::of(&epoch());
        let without = |id| Members {
            acceptors: &present.acceptors - &[acceptor(id)].into(),
            ..present.clone()
        };
        assert_eq!(
            known.listing_if_edit_overruled(&present, &without(6)),
            Some(file(&[1], &[4, 5, 6]))
        );
        assert_eq!(known.listing_if_edit_overruled(&present, &without(5)), None);
    }

    #[test]
    fn without_most_recorded_proposers_a_person_must_confirm_any_edit() {
        let recorded = file(&[1, 2, 3], &[4, 5, 6]);
        assert!(plan((recorded, file(&[1, 2], &[4])), &[2], None).unwrap().is_ready());
        let alone = plan((recorded, file(&[1], &[4])), &[], None).unwrap();
        assert_eq!(alone.unconfirmed_by, [node(2), node(3)].into());
        assert!(!alone.is_ready() && alone.confirmed().is_ready());
        assert!(!plan((recorded, file(&[1], &[4, 5, 6])), &[], None).unwrap().is_ready());
    }

    #[test]
    fn a_seen_edit_needs_a_majority_too_and_removed_proposers_count() {
        let files = (file(&[1, 2, 3], &[4, 5, 6]), file(&[1], &[4]));
        for seen in [&[4][..], &[4, 5]] {
            assert!(!plan(files, &[], Some(seen)).unwrap().is_ready());
            assert!(plan(files, &[3], Some(seen)).unwrap().is_ready());
        }
    }

    #[test]
    fn without_a_record_the_proposers_of_the_first_file_must_confirm() {
        let first = Some(file(&[1, 2, 3], &[4, 5, 6]));
        let known = KnownFile {
            listing_at_start: first,
            ..KnownFile::new(node(1), file(&[1], &[4]), None)
        };
        let next = Members { acceptors: [acceptor(4)].into(), ..Members::of(&epoch()) };
        let seen = Some(Edit { next, waits_for: [].into() });
        let plan = known.plan(&epoch(), seen, &OtherNodes::default(), &BTreeMap::new()).unwrap();
        assert_eq!(plan.unconfirmed_by, [node(2), node(3)].into());
    }

    #[test]
    fn a_machine_that_a_command_has_removed_need_not_confirm() {
        let (mut recorded, listed) = (file(&[1, 13], &[4, 5, 6, 14]), file(&[1], &[4, 5, 6]));
        assert!(!plan((recorded, listed), &[], None).unwrap().is_ready());
        recorded.set(node(15), Some(Role::Learner));
        assert!(plan((recorded, listed), &[], None).unwrap().is_ready());
    }
}
