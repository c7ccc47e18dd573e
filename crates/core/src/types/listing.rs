//! The nodes that a configuration file lists, and the log's record of the file that was last
//! applied.

use std::collections::BTreeSet;
use std::fmt;

use super::{EpochDigest, NodeId, Role};

/// The roles that a listing has, in the order of their codes from 1 on.
const ROLES: [Role; 3] = [Role::Proposer, Role::Acceptor, Role::Learner];

/// The proposers, acceptors and learners of a configuration file, by their ids.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Listing([u8; Self::BYTES]);

/// The file whose edits the members have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileRecord {
    /// The digest of the cluster's first epoch. A restored log has the record of another cluster.
    pub founded: EpochDigest,
    /// The position among the records of the log: 1, 2, 3, …
    pub number: u64,
    /// What the file lists.
    pub listing: Listing,
}

impl Listing {
    /// The size of its encoding: two bits for each id.
    pub const BYTES: usize = 25;

    /// The listing with this encoding.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Its encoding.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// The role of `node`, if it is listed.
    #[must_use]
    pub fn role_of(&self, node: NodeId) -> Option<Role> {
        let (at, shift) = position(node);
        let code = usize::from(self.0.get(at)? >> shift & 3);
        ROLES.get(code.checked_sub(1)?).copied()
    }

    /// The nodes with `role`.
    #[must_use]
    pub fn with_role(&self, role: Role) -> BTreeSet<NodeId> {
        all_ids().filter(|node| self.role_of(*node) == Some(role)).collect()
    }

    /// The nodes that have another role in `other`, or that only one of the two lists.
    pub fn differences(self, other: Self) -> impl Iterator<Item = NodeId> {
        all_ids().filter(move |node| self.role_of(*node) != other.role_of(*node))
    }

    /// Lists `node` with `role`. A client is left out, as is a node without a role.
    pub fn set(&mut self, node: NodeId, role: Option<Role>) {
        let code = (1_u8..).zip(ROLES).find(|(_, it)| Some(*it) == role).map_or(0, |it| it.0);
        let (at, shift) = position(node);
        if let Some(byte) = self.0.get_mut(at) {
            *byte = *byte & !(3 << shift) | code << shift;
        }
    }
}

impl FromIterator<(NodeId, Role)> for Listing {
    fn from_iter<I: IntoIterator<Item = (NodeId, Role)>>(nodes: I) -> Self {
        let mut listing = Self::default();
        for (node, role) in nodes {
            listing.set(node, Some(role));
        }
        listing
    }
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = |role| self.with_role(role).into_iter().map(NodeId::get).collect::<Vec<_>>();
        f.debug_map().entries(ROLES.map(|role| (role, ids(role)))).finish()
    }
}

impl FileRecord {
    /// The record of `listing` that follows `last` in the log of the cluster `founded`.
    #[must_use]
    pub fn after(last: Option<Self>, founded: EpochDigest, listing: Listing) -> Self {
        Self { founded, number: last.map_or(1, |last| last.number.wrapping_add(1)), listing }
    }
}

/// The byte with the bits of `node`, and where they are in it.
fn position(node: NodeId) -> (usize, u8) {
    (usize::from(node.get() / 4), node.get() % 4 * 2)
}

fn all_ids() -> impl Iterator<Item = NodeId> {
    (1..=NodeId::MAX).filter_map(|id| NodeId::new(id.into()).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_has_one_role_and_clients_are_left_out() {
        let node = |id| NodeId::new(id).unwrap();
        let roles =
            [(1, Role::Proposer), (2, Role::Acceptor), (4, Role::Client), (99, Role::Learner)];
        let listing: Listing = roles.into_iter().map(|(id, role)| (node(id), role)).collect();
        assert_eq!(format!("{listing:?}"), "{Proposer: [1], Acceptor: [2], Learner: [99]}");
        assert_eq!(listing.bytes()[..2], [0b10_01_00, 0], "the encoding is stored");
        let mut other = listing;
        other.set(node(99), Some(Role::Proposer));
        other.set(node(2), None);
        assert_eq!(other.with_role(Role::Proposer), [node(1), node(99)].into());
        assert_eq!(listing.differences(other).collect::<Vec<_>>(), [node(2), node(99)]);
    }
}
