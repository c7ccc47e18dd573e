//! Keeps the certificates of members valid while they leave the cluster.
//!
//! An edit removes an acceptor or a learner from the file before the leader removes it from the
//! members. The change may need that node for its quorum, so its name must count until then.

use paxosd_http::tls::ListedNode;

use crate::Shared;

/// Returns those of the nodes in `known` that the configuration no longer lists, but that are still
/// members. Machines have their own rule, `UnlistedPermissions::BetweenNodes`.
pub(super) fn leaving_members(shared: &Shared, known: &[ListedNode]) -> Vec<ListedNode> {
    if !shared.config().machines.is_empty() {
        return Vec::new();
    }
    let unlisted = shared.unlisted(shared.member_nodes().into_iter());
    known.iter().filter(|node| unlisted.contains_key(&node.name)).cloned().collect()
}
