//! The thread of an acceptor. In each *turn*, it takes all waiting requests, handles them, syncs
//! the journal once, and only then replies.

use std::sync::Arc;

use paxosd_core::paxos::acceptor::{Reply, Standing};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::event::Event;
use paxosd_core::paxos::message::{Outbound, ToAcceptor};
use paxosd_core::types::{AcceptorId, Epoch, NodeId, Slot};
use paxosd_http::budget::OwnedPermit;
use paxosd_storage::Segments;
use tokio::sync::{mpsc, watch};
use tracing::{error, info, warn};

use super::identities::Identities;
use super::maintenance::Maintenance;
use super::{AcceptorStatus, Caller, Turn, current_status};
use crate::Shared;

/// The bytes that a journal segment needs in addition to one batch, for the segment's summary and
/// the record headers.
const SEGMENT_OVERHEAD_BYTES: u64 = 4 << 10;

/// The state of the acceptor's thread.
pub(super) struct Worker {
    /// The state that all tasks of this node share.
    pub(super) shared: Arc<Shared>,
    /// The id of this acceptor.
    pub(super) me: AcceptorId,
    /// The groups of requests that wait for this thread, each with the permit for its memory.
    pub(super) request_queue: mpsc::Receiver<(Turn, OwnedPermit)>,
    /// The memory permits of the requests whose effects `status` does not include yet. While any is
    /// held, the acceptor does not look idle. This field must come after `request_queue`, so that a
    /// failed thread closes the queue before it releases the permits: see
    /// [`super::AcceptorInbox::is_idle`].
    pub(super) unpublished_request_permits: Vec<OwnedPermit>,
    /// Publishes the acceptor's state after each sync of the journal.
    pub(super) status: watch::Sender<AcceptorStatus>,
    /// Repairs the journal, and reports free disk space.
    pub(super) maintenance: Maintenance,
    /// The acceptor's storage identity, and the replacement that it uses while its journal is
    /// damaged.
    pub(super) identities: Identities,
}

impl Worker {
    /// Handles requests until the queue is closed. Returns an error if the disk fails.
    pub(super) fn run(mut self, mut durable: Durable<Segments>) -> anyhow::Result<()> {
        if let Some(epoch) = durable.acceptor().formed() {
            self.shared.update_membership_state(|life, own| life.on_stored_epoch(own, epoch));
        }
        let mut warned_slot = None;
        while let Some((mut turn, permit)) = self.request_queue.blocking_recv() {
            let config = self.shared.config();
            let settings = &config.acceptor;
            durable.set_limits(settings.promise_page_bytes, settings.accept_window_slots);
            let bytes_max = settings.turn_bytes_max;
            let mut bytes = permit.bytes();
            self.unpublished_request_permits.push(permit);
            while bytes < bytes_max
                && let Ok((more, permit)) = self.request_queue.try_recv()
            {
                bytes += permit.bytes();
                self.unpublished_request_permits.push(permit);
                turn.extend(more);
            }
            if let Some((slot, bytes)) =
                drop_oversized_accepts(&mut turn, config.journal.segment_bytes)
                && warned_slot.replace(slot) != Some(slot)
            {
                warn!(%slot, bytes, "{BATCH_TOO_LARGE_WARNING}");
            }
            let old_standing = durable.acceptor().standing();
            durable = self.identities.prepare_for_requests(&self.shared, durable, &mut turn)?;
            durable = self.maintenance.maintain(&self.shared, durable, config.journal.max_bytes)?;
            if turn.is_empty() {
                self.unpublished_request_permits.clear();
                continue;
            }
            self.limit_wait_for_learners(&mut durable);
            for (_, request) in &turn {
                self.shared.ring.observe_request(&request.message);
            }
            let started = std::time::Instant::now();
            self.shared.metrics.begin_journal_turn(started);
            let replies;
            (durable, replies) = durable.turn(
                turn.into_iter().map(|(caller, request)| ((caller, request.from), request)),
            )?;
            self.shared.metrics.journal_turn(started.elapsed(), replies.len());
            let status = current_status(
                &durable,
                config.journal.max_bytes,
                self.identities.damage_description.as_ref(),
            );
            let new_standing = durable.acceptor().standing();
            if old_standing != new_standing {
                self.report_standing(new_standing, durable.acceptor().formed(), &status);
            }
            // Publish the status before sending the replies: the pre-vote responder must know of a
            // promise before any proposer can act on it.
            self.status.send_replace(status);
            self.unpublished_request_permits.clear();
            let mut out = Vec::new();
            let mut epoch = durable.acceptor().epoch();
            // Send from this thread, which is already running. Waking the links' tasks would take
            // about as long as sending.
            for ((caller, from), response) in replies {
                if response.epoch != epoch {
                    self.shared.send_now(epoch, std::mem::take(&mut out));
                    epoch = response.epoch;
                }
                self.route_reply(caller, from, response.reply, &mut out);
            }
            self.shared.send_now(epoch, out);
        }
        Ok(())
    }

    /// Ends the acceptor's wait for the reports of the learners, if its time is up. That time runs
    /// only after the start of this process: its own learner is not dead, but can need long to load
    /// its data.
    fn limit_wait_for_learners(&self, durable: &mut Durable<Segments>) {
        if !durable.acceptor().awaits_learners() || !self.shared.neighbours.is_start_over() {
            return;
        }
        for learner in durable.tick(self.shared.clock.now()) {
            let learner = self.shared.name_of(learner.node());
            info!(%learner, "no report from this learner since the start; continuing without it");
        }
    }

    /// Records and logs that the acceptor's membership status has changed to `standing`.
    fn report_standing(&self, standing: Standing, formed: Option<&Epoch>, status: &AcceptorStatus) {
        match standing {
            Standing::Unformed => {}
            Standing::Member(epoch) => {
                self.shared.ring.event(Event::EpochKnown { epoch });
                if let Some(formed) = formed {
                    self.shared.adopt_epoch(formed);
                }
            }
            Standing::Stranger(_) if self.identities.damage_description.is_some() => {}
            Standing::Stranger(_) if self.waits_for_promotion() => {
                info!("this acceptor votes once its machine is promoted");
            }
            Standing::Stranger(_) | Standing::Outdated(_) => {
                let why = status.fault().unwrap_or_default();
                error!("{why}");
                self.shared.ring.note("not-member", None, why);
            }
        }
    }

    /// Returns whether this node's machine has been added to the cluster, but has not been promoted
    /// to a voting member yet.
    fn waits_for_promotion(&self) -> bool {
        self.shared.member_table().is_some_and(|member_table| {
            member_table.table().numbered(member_table.own().number).is_some()
                && !member_table.epoch().acceptors.contains_key(&self.me)
        })
    }

    /// Routes a reply whose journal record has been synced: to its HTTP caller, or into `out` for
    /// the network.
    fn route_reply(&self, caller: Caller, from: NodeId, reply: Reply, out: &mut Vec<Outbound>) {
        self.record_event(from, &reply);
        reply.tell_learners(|| self.shared.peers.known().learners(), out);
        match caller {
            Caller::Http(caller) => {
                if caller.send(reply).is_err() {
                    tracing::debug!("the caller has disconnected");
                }
            }
            Caller::Peer => {
                let role = self.shared.peers.known().0.get(&from).map(|it| it.role);
                out.extend(role.and_then(|role| reply.to_sender(self.me, from, role)));
            }
        }
    }

    /// Records the protocol event for `reply` in the node's ring buffer of recent events.
    fn record_event(&self, from: NodeId, reply: &Reply) {
        let event = match reply {
            Reply::Promise { ballot, .. } => {
                Event::Promises { ballot: *ballot, proposer: ballot.proposer }
            }
            Reply::Vote { vote, .. } => Event::Accepts { ballot: vote.ballot, slot: vote.slot },
            Reply::Nack { ballot, slot, .. } => {
                Event::Refused { ballot: *ballot, slot: *slot, peer: from }
            }
            Reply::Noted { trimmed: Some(slot) } => Event::Trims { slot: *slot },
            Reply::Identity(_)
            | Reply::HighestVote { .. }
            | Reply::Votes { .. }
            | Reply::Noted { trimmed: None }
            | Reply::Begun(_)
            | Reply::AskEpoch
            | Reply::OtherEpoch => return,
        };
        self.shared.ring.event(event);
    }
}

const BATCH_TOO_LARGE_WARNING: &str = "no vote for a batch that does not fit into \
    journal.segment_bytes; give all nodes the same limits and version, and restart the leader";

/// Removes the `Accept` requests whose batch would not fit into a segment, because writing one
/// would make the journal fail. Only a leader with other limits or an older binary sends such a
/// batch.
///
/// Returns the slot and the size in bytes of the last removed batch.
pub(super) fn drop_oversized_accepts(turn: &mut Turn, segment_bytes: u64) -> Option<(Slot, usize)> {
    let batch_bytes_max = segment_bytes.saturating_sub(SEGMENT_OVERHEAD_BYTES);
    let batch_bytes_max = usize::try_from(batch_bytes_max).unwrap_or(usize::MAX);
    let mut dropped = None;
    turn.retain(|(_, request)| {
        let ToAcceptor::Accept { slot, batch, .. } = &request.message else { return true };
        if batch.len() > batch_bytes_max {
            dropped = Some((*slot, batch.len()));
        }
        batch.len() <= batch_bytes_max
    });
    dropped
}
