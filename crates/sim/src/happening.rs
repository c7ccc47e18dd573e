//! The events of a simulated world.

use std::collections::BTreeSet;

use paxosd_core::kv::{LookupResult, Store};
use paxosd_core::types::{Index, NodeId};

use crate::gossip::Word;
use crate::kv::WatchStep;
use crate::network::{Flight, Route};

/// What happens at a moment.
#[derive(Debug)]
pub(crate) enum Happening {
    /// A message arrives.
    Arrive(Box<Flight>),
    /// A node takes what has arrived.
    Turn(NodeId, u64),
    /// A node's timer rings.
    Ring(NodeId, u64),
    /// A node's disk is done.
    DiskDone(NodeId, u64),
    /// A node learns that a connection broke.
    Broken { node: NodeId, peer: NodeId },
    /// A connection is tried.
    Connect(Route),
    /// A connection breaks.
    Break(Route),
    /// A node starts.
    Start(NodeId),
    /// A node runs on.
    Resume(NodeId),
    /// A partition ends.
    Unblock(BTreeSet<Route>),
    /// A disk has room again.
    RoomAgain(NodeId),
    /// A node checks all its files.
    Scrub(NodeId),
    /// A disk is fast again.
    FastAgain(NodeId),
    /// A node dies in the middle of what its disk is doing.
    Die(NodeId, u64),
    /// A node that has handed over ends.
    Exit(NodeId, u64),
    /// A mishap of this node ends.
    MishapEnds(NodeId),
    /// The volume that this acceptor has lost is mounted again.
    VolumeReturns(NodeId),
    /// Something goes wrong.
    Strike,
    /// A caller does something at a gateway.
    Think(NodeId),
    /// A node's gossip may be due.
    GossipDue(NodeId, u64),
    /// Something may be due for a node's detours.
    DetoursDue(NodeId, u64),
    /// A proposer reads the round trips of the others, and publishes its own.
    ExchangeRoundTrips(NodeId, u64),
    /// What a node says in gossip arrives.
    Word(Route, Word),
    /// A caller's read reaches a learner.
    Read { learner: NodeId, token: u64 },
    /// A learner's answer reaches the caller.
    ReadAnswered { learner: NodeId, token: u64, index: Index, keys: Option<Box<Store>> },
    /// The caller of a read stops waiting.
    ReadForgotten { learner: NodeId, token: u64 },
    /// The watcher of a gateway looks for changes of keys.
    Look(NodeId),
    /// It gets events.
    Watched { gateway: NodeId, found: Box<LookupResult> },
    /// The newest configuration file reaches a proposer.
    FileArrives(NodeId),
    /// The proposers compare their files.
    CompareFiles,
    /// Something happens to a hub, a channel or a caller of the watches.
    Watch(WatchStep),
    /// Faults end.
    Heal,
    /// The cluster has had time to recover.
    Probe,
    /// The caller of a probe tries its gateway again.
    ProbeWrite(NodeId),
    /// All must be well by now.
    Judge,
    /// A lasting partition may be due for its next stage.
    LookAtSplit,
}
