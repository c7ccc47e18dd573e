//! The configuration file of the model, and the nodes that it lists.

use std::collections::BTreeSet;
use std::fmt;

use paxosd_core::rollout::{Identity, Listing};
use paxosd_core::types::{NodeId, Role};

/// One line of the file. A name always comes with the same id, but two names may share an id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Node {
    /// The number in the node's name.
    pub(super) number: u8,
    pub(super) id: u8,
    pub(super) role: Role,
}

/// A version of the image, or of the settings that need a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Revision {
    pub(super) number: u64,
    /// What is wrong with each process that starts with this version.
    pub(super) defect: Option<Defect>,
}

/// A fault of a change that shows only after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    /// The process ends at once.
    Crash,
    /// The pod is ready, but has no links.
    Isolated,
    /// The node has its links and votes, but its pod is not ready.
    Unready,
    /// The node has links to all nodes except those with the same defect.
    NoLinkToNewPods,
}

/// Why no node takes a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The file fails the checks, for example because of a typo.
    Mistake,
    /// The file passes the checks, but names something that the pods lack.
    Unusable,
}

/// The text of a configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct File {
    pub(super) nodes: BTreeSet<Node>,
    /// The settings that need a restart.
    pub(super) setting: Revision,
    /// The version of the settings that a running node applies.
    pub(super) live_setting: u64,
    pub(super) flaw: Option<Flaw>,
}

impl Node {
    /// Returns the name of the node and of its Deployment.
    pub(super) fn name(self) -> String {
        let mut name = String::with_capacity(12);
        name.push_str(self.role.as_str());
        let digits = [self.number / 100, self.number / 10 % 10, self.number % 10];
        let digits = digits.into_iter().skip_while(|digit| *digit == 0);
        name.extend(digits.map(|digit| char::from(b'0' + digit)));
        name
    }

    pub(super) fn identity(self) -> Identity {
        let id = NodeId::new(self.id.into()).expect("a run has few nodes");
        Identity { id, role: self.role }
    }

    /// Returns whether `other` is another node with the same id.
    pub(super) fn shares_id(self, other: Self) -> bool {
        self != other && self.id == other.id
    }

    /// Returns whether the node has a volume. Exactly these nodes can be members.
    pub(super) const fn stores_data(self) -> bool {
        matches!(self.role, Role::Acceptor | Role::Learner)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())?;
        if self.id == self.number { Ok(()) } else { write!(f, " (id {})", self.id) }
    }
}

impl File {
    pub(super) fn lists(&self, node: Node) -> bool {
        self.nodes.contains(&node)
    }

    pub(super) fn with_role(&self, role: Role) -> impl Iterator<Item = Node> {
        self.nodes.iter().copied().filter(move |node| node.role == role)
    }

    /// Returns the acceptors and the learners.
    pub(super) fn members(&self) -> impl Iterator<Item = Node> {
        self.nodes.iter().copied().filter(|node| node.stores_data())
    }

    /// Returns whether both files list the same proposers, acceptors and learners. These are the
    /// nodes that the log records.
    pub(super) fn has_same_record(&self, other: &Self) -> bool {
        let is_recorded = |node: &&Node| node.role != Role::Client;
        self.nodes.iter().filter(is_recorded).eq(other.nodes.iter().filter(is_recorded))
    }

    /// Returns whether `is_counted` is true for a majority of the nodes with `role`.
    pub(super) fn has_majority(&self, role: Role, is_counted: impl Fn(Node) -> bool) -> bool {
        let counted = self.with_role(role).filter(|node| is_counted(*node)).count();
        counted * 2 > self.with_role(role).count()
    }

    pub(super) fn listing(&self) -> Listing {
        self.nodes.iter().map(|node| (node.name(), node.identity())).collect()
    }
}
