//! Remembers which connections lead to a node of the caller's cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The local and the remote address of a connection.
pub(super) type ConnectionAddresses = (SocketAddr, SocketAddr);

/// How long a connection stays trusted after its node was found to belong to the right cluster. The
/// trust must expire, because a new connection may reuse the addresses of a closed connection.
const CLUSTER_CHECK_VALIDITY: Duration = Duration::from_secs(10);

/// The connections whose node is known to belong to the caller's cluster, each with the time of the
/// check.
///
/// Nodes of older releases do not name their cluster in responses, so the client checks it with an
/// extra gossip request. An open connection always leads to the same process, so one check covers
/// many responses.
#[derive(Debug, Default)]
pub(super) struct ClusterCheckedConnections(Mutex<BTreeMap<ConnectionAddresses, Instant>>);

impl ClusterCheckedConnections {
    pub(super) fn has_passed_cluster_check(&self, connection: ConnectionAddresses) -> bool {
        let checked = self.0.lock();
        checked.get(&connection).is_some_and(|at| at.elapsed() < CLUSTER_CHECK_VALIDITY)
    }

    pub(super) fn record_passed_check(&self, connection: ConnectionAddresses) {
        let mut checked = self.0.lock();
        checked.retain(|_, at| at.elapsed() < CLUSTER_CHECK_VALIDITY);
        checked.insert(connection, Instant::now());
    }
}
