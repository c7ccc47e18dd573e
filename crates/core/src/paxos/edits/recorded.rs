//! Compares the file of a proposer with the one that the log has recorded, and plans the change.

use std::collections::{BTreeMap, BTreeSet};

use super::{Edit, OtherNodes, nodes};
use crate::paxos::proposer::Members;
use crate::types::xxh3::xxh3_64;
use crate::types::{AcceptorId, Bug, Epoch, FileRecord, LearnerId, Listing, NodeId, Role, planted};

/// The key under which a proposer publishes [`KnownFile::report`] by gossip.
pub const RECORD_KEY: &str = "file_listing";

/// The file of a proposer, and the last record that the proposer has heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownFile {
    pub(in crate::paxos) me: NodeId,
    pub(in crate::paxos) listed: Listing,
    pub(in crate::paxos) record: Option<FileRecord>,
    /// The file at the start, if it had other proposers. They stand in for those of a record.
    pub(in crate::paxos) first: Option<Listing>,
}

/// What the leader has to do for its file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FilePlan {
    /// The next members, which may be the present ones, and the nodes that they wait for.
    pub edit: Edit,
    /// The proposers of the recorded file that do not report this one, if they are too many.
    pub unconfirmed_by: BTreeSet<NodeId>,
    /// What the log records with the change.
    pub(in crate::paxos) record: Option<Listing>,
    /// The epoch and the files for which the plan was made.
    pub(in crate::paxos) epoch: u64,
    pub(in crate::paxos) basis: KnownFile,
}

impl KnownFile {
    /// The file of the proposer `me`, which has heard of `record`.
    #[must_use]
    pub const fn new(me: NodeId, listed: Listing, record: Option<FileRecord>) -> Self {
        Self { me, listed, record, first: None }
    }

    /// What the file lists.
    #[must_use]
    pub const fn listed(&self) -> Listing {
        self.listed
    }

    /// The same knowledge with another file. A proposer cannot run with a file that removes it, but
    /// it reports that file.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_listing(self, listed: Listing) -> Self {
        Self { listed, ..self }
    }

    /// What this proposer tells the others. It names the record, because gossip can be late: what a
    /// proposer listed before the last edit must not count as the next edit.
    #[must_use]
    pub fn report(&self) -> String {
        let number = self.record.filter(|_| !planted(Bug::CountOldFile)).map_or(0, |it| it.number);
        format!("{:016x} {number}", xxh3_64(self.listed.bytes()))
    }

    /// What the file asks for in `epoch`, if anything. `seen` is the edit that running proposers
    /// have seen, and `reports` is what the nodes have published under [`RECORD_KEY`].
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
        let of_seen = seen.map(|edit| self.plan_of_seen(epoch, edit));
        let mine = self.report();
        let lacks = |node: &NodeId| *node != self.me && reports.get(node) != Some(&mine.as_str());
        // Without a record that differs from the file, only an edit that it has seen can count.
        let Some(recorded) = self.recorded(&present).filter(|it| *it != self.listed) else {
            // The edit waits for the listed proposers anyway, and older programs have no report.
            let lacks = |node: &NodeId| lacks(node) && !others.proposers.contains(node);
            let first = self.first.filter(|_| self.record.is_none());
            let unconfirmed_by =
                first.map(|it| unconfirmed(it, &present, lacks)).unwrap_or_default();
            return of_seen.map(|plan| FilePlan { unconfirmed_by, ..plan });
        };
        let next = self.applied(recorded, &after_seen);
        let new = nodes(&next).into_iter().filter(|it| !is_member(&present, *it));
        let waits_for = others.proposers.iter().copied().filter(lacks);
        let waits_for = waits_for.chain(new.filter(|it| !others.up.contains(it)));
        let waits_for = waits_for.chain(others.unlisted_leader).collect();
        // A few proposers with an old or wrong file must change nothing, not even the proposers:
        // their next edit would need only themselves.
        let mut unconfirmed_by = unconfirmed(recorded, &present, lacks);
        let is_trusted = next == after_seen && planted(Bug::TrustSeenEdit);
        if is_trusted || planted(Bug::FollowWithoutMajority) {
            unconfirmed_by.clear();
        }
        let of_seen = of_seen.filter(|_| unconfirmed_by.is_empty());
        let edit = Edit { next, waits_for };
        let (record, epoch) = (Some(self.listed), epoch.number());
        let whole = FilePlan { edit, unconfirmed_by, record, epoch, basis: *self };
        // An older difference from the record may wait for long, and must not hold up a new edit.
        Some(of_seen.filter(|it| it.is_ready() && !whole.is_ready()).unwrap_or(whole))
    }

    /// The next record, if a command from the members `present` to `next` contradicts an edit that
    /// still waits. The command is newer, so that part of the edit counts as applied.
    pub(in crate::paxos) fn overruled(&self, present: &Members, next: &Members) -> Option<Listing> {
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

    /// The plan for `edit` alone. It records only the nodes that it changes.
    fn plan_of_seen(&self, epoch: &Epoch, edit: Edit) -> FilePlan {
        let (added, removed) = edit.against(epoch);
        let record = self.record.map(|FileRecord { mut listing, .. }| {
            for node in added.into_iter().chain(removed) {
                listing.set(node, self.listed.role_of(node));
            }
            listing
        });
        let (unconfirmed_by, epoch) = (BTreeSet::new(), epoch.number());
        FilePlan { edit, unconfirmed_by, record, epoch, basis: *self }
    }

    fn recorded(&self, present: &Members) -> Option<Listing> {
        let mut listing = self.record?.listing;
        if planted(Bug::UndoCommand) {
            for node in self.listed.with_role(Role::Acceptor) {
                listing.set(node, is_member(present, node).then_some(Role::Acceptor));
            }
        }
        Some(listing)
    }

    /// The `members` with the difference between the `recorded` file and this one.
    fn applied(&self, recorded: Listing, members: &Members) -> Members {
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
    /// Whether the leader may carry it out now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.edit.waits_for.is_empty() && self.unconfirmed_by.is_empty()
    }

    /// Whether it waits only for `leader`, whom the file removes. That leader must hand over to
    /// this proposer, unless the file removes this one too.
    #[must_use]
    pub fn needs_successor_of(&self, leader: NodeId) -> bool {
        let is_listed = |node| self.basis.listed.role_of(node).is_some();
        !is_listed(leader)
            && is_listed(self.basis.me)
            && self.edit.waits_for == [leader].into()
            && self.unconfirmed_by.is_empty()
    }

    /// The same plan after a person has confirmed it, in place of the recorded file's proposers.
    #[must_use]
    pub fn confirmed(self) -> Self {
        Self { unconfirmed_by: BTreeSet::new(), ..self }
    }
}

/// The proposers of the file `before` that lack an edit, unless a majority has it.
fn unconfirmed(
    before: Listing,
    present: &Members,
    lacks: impl Fn(&NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let proposers = confirming_proposers(before, present);
    let lacking: BTreeSet<NodeId> = proposers.iter().copied().filter(lacks).collect();
    if 2 * lacking.len() < proposers.len() { BTreeSet::new() } else { lacking }
}

/// The proposers of whom most must have an edit: the recorded ones, running or not. A machine does
/// not count once a command has removed both its members, because a person has decided that.
fn confirming_proposers(recorded: Listing, present: &Members) -> BTreeSet<NodeId> {
    let is_removed = |id: u8, role| {
        NodeId::new(id.into())
            .is_ok_and(|node| recorded.role_of(node) == Some(role) && !is_member(present, node))
    };
    // The four nodes of a machine have consecutive ids, and its proposer has the first.
    let has_left =
        |id| id % 4 == 1 && is_removed(id + 1, Role::Acceptor) && is_removed(id + 2, Role::Learner);
    let all = recorded.with_role(Role::Proposer);
    let staying: BTreeSet<NodeId> = all.iter().copied().filter(|it| !has_left(it.get())).collect();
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

    /// The plan of proposer 1, if the `agreeing` ones have its file. The acceptors 4, 5 and 6 vote,
    /// and all nodes below 20 are up. The proposers have seen an edit to the acceptors `seen`.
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
        assert_eq!(known.overruled(&present, &without(6)), Some(file(&[1], &[4, 5, 6])));
        assert_eq!(known.overruled(&present, &without(5)), None);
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
        let known = KnownFile { first, ..KnownFile::new(node(1), file(&[1], &[4]), None) };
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
