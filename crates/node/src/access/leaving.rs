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
    let members = shared.epoch.borrow().as_ref().map_or_default(|epoch| {
        let acceptors = epoch.acceptors.keys().map(|it| it.node());
        acceptors.chain(epoch.learners.iter().map(|it| it.node())).collect::<Vec<_>>()
    });
    let unlisted = shared.unlisted(members.into_iter());
    known.iter().filter(|node| unlisted.contains_key(&node.name)).cloned().collect()
}
