//! Inbound messages: decodes them, sorts them by role, and passes them to the tasks of the roles.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use paxosd_core::paxos::acceptor::Request;
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::paxos::message::{
    Envelope, Message, ToGateway, ToLearner, ToPreVoteResponder, ToProposer,
};
use paxosd_core::paxos::relays::RelayRouter;
use paxosd_core::types::{EpochId, NodeId, Role};
use paxosd_http::budget::{Budgets, MemoryBudget, Permit};
use paxosd_http::link::{BadFrame, Deliver, LinkEvent, LinkId};
use tokio::sync::mpsc;
use tracing::debug;

use super::Shared;
use super::acceptor::{AcceptorInbox, Caller, Turn};
use super::neighbours::value_bytes;

/// A message and its sender.
#[derive(Debug, Clone)]
pub struct Received<T> {
    /// The sender.
    pub from: NodeId,
    /// The sender's epoch, if it knows one.
    pub epoch: Option<EpochId>,
    /// The message itself.
    pub message: T,
}

/// The estimated memory of one queued message, in addition to its frame.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// A sequence of messages from one peer, in order. Their memory is charged to the inbox budget
/// until this iterator is dropped.
#[derive(Debug)]
pub struct Messages<T> {
    messages: std::vec::IntoIter<Received<T>>,
    /// Charges the messages to the inbox's memory budget until they are dropped.
    _permit: Option<Permit>,
}

impl<T> Messages<T> {
    /// Returns the messages that the iterator has not yielded yet.
    pub(super) fn remaining(&self) -> &[Received<T>] {
        self.messages.as_slice()
    }
}

impl<T> Iterator for Messages<T> {
    type Item = Received<T>;

    fn next(&mut self) -> Option<Received<T>> {
        self.messages.next()
    }
}

impl<T> From<Received<T>> for Messages<T> {
    /// Wraps a message that this node sends to itself. It is not charged to any budget.
    fn from(message: Received<T>) -> Self {
        Self { messages: vec![message].into_iter(), _permit: None }
    }
}

/// The input of a role's task: messages, changes of links, and calls from this process.
#[derive(Debug)]
pub enum Input<T, C> {
    /// Messages from one peer.
    Messages(Messages<T>),
    /// The link to the given node is up.
    LinkUp(NodeId),
    /// The link to or from the given node has broken.
    LinkDown(NodeId),
    /// A call from an HTTP handler, or from the node itself.
    Call(C),
}

/// The inboxes of this node's roles. The inbox of a role that the node does not have is `None`.
#[derive(Debug)]
pub struct Inboxes {
    /// The memory budget for queued messages. While it is exhausted, the links stop reading, which
    /// slows down the senders.
    budget: &'static MemoryBudget,
    /// The node's shared state. It holds the relay, which forwards messages around a broken link to
    /// the leader, and sees each message before the roles do. The reference is weak because the
    /// node owns these inboxes.
    shared: Weak<Shared>,
    /// The inbox of the acceptor's thread.
    pub acceptor: Option<AcceptorInbox>,
    /// The inbox of the acceptor's pre-vote responder, the task that replies to heartbeats and to
    /// queries about the leader.
    pub witness: Option<mpsc::Sender<Input<ToPreVoteResponder, ()>>>,
    /// The proposer's inbox.
    pub proposer: Option<mpsc::Sender<Input<ToProposer, super::proposer::Call>>>,
    /// The learner's inbox.
    pub learner: Option<mpsc::Sender<Input<ToLearner, super::learner::Call>>>,
    /// The inbox of the gateway, which submits the writes of a client node or proposer.
    pub gateway: Option<mpsc::Sender<Input<ToGateway, super::gateway::Call>>>,
}

impl Inboxes {
    /// An empty set of inboxes for a node of `role`.
    #[must_use]
    pub fn of(role: Role) -> Self {
        Self {
            budget: Budgets::of_process().inbox(role),
            shared: Weak::new(),
            acceptor: None,
            witness: None,
            proposer: None,
            learner: None,
            gateway: None,
        }
    }

    /// An empty set of inboxes for this node.
    pub(super) fn of_node(shared: &Arc<Shared>) -> Self {
        Self { shared: Arc::downgrade(shared), ..Self::of(shared.me.role) }
    }

    /// Shows `envelope` to the relay, which forwards messages around a broken link to the leader.
    /// Returns the message that a role must handle: either `envelope` itself, or the forwarded
    /// message inside it. Returns `None` if the relay has consumed the message.
    fn pass_through_relay(&self, envelope: Envelope) -> Option<Envelope> {
        if !RelayRouter::concerns(&envelope.message) {
            return Some(envelope);
        }
        self.shared
            .upgrade()?
            .peers
            .with_relay_state(|detours, now, out| detours.receive(now, envelope, out))
    }

    /// Passes the messages of a node in this process to their roles, without waiting.
    ///
    /// Returns the number of messages that were dropped because an inbox was full or missing. The
    /// protocol resends those that matter.
    #[must_use]
    pub fn take(&self, messages: Vec<Envelope>) -> usize {
        let mut sorted = MessagesByRole::default();
        for envelope in
            messages.into_iter().filter_map(|envelope| self.pass_through_relay(envelope))
        {
            let bytes = value_bytes(&envelope.message);
            sorted.add(envelope, bytes);
        }
        let mut dropped = 0;
        if !sorted.acceptor.is_empty() {
            let count = sorted.acceptor.len();
            let is_queued =
                self.acceptor.as_ref().is_some_and(|inbox| inbox.offer(sorted.acceptor).is_ok());
            dropped += if is_queued { 0 } else { count };
        }
        dropped += sorted.responder.offer(self.witness.as_ref(), self.budget);
        dropped += sorted.proposer.offer(self.proposer.as_ref(), self.budget);
        dropped += sorted.learner.offer(self.learner.as_ref(), self.budget);
        dropped + sorted.gateway.offer(self.gateway.as_ref(), self.budget)
    }

    /// Reports that the link to `node` has come up or gone down. Every role is notified, and so is
    /// the relay, which routes messages around broken links.
    pub async fn link(&self, node: NodeId, is_up: bool) {
        fn link_input<T, C>(node: NodeId, is_up: bool) -> Input<T, C> {
            if is_up { Input::LinkUp(node) } else { Input::LinkDown(node) }
        }
        if let Some(shared) = self.shared.upgrade() {
            shared
                .peers
                .with_relay_state(|detours, now, out| detours.on_link(now, node, is_up, out));
        }
        if let Some(inbox) = &self.witness {
            send_to_role(inbox, link_input(node, is_up)).await;
        }
        if let Some(inbox) = &self.proposer {
            send_to_role(inbox, link_input(node, is_up)).await;
        }
        if let Some(inbox) = &self.learner {
            send_to_role(inbox, link_input(node, is_up)).await;
        }
        if let Some(inbox) = &self.gateway {
            send_to_role(inbox, link_input(node, is_up)).await;
        }
    }
}

/// Forwards link events to the roles, until the node stops.
pub async fn watch_links(
    shared: Arc<Shared>,
    inboxes: Arc<Inboxes>,
    mut events: mpsc::Receiver<LinkEvent>,
) {
    let _guard = shared.failed.on_panic("watcher of links");
    // The links keep the sender of `events` alive, so this loop ends only when the node stops.
    while let Some(Some(event)) = shared.stop.run_until_cancelled(events.recv()).await {
        match event {
            LinkEvent::OutboundUp(node) => inboxes.link(node, true).await,
            LinkEvent::InboundUp { node, .. } => shared.links.on_inbound_link_up(node),
            LinkEvent::OutboundDown(node) | LinkEvent::InboundDown { node, .. } => {
                // Replies from that node may have been lost, so always report the link as down.
                // Then report it as up again if sending still works: only the inbound direction may
                // have broken, or a newer link may have replaced the broken one.
                inboxes.link(node, false).await;
                if shared.peers.is_up(node) {
                    inboxes.link(node, true).await;
                }
            }
        }
    }
}

impl Deliver for Inboxes {
    async fn deliver(
        &self,
        from: NodeId,
        link: LinkId,
        frames: Vec<Bytes>,
    ) -> Result<(), BadFrame> {
        self.deliver_parts(from, link, frames.into_iter().map(Parts::from).collect()).await
    }

    async fn deliver_parts(
        &self,
        from: NodeId,
        _link: LinkId,
        frames: Vec<Parts>,
    ) -> Result<(), BadFrame> {
        if let Some(shared) = self.shared.upgrade()
            && let Some(traffic) = shared.neighbours.traffic.get()
        {
            let bytes: usize = frames.iter().map(Parts::bytes).sum();
            traffic.count(from, |counts| counts.received_bytes += bytes);
        }
        let mut sorted = MessagesByRole::default();
        for frame in frames {
            let bytes = frame.bytes();
            if let Some(envelope) = self.pass_through_relay(decode_and_check_sender(from, frame)?) {
                sorted.add(envelope, bytes);
            }
        }
        let missing =
            |role: &str| BadFrame(format!("a message for a {role}, but this node has none"));
        if !sorted.responder.is_empty() {
            let inbox = self.witness.as_ref().ok_or_else(|| missing("witness"))?;
            send_to_role(inbox, sorted.responder.into_budgeted_input(self.budget).await).await;
        }
        if !sorted.acceptor.is_empty() {
            let inbox = self.acceptor.as_ref().ok_or_else(|| missing("acceptor"))?;
            // Drop instead of waiting: a slow disk must not delay the heartbeats that follow on
            // this link. The senders repeat dropped requests.
            if inbox.offer(sorted.acceptor).is_err() {
                debug!(%from, "the acceptor's queue is full; the requests are dropped");
            }
        }
        if !sorted.proposer.is_empty() {
            let inbox = self.proposer.as_ref().ok_or_else(|| missing("proposer"))?;
            send_to_role(inbox, sorted.proposer.into_budgeted_input(self.budget).await).await;
        }
        if !sorted.learner.is_empty() {
            let inbox = self.learner.as_ref().ok_or_else(|| missing("learner"))?;
            send_to_role(inbox, sorted.learner.into_budgeted_input(self.budget).await).await;
        }
        if !sorted.gateway.is_empty() {
            let inbox = self.gateway.as_ref().ok_or_else(|| missing("gateway"))?;
            send_to_role(inbox, sorted.gateway.into_budgeted_input(self.budget).await).await;
        }
        Ok(())
    }
}

/// Passes an input to a role. If its task has ended, the node is stopping, and the input is
/// dropped.
async fn send_to_role<T>(inbox: &mpsc::Sender<T>, input: T) {
    if inbox.send(input).await.is_err() {
        debug!("a role has stopped; its message is dropped");
    }
}

/// Messages from one peer, grouped by the role that must handle them.
#[derive(Default)]
struct MessagesByRole {
    /// The requests for the acceptor's thread.
    acceptor: Turn,
    /// The heartbeats and leader queries for the acceptor's pre-vote responder task.
    responder: RoleMessages<ToPreVoteResponder>,
    proposer: RoleMessages<ToProposer>,
    learner: RoleMessages<ToLearner>,
    gateway: RoleMessages<ToGateway>,
}

/// The messages for one role, with their estimated memory in bytes.
struct RoleMessages<T> {
    messages: Vec<Received<T>>,
    /// The estimated memory of `messages`.
    bytes: usize,
}

impl<T> Default for RoleMessages<T> {
    fn default() -> Self {
        Self { messages: Vec::new(), bytes: 0 }
    }
}

impl<T> RoleMessages<T> {
    fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    fn push(&mut self, message: Received<T>, frame_bytes: usize) {
        self.bytes += frame_bytes + MESSAGE_OVERHEAD_BYTES;
        self.messages.push(message);
    }

    /// Passes the messages to a role if its inbox and the budget have capacity now. Returns the
    /// number of dropped messages.
    fn offer<C>(
        self,
        inbox: Option<&mpsc::Sender<Input<T, C>>>,
        budget: &'static MemoryBudget,
    ) -> usize {
        let count = self.messages.len();
        if count == 0 {
            return 0;
        }
        let is_taken = inbox.zip(budget.try_take(self.bytes)).is_some_and(|(inbox, permit)| {
            let messages = Messages { messages: self.messages.into_iter(), _permit: Some(permit) };
            inbox.try_send(Input::Messages(messages)).is_ok()
        });
        if is_taken { 0 } else { count }
    }

    /// Waits until `budget` has memory for the messages, and returns them as an input for the role.
    async fn into_budgeted_input<C>(self, budget: &'static MemoryBudget) -> Input<T, C> {
        let permit = budget.take(self.bytes).await;
        Input::Messages(Messages { messages: self.messages.into_iter(), _permit: Some(permit) })
    }
}

/// Frames up to this length are copied out of the 64 KiB read buffer. An acceptor keeps thousands
/// of values, and a value of a few hundred bytes must not pin an entire buffer in memory.
const COPIED_FRAME_BYTES_MAX: usize = 32 << 10;

/// Decodes a frame that arrived on the link from the node `link`. Fails if the frame names another
/// sender.
fn decode_and_check_sender(link: NodeId, frame: Parts) -> Result<Envelope, BadFrame> {
    let frame = if frame.bytes() <= COPIED_FRAME_BYTES_MAX { frame.copied().into() } else { frame };
    let envelope = frame.decode().map_err(|error| BadFrame(error.to_string()))?;
    let from = envelope.from;
    if from != link {
        return Err(BadFrame(format!("a message of node {from} over the link of node {link}")));
    }
    Ok(envelope)
}

impl MessagesByRole {
    /// Adds a message to the group of the role that handles it. `bytes` is the size of its frame.
    fn add(&mut self, Envelope { from, epoch, message }: Envelope, bytes: usize) {
        match message {
            Message::Acceptor(message) => {
                self.acceptor.push((Caller::Peer, Request { from, epoch, message }));
            }
            Message::Witness(message) => {
                self.responder.push(Received { from, epoch, message }, bytes);
            }
            Message::Proposer(message) => {
                self.proposer.push(Received { from, epoch, message }, bytes);
            }
            Message::Learner(message) => {
                self.learner.push(Received { from, epoch, message }, bytes);
            }
            Message::Gateway(message) => {
                self.gateway.push(Received { from, epoch, message }, bytes);
            }
            Message::Relay(_) => debug!(%from, "a relay message reached the roles, and is dropped"),
        }
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::message::{Envelope, ToAcceptor};
    use paxosd_core::types::{Ballot, Batch, Slot};

    use super::*;

    #[test]
    fn a_value_that_is_kept_does_not_keep_the_read_buffer_in_memory() {
        let link = NodeId::new(1).unwrap();
        let message = Message::Acceptor(ToAcceptor::Accept {
            ballot: Ballot::from_proposal_number(101).unwrap(),
            slot: Slot::FIRST,
            first_unchosen: Slot::FIRST,
            learner: None,
            batch: Batch::from_bytes(Bytes::from_static(b"value")),
        });
        let frame = Parts::of(&Envelope { from: link, epoch: None, message }).joined();
        let mut buffer = bytes::BytesMut::with_capacity(64 << 10);
        buffer.extend_from_slice(&frame);
        let buffer = buffer.freeze();
        let message = decode_and_check_sender(link, buffer.clone().into()).unwrap().message;
        let Message::Acceptor(ToAcceptor::Accept { batch, .. }) = message else {
            panic!("an accept")
        };
        assert_eq!(&batch.bytes()[..], b"value");
        assert!(!buffer.as_ptr_range().contains(&batch.bytes().as_ptr()));
    }

    #[tokio::test]
    async fn messages_wait_for_memory_until_a_role_has_taken_earlier_ones() {
        let budget: &'static MemoryBudget = Box::leak(Box::new(MemoryBudget::new(1 << 20)));
        let sorted = |bytes| {
            let mut sorted = RoleMessages::default();
            let message = ToPreVoteResponder::IsLeaderAlive { nonce: 1 };
            sorted.push(Received { from: NodeId::new(1).unwrap(), epoch: None, message }, bytes);
            sorted
        };
        let first: Input<_, ()> = sorted(8 << 20).into_budgeted_input(budget).await;
        let mut second = Box::pin(sorted(1).into_budgeted_input::<()>(budget));
        let soon = std::time::Duration::from_millis(20);
        assert!(tokio::time::timeout(soon, &mut second).await.is_err());
        let Input::Messages(messages) = first else { panic!("messages") };
        assert_eq!(messages.count(), 1);
        second.await;
    }
}
