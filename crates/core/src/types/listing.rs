//! The nodes that a configuration file lists, and the log's record of the file that was last
//! applied.

use std::collections::BTreeSet;
use std::fmt;

use super::{EpochDigest, NodeId, Role};

/// The roles that a listing can hold. The code of a role is its position here plus 1, and code 0
/// means that the node is not listed.
const ROLES_BY_CODE: [Role; 3] = [Role::Proposer, Role::Acceptor, Role::Learner];

/// The proposers, acceptors and learners of a configuration file, by their ids.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Listing([u8; Self::BYTES]);

/// The log's record of the configuration file that was last applied to the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileRecord {
    /// The digest of the cluster's first epoch. After a restore, the log still has the record of
    /// the old cluster, which is recognized by its different digest.
    pub founded: EpochDigest,
    /// The serial number of this record: 1, 2, 3, …
    pub number: u64,
    /// The nodes that the configuration file lists.
    pub listing: Listing,
}

impl Listing {
    /// The size of an encoded listing, in bytes: two bits for each node id.
    pub const BYTES: usize = 25;

    /// Decodes a listing.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// The encoded listing.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// The role of `node`, if it is listed.
    #[must_use]
    pub fn role_of(&self, node: NodeId) -> Option<Role> {
        let (offset, shift) = bit_position(node);
        let code = usize::from(self.0.get(offset)? >> shift & 3);
        ROLES_BY_CODE.get(code.checked_sub(1)?).copied()
    }

    /// The nodes with `role`.
    #[must_use]
    pub fn with_role(&self, role: Role) -> BTreeSet<NodeId> {
        all_node_ids().filter(|node| self.role_of(*node) == Some(role)).collect()
    }

    /// Returns the nodes that have a different role in `other`, or that are in only one of the two
    /// listings.
    pub fn differences(self, other: Self) -> impl Iterator<Item = NodeId> {
        all_node_ids().filter(move |node| self.role_of(*node) != other.role_of(*node))
    }

    /// Sets the role of `node`. With `None` or the client role, the node is not listed.
    pub fn set(&mut self, node: NodeId, role: Option<Role>) {
        let code = (1_u8..)
            .zip(ROLES_BY_CODE)
            .find(|(_, known)| Some(*known) == role)
            .map_or(0, |(code, _)| code);
        let (offset, shift) = bit_position(node);
        if let Some(byte) = self.0.get_mut(offset) {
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
        f.debug_map().entries(ROLES_BY_CODE.map(|role| (role, ids(role)))).finish()
    }
}

impl FileRecord {
    /// Returns the record that follows `last`, for a configuration file with the nodes in
    /// `listing`. `founded` is the digest of the cluster's first epoch.
    #[must_use]
    pub fn after(last: Option<Self>, founded: EpochDigest, listing: Listing) -> Self {
        Self { founded, number: last.map_or(1, |last| last.number.wrapping_add(1)), listing }
    }
}

/// Returns the offset of the byte that holds the two bits of `node`, and their shift within that
/// byte.
fn bit_position(node: NodeId) -> (usize, u8) {
    (usize::from(node.get() / 4), node.get() % 4 * 2)
}

fn all_node_ids() -> impl Iterator<Item = NodeId> {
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
