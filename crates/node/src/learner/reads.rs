//! The part of the learner's task that serves reads. The core decides which reads to admit, and
//! when each one may be served.

use std::time::Duration;

use paxosd_core::kv::{Lookup, Store};
use paxosd_core::paxos::learner::{Known, ReadKind, ReadQueue, ReadToken, Readiness};
use paxosd_core::paxos::message::{ForwardedRead, Outbound, ReadPage, Reading, Subject, ToGateway};
use paxosd_core::reads::Filter;
use paxosd_core::types::{CommandId, Index, Instant, LearnerId, NodeId};
use paxosd_core::watch::hub;
use tokio::sync::oneshot;

use super::read::{SHORT_RESPONSE_BYTES_MAX, Text};
use super::{Asker, Task, TooManyReads};
use crate::send_reply;

/// How long a read that another node has forwarded is kept waiting. That node itself gives up much
/// earlier.
const GATEWAY_READ_WAIT_MAX: Duration = Duration::from_secs(5);

/// The channel on which an HTTP handler receives the result of its read.
type Reply<T> = oneshot::Sender<Result<T, TooManyReads>>;

/// A read that waits until a quorum of acceptors confirms that the learner is up to date, or until
/// an index is delivered.
pub(super) struct WaitingRead {
    /// What is read, and for whom.
    read: Read,
    /// When the read arrived.
    arrived_at: Instant,
}

/// What is read, and for whom.
enum Read {
    Values(Reading, Asker),
    /// A key lookup, with the gateway that sent it and the gateway's request number.
    Lookup {
        lookup: Lookup,
        /// Whether the reply should also have the author of the first entry.
        wants_author: bool,
        gateway: NodeId,
        number: u64,
    },
    /// The outcome of a command, for an HTTP handler.
    Outcome(CommandId, Reply<Known>),
    /// A copy of the key-value store, for an HTTP handler.
    Store(Reply<Store>),
    /// Not a caller's read: the hub, which serves the watches, checks that the learner is up to
    /// date.
    Confirmation,
}

impl Task {
    /// Handles a read that a gateway has sent over its link.
    pub(super) fn on_link_read(&mut self, now: Instant, gateway: NodeId, question: ForwardedRead) {
        let ForwardedRead { number, subject } = question;
        let asker = Asker::Gateway { gateway, number };
        let (linearizable, lookup) = match subject {
            Subject::Values(reading) => return self.on_read(now, reading, asker),
            Subject::Keys { linearizable, lookup } => {
                (linearizable, Lookup::decode_wanting_author(lookup))
            }
        };
        match lookup {
            Ok((lookup, wants_author)) if !self.is_too_long_for_link(&lookup) => {
                self.on_key_lookup(now, linearizable, lookup, wants_author, gateway, number);
            }
            Ok(_) | Err(_) => self.decline_read(asker),
        }
    }

    /// Handles a read of list values. An HTTP handler has already checked that the learner may
    /// serve, so only a gateway's read is checked here.
    pub(super) fn on_read(&mut self, now: Instant, reading: Reading, asker: Asker) {
        let is_refused = matches!(asker, Asker::Gateway { .. }) && !self.admits_link_reads();
        if is_refused || self.has_too_many_waiting_reads() {
            self.decline_read(asker);
        } else if reading.linearizable {
            self.queue_for_quorum_round(now, reading.after, Read::Values(reading, asker));
        } else {
            let waiting = WaitingRead { read: Read::Values(reading, asker), arrived_at: now };
            self.reads.push_stale(reading.after, waiting);
            self.serve_reads_awaiting_delivery();
        }
    }

    /// Handles a gateway's key lookup.
    pub(super) fn on_key_lookup(
        &mut self,
        now: Instant,
        linearizable: bool,
        lookup: Lookup,
        wants_author: bool,
        gateway: NodeId,
        number: u64,
    ) {
        let read = Read::Lookup { lookup, wants_author, gateway, number };
        if !self.admits_link_reads() || self.has_too_many_waiting_reads() {
            self.decline_read(Asker::Gateway { gateway, number });
        } else if linearizable {
            self.queue_for_quorum_round(now, Index::ZERO, read);
        } else {
            self.serve_read(WaitingRead { read, arrived_at: now });
        }
    }

    /// Handles an HTTP handler's query for the outcome of the command `request`.
    pub(super) fn on_outcome_query(
        &mut self,
        now: Instant,
        request: CommandId,
        reply: Reply<Known>,
    ) {
        if self.has_too_many_waiting_reads() {
            send_reply(reply, Err(TooManyReads));
        } else {
            self.queue_for_quorum_round(now, Index::ZERO, Read::Outcome(request, reply));
        }
    }

    /// Handles an HTTP handler's request for a copy of the key-value store.
    pub(super) fn on_store_request(
        &mut self,
        now: Instant,
        linearizable: bool,
        reply: Reply<Store>,
    ) {
        if !linearizable {
            send_reply(reply, Ok(self.store_copy()));
        } else if self.has_too_many_waiting_reads() {
            send_reply(reply, Err(TooManyReads));
        } else {
            self.queue_for_quorum_round(now, Index::ZERO, Read::Store(reply));
        }
    }

    /// Asks a quorum of acceptors to confirm that the learner is up to date, on behalf of the hub
    /// that serves the watches. The hub has only one such request at a time, so the limit on
    /// waiting reads does not apply.
    pub(super) fn start_quorum_round_for_hub(&mut self, now: Instant) {
        self.queue_for_quorum_round(now, Index::ZERO, Read::Confirmation);
    }

    /// Handles the confirmation of the linearizable read `token`: the learner now has every write
    /// that was acknowledged before that read arrived.
    pub(super) fn on_quorum_round_done(&mut self, token: ReadToken, index: Index) {
        if let Some(waiting) = self.reads.on_ready(token, index) {
            self.serve_read(waiting);
        }
    }

    /// Serves the reads that wait for an index that has now been delivered.
    pub(super) fn serve_reads_awaiting_delivery(&mut self) {
        while let Some(waiting) = self.reads.pop_delivered(self.tail.delivered()) {
            self.serve_read(waiting);
        }
    }

    /// Sends the collected replies to the gateways.
    ///
    /// The learner may have found its state to be faulty since a read arrived, so that is checked
    /// here. A faulty learner sends empty replies, so that the gateway retries over HTTP and gets
    /// the reason.
    pub(super) fn send_read_replies(&mut self) {
        let learner = LearnerId(self.shared.me.id);
        let epoch = self.learner.epoch();
        let serves = self.published.fault.borrow().is_none();
        let mut sends = Vec::new();
        for (gateway, mut pages) in self.unsent_read_replies.take(self.message_bytes_max()) {
            for page in &mut pages {
                page.body.take_if(|_| !serves);
            }
            sends.push(Outbound::Gateway(gateway, ToGateway::Pages { learner, pages }));
        }
        self.shared.send_now(epoch, sends);
    }

    /// Drops the reads whose callers have disconnected.
    pub(super) fn drop_abandoned_reads(&mut self) {
        let now = self.shared.clock.now();
        for input in self.reads.forget(|waiting| waiting.is_abandoned(now)) {
            self.learner.step(now, input, &mut self.pending_effects);
        }
    }

    /// Drops all waiting reads. Their callers then try other learners.
    pub(super) fn drop_waiting_reads(&mut self) {
        self.reads = ReadQueue::default();
    }

    /// Returns whether the learner accepts reads that gateways send over their links.
    fn admits_link_reads(&self) -> bool {
        // Use the flag that was published to readers, not the learner's own. The learner may have
        // caught up just now, but readers see its values only after they are published.
        let has_caught_up = *self.published.caught_up.borrow();
        Readiness { has_caught_up, ..self.learner.readiness() }.admit(ReadKind::OverLink).is_ok()
    }

    /// Whether the limit on waiting reads is reached. Reads whose callers have disconnected do not
    /// count.
    fn has_too_many_waiting_reads(&mut self) -> bool {
        let waiting_max = self.shared.config().learner.read_waiters_max;
        if self.reads.waiting() >= waiting_max {
            self.drop_abandoned_reads();
        }
        self.reads.waiting() >= waiting_max
    }

    /// Returns whether `lookup` would block this task for too long, or its result would be too
    /// large for a message between nodes. The gateway must then retry over HTTP. This is also
    /// checked before the acceptors are asked to confirm the read, so that the gateway does not
    /// wait for two confirmations.
    fn is_too_long_for_link(&self, lookup: &Lookup) -> bool {
        self.learner.log().is_some_and(|state_machine| {
            !state_machine.store().is_short(lookup, SHORT_RESPONSE_BYTES_MAX)
        })
    }

    /// Asks a quorum of acceptors to confirm that the learner is up to date, and queues `read`. The
    /// read is served after that confirmation, once the index `after` is delivered.
    fn queue_for_quorum_round(&mut self, now: Instant, after: Index, read: Read) {
        let input = self.reads.push_linearizable(after, WaitingRead { read, arrived_at: now });
        self.learner.step(now, input, &mut self.pending_effects);
    }

    fn serve_read(&mut self, waiting: WaitingRead) {
        if !matches!(waiting.read, Read::Confirmation) {
            self.shared.metrics.read(self.shared.clock.now().since(waiting.arrived_at));
        }
        match waiting.read {
            Read::Confirmation => self.watches.step(hub::Input::Confirmed),
            Read::Values(reading, asker) => {
                let plan = self.tail.plan(self.log_positions.all(), &reading);
                match asker {
                    Asker::Handler(reply) => send_reply(reply, Ok(plan)),
                    // With authentication enabled, only a gateway that enforces permissions may
                    // read. A gateway can declare this only in an HTTP request, so decline the
                    // read, which makes the gateway retry over HTTP.
                    Asker::Gateway { .. } if self.are_users_enabled() => self.decline_read(asker),
                    Asker::Gateway { gateway, number } => {
                        let history = self.shared.cluster.founded();
                        // There is no body if the page may have to omit a value. The gateway then
                        // retries over HTTP.
                        let page = Text::page(&plan, history, Filter::Unlimited);
                        let body = page.at_once(&plan);
                        self.unsent_read_replies.push(gateway, ReadPage { number, body });
                    }
                }
            }
            Read::Lookup { lookup, wants_author, gateway, number } => {
                let state_machine =
                    self.learner.log().filter(|_| !self.is_too_long_for_link(&lookup));
                let found = state_machine.map(|state_machine| {
                    let store = state_machine.store();
                    if wants_author {
                        store.look_up_with_author(&lookup)
                    } else {
                        store.look_up(&lookup).to_bytes()
                    }
                });
                // Omit a large result, so that the gateway retries over HTTP. Only HTTP responses
                // have a memory budget for large results.
                let body = found.filter(|found| found.len() <= SHORT_RESPONSE_BYTES_MAX);
                self.unsent_read_replies.push(gateway, ReadPage { number, body });
            }
            Read::Outcome(request, reply) => send_reply(reply, Ok(self.learner.look_up(request))),
            Read::Store(reply) => send_reply(reply, Ok(self.store_copy())),
        }
    }

    /// Refuses a read. If another node has forwarded the read, that node gets an empty reply, which
    /// makes it retry over HTTP.
    pub(super) fn decline_read(&mut self, asker: Asker) {
        match asker {
            Asker::Handler(reply) => send_reply(reply, Err(TooManyReads)),
            Asker::Gateway { gateway, number } => {
                self.unsent_read_replies.push(gateway, ReadPage { number, body: None });
            }
        }
    }

    /// Returns a copy-on-write copy of the key-value store.
    fn store_copy(&self) -> Store {
        self.learner.log().map_or_default(|state_machine| state_machine.store().clone())
    }
}

impl WaitingRead {
    /// Returns whether the read's caller has stopped waiting.
    fn is_abandoned(&self, now: Instant) -> bool {
        match &self.read {
            Read::Values(_, Asker::Handler(reply)) => reply.is_closed(),
            Read::Values(_, Asker::Gateway { .. }) | Read::Lookup { .. } => {
                now.since(self.arrived_at) > GATEWAY_READ_WAIT_MAX
            }
            Read::Outcome(_, reply) => reply.is_closed(),
            Read::Store(reply) => reply.is_closed(),
            Read::Confirmation => false,
        }
    }
}
