//! The table of machines that an epoch can have: who belongs to the cluster, and where.

use std::fmt;
use std::ops::{Deref, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AcceptorId, Epoch, LearnerId, NodeId, ProposerId};

/// A [`Table`] with its encoding. Digests cover these bytes, so no program encodes it again.
#[derive(Clone, PartialEq, Eq)]
pub struct SealedTable(Arc<(Bytes, Table)>);

/// The machines of a cluster. Quorums still come from [`Epoch::acceptors`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Table {
    /// The machines, the oldest first.
    pub entries: Vec<Entry>,
    /// Those that the last change has removed.
    pub removed: Vec<Entry>,
    /// The node ids for new machines, the longest unused first.
    pub free: Vec<[NodeId; 4]>,
    /// The highest number that a machine has had.
    pub last_number: u64,
    /// The numbers that calls have given out. No file can add a machine with one of them.
    pub called: Option<RangeInclusive<u64>>,
    /// A fingerprint of the nodes' key, if somebody outside the cluster may have that key.
    pub exposed_key: Option<u32>,
}

/// A machine in the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its id in etcd's API.
    pub id: MemberId,
    /// Its names and ports.
    pub machine: Machine,
    /// Whether it has joined. Until then nobody dials it, because each dial shows the key.
    pub has_started: bool,
    /// Whether it gets its vote as soon as it has caught up.
    pub is_automatic: bool,
    /// The numbers of the machines that leave when it gets its vote.
    pub replaces: Vec<u64>,
    /// Its old address, until it has answered at the one that a call gave it. From format 10 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<PeerAddress>,
}

/// What a line of a configuration file says about a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// Identifies it, also in certificates.
    pub number: u64,
    /// Its name in files and messages.
    pub name: String,
    /// Its name in etcd's API, if that differs.
    pub member_name: Option<String>,
    /// Its proposer, acceptor, learner and client.
    pub nodes: [NodeId; 4],
    /// Where other machines call it.
    pub address: PeerAddress,
    /// Its port for callers, unless that is the default.
    pub caller_port: Option<u16>,
    /// Its port for monitoring.
    pub monitor_port: Option<u16>,
}

/// The peer port of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAddress {
    /// A DNS name or an IP address.
    pub host: String,
    /// A TCP port.
    pub port: u16,
}

/// A machine's id in etcd's API. That of a machine from a file is the id of its client node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId(pub u64);

impl SealedTable {
    /// Reads what [`SealedTable::bytes`] has returned.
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
    /// The machines of a file. Later ones take the unused of the `groups` of node ids, in turn.
    #[must_use]
    pub fn of_file(file: &[Machine], mut groups: Vec<[NodeId; 4]>) -> Self {
        let newest = file.iter().max_by_key(|it| it.number);
        let turn = groups.iter().position(|ids| newest.is_some_and(|it| it.has_any(*ids)));
        groups.rotate_left(turn.unwrap_or(0));
        let mut table = Self { free: groups, ..Self::default() };
        for machine in file {
            table.insert(Entry::of_file(machine.clone()));
        }
        table
    }

    /// The entry with this id.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&Entry> {
        self.entries.iter().find(|it| it.id == id)
    }

    /// The entry of the machine with this number.
    #[must_use]
    pub fn numbered(&self, number: u64) -> Option<&Entry> {
        self.entries.iter().find(|it| it.machine.number == number)
    }

    /// The entry of the machine that runs `node`.
    #[must_use]
    pub fn of_node(&self, node: NodeId) -> Option<&Entry> {
        self.entries.iter().find(|it| it.machine.nodes.contains(&node))
    }

    /// The newest entry with this address. It may wait to replace an older one there.
    #[must_use]
    pub fn at(&self, address: &PeerAddress) -> Option<&Entry> {
        self.entries.iter().rfind(|it| it.machine.address.is(address))
    }

    /// Whether the machine `number` has left. A new machine of a file has a higher number.
    #[must_use]
    pub fn has_removed(&self, number: u64) -> bool {
        number <= self.last_number && self.numbered(number).is_none()
    }

    /// Asserts what holds for every table.
    pub(crate) fn check(&self) {
        for (place, Entry { machine, .. }) in self.entries.iter().enumerate() {
            assert!(
                machine.number <= self.last_number,
                "no call gives out a number that is in use"
            );
            assert!(self.free.iter().all(|it| !machine.has_any(*it)), "free ids are not in use");
            for Entry { machine: other, .. } in self.entries.iter().take(place) {
                assert_ne!(machine.number, other.number, "each machine has its own number");
                assert!(!machine.has_any(other.nodes), "each machine has its own node ids");
            }
        }
    }

    pub(crate) fn insert(&mut self, entry: Entry) {
        self.free.retain(|ids| !entry.machine.has_any(*ids));
        self.last_number = self.last_number.max(entry.machine.number);
        self.entries.push(entry);
    }
}

impl Entry {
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

    /// Whether it waits for a call that promotes it. etcd calls such a member a learner.
    #[must_use]
    pub fn is_learner_in(&self, epoch: &Epoch) -> bool {
        !self.is_automatic && !self.machine.votes_in(epoch)
    }
}

impl Machine {
    /// Its proposer.
    #[must_use]
    pub const fn proposer(&self) -> ProposerId {
        ProposerId(self.nodes[0])
    }

    /// Its acceptor.
    #[must_use]
    pub const fn acceptor(&self) -> AcceptorId {
        AcceptorId(self.nodes[1])
    }

    /// Its learner.
    #[must_use]
    pub const fn learner(&self) -> LearnerId {
        LearnerId(self.nodes[2])
    }

    /// Its client node.
    #[must_use]
    pub const fn client(&self) -> NodeId {
        self.nodes[3]
    }

    /// Its name in etcd's API.
    #[must_use]
    pub fn etcd_name(&self) -> &str {
        self.member_name.as_ref().unwrap_or(&self.name)
    }

    /// Whether `epoch` has its acceptor.
    #[must_use]
    pub fn votes_in(&self, epoch: &Epoch) -> bool {
        epoch.acceptors.contains_key(&self.acceptor())
    }

    /// Whether no cluster can have both machines.
    pub(crate) fn clashes_with(&self, other: &Self) -> bool {
        self.number != other.number
            && (self.name == other.name
                || self.address.is(&other.address)
                || self.has_any(other.nodes))
    }

    fn has_any(&self, nodes: [NodeId; 4]) -> bool {
        nodes.iter().any(|node| self.nodes.contains(node))
    }
}

impl PeerAddress {
    /// Whether both are the same. DNS ignores the case of letters.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        self.port == other.port && self.host.eq_ignore_ascii_case(&other.host)
    }
}

impl MemberId {
    /// The id for a new machine. It fits a signed integer, and is no id of a node.
    #[must_use]
    pub const fn from_random(bits: u64) -> Self {
        Self(bits >> 1 | 1 << 60)
    }

    /// Whether a call has added its machine.
    #[must_use]
    pub fn is_from_call(self) -> bool {
        NodeId::new(self.0).is_err()
    }
}

impl fmt::Display for MemberId {
    /// As `etcdctl` shows it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
