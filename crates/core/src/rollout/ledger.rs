//! Records which nodes were deployed.
//!
//! Kubernetes alone cannot say why a listed node has no Deployment. Its line may be new, or a
//! person may have deleted the Deployment on purpose. Nor can it say that a name once had a volume,
//! whose data some storage classes give to the next claim of that name. The ledger answers both
//! questions. It is stored as text, with one line `NAME ID ROLE STAGE` for each node.

use std::collections::BTreeMap;
use std::fmt;

use super::state::Names;
use crate::types::planted::{Bug, planted};
use crate::types::{NodeId, Role};

/// The nodes that a configuration file lists, by name.
pub type Listing = BTreeMap<String, Identity>;

/// The id and the role of a node, which never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The node's id.
    pub id: NodeId,
    /// The node's role.
    pub role: Role,
}

/// How far a node is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// An accepted file has listed the node. Some of its objects may exist.
    Planned,
    /// All objects of the node have been created. They are never created again.
    Created,
    /// The node has been stopped. Only a node that had a volume stays in the ledger.
    Removed,
}

/// Why a new line of the file cannot become a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reuse {
    /// This name has had a volume claim.
    Name(String),
    /// The node `name` has the name or the id of `owner`, which has not been stopped yet.
    InUse {
        /// The new node.
        name: String,
        /// The node that is still deployed.
        owner: String,
    },
    /// The node `name` has the id of the removed node `owner`, which had a volume claim.
    Id {
        /// The new node.
        name: String,
        /// The removed node.
        owner: String,
    },
}

/// The nodes that are deployed, and the removed nodes that had a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ledger(BTreeMap<String, Entry>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    identity: Identity,
    stage: Stage,
}

impl Ledger {
    /// Parses the stored text. A line that somebody has damaged is skipped.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let parse_line = |line: &str| {
            let mut words = line.split_whitespace();
            let name = words.next()?.to_owned();
            let id = NodeId::new(words.next()?.parse().ok()?).ok()?;
            let role = words.next()?.parse().ok()?;
            let word = words.next()?;
            let stages = [Stage::Planned, Stage::Created, Stage::Removed];
            let stage = stages.into_iter().find(|stage| stage.as_str() == word)?;
            Some((name, Entry { identity: Identity { id, role }, stage }))
        };
        Self(text.lines().filter_map(parse_line).collect())
    }

    /// Returns the names of the nodes at `stage`.
    #[must_use]
    pub fn at_stage(&self, stage: Stage) -> Names {
        let entries = self.0.iter().filter(|(_, entry)| entry.stage == stage);
        entries.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the nodes that have not been stopped, although `listing` lacks them.
    #[must_use]
    pub fn leaving(&self, listing: &Listing) -> Names {
        let deployed = self.0.iter().filter(|(_, entry)| entry.stage != Stage::Removed);
        let names = deployed.map(|(name, _)| name);
        names.filter(|name| !listing.contains_key(*name)).cloned().collect()
    }

    /// Returns this ledger with the new nodes of `listing`. A new node is `Planned`, unless
    /// somebody has already made its Deployment. `deployed` and `claimed` are the nodes that have a
    /// Deployment and a volume claim.
    ///
    /// A removed node returns with its volume if the edit changes nothing else. An edit that does
    /// is more likely an old file than an undo.
    ///
    /// # Errors
    /// When a new node would get the name or the id of another node, or old data.
    pub fn admit(
        &self,
        listing: &Listing,
        deployed: &Names,
        claimed: &Names,
        changes_settings: bool,
    ) -> Result<Self, Reuse> {
        let is_known = |(name, identity): (&String, &Identity)| {
            self.0.get(name).is_some_and(|own| own.identity == *identity)
        };
        let is_undo =
            !changes_settings && listing.iter().all(is_known) && self.leaving(listing).is_empty();
        let mut next = self.clone();
        for (name, &identity) in listing {
            let own = self.0.get(name);
            if own.is_some_and(|own| own.identity == identity && own.stage != Stage::Removed) {
                continue;
            }
            let mut owners = self.owners_of(name, identity.id);
            if let Some((owner, _)) = owners.find(|(_, entry)| entry.stage != Stage::Removed) {
                return Err(Reuse::InUse { name: name.clone(), owner: owner.clone() });
            }
            if deployed.contains(name) {
                next.mark_created(name, identity);
                continue;
            }
            let has_own_id = self.owners_of(name, identity.id).all(|(owner, _)| owner == name);
            let returns = is_undo && has_own_id && claimed.contains(name);
            if !returns && !planted(Bug::ReuseVolume) {
                self.check_unused(name, identity.id, claimed)?;
            }
            next.0.insert(name.clone(), Entry { identity, stage: Stage::Planned });
        }
        Ok(next)
    }

    /// Records that the objects of the node `name` exist. Forgets any other node with its id,
    /// unless that node has left a volume, whose name must not be used again.
    pub fn mark_created(&mut self, name: &str, identity: Identity) {
        self.0.retain(|_, entry| entry.identity.id != identity.id || entry.stage == Stage::Removed);
        self.0.insert(name.to_owned(), Entry { identity, stage: Stage::Created });
    }

    /// Records that the node `name` has been stopped. `has_claim` says whether its volume claim
    /// exists now.
    pub fn mark_removed(&mut self, name: &str, has_claim: bool) {
        let Some(entry) = self.0.get_mut(name) else { return };
        let stores_data = matches!(entry.identity.role, Role::Acceptor | Role::Learner);
        if has_claim || stores_data && entry.stage != Stage::Planned {
            entry.stage = Stage::Removed;
        } else {
            self.0.remove(name);
        }
    }

    /// Forgets the stopped node `name`, whose claim has never had a volume.
    pub fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Checks that neither `name` nor `id` has had a volume claim.
    fn check_unused(&self, name: &str, id: NodeId, claimed: &Names) -> Result<(), Reuse> {
        if claimed.contains(name) || self.0.contains_key(name) {
            return Err(Reuse::Name(name.to_owned()));
        }
        match self.owners_of(name, id).next() {
            Some((owner, _)) => Err(Reuse::Id { name: name.to_owned(), owner: owner.clone() }),
            None => Ok(()),
        }
    }

    /// Returns the entries that have `name` or `id`.
    fn owners_of(&self, name: &str, id: NodeId) -> impl Iterator<Item = (&String, &Entry)> {
        self.0.iter().filter(move |(owner, entry)| *owner == name || entry.identity.id == id)
    }
}

impl Stage {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Created => "created",
            Self::Removed => "removed",
        }
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, Entry { identity, stage })| {
            writeln!(f, "{name} {} {} {}", identity.id, identity.role, stage.as_str())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const STORED: &str = "acceptor1 4 acceptor created\nclient1 9 client created\n\
                          learner1 7 learner removed\n";

    #[test]
    fn the_text_is_read_back_and_damaged_lines_are_skipped() {
        let damaged = format!("learner2 800 learner created\n\nwords\n{STORED}");
        assert_eq!(Ledger::parse(&damaged).to_string(), STORED);
    }

    #[test]
    fn a_new_line_is_planned_unless_its_deployment_exists() {
        let ledger = admit(&[("client2", 10), ("client3", 11)], &["client3"], &[]).unwrap();
        assert_eq!(ledger.at_stage(Stage::Planned), names(&["client2"]));
        assert!(ledger.at_stage(Stage::Created).contains("client3"));
    }

    #[test]
    fn a_name_or_an_id_that_has_had_a_claim_is_not_used_again() {
        let name = |name: &str| Err(Reuse::Name(name.to_owned()));
        assert_eq!(admit(&[("learner1", 20)], &[], &[]), name("learner1"));
        assert_eq!(admit(&[("learner9", 20)], &[], &["learner9"]), name("learner9"));
        assert_matches!(admit(&[("learner9", 7)], &[], &[]), Err(Reuse::Id { .. }));
        assert_matches!(admit(&[("client9", 9)], &[], &[]), Err(Reuse::InUse { .. }));
    }

    #[test]
    fn a_removed_node_returns_with_its_volume_if_nothing_else_changes() {
        let all = [("acceptor1", 4), ("client1", 9), ("learner1", 7)];
        let ledger = admit(&all, &[], &["learner1"]).unwrap();
        assert_eq!(ledger.at_stage(Stage::Planned), names(&["learner1"]));
        let refused = Err(Reuse::Name("learner1".to_owned()));
        assert_eq!(admit(&all, &[], &[]), refused);
        assert_eq!(admit(&all[1..], &[], &["learner1"]), refused);
        assert_eq!(admit(&[&all[..], &[("client2", 10)]].concat(), &[], &["learner1"]), refused);
    }

    #[test]
    fn a_removed_name_stays_used_when_a_person_gives_its_id_to_another_node() {
        let ledger = admit(&[("learner9", 7)], &["learner9"], &[]).unwrap();
        assert!(ledger.at_stage(Stage::Created).contains("learner9"));
        assert_eq!(ledger.at_stage(Stage::Removed), names(&["learner1"]));
    }

    #[test]
    fn only_a_node_that_had_a_claim_is_remembered() {
        let mut ledger = admit(&[("learner2", 8), ("learner3", 12)], &[], &[]).unwrap();
        for name in ["acceptor1", "client1", "learner2"] {
            ledger.mark_removed(name, false);
        }
        ledger.mark_removed("learner3", true);
        assert_eq!(ledger.at_stage(Stage::Removed), names(&["acceptor1", "learner1", "learner3"]));
        assert_eq!(ledger.leaving(&Listing::new()), Names::new());
    }

    fn admit(nodes: &[(&str, u64)], deployed: &[&str], claimed: &[&str]) -> Result<Ledger, Reuse> {
        let entry = |&(name, id): &(&str, u64)| {
            let role = name.trim_end_matches(char::is_numeric).parse().unwrap();
            (name.to_owned(), Identity { id: NodeId::new(id).unwrap(), role })
        };
        let listing = nodes.iter().map(entry).collect();
        Ledger::parse(STORED).admit(&listing, &names(deployed), &names(claimed), false)
    }

    fn names(names: &[&str]) -> Names {
        names.iter().map(|&name| name.to_owned()).collect()
    }
}
