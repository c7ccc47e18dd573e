//! Decides how a new cluster continues after its restored state: with which indices, revisions and
//! users.
//!
//! Every way to restore or recover a cluster goes through [`Plan::decide`], so they all follow the
//! same rules (ADR 0082). The callers only collect the facts: the state to restore, and whatever
//! else they can find of the old cluster.

use std::cmp::{Ordering, Reverse};

use super::{Backup, ComparedUsers, UsersMark};
use crate::kv::RAISE_MAX;
use crate::kv::users::{Removals, Table};
use crate::paxos::old_users::level_ms;
use crate::paxos::state_machine::{Jump, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{Index, Revision};

/// What the operator has asked for. The default is safe in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Choices {
    /// How the list continues.
    pub indices: Indices,
    /// How the key-value store continues.
    pub revisions: Revisions,
    /// Which users the new cluster has.
    pub users: Users,
}

/// With which index the list continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Indices {
    /// Above every index that callers may have seen.
    #[default]
    Skip,
    /// With this index.
    SkipTo(Index),
    /// Directly after the last restored index.
    Keep,
}

/// With which revision the key-value store continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Revisions {
    /// Above every revision that callers may have seen. All earlier revisions are compacted.
    #[default]
    Skip,
    /// Like `Skip`, and also above this revision.
    SkipAbove(Revision),
    /// Directly after the last restored revision.
    Keep,
}

/// Which users and roles the new cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Users {
    /// The newest that can be found, so that a revocation stays in force.
    #[default]
    Newest,
    /// Those of the restored state.
    AsSaved,
    /// None, and authentication with users is disabled.
    Without,
}

/// How the configuration of the new cluster checks callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authentication {
    /// Not at all.
    Off,
    /// Only against a token file.
    TokenFile,
    /// Against the users in the data, and perhaps a token file.
    Users,
}

/// What a restore needs to know about one state of a cluster, such as a backup, the end of an
/// archive, or the directory of an old learner.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    /// The highest index that is used or skipped.
    pub index: Index,
    /// The revision of the key-value store.
    pub revision: Revision,
    /// The users and roles.
    pub users: Table,
    /// The tokens that were removed from the token files.
    pub removals: Removals,
    /// Whether the state is known to exist, but its users cannot be read here.
    pub has_unknown_users: bool,
    /// The time of the last jump, in milliseconds since 1970, or 0.
    pub jumped_ms: u64,
}

/// How a new cluster continues after its restored state. The default changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The index of the next value, if the operator has named it.
    pub skip_to: Option<Index>,
    /// The jump that the first leader proposes.
    pub jump: Option<Jump>,
    /// The users and roles that replace those of the restored state.
    pub users: Option<Table>,
    /// The decisions about tokens of the token files that the restored state lacks.
    pub removals: Removals,
    /// The users that were taken into account, for comparison with those on other machines.
    pub compared: ComparedUsers,
}

/// Why a restore must not begin with the operator's choices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The index that the operator has named is not above all known indices.
    #[error("the old cluster has reached index {newest}, so the next value cannot have index {to}")]
    Behind {
        /// The highest known index.
        newest: Index,
        /// The index that the operator has named.
        to: Index,
    },
    /// The data needs a login, and the new cluster would not check it.
    #[error("the data is protected by its users, but the configuration ignores them")]
    UsersIgnored,
    /// Either table of users may let somebody in whom the other has revoked.
    #[error("the users in the old data and in the backup have changed independently")]
    UsersDiverge,
    /// A later state may have revoked somebody.
    #[error("later data may have revoked users, but its users cannot be read here")]
    UsersUnknown,
}

impl Authentication {
    /// Whether a cluster that has these `users` was closed in a way that this setting does not
    /// keep. The data does not record a token file, but users with tokens show that callers needed
    /// one.
    #[must_use]
    pub fn would_open(self, users: &Table) -> bool {
        let has_tokens = users.users.values().any(|user| !user.credential.tokens().is_empty());
        match self {
            Self::Off => users.is_enabled || has_tokens,
            Self::TokenFile => users.is_enabled,
            Self::Users => false,
        }
    }
}

impl Facts {
    /// Returns the facts about `state_machine`.
    #[must_use]
    pub fn of(state_machine: &StateMachine) -> Self {
        Self {
            index: state_machine.index(),
            revision: state_machine.store().revision(),
            users: state_machine.store().users().clone(),
            removals: state_machine.store().removals().clone(),
            has_unknown_users: false,
            jumped_ms: state_machine.jumped_ms,
        }
    }

    /// Returns the facts about a state that cannot be read, and that has at least this `revision`.
    #[must_use]
    pub fn unreadable(revision: Revision) -> Self {
        Self { revision, has_unknown_users: true, ..Self::default() }
    }

    /// Returns what `backup` says about the time after its state. A backup that was extracted from
    /// an archive names the highest revision in that archive.
    #[must_use]
    pub fn after<R>(backup: &Backup<R>) -> Self {
        Self { revision: backup.highest_revision_seen, ..Self::default() }
    }

    fn level_ms(&self) -> u64 {
        level_ms(self.index, self.jumped_ms)
    }
}

impl UsersMark {
    /// Returns the mark of the state with these `facts`.
    #[must_use]
    pub fn of(facts: &Facts) -> Self {
        Self::new(facts.index, facts.jumped_ms, facts.revision, &facts.users)
    }
}

impl Plan {
    /// Decides how a cluster continues after the `saved` state. `found` has all other states that
    /// could be found, in any order.
    ///
    /// # Errors
    /// When the restore would reuse an index, or might let somebody in, although the operator has
    /// not asked for that.
    pub fn decide(
        choices: Choices,
        saved: &Facts,
        found: &[Facts],
        authentication: Authentication,
    ) -> Result<Self, PlanError> {
        let others = || found.iter().filter(|_| !planted(Bug::IgnoreOldPositions));
        let index = others().map(|facts| facts.index).fold(saved.index, Index::max);
        let jumped_ms = others().map(|facts| facts.jumped_ms).fold(saved.jumped_ms, u64::max);
        let revision_above = |named: Revision| {
            let seen = others().map(|facts| facts.revision).fold(named, Revision::max);
            // The limit leaves room for later restores.
            saved.revision.max(seen.min(Revision::new(RAISE_MAX)))
        };
        let revision = match choices.revisions {
            Revisions::Skip => Some(revision_above(Revision::ZERO)),
            Revisions::SkipAbove(named) => Some(revision_above(named)),
            Revisions::Keep => None,
        };
        let skip_to = match choices.indices {
            Indices::SkipTo(to) if to <= index => {
                return Err(PlanError::Behind { newest: index, to });
            }
            Indices::SkipTo(to) => Some(to),
            Indices::Skip | Indices::Keep => None,
        };
        let index = (choices.indices == Indices::Skip).then_some(index);
        let users = match choices.users {
            Users::Newest => newest_users(saved, found)?,
            Users::AsSaved => saved.users.clone(),
            Users::Without => Table::default(),
        };
        if authentication.would_open(&users) && !planted(Bug::RestoreWithoutLogins) {
            return Err(PlanError::UsersIgnored);
        }
        let own = UsersMark::of(saved);
        let marks = found.iter().map(UsersMark::of).filter(|mark| mark.may_be_after(&own));
        let is_waived = choices.users != Users::Newest;
        // Removals never conflict, so no choice of users leaves them out.
        let mut removals = Removals::default();
        for facts in found.iter().filter(|_| !planted(Bug::ReviveRemovedTokens)) {
            removals.merge(&facts.removals);
        }
        Ok(Self {
            removals: removals.beyond(&saved.removals),
            compared: ComparedUsers { is_waived, marks: marks.collect() },
            skip_to,
            jump: Jump::above(index, revision, jumped_ms),
            users: (!users.has_same_contents(&saved.users)).then_some(users),
        })
    }

    /// Whether the key-value store continues at a higher revision.
    #[must_use]
    pub fn skips_revisions(&self) -> bool {
        self.jump.is_some_and(|jump| jump.revision_at(0).is_some())
    }
}

/// Returns the newest users among the `saved` state and the states that were `found`.
/// Authentication is enabled if it is in either the result's source or the saved state.
fn newest_users(saved: &Facts, found: &[Facts]) -> Result<Table, PlanError> {
    // Revisions keep rising across restores, so they also order the states of different clusters.
    // A cluster that has never had users, such as an empty one after a wipe, has revoked nobody.
    let is_later = |facts: &&Facts| facts.revision >= saved.revision && facts.users.is_used();
    let mut later: Vec<&Facts> = found.iter().filter(is_later).collect();
    later.retain(|_| !planted(Bug::ReviveUsers));
    later.sort_by_key(|facts| Reverse((facts.revision, facts.users.version)));
    let is_missing = |unknown: &Facts| {
        unknown.has_unknown_users && later.iter().all(|known| known.revision < unknown.revision)
    };
    if saved.users.is_used() && found.iter().any(is_missing) && !planted(Bug::AssumeSavedUsers) {
        return Err(PlanError::UsersUnknown);
    }
    let level_ms = later.iter().map(|facts| facts.level_ms()).fold(saved.level_ms(), u64::max);
    let mut newest = &saved.users;
    for (position, Facts { users, .. }) in later.into_iter().enumerate() {
        // An earlier cluster must not bring back a saved user whom a later one has deleted.
        let is_deleted = |name: &String| {
            saved.users.users.contains_key(name) && !newest.users.contains_key(name)
        };
        if users.may_follow(newest) && !users.users.keys().any(is_deleted) {
            newest = users;
        } else if position == 0 && !newest.may_follow(users) && !newest.has_same_contents(users) {
            // Only the last state counts here. A conflict with an earlier one was settled by the
            // restore that came after it.
            return Err(PlanError::UsersDiverge);
        }
    }
    let mut lower = found.iter().filter(|facts| facts.revision < saved.revision);
    if lower.any(|facts| is_on_later_branch(facts, newest, level_ms)) {
        return Err(PlanError::UsersDiverge);
    }
    let mut newest = newest.clone();
    newest.is_enabled |= saved.users.is_enabled && !planted(Bug::AdoptDisabledLogins);
    newest.check_root_user().map_err(|_| PlanError::UsersDiverge)?;
    Ok(newest)
}

/// Whether the `lower` state may have a revocation that `newest` lacks, although its revision is
/// below the saved one. A restore of an older backup that keeps its revisions leads to such a
/// state. `level_ms` is the highest [`Facts::level_ms`] of the states with higher revisions.
fn is_on_later_branch(lower: &Facts, newest: &Table, level_ms: u64) -> bool {
    // A table that was only imported has revoked nobody.
    let has_edits = lower.users.version > 1 && !lower.users.has_same_contents(newest);
    let is_later = match lower.level_ms().cmp(&level_ms) {
        Ordering::Greater => !newest.may_follow(&lower.users),
        // Without a jump, only the tables can show the order, and an imported one does not.
        Ordering::Equal => newest.version > 1 && lower.users.may_follow(newest),
        Ordering::Less => false,
    };
    has_edits && is_later && !planted(Bug::IgnoreLowerRevisions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::users::{Credential, Edit, ROOT};
    use crate::kv::{Request, Store};

    #[test]
    fn a_named_index_must_be_above_the_old_data_too() {
        let to = Index::new(9);
        let choices = Choices { indices: Indices::SkipTo(to), ..Choices::default() };
        let old = Facts { index: to, ..Facts::default() };
        let decide = |found| Plan::decide(choices, &Facts::default(), found, Authentication::Off);
        assert_eq!(decide(&[]).unwrap().skip_to, Some(to));
        assert_eq!(decide(&[old]), Err(PlanError::Behind { newest: to, to }));
    }

    #[test]
    fn earlier_data_and_a_cluster_without_users_change_no_user() {
        let saved = facts(5, &[add("ann"), add("bob"), delete("bob")]);
        let lagging = facts(5, &[add("ann"), add("bob")]);
        let of_other_cluster = facts(4, &[add("eve")]);
        assert_eq!(users(&saved, &[lagging, of_other_cluster, facts(9, &[])]), Ok(None));
    }

    #[test]
    fn users_that_have_diverged_are_refused() {
        let saved = facts(5, &[add("ann"), add("bob"), delete("bob")]);
        let keeps_bob = facts(9, &[add("ann"), add("bob"), delete("ann"), add("eve")]);
        for old in [keeps_bob, facts(9, &[add("eve")])] {
            assert_eq!(users(&saved, &[old]), Err(PlanError::UsersDiverge));
        }
    }

    #[test]
    fn a_revocation_after_a_restore_that_has_kept_lower_revisions_is_refused() {
        let saved = facts(9, &[add("ann"), add("bob")]);
        let revoked = facts(5, &[add("ann"), add("bob"), delete("bob")]);
        for index in [Index::ZERO, Index::new(1 << 44)] {
            let old = Facts { index, ..revoked.clone() };
            assert_eq!(users(&saved, &[old]), Err(PlanError::UsersDiverge));
        }
        // A later restore has settled the conflict.
        assert_eq!(users(&Facts { jumped_ms: 1, ..saved }, &[revoked]), Ok(None));
    }

    #[test]
    fn a_revocation_is_found_behind_a_restore_that_has_missed_it() {
        let saved = facts(5, &[add("ann"), add("bob")]);
        let revoked = facts(6, &[add("ann"), add("bob"), delete("bob")]);
        let restored = Facts { revision: Revision::new(900), ..saved.clone() };
        assert_eq!(users(&saved, &[restored, revoked.clone()]), Ok(Some(revoked.users)));
    }

    #[test]
    fn an_earlier_cluster_revives_no_user_that_the_last_one_has_deleted() {
        let saved = facts(5, &[add("ann")]);
        let added_again = facts(6, &[add("ann"), delete("ann"), add("ann")]);
        let revoked = facts(900, &[add("ann"), delete("ann")]);
        assert_eq!(users(&saved, &[added_again, revoked.clone()]), Ok(Some(revoked.users)));
    }

    #[test]
    fn a_snapshot_of_etcd_loses_revoked_users_but_gets_none_from_an_earlier_import() {
        let imported = |revision, edits: &[Edit]| {
            let facts = facts(revision, edits);
            let store = Store::default().with_users(facts.users).unwrap();
            Facts { users: store.users().clone(), ..facts }
        };
        let revoked = facts(6, &[add("zoe"), add("bob"), add("ann"), delete("bob")]);
        let snapshot = imported(5, &[add("zoe"), add("bob"), add("ann")]);
        assert_eq!(users(&snapshot, std::slice::from_ref(&revoked)), Ok(Some(revoked.users)));

        let rehearsal = Facts { revision: Revision::new(900), ..snapshot };
        assert_eq!(users(&imported(7, &[add("zoe"), add("ann")]), &[rehearsal]), Ok(None));
    }

    #[test]
    fn users_with_tokens_need_a_configuration_that_checks_callers() {
        let with_token = facts(1, &[Edit::AddUser("app".into(), Credential::Token([1; 32]))]);
        assert!(Authentication::Off.would_open(&with_token.users));
        assert!(!Authentication::TokenFile.would_open(&with_token.users));
        assert!(!Authentication::Off.would_open(&facts(1, &[add("ann")]).users));
    }

    #[test]
    fn authentication_cannot_stay_enabled_without_root() {
        let grant = Edit::GrantRole(ROOT.into(), ROOT.into());
        let edits = [add(ROOT), grant, Edit::Enable(true), Edit::Enable(false), delete(ROOT)];
        let saved = facts(5, &edits[..3]);
        assert_eq!(users(&saved, &[facts(6, &edits)]), Err(PlanError::UsersDiverge));
    }

    fn users(saved: &Facts, found: &[Facts]) -> Result<Option<Table>, PlanError> {
        Plan::decide(Choices::default(), saved, found, Authentication::Users).map(|plan| plan.users)
    }

    fn facts(revision: u64, edits: &[Edit]) -> Facts {
        let mut store = Store::default();
        for edit in edits {
            store.apply(&Request::Users(Box::new(edit.clone()))).unwrap();
        }
        let users = store.users().clone();
        Facts { revision: Revision::new(revision), users, ..Facts::default() }
    }

    fn add(name: &str) -> Edit {
        Edit::AddUser(name.to_owned(), Credential::NoPassword)
    }

    fn delete(name: &str) -> Edit {
        Edit::DeleteUser(name.to_owned())
    }
}
