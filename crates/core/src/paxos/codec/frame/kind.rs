//! The kinds of frames. Each message has a number, which is never reused for another message.
//!
//! Each group below begins with the constant for the receiver's role, which is the upper four bits
//! of its kinds. Proposers and learners use all 16 numbers, so `LEARNER_WAITS_TO_JOIN` and `REPAIR`
//! have the same value as their role.

/// The bits of a kind that name the receiver's role.
pub(super) const RECEIVER_ROLE_MASK: u8 = 0xf0;

/// The upper four bits of the kind of every message to an acceptor.
pub(super) const ACCEPTOR: u8 = 0x10;
/// Asks an acceptor for its id, its storage identity and its epoch.
pub(super) const IDENTIFY: u8 = 0x11;
/// Tells an acceptor to join the first epoch of a new cluster.
pub(super) const FORM: u8 = 0x12;
pub(super) const PREPARE: u8 = 0x13;
pub(super) const ACCEPT: u8 = 0x14;
/// Asks for the highest slot that the acceptor has voted in, for a linearizable read.
pub(super) const HIGHEST_VOTE_REQUEST: u8 = 0x15;
/// A learner asks for the acceptor's votes in the slots that it is missing.
pub(super) const FETCH_VOTES: u8 = 0x16;
/// A learner reports the last slot on its disk, so that the acceptor can trim its votes.
pub(super) const DURABLE: u8 = 0x17;
/// Announces that a new epoch has begun.
pub(super) const EPOCH_BEGUN: u8 = 0x18;
/// Reminds an acceptor of its earlier replies, so that it notices if it has lost them.
pub(super) const REPLY_REMINDER: u8 = 0x19;

/// The upper four bits of the kind of every message to a pre-vote responder, the part of an
/// acceptor that tracks whether a leader is alive.
pub(super) const PRE_VOTE: u8 = 0x20;
/// The leader's heartbeat to the part of an acceptor that replies to pre-votes.
pub(super) const PRE_VOTE_HEARTBEAT: u8 = 0x21;
/// The pre-vote: asks whether the responder receives a leader's heartbeats.
pub(super) const IS_LEADER_ALIVE: u8 = 0x22;
/// Informs a pre-vote responder that the leader stops leading.
pub(super) const PRE_VOTE_RESIGN: u8 = 0x23;

/// The upper four bits of the kind of every message to a proposer.
pub(super) const PROPOSER: u8 = 0x30;
/// A learner reports that it waits to join an existing cluster, so no new one may be formed.
/// With a body, it reports the users that it was restored with, or that its old data has.
pub(super) const LEARNER_WAITS_TO_JOIN: u8 = 0x30;
/// An acceptor's identity, sent to a proposer.
pub(super) const PROPOSER_IDENTITY: u8 = 0x31;
pub(super) const PROMISE: u8 = 0x32;
/// An acceptor's vote (phase 2b), sent to a proposer.
pub(super) const PROPOSER_VOTE: u8 = 0x33;
pub(super) const NACK: u8 = 0x34;
/// The reply to a pre-vote.
pub(super) const LEADER_ALIVE: u8 = 0x35;
pub(super) const HEARTBEAT_ACK: u8 = 0x36;
pub(super) const PROPOSER_HEARTBEAT: u8 = 0x37;
/// The leader stops leading, and asks the receiving proposer to take over.
pub(super) const PROPOSER_RESIGN: u8 = 0x38;
/// Submits commands to the leader.
pub(super) const SUBMIT: u8 = 0x39;
/// A learner cannot find out the outcome of some slots, and asks the leader to propose them again.
pub(super) const RESOLVE_SLOTS: u8 = 0x3a;
/// A learner reports its last delivered slot.
pub(super) const DELIVERED: u8 = 0x3b;
/// A learner confirms that it has the slots on disk that `AWAIT_STORED` named.
pub(super) const STORED: u8 = 0x3c;
/// Asks a proposer for its current epoch.
pub(super) const PROPOSER_ASK_EPOCH: u8 = 0x3d;
/// The sender's current epoch, sent to a proposer.
pub(super) const PROPOSER_EPOCH: u8 = 0x3e;
/// Reports how full the sender's disk is, and so which kinds of commands it can still store.
pub(super) const DISK_SPACE: u8 = 0x3f;

/// The upper four bits of the kind of every message to a learner.
pub(super) const LEARNER: u8 = 0x40;
/// Any message with which learners find and repair damage.
pub(super) const REPAIR: u8 = 0x40;
/// An acceptor's vote (phase 2b), sent to a learner.
pub(super) const LEARNER_VOTE: u8 = 0x41;
/// The value that the leader has proposed for a slot. Votes contain only its digest.
pub(super) const PROPOSED: u8 = 0x42;
pub(super) const LEARNER_HEARTBEAT: u8 = 0x43;
/// An acceptor's reply to `FETCH_VOTES`: one page of its votes.
pub(super) const VOTES: u8 = 0x44;
pub(super) const HIGHEST_VOTE_REPLY: u8 = 0x45;
/// An acceptor's identity, sent to a learner.
pub(super) const LEARNER_IDENTITY: u8 = 0x46;
/// Asks another learner for delivered slots.
pub(super) const FETCH_ENTRIES: u8 = 0x47;
/// The reply to `FETCH_ENTRIES`: delivered slots.
pub(super) const ENTRIES: u8 = 0x48;
/// A hash of the sender's state, for the receiving learner to compare with its own.
pub(super) const STATE_HASH: u8 = 0x49;
/// Read requests that a gateway forwards to a learner.
pub(super) const FORWARDED_READS: u8 = 0x4a;
/// The leader announces a chosen value.
pub(super) const CHOSEN: u8 = 0x4b;
/// Asks a learner to reply with `STORED` once it has a given slot on disk.
pub(super) const AWAIT_STORED: u8 = 0x4c;
/// Asks a learner for its current epoch.
pub(super) const LEARNER_ASK_EPOCH: u8 = 0x4d;
/// The sender's current epoch, sent to a learner.
pub(super) const LEARNER_EPOCH: u8 = 0x4e;
/// A part of another learner's snapshot.
pub(super) const SNAPSHOT: u8 = 0x4f;

/// The upper four bits of the kind of every message to a gateway, which submits the callers'
/// commands.
pub(super) const GATEWAY: u8 = 0x50;
/// A learner reports the outcomes of delivered commands.
pub(super) const NOTICES: u8 = 0x51;
/// A proposer returns commands that it never proposed.
pub(super) const REFUSED: u8 = 0x52;
/// A former leader returns commands that it proposed, and that may still be chosen.
pub(super) const ABANDONED: u8 = 0x53;
/// The sender announces that it is the leader.
pub(super) const LEADING: u8 = 0x54;
/// A learner's replies to forwarded read requests.
pub(super) const READ_REPLIES: u8 = 0x55;

/// The upper four bits of the kind of every relay message. With these, a node reaches the leader
/// through a third node.
pub(super) const RELAY: u8 = 0x60;
/// The sender cannot reach a leader, and looks for a node that can relay its messages.
pub(super) const SEEK_RELAY: u8 = 0x61;
/// The reply to `SEEK_RELAY`: the sender can relay messages to the leader.
pub(super) const OFFER_RELAY: u8 = 0x62;
/// Asks the leader to send all messages for a given node through a third node, the relay.
pub(super) const ROUTE: u8 = 0x63;
/// Wraps a frame that a relay must forward.
pub(super) const CARRY: u8 = 0x64;
