//! The table of machines in an epoch: which machines belong to the cluster, and their addresses.
//!
//! A *machine* runs four nodes: a proposer, an acceptor, a learner and a client node. A machine is
//! added either by a line in the configuration file, or by a membership *call* such as etcd's
//! `MemberAdd`. Each call produces a new table, which takes effect with the next epoch (ADR 0061).

use std::fmt;
use std::ops::{Deref, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AcceptorId, Epoch, LearnerId, NodeId, ProposerId};

/// A [`Table`] together with its encoding. The epoch's digest covers these exact bytes, so no
/// binary ever re-encodes the table.
#[derive(Clone, PartialEq, Eq)]
pub struct SealedTable(Arc<(Bytes, Table)>);

/// The machines of a cluster, with their addresses. This table does not decide who votes: quorums
/// come from [`Epoch::acceptors`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Table {
    /// The machines, the oldest first.
    pub entries: Vec<Entry>,
    /// The machines that the last change removed.
    pub removed: Vec<Entry>,
    /// The unused node ids, in groups of four for one new machine each. The group that has been
    /// unused longest comes first.
    pub free: Vec<[NodeId; 4]>,
    /// The highest number that a machine has had.
    pub last_number: u64,
    /// The range of machine numbers that were assigned through API calls such as `MemberAdd`. A
    /// configuration file cannot add a machine with one of these numbers.
    pub called: Option<RangeInclusive<u64>>,
    /// Set if the nodes' shared authentication key may be known outside the cluster. Holds a
    /// fingerprint of that key.
    pub exposed_key: Option<u32>,
}

/// One machine in the table of machines, with the state of its membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The machine's member id in etcd's API.
    pub id: MemberId,
    /// The machine's names and ports.
    pub machine: Machine,
    /// Whether the machine has joined. No node connects to it before that, because each connection
    /// would reveal the nodes' shared key.
    pub has_started: bool,
    /// Whether the machine is promoted to a voter automatically, as soon as it has caught up.
    pub is_automatic: bool,
    /// The numbers of the machines that are removed when this machine becomes a voter.
    pub replaces: Vec<u64>,
    /// The machine's old address, after `MemberUpdate` has given it a new one. It is kept until the
    /// machine has responded at the new address. Set only from format version 10 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<PeerAddress>,
}

/// A machine's names, node ids and ports, as one line of a configuration file gives them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The machine's unique number, which also identifies it in certificates.
    pub number: u64,
    /// The machine's name in configuration files and in messages for people.
    pub name: String,
    /// The machine's name in etcd's API, if that differs from `name`.
    pub member_name: Option<String>,
    /// The ids of the machine's proposer, acceptor, learner and client node, in this order.
    pub nodes: [NodeId; 4],
    /// The address at which other machines reach this machine.
    pub address: PeerAddress,
    /// The port for callers of the API. `None` means the default port.
    pub caller_port: Option<u16>,
    /// The port for monitoring, if the machine has one.
    pub monitor_port: Option<u16>,
}

/// The host and port at which other machines reach a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAddress {
    /// A DNS name or an IP address.
    pub host: String,
    /// A TCP port.
    pub port: u16,
}

/// A machine's member id in etcd's API. For a machine from a configuration file, it equals the id
/// of the machine's client node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId(pub u64);

impl SealedTable {
    /// Decodes the result of [`SealedTable::bytes`]. Returns `None` if the bytes are not a table.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(Arc::new((Bytes::copy_from_slice(bytes), serde_json::from_slice(bytes).ok()?))))
    }

    /// The table as JSON.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0.0
    }
}

impl From<Table> for SealedTable {
    fn from(table: Table) -> Self {
        let json = serde_json::to_vec(&table).expect("a table has only texts and numbers");
        Self(Arc::new((json.into(), table)))
    }
}

impl Deref for SealedTable {
    type Target = Table;

    fn deref(&self) -> &Table {
        &self.0.1
    }
}

impl fmt::Debug for SealedTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries.fmt(f)
    }
}

impl Table {
    /// Builds the table for the machines of a configuration file. `groups` has all possible groups
    /// of node ids. The unused ones become the free list, in order, starting after the group of the
    /// newest machine.
    #[must_use]
    pub fn of_file(file: &[Machine], mut groups: Vec<[NodeId; 4]>) -> Self {
        let newest = file.iter().max_by_key(|it| it.number);
        let newest_group =
            groups.iter().position(|ids| newest.is_some_and(|machine| machine.has_any_node(*ids)));
        groups.rotate_left(newest_group.unwrap_or(0));
        let mut table = Self { free: groups, ..Self::default() };
        for machine in file {
            table.insert(Entry::of_file(machine.clone()));
        }
        table
    }

    /// Returns the entry of the machine with this etcd member id.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.id == id)
    }

    /// The entry of the machine with this number.
    #[must_use]
    pub fn numbered(&self, number: u64) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.machine.number == number)
    }

    /// The entry of the machine that runs `node`.
    #[must_use]
    pub fn of_node(&self, node: NodeId) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.machine.nodes.contains(&node))
    }

    /// Returns the newest entry with this address. Two entries share an address while a new machine
    /// waits to replace an old one.
    #[must_use]
    pub fn at(&self, address: &PeerAddress) -> Option<&Entry> {
        self.entries.iter().rfind(|entry| entry.machine.address.is(address))
    }

    /// Whether the machine with this `number` has been removed. A number above `last_number` does
    /// not count as removed: it belongs to a machine that is new in a configuration file.
    #[must_use]
    pub fn has_removed(&self, number: u64) -> bool {
        number <= self.last_number && self.numbered(number).is_none()
    }

    /// Asserts the invariants of the table: machine numbers and node ids are unique, and none that
    /// is in use can be assigned again.
    pub(crate) fn check(&self) {
        for (position, Entry { machine, .. }) in self.entries.iter().enumerate() {
            assert!(
                machine.number <= self.last_number,
                "no call gives out a number that is in use"
            );
            assert!(
                self.free.iter().all(|ids| !machine.has_any_node(*ids)),
                "free ids are not in use"
            );
            for Entry { machine: other, .. } in self.entries.iter().take(position) {
                assert_ne!(machine.number, other.number, "each machine has its own number");
                assert!(!machine.has_any_node(other.nodes), "each machine has its own node ids");
            }
        }
    }

    /// Appends `entry`, and marks its machine number and node ids as used.
    pub(crate) fn insert(&mut self, entry: Entry) {
        self.free.retain(|ids| !entry.machine.has_any_node(*ids));
        self.last_number = self.last_number.max(entry.machine.number);
        self.entries.push(entry);
    }
}

impl Entry {
    /// Returns the entry for a machine of a configuration file, which counts as already started.
    pub(crate) fn of_file(machine: Machine) -> Self {
        let id = MemberId(machine.client().get().into());
        Self {
            id,
            machine,
            has_started: true,
            is_automatic: false,
            replaces: Vec::new(),
            former: None,
        }
    }

    /// Whether the machine has no vote, and waits for an operator to promote it. etcd calls such a
    /// member a learner, which is unrelated to the Paxos role.
    #[must_use]
    pub fn is_learner_in(&self, epoch: &Epoch) -> bool {
        !self.is_automatic && !self.machine.votes_in(epoch)
    }
}

impl Machine {
    /// The id of the machine's proposer.
    #[must_use]
    pub const fn proposer(&self) -> ProposerId {
        ProposerId(self.nodes[0])
    }

    /// The id of the machine's acceptor.
    #[must_use]
    pub const fn acceptor(&self) -> AcceptorId {
        AcceptorId(self.nodes[1])
    }

    /// The id of the machine's learner.
    #[must_use]
    pub const fn learner(&self) -> LearnerId {
        LearnerId(self.nodes[2])
    }

    /// The id of the machine's client node.
    #[must_use]
    pub const fn client(&self) -> NodeId {
        self.nodes[3]
    }

    /// The machine's name in etcd's API.
    #[must_use]
    pub fn etcd_name(&self) -> &str {
        self.member_name.as_ref().unwrap_or(&self.name)
    }

    /// Whether the machine's acceptor votes in `epoch`.
    #[must_use]
    pub fn votes_in(&self, epoch: &Epoch) -> bool {
        epoch.acceptors.contains_key(&self.acceptor())
    }

    /// Whether these are two different machines that share a name, an address or a node id. No
    /// cluster can contain both.
    pub(crate) fn clashes_with(&self, other: &Self) -> bool {
        self.number != other.number
            && (self.name == other.name
                || self.address.is(&other.address)
                || self.has_any_node(other.nodes))
    }

    fn has_any_node(&self, nodes: [NodeId; 4]) -> bool {
        nodes.iter().any(|node| self.nodes.contains(node))
    }
}

impl PeerAddress {
    /// Whether both addresses are equal. As in DNS, the case of letters is ignored.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        self.port == other.port && self.host.eq_ignore_ascii_case(&other.host)
    }
}

impl MemberId {
    /// Makes the id for a new machine from random `bits`. The id fits into an `i64`, and is too
    /// large to be a node id.
    #[must_use]
    pub const fn from_random(bits: u64) -> Self {
        Self(bits >> 1 | 1 << 60)
    }

    /// Whether an API call such as `MemberAdd`, and not a configuration file, added the machine
    /// with this id.
    #[must_use]
    pub fn is_from_call(self) -> bool {
        NodeId::new(self.0).is_err()
    }
}

impl fmt::Display for MemberId {
    /// Formats the id in hexadecimal, as `etcdctl` does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
