//! Counts the network traffic between this process and the other members, with the metric names
//! that etcd uses.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use paxosd_core::types::{NodeId, Role};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::Shared;

/// A metric family with one label, whose value is a member id.
type FamilyByMember<M> = Family<[(&'static str, String); 1], M>;

/// The traffic between this process and one node of another process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TrafficCounts {
    pub(crate) sent_bytes: usize,
    pub(crate) received_bytes: usize,
    pub(crate) send_failures: usize,
}

/// Counters for the protocol messages on the links. Gossip and HTTP calls are not included.
#[derive(Debug)]
pub(crate) struct Traffic {
    /// The traffic with each other node. Locked only briefly, to update or copy the counts.
    by_node: Mutex<BTreeMap<NodeId, TrafficCounts>>,
    /// The round-trip times to each other member, in seconds.
    round_trips: FamilyByMember<Histogram>,
}

impl Default for Traffic {
    fn default() -> Self {
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.0001, 2.0, 16));
        Self { by_node: Mutex::default(), round_trips: Family::new_with_constructor(seconds) }
    }
}

impl Traffic {
    /// Calls `add` to update the traffic counts of `node`.
    pub(crate) fn count(&self, node: NodeId, add: impl FnOnce(&mut TrafficCounts)) {
        add(self.by_node.lock().entry(node).or_default());
    }

    /// Records a round-trip time to the node `to`, unless that node runs in this process.
    pub(crate) fn on_round_trip(&self, shared: &Shared, to: NodeId, took: Duration) {
        if let Some(member) = remote_member_id(shared, to) {
            self.round_trips.get_or_create(&[("To", member)]).observe(took.as_secs_f64());
        }
    }

    pub(super) fn register(&self, shared: &Shared, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("etcd_network_peer");
        let by_node = self.by_node.lock().clone();
        let mut add = |name, help, label, count: fn(&TrafficCounts) -> usize| {
            let family = FamilyByMember::<Counter>::default();
            for (node, counts) in &by_node {
                if let (Some(id), Ok(count)) =
                    (remote_member_id(shared, *node), count(counts).try_into())
                {
                    family.get_or_create(&[(label, id)]).inc_by(count);
                }
            }
            registry.register(name, help, family);
        };
        add("sent_bytes", "Bytes of messages to a member", "To", |it| it.sent_bytes);
        add("received_bytes", "Bytes of messages from a member", "From", |it| it.received_bytes);
        add("sent_failures", "Messages sent while the link was down", "To", |it| it.send_failures);
        registry.register(
            "round_trip_time_seconds",
            "Round-trip time of probes to a member",
            self.round_trips.clone(),
        );
    }
}

/// Returns the id that `etcdctl member list` shows for the machine of `node`, or `None` if `node`
/// runs in this process.
fn remote_member_id(shared: &Shared, node: NodeId) -> Option<String> {
    let config = shared.config();
    let machine = config.machine_of(&config.node(node)?.name);
    let client = machine.and_then(|machine| config.named(&machine.node_name(Role::Client)));
    let id = shared.member_id(client.map_or(node, |it| it.id));
    (!shared.neighbours.has(node)).then(|| format!("{id:x}"))
}
