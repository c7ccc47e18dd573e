//! Tells a node from its twin: a second process with the same id, such as a replaced machine that
//! boots again.
//!
//! The node is the process that answers at the node's address. Each process has a random
//! incarnation, and sends it when a link opens. So a caller is in doubt if this node has a link to
//! another incarnation of the same id. The dialler then asks who answers at the address now:
//!
//! ```text
//!  the same process    the caller is a twin; it is refused
//!  another one, or     the node has restarted or moved; the old link ends, and the caller is
//!  nobody              let in
//! ```
//!
//! The address from which a caller connects decides nothing, and neither does the one that it
//! claims. Both differ from the configured one behind NAT and proxies, so they are only shown.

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

use super::{INCARNATION, Identity, Listed, NODE, field};
use crate::address::Address;
use crate::problem::Problem;

/// The address of the caller in its own configuration. Older programs do not send it.
const ADDRESS: HeaderName = HeaderName::from_static("paxos-address");

/// The member of a refusal that marks the caller as a twin. It says whether the real node runs.
pub(super) const IS_TWIN: &str = "twin";

/// Programs that read this format version tell a node from its twin.
pub(super) const KNOWS_TWINS: FormatVersion = FormatVersion::new(7);

/// How long a twin waits before it dials again. It may run for weeks, and should cost little.
pub(super) const TWIN_PAUSE: Duration = Duration::from_secs(2);

/// After this time without a call, a twin has stopped.
const FORGET_AFTER: Duration = Duration::from_secs(7);

/// While a twin calls, how often the address is checked. It may lead to the twin by now.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How many other processes are remembered for one id.
const OTHERS_MAX: usize = 4;

/// The IP address from which a request comes. The server adds it to the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CalledFrom(pub IpAddr);

/// A second process with the id of a node, as surveys get it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias = "duplicate process")]
pub struct Twin {
    /// The id that it uses.
    pub id: u8,
    /// Its address in its own configuration, if it has said so.
    pub address: Option<String>,
    /// Where its connections come from.
    pub from: Option<IpAddr>,
    /// The address of the real node.
    pub node_address: String,
}

/// What a caller says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    /// The id that it uses.
    pub node: NodeId,
    /// Its process.
    pub incarnation: Incarnation,
    /// Its address in its own configuration.
    pub address: Option<Address>,
    /// Where its connection comes from.
    pub from: Option<IpAddr>,
}

/// Why a caller is not let in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unwelcome {
    /// This node has a link to another process with its id, and checks whether that one still runs.
    InDoubt,
    /// The real node answers at this address.
    Twin(Address),
    /// It was a twin before the real node went down.
    Replaced,
}

/// The processes that use each id. Clones share them.
#[derive(Debug, Clone)]
pub struct Twins(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    me: NodeId,
    incarnation: Incarnation,
    listed: Listed,
    /// Wakes the links when a process comes into doubt, or a link is up.
    table: watch::Sender<ProcessTable>,
}

#[derive(Debug, Default)]
struct ProcessTable {
    nodes: BTreeMap<NodeId, Processes>,
    /// When another node last called this process a twin.
    refused_at: Option<Instant>,
}

/// The processes with one id.
#[derive(Debug, Default)]
struct Processes {
    /// The one to which this node has a link.
    real: Option<(Incarnation, Address)>,
    /// Whether the real one is this process, so that there is nothing to check.
    is_here: bool,
    others: BTreeMap<Incarnation, Other>,
}

#[derive(Debug)]
struct Other {
    address: Option<Address>,
    from: Option<IpAddr>,
    first_call: Instant,
    last_call: Instant,
    /// When the real node answered, after the first call of this process.
    twin_since: Option<Instant>,
}

impl Twins {
    pub(crate) fn new(me: &Identity, listed: Listed) -> Self {
        let table = watch::Sender::default();
        Self(Arc::new(Shared { me: me.node, incarnation: me.incarnation, listed, table }))
    }

    /// Notes that this process runs `node`, at `address`. All its nodes have one incarnation.
    pub fn runs(&self, node: NodeId, address: Address) {
        let real = Some((self.0.incarnation, address));
        let here = Processes { real, is_here: true, others: BTreeMap::new() };
        self.0.table.send_modify(|table| drop(table.nodes.insert(node, here)));
    }

    /// The incarnation of this process.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.0.incarnation
    }

    /// Decides about a caller that has proved that it may speak as a node, and remembers a refusal.
    ///
    /// # Errors
    /// When another process is that node, or may be.
    pub fn admit(&self, caller: Claimant) -> Result<(), Unwelcome> {
        let (node, now, mut verdict) = (caller.node, Instant::now(), Ok(()));
        self.0.table.send_if_modified(|table| {
            let is_listed = || self.0.listed.now().contains_key(&node);
            verdict =
                table.nodes.get_mut(&node).map_or(Ok(()), |it| it.admit(caller, is_listed, now));
            verdict == Err(Unwelcome::InDoubt)
        });
        verdict
    }

    /// Decides about gossip of an older program, which names no incarnation. While two processes
    /// use its id, it may be from either. Refusing both does no harm, because this node still asks
    /// the real one. `address` is the one that the message claims.
    #[must_use]
    pub fn admits_unknown(&self, node: NodeId, address: Option<&Address>) -> bool {
        let (now, mut is_admitted) = (Instant::now(), true);
        self.0.table.send_if_modified(|table| {
            let Some(Processes { real, others, .. }) = table.nodes.get_mut(&node) else {
                return false;
            };
            let address = address.filter(|it| real.as_ref().is_some_and(|(_, real)| real != *it));
            for other in others.values_mut().filter(|other| other.still_calls(now)) {
                is_admitted = false;
                other.address = other.address.take().or_else(|| address.cloned());
            }
            false
        });
        is_admitted
    }

    /// The twins that call now.
    #[must_use]
    pub fn all(&self) -> Vec<Twin> {
        let (table, now) = (self.0.table.borrow(), Instant::now());
        table.nodes.iter().flat_map(|(node, processes)| processes.twins(*node, now)).collect()
    }

    /// Whether another node says that this process is a twin. Then it leaves older nodes alone,
    /// which cannot tell it from the real node.
    #[must_use]
    pub fn is_twin_itself(&self) -> bool {
        self.0.table.borrow().is_twin_itself()
    }

    /// Names this process in the headers of a call.
    pub(crate) fn write(&self, headers: &mut HeaderMap) {
        headers.insert(NODE, HeaderValue::from(u16::from(self.0.me.get())));
        headers.insert(INCARNATION, HeaderValue::from(self.0.incarnation.0));
        self.0.listed.write_machine(headers);
    }

    /// The refusal of a call, if its headers name a known twin, or a node that is out. It remembers
    /// nothing, because the caller has not proved anything yet.
    pub(crate) fn refusal(&self, headers: &HeaderMap) -> Option<Problem> {
        let node = NodeId::new(field(headers, NODE, str::parse).ok()?).ok()?;
        if let Some(refusal) = self.0.listed.refusal(node, headers) {
            return Some(refusal);
        }
        let incarnation = Incarnation(field(headers, INCARNATION, str::parse).ok()?);
        let table = self.0.table.borrow();
        let other = table.nodes.get(&node)?.others.get(&incarnation)?;
        (other.twin_since.is_some() && other.still_calls(Instant::now())).then(|| {
            // A client node passes this on, and its callers should try another one.
            Problem::unavailable("This node was replaced", CHECK_INTERVAL)
                .detail(format!("the cluster knows another process as node {node}"))
                .hint("call another node; `paxosd why` names the two processes")
        })
    }

    /// Adds the address of this node to the request for a link.
    pub(super) fn write_address(&self, headers: &mut HeaderMap) {
        let table = self.0.table.borrow();
        let real = table.nodes.get(&self.0.me).and_then(|me| me.real.as_ref());
        if let Some(address) = real.and_then(|(_, it)| HeaderValue::try_from(it.to_string()).ok()) {
            headers.insert(ADDRESS, address);
        }
    }

    /// Notes that the process `incarnation` has answered at the address of `node`, to a request
    /// that was sent at `asked`.
    pub(super) fn answered(
        &self,
        node: NodeId,
        (incarnation, address): (Incarnation, Address),
        asked: Instant,
    ) {
        self.0.table.send_modify(|table| {
            table.nodes.entry(node).or_default().answered(incarnation, address, asked);
        });
    }

    /// Notes that the link to the process `incarnation` has ended.
    pub(super) fn unlinked(&self, node: NodeId, incarnation: Incarnation) {
        self.0.table.send_modify(|table| {
            if let Some(processes) = table.nodes.get_mut(&node).filter(|it| !it.is_here) {
                processes.real.take_if(|(real, _)| *real == incarnation);
            }
        });
    }

    /// Notes that another node has called this process a twin.
    pub(super) fn refused(&self) {
        self.0.table.send_if_modified(|table| {
            let is_news = !table.is_twin_itself();
            table.refused_at = Some(Instant::now());
            is_news
        });
    }

    /// Completes when another node says that this process is a twin.
    pub(super) async fn until_twin_itself(&self) {
        let mut changes = self.0.table.subscribe();
        drop(changes.wait_for(ProcessTable::is_twin_itself).await);
    }

    /// Whether a caller with the id `node` waits for a decision.
    pub(super) fn is_in_doubt(&self, node: NodeId) -> bool {
        self.0.table.borrow().nodes.get(&node).is_some_and(Processes::is_in_doubt)
    }

    /// Completes when the dialler must ask who answers at the address of `node`.
    pub(super) async fn needs_check(&self, node: NodeId) {
        let has_others =
            |it: &Processes| it.others.values().any(|other| other.still_calls(Instant::now()));
        self.until(node, has_others).await;
        drop(timeout(CHECK_INTERVAL, self.until(node, Processes::is_in_doubt)).await);
    }

    /// Completes when another process than `incarnation` answers at the address of `node`.
    pub(super) async fn displaces(&self, node: NodeId, incarnation: Incarnation) {
        self.until(node, |it| it.real.as_ref().is_some_and(|(real, _)| *real != incarnation)).await;
    }

    async fn until(&self, node: NodeId, is_so: impl Fn(&Processes) -> bool) {
        let mut changes = self.0.table.subscribe();
        // This cannot fail, because `self` has the sender.
        drop(changes.wait_for(|table| table.nodes.get(&node).is_some_and(&is_so)).await);
    }
}

impl Claimant {
    /// The `peer` that asks for a link with these `headers`.
    pub(super) fn of(peer: &Identity, headers: &HeaderMap, from: Option<&CalledFrom>) -> Self {
        Self {
            node: peer.node,
            incarnation: peer.incarnation,
            address: field(headers, ADDRESS, str::parse).ok(),
            from: from.map(|from| from.0.to_canonical()),
        }
    }
}

impl Unwelcome {
    /// The answer to the request for a link of the node `name`.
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
                    .member(IS_TWIN, true)
            }
            Self::Replaced => conflict(format!("another process has replaced this one as {name}"))
                .member(IS_TWIN, false),
        }
    }
}

impl ProcessTable {
    fn is_twin_itself(&self) -> bool {
        self.refused_at.is_some_and(|at| at.elapsed() < FORGET_AFTER)
    }
}

impl Processes {
    fn admit(
        &mut self,
        caller: Claimant,
        is_listed: impl FnOnce() -> bool,
        now: Instant,
    ) -> Result<(), Unwelcome> {
        let Claimant { incarnation, address, from, .. } = caller;
        self.others.retain(|_, other| other.still_calls(now));
        let was_twin = self.others.get(&incarnation).is_some_and(|it| it.twin_since.is_some());
        let is_admitted = match &self.real {
            Some((real, _)) => *real == incarnation,
            // A twin does not take over while the real node restarts. But only gossip can give a
            // new address to a node that is not listed, so its successor must be heard.
            None => !(was_twin && is_listed()),
        };
        if is_admitted {
            self.others.remove(&incarnation);
            return Ok(());
        }
        if self.others.len() >= OTHERS_MAX && !self.others.contains_key(&incarnation) {
            return Err(Unwelcome::InDoubt);
        }
        let other = self.others.entry(incarnation).or_insert(Other {
            address: None,
            from: None,
            first_call: now,
            last_call: now,
            twin_since: self.is_here.then_some(now),
        });
        other.last_call = now;
        other.address = address.or(other.address.take());
        other.from = from.or(other.from);
        Err(match (other.twin_since, &self.real) {
            (None, _) => Unwelcome::InDoubt,
            (Some(_), Some((_, address))) => Unwelcome::Twin(address.clone()),
            (Some(_), None) => Unwelcome::Replaced,
        })
    }

    fn answered(&mut self, incarnation: Incarnation, address: Address, asked: Instant) {
        self.others.remove(&incarnation);
        self.real = Some((incarnation, address));
        // A process that called later may be the successor of the one that has answered.
        for other in self.others.values_mut().filter(|other| other.first_call <= asked) {
            other.twin_since.get_or_insert_with(Instant::now);
        }
    }

    fn is_in_doubt(&self) -> bool {
        let now = Instant::now();
        self.others.values().any(|other| other.twin_since.is_none() && other.still_calls(now))
    }

    /// Only a process that calls again counts: the last request of a dead one can arrive late.
    fn twins(&self, node: NodeId, now: Instant) -> impl Iterator<Item = Twin> {
        let runs = move |other: &&Other| {
            other.still_calls(now) && other.twin_since.is_some_and(|since| other.last_call > since)
        };
        self.others.values().filter(runs).filter_map(move |other| {
            Some(Twin {
                id: node.get(),
                address: other.address.as_ref().map(ToString::to_string),
                from: other.from,
                node_address: self.real.as_ref()?.1.to_string(),
            })
        })
    }
}

impl Other {
    fn still_calls(&self, now: Instant) -> bool {
        now.duration_since(self.last_call) < FORGET_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REAL: Incarnation = Incarnation(1);
    const OTHER: Incarnation = Incarnation(2);

    #[test]
    fn a_second_process_is_a_twin_once_the_first_has_answered_again() {
        let (mut processes, now) = (linked(), Instant::now());
        assert_eq!(processes.admit(caller(REAL), || true, now), Ok(()));
        assert_eq!(processes.admit(caller(OTHER), || true, now), Err(Unwelcome::InDoubt));
        // An answer to an earlier question proves nothing.
        processes.answered(REAL, address(), now - CHECK_INTERVAL);
        assert!(processes.is_in_doubt());
        processes.answered(REAL, address(), now);
        assert_eq!(processes.twins(node(), now).count(), 0, "it may be dead");
        let later = Instant::now() + CHECK_INTERVAL;
        let refused = processes.admit(caller(OTHER), || true, later);
        assert_eq!(refused, Err(Unwelcome::Twin(address())));
        assert_eq!(processes.twins(node(), later).count(), 1);
        assert_eq!(processes.twins(node(), later + FORGET_AFTER).count(), 0);
    }

    #[test]
    fn a_twin_follows_a_dead_node_only_if_no_file_lists_that() {
        for (is_listed, expected) in [(true, Err(Unwelcome::Replaced)), (false, Ok(()))] {
            let (mut processes, now) = (linked(), Instant::now());
            processes.admit(caller(OTHER), || is_listed, now).unwrap_err();
            processes.answered(REAL, address(), now);
            processes.real = None;
            assert_eq!(processes.admit(caller(OTHER), || is_listed, now), expected);
            assert_eq!(processes.admit(caller(Incarnation(3)), || is_listed, now), Ok(()));
            // The address leads to it now.
            processes.answered(OTHER, address(), now);
            assert_eq!(processes.admit(caller(OTHER), || is_listed, now), Ok(()));
        }
    }

    #[test]
    fn only_a_few_processes_are_remembered() {
        let mut processes = linked();
        for number in 2..100 {
            processes.admit(caller(Incarnation(number)), || true, Instant::now()).unwrap_err();
        }
        assert_eq!(processes.others.len(), OTHERS_MAX);
    }

    fn node() -> NodeId {
        NodeId::new(4).unwrap()
    }

    fn address() -> Address {
        Address::new("machine4", 4001)
    }

    fn linked() -> Processes {
        Processes { real: Some((REAL, address())), ..Processes::default() }
    }

    fn caller(incarnation: Incarnation) -> Claimant {
        Claimant { node: node(), incarnation, address: None, from: None }
    }
}
