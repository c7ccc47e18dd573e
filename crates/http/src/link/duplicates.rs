//! Distinguishes a node from a duplicate process: a second process with the same node id, such as a
//! replaced machine that boots again.
//!
//! The real node is the process that responds at the node's address. Each process has a random
//! incarnation, and sends it when a link opens. So a caller is *in doubt* if this node has a link
//! to another incarnation of the same id. The dialler then checks which process responds at the
//! address now:
//!
//! ```text
//!  the linked process    the caller is a duplicate, and is refused
//!  another process,      the node has restarted or moved; the old link is closed, and the
//!  or none               caller is admitted
//! ```
//!
//! Neither the address from which a caller connects nor the address that it claims affects the
//! decision. Behind NAT and proxies, both differ from the configured address, so they are only
//! reported.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_core::types::{FormatVersion, Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{INCARNATION_HEADER, Identity, Listed, NODE_HEADER, parse_header};
use crate::address::Address;
use crate::problem::Problem;

/// The header with the caller's address according to its own configuration. Older releases do not
/// send it.
const ADDRESS_HEADER: HeaderName = HeaderName::from_static("paxos-address");

/// The field of an error response that marks the caller as a duplicate process. Its value says
/// whether the real node is running.
pub(super) const DUPLICATE_PROCESS_JSON_FIELD: &str = "twin";

/// The first format version of the releases that can detect a second process with the same node id.
/// A peer that reports a lower version cannot.
pub(super) const FIRST_FORMAT_WITH_DUPLICATE_DETECTION: FormatVersion = FormatVersion::new(7);

/// The extra pause before this process dials again, after a peer has refused it as a duplicate of
/// the real node. A duplicate may run for weeks, and should cause little load.
pub(super) const DUPLICATE_REDIAL_PAUSE: Duration = Duration::from_secs(2);

/// A duplicate process that has not called for this long is assumed to have stopped.
const FORGET_SILENT_DUPLICATE_AFTER: Duration = Duration::from_secs(7);

/// How often to check which process responds at a node's address, while a second process with that
/// node's id keeps calling. The address may have been reassigned to the second process.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of competing processes that are remembered for one node id.
const OTHER_PROCESSES_PER_NODE_MAX: usize = 4;

/// A request extension with the caller's IP address, which the server adds to link requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CalledFrom(pub IpAddr);

/// A second process that uses the id of an existing node, as it is reported to diagnostic commands
/// such as `paxosd why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DuplicateProcess {
    /// The node id that the process uses.
    pub id: u8,
    /// The address of the process according to its own configuration, if it has sent one.
    pub address: Option<String>,
    /// The IP address that the process connects from.
    pub from: Option<IpAddr>,
    /// The address of the real node.
    pub node_address: String,
}

/// A process that claims to be a certain node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    /// The node id that the process claims.
    pub node: NodeId,
    /// The random number that the process drew at its start, which distinguishes it from other
    /// processes with the same node id.
    pub incarnation: Incarnation,
    /// The address of the process according to its own configuration.
    pub address: Option<Address>,
    /// The IP address that the process connects from.
    pub from: Option<IpAddr>,
}

/// Why a process that claims a node id is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unwelcome {
    /// This node has a link to another process with that id, and is checking whether that process
    /// still runs.
    InDoubt,
    /// The caller is a duplicate: the real node responds at this address.
    Twin(Address),
    /// The caller was earlier found to be a duplicate of the real node, and is still refused
    /// although the real node is down now.
    Replaced,
}

/// Tracks which processes use each node id, to detect duplicates. Clones share their state.
///
/// Inbound links and gossip call [`DuplicateDetector::admit`] for their callers. The outbound links
/// report which process responds at each node's address, which resolves the doubtful cases.
#[derive(Debug, Clone)]
pub struct DuplicateDetector(Arc<DetectorState>);

/// The state that all clones of a `DuplicateDetector` share.
#[derive(Debug)]
struct DetectorState {
    /// The id of this node.
    me: NodeId,
    /// The random number that this process drew at its start.
    incarnation: Incarnation,
    /// The nodes that the configuration lists.
    listed: Listed,
    /// The known processes of each node id. This is a watch channel so that the links wake up when
    /// an unverified process calls, or when a link comes up.
    table: watch::Sender<ProcessTable>,
}

/// The known processes of each node id.
#[derive(Debug, Default)]
struct ProcessTable {
    /// For each node id, the real process and the other processes that claim the id.
    nodes: BTreeMap<NodeId, ProcessesOfNode>,
    /// When another node last refused this process as a duplicate.
    self_refused_as_duplicate_at: Option<Instant>,
}

/// The processes that use one node id.
#[derive(Debug, Default)]
struct ProcessesOfNode {
    /// The incarnation and address of the real node: the process to which this node has a link.
    real_process: Option<(Incarnation, Address)>,
    /// Whether the real node runs in this process, so that its address needs no check.
    runs_in_this_process: bool,
    /// The other processes that have called with this id.
    other_processes: BTreeMap<Incarnation, OtherProcess>,
}

/// A process that has called with the id of a node, but is not the process to which this node has a
/// link.
#[derive(Debug)]
struct OtherProcess {
    /// The address of the process according to its own configuration.
    address: Option<Address>,
    /// The IP address that the process connects from.
    from: Option<IpAddr>,
    /// When the process first called this node.
    first_call_at: Instant,
    /// When the process last called this node.
    last_call_at: Instant,
    /// When the process was confirmed as a duplicate, or `None` while that is still unclear. It is
    /// confirmed when the real node responds to a request that was sent after `first_call_at`.
    confirmed_duplicate_at: Option<Instant>,
}

impl DuplicateDetector {
    pub(crate) fn new(me: &Identity, listed: Listed) -> Self {
        let table = watch::Sender::default();
        Self(Arc::new(DetectorState { me: me.node, incarnation: me.incarnation, listed, table }))
    }

    /// Records that this process runs `node` at `address`, which makes any other process with that
    /// id a duplicate. All nodes of a process have the same incarnation.
    pub fn runs(&self, node: NodeId, address: Address) {
        let real = Some((self.0.incarnation, address));
        let here = ProcessesOfNode {
            real_process: real,
            runs_in_this_process: true,
            other_processes: BTreeMap::new(),
        };
        self.0.table.send_modify(|table| drop(table.nodes.insert(node, here)));
    }

    /// Returns the incarnation of this process.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    /// Decides whether `caller`, which must already be authenticated as a node, is the real process
    /// for its id. A refused caller is remembered.
    ///
    /// # Errors
    /// When another process is, or may be, the real node.
    pub fn admit(&self, caller: Claimant) -> Result<(), Unwelcome> {
        let node = caller.node;
        let now = Instant::now();
        let mut verdict = Ok(());
        self.0.table.send_if_modified(|table| {
            let is_listed = || self.0.listed.nodes().contains_key(&node);
            verdict = table
                .nodes
                .get_mut(&node)
                .map_or(Ok(()), |processes| processes.admit(caller, is_listed, now));
            // Notify the dialler only if it is unclear whether the caller is the real node. The
            // dialler then checks which process responds at the node's address.
            verdict == Err(Unwelcome::InDoubt)
        });
        verdict
    }

    /// Returns whether to accept a gossip message that does not identify its sending process,
    /// because it comes from an older release. `address` is the address that the message claims.
    ///
    /// While two processes use the id `node`, the message may come from either, so it is refused.
    /// That does no harm, because this node still sends its own gossip requests to the real node.
    #[must_use]
    pub fn admits_unknown(&self, node: NodeId, address: Option<&Address>) -> bool {
        let now = Instant::now();
        let mut is_admitted = true;
        self.0.table.send_if_modified(|table| {
            let Some(ProcessesOfNode { real_process: real, other_processes: others, .. }) =
                table.nodes.get_mut(&node)
            else {
                return false;
            };
            let address =
                address.filter(|claimed| real.as_ref().is_some_and(|(_, real)| real != *claimed));
            for other in others.values_mut().filter(|other| other.has_called_recently(now)) {
                is_admitted = false;
                other.address = other.address.take().or_else(|| address.cloned());
            }
            false
        });
        is_admitted
    }

    /// Returns the duplicate processes that are currently calling.
    #[must_use]
    pub fn all(&self) -> Vec<DuplicateProcess> {
        let table = self.0.table.borrow();
        let now = Instant::now();
        table
            .nodes
            .iter()
            .flat_map(|(node, processes)| processes.running_duplicates(*node, now))
            .collect()
    }

    /// Returns whether another node has recently refused this process as a duplicate. A duplicate
    /// avoids nodes of older releases, which cannot distinguish it from the real node.
    #[must_use]
    pub fn is_twin_itself(&self) -> bool {
        self.0.table.borrow().is_self_a_duplicate()
    }

    /// Adds the node id, the incarnation and the machine number to the headers of a request.
    pub(crate) fn write_process_headers(&self, headers: &mut HeaderMap) {
        headers.insert(NODE_HEADER, HeaderValue::from(u16::from(self.0.me.get())));
        headers.insert(INCARNATION_HEADER, HeaderValue::from(self.0.incarnation.0));
        self.0.listed.write_machine_header(headers);
    }

    /// Returns the error for a request whose headers identify a known duplicate process, or a node
    /// that may not take part in the cluster. The call is not recorded, because the caller is not
    /// authenticated yet.
    pub(crate) fn refusal(&self, headers: &HeaderMap) -> Option<Problem> {
        let node = NodeId::new(parse_header(headers, NODE_HEADER, str::parse).ok()?).ok()?;
        if let Some(refusal) = self.0.listed.refusal_if_not_admitted(node, headers) {
            return Some(refusal);
        }
        let incarnation = Incarnation(parse_header(headers, INCARNATION_HEADER, str::parse).ok()?);
        let table = self.0.table.borrow();
        let other = table.nodes.get(&node)?.other_processes.get(&incarnation)?;
        (other.confirmed_duplicate_at.is_some() && other.has_called_recently(Instant::now())).then(
            || {
                // Use 503, because a client node forwards this error, and its callers should try
                // another node.
                Problem::unavailable("This node was replaced", ADDRESS_CHECK_INTERVAL)
                    .detail(format!("the cluster knows another process as node {node}"))
                    .hint("call another node; `paxosd why` names the two processes")
            },
        )
    }

    /// Adds this node's configured address to the headers of a link request.
    pub(super) fn write_own_address_header(&self, headers: &mut HeaderMap) {
        let table = self.0.table.borrow();
        let real = table.nodes.get(&self.0.me).and_then(|me| me.real_process.as_ref());
        if let Some(address) =
            real.and_then(|(_, address)| HeaderValue::try_from(address.to_string()).ok())
        {
            headers.insert(ADDRESS_HEADER, address);
        }
    }

    /// Records that the process `incarnation` has responded at the `address` of `node`, to a
    /// request that was sent at `requested_at`.
    pub(super) fn record_responding_process(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        address: Address,
        requested_at: Instant,
    ) {
        self.0.table.send_modify(|table| {
            table.nodes.entry(node).or_default().record_responding_process(
                incarnation,
                address,
                requested_at,
            );
        });
    }

    /// Records that the link to the process `incarnation` of `node` has gone down.
    pub(super) fn on_link_down(&self, node: NodeId, incarnation: Incarnation) {
        self.0.table.send_modify(|table| {
            if let Some(processes) =
                table.nodes.get_mut(&node).filter(|processes| !processes.runs_in_this_process)
            {
                processes.real_process.take_if(|(real, _)| *real == incarnation);
            }
        });
    }

    /// Records that another node has refused this process as a duplicate.
    pub(super) fn on_refused_as_duplicate(&self) {
        self.0.table.send_if_modified(|table| {
            let has_changed = !table.is_self_a_duplicate();
            table.self_refused_as_duplicate_at = Some(Instant::now());
            has_changed
        });
    }

    /// Completes when another node refuses this process as a duplicate.
    pub(super) async fn until_self_is_duplicate(&self) {
        let mut changes = self.0.table.subscribe();
        drop(changes.wait_for(ProcessTable::is_self_a_duplicate).await);
    }

    /// Returns whether a process that claims the id `node` is not yet known to be either the real
    /// node or a duplicate.
    pub(super) fn has_unverified_claimant(&self, node: NodeId) -> bool {
        self.0.table.borrow().nodes.get(&node).is_some_and(ProcessesOfNode::has_unverified_claimant)
    }

    /// Completes when the dialler must check which process responds at the address of `node`. That
    /// is immediately if an unverified process has called with the node's id, and after
    /// [`ADDRESS_CHECK_INTERVAL`] while a known duplicate keeps calling.
    pub(super) async fn until_address_check_needed(&self, node: NodeId) {
        let has_others = |processes: &ProcessesOfNode| {
            processes
                .other_processes
                .values()
                .any(|other| other.has_called_recently(Instant::now()))
        };
        self.until_processes_satisfy(node, has_others).await;
        drop(
            timeout(
                ADDRESS_CHECK_INTERVAL,
                self.until_processes_satisfy(node, ProcessesOfNode::has_unverified_claimant),
            )
            .await,
        );
    }

    /// Completes when a process other than `incarnation` has responded at the address of `node`.
    pub(super) async fn until_other_process_responds(
        &self,
        node: NodeId,
        incarnation: Incarnation,
    ) {
        self.until_processes_satisfy(node, |processes| {
            processes.real_process.as_ref().is_some_and(|(real, _)| *real != incarnation)
        })
        .await;
    }

    /// Completes when the processes with the id `node` satisfy `condition`.
    async fn until_processes_satisfy(
        &self,
        node: NodeId,
        condition: impl Fn(&ProcessesOfNode) -> bool,
    ) {
        let mut changes = self.0.table.subscribe();
        // This cannot fail, because `self` has the sender.
        drop(changes.wait_for(|table| table.nodes.get(&node).is_some_and(&condition)).await);
    }
}

impl Claimant {
    /// Describes the `peer` that requests a link with these `headers`.
    pub(super) fn of(peer: &Identity, headers: &HeaderMap, from: Option<&CalledFrom>) -> Self {
        Self {
            node: peer.node,
            incarnation: peer.incarnation,
            address: parse_header(headers, ADDRESS_HEADER, str::parse).ok(),
            from: from.map(|from| from.0.to_canonical()),
        }
    }
}

impl Unwelcome {
    /// Returns the error response for a link request by a process that claims to be the node
    /// `name`.
    pub(super) fn problem(&self, name: &str) -> Problem {
        let conflict = |detail: String| {
            Problem::new(StatusCode::CONFLICT, "twin", "Two processes", "Two processes")
                .detail(detail + "; if this machine was replaced, stop paxosd on it")
                .outcome(Outcome::NotApplied)
        };
        match self {
            Self::InDoubt => Problem::unavailable("Two processes", Duration::from_secs(1))
                .detail(format!("it checks whether another process still runs as {name}")),
            Self::Twin(address) => {
                conflict(format!("another process runs as {name}, at {address}"))
                    .member(DUPLICATE_PROCESS_JSON_FIELD, true)
            }
            Self::Replaced => conflict(format!("another process has replaced this one as {name}"))
                .member(DUPLICATE_PROCESS_JSON_FIELD, false),
        }
    }
}

impl ProcessTable {
    fn is_self_a_duplicate(&self) -> bool {
        self.self_refused_as_duplicate_at
            .is_some_and(|at| at.elapsed() < FORGET_SILENT_DUPLICATE_AFTER)
    }
}

impl ProcessesOfNode {
    /// Decides whether `caller` is the real process for this id, and otherwise records its call.
    fn admit(
        &mut self,
        caller: Claimant,
        is_listed: impl FnOnce() -> bool,
        now: Instant,
    ) -> Result<(), Unwelcome> {
        let Claimant { incarnation, address, from, .. } = caller;
        self.other_processes.retain(|_, other| other.has_called_recently(now));
        let was_duplicate = self
            .other_processes
            .get(&incarnation)
            .is_some_and(|other| other.confirmed_duplicate_at.is_some());
        let is_admitted = match &self.real_process {
            Some((real, _)) => *real == incarnation,
            // No process is linked now. Still refuse a known duplicate, so that it cannot take over
            // while the real node restarts. But admit it if the configuration does not list the
            // node, because only the new process's gossip can then announce the node's new address.
            None => !(was_duplicate && is_listed()),
        };
        if is_admitted {
            self.other_processes.remove(&incarnation);
            return Ok(());
        }
        if self.other_processes.len() >= OTHER_PROCESSES_PER_NODE_MAX
            && !self.other_processes.contains_key(&incarnation)
        {
            return Err(Unwelcome::InDoubt);
        }
        let other = self.other_processes.entry(incarnation).or_insert(OtherProcess {
            address: None,
            from: None,
            first_call_at: now,
            last_call_at: now,
            confirmed_duplicate_at: self.runs_in_this_process.then_some(now),
        });
        other.last_call_at = now;
        other.address = address.or(other.address.take());
        other.from = from.or(other.from);
        Err(match (other.confirmed_duplicate_at, &self.real_process) {
            (None, _) => Unwelcome::InDoubt,
            (Some(_), Some((_, address))) => Unwelcome::Twin(address.clone()),
            (Some(_), None) => Unwelcome::Replaced,
        })
    }

    /// Records `incarnation` as the real process, and confirms as duplicates the processes that had
    /// already called at the time `requested_at`.
    fn record_responding_process(
        &mut self,
        incarnation: Incarnation,
        address: Address,
        requested_at: Instant,
    ) {
        self.other_processes.remove(&incarnation);
        self.real_process = Some((incarnation, address));
        // Skip any process that first called after the request was sent. It may have replaced the
        // responding process since, so it stays unverified.
        for other in
            self.other_processes.values_mut().filter(|other| other.first_call_at <= requested_at)
        {
            other.confirmed_duplicate_at.get_or_insert_with(Instant::now);
        }
    }

    fn has_unverified_claimant(&self) -> bool {
        let now = Instant::now();
        self.other_processes
            .values()
            .any(|other| other.confirmed_duplicate_at.is_none() && other.has_called_recently(now))
    }

    /// Returns the confirmed duplicates that are still running. A process is reported only if it
    /// has called again since it was confirmed, because the last request of a dead process can
    /// arrive late.
    fn running_duplicates(
        &self,
        node: NodeId,
        now: Instant,
    ) -> impl Iterator<Item = DuplicateProcess> {
        let is_running = move |other: &&OtherProcess| {
            other.has_called_recently(now)
                && other.confirmed_duplicate_at.is_some_and(|since| other.last_call_at > since)
        };
        self.other_processes.values().filter(is_running).filter_map(move |other| {
            Some(DuplicateProcess {
                id: node.get(),
                address: other.address.as_ref().map(ToString::to_string),
                from: other.from,
                node_address: self.real_process.as_ref()?.1.to_string(),
            })
        })
    }
}

impl OtherProcess {
    fn has_called_recently(&self, now: Instant) -> bool {
        now.duration_since(self.last_call_at) < FORGET_SILENT_DUPLICATE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REAL: Incarnation = Incarnation(1);
    const OTHER: Incarnation = Incarnation(2);

    #[test]
    fn a_second_process_is_a_duplicate_once_the_first_has_responded_again() {
        let (mut processes, now) = (linked(), Instant::now());
        assert_eq!(processes.admit(caller(REAL), || true, now), Ok(()));
        assert_eq!(processes.admit(caller(OTHER), || true, now), Err(Unwelcome::InDoubt));
        // The response to a request from before the first call proves nothing.
        processes.record_responding_process(REAL, address(), now - ADDRESS_CHECK_INTERVAL);
        assert!(processes.has_unverified_claimant());
        processes.record_responding_process(REAL, address(), now);
        assert_eq!(processes.running_duplicates(node(), now).count(), 0, "it may be dead");
        let later = Instant::now() + ADDRESS_CHECK_INTERVAL;
        let refused = processes.admit(caller(OTHER), || true, later);
        assert_eq!(refused, Err(Unwelcome::Twin(address())));
        assert_eq!(processes.running_duplicates(node(), later).count(), 1);
        assert_eq!(
            processes.running_duplicates(node(), later + FORGET_SILENT_DUPLICATE_AFTER).count(),
            0
        );
    }

    #[test]
    fn a_duplicate_replaces_a_dead_node_only_if_that_node_is_not_listed() {
        for (is_listed, expected) in [(true, Err(Unwelcome::Replaced)), (false, Ok(()))] {
            let (mut processes, now) = (linked(), Instant::now());
            processes.admit(caller(OTHER), || is_listed, now).unwrap_err();
            processes.record_responding_process(REAL, address(), now);
            processes.real_process = None;
            assert_eq!(processes.admit(caller(OTHER), || is_listed, now), expected);
            assert_eq!(processes.admit(caller(Incarnation(3)), || is_listed, now), Ok(()));
            // The node's address now leads to the former duplicate.
            processes.record_responding_process(OTHER, address(), now);
            assert_eq!(processes.admit(caller(OTHER), || is_listed, now), Ok(()));
        }
    }

    #[test]
    fn only_a_few_processes_are_remembered() {
        let mut processes = linked();
        for number in 2..100 {
            processes.admit(caller(Incarnation(number)), || true, Instant::now()).unwrap_err();
        }
        assert_eq!(processes.other_processes.len(), OTHER_PROCESSES_PER_NODE_MAX);
    }

    fn node() -> NodeId {
        NodeId::new(4).unwrap()
    }

    fn address() -> Address {
        Address::new("machine4", 4001)
    }

    fn linked() -> ProcessesOfNode {
        ProcessesOfNode { real_process: Some((REAL, address())), ..ProcessesOfNode::default() }
    }

    fn caller(incarnation: Incarnation) -> Claimant {
        Claimant { node: node(), incarnation, address: None, from: None }
    }
}
