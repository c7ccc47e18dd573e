//! Limits the connections of a port, and evicts idle connections to free slots for new callers.
//!
//! Only a connection that waits for a request is evicted. Its caller may send the next request at
//! that very moment, and HTTP cannot prevent that. So an eviction only sets a flag, which any new
//! request clears. The connection's [`ServedSocket`](super::ServedSocket) makes the final decision
//! when it reads.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::quota::QuotaOwner;
use crate::body::{Body, BodyError};

/// The server keeps `1 / FREE_SLOTS_DIVISOR` of its connection slots free for new callers, as long
/// as there are idle connections to evict.
const FREE_SLOTS_DIVISOR: usize = 16;

/// The maximum number of connection slots that are kept free for new callers.
const FREE_SLOTS_MAX: usize = 32;

/// How long a connection must be idle after a response before it may be evicted, because the
/// caller's next request may be on its way. The newest connections get the same time for their
/// first request.
const IDLE_TIME_BEFORE_EVICTION_MIN: Duration = Duration::from_millis(200);

/// How many extra connections a full port still serves. They are reserved for callers that use less
/// than half of the port's connection limit. A port whose limit is below this number reserves only
/// as many connections as its limit.
pub const RESERVED_CONNECTIONS: usize = 64;

/// The slots that limit the number of connections of one port. Each served connection holds one
/// slot. Clones share the slots.
#[derive(Debug, Clone, Default)]
pub struct ConnectionSlots(Arc<Mutex<SlotTable>>);

/// The connections of one port that count against its connection limit.
#[derive(Debug, Default)]
struct SlotTable {
    /// The number that identifies the next connection slot to be taken.
    next_slot_number: u64,
    /// The state of each connection that holds a slot, by slot number.
    activity_by_slot: BTreeMap<u64, Arc<ConnectionActivity>>,
    /// How many connections each known caller has.
    connections_by_owner: BTreeMap<QuotaOwner, usize>,
}

/// A permit for one connection to be served. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    /// The port's connection slots, to which this slot returns when it is dropped.
    slots: ConnectionSlots,
    slot_number: u64,
    /// Whether the connection is busy, idle, or evicted to make space for another caller.
    activity: Arc<ConnectionActivity>,
    /// The caller to which the connection is charged, or `None` until the caller is known.
    quota_owner: Option<QuotaOwner>,
}

/// Whether a connection is busy, idle, or evicted to make space for another caller.
#[derive(Debug)]
pub(crate) struct ConnectionActivity {
    state: Mutex<ActivityState>,
    /// Notified when the connection is evicted.
    eviction: Notify,
}

/// How active a connection is, which decides whether it may be closed for another caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ActivityState {
    /// The number of requests without a complete response. A write that is blocked on the caller
    /// counts as one more.
    busy_count: usize,
    /// When the caller last sent something, or a response was last completed.
    last_active_at: Instant,
    /// Whether the caller has ever sent a request on this connection.
    has_sent_request: bool,
    /// Whether the connection should close because another caller needs its slot. This is set only
    /// on an idle connection.
    is_evicted: bool,
}

/// A guard that marks a connection as busy, which protects it from eviction.
#[derive(Debug)]
pub(crate) struct BusyGuard(Arc<ConnectionActivity>);

impl ConnectionSlots {
    /// Takes a connection slot if fewer than `connections_max` are in use.
    pub(super) fn take(&self, connections_max: usize) -> Option<ConnectionSlot> {
        self.take_if_allowed(Arc::new(ConnectionActivity::new()), |taken| {
            taken.activity_by_slot.len() < connections_max
        })
    }

    /// Takes one of the extra connection slots above `connections_max`. Returns `None` if all extra
    /// slots are in use, or if `holder` already holds half of `connections_max`.
    pub(super) fn take_reserved(
        &self,
        connections_max: usize,
        holder: &QuotaOwner,
        activity: Arc<ConnectionActivity>,
    ) -> Option<ConnectionSlot> {
        self.take_if_allowed(activity, |taken| {
            let held = taken.connections_by_owner.get(holder).copied().unwrap_or(0);
            taken.activity_by_slot.len()
                < connections_max + RESERVED_CONNECTIONS.min(connections_max)
                && 2 * held < connections_max
        })
    }

    /// Takes a connection slot if `is_allowed` returns `true` for the slots currently in use.
    fn take_if_allowed(
        &self,
        activity: Arc<ConnectionActivity>,
        is_allowed: impl FnOnce(&SlotTable) -> bool,
    ) -> Option<ConnectionSlot> {
        let mut taken = self.0.lock();
        if !is_allowed(&taken) {
            return None;
        }
        let number = taken.next_slot_number;
        taken.next_slot_number += 1;
        taken.activity_by_slot.insert(number, Arc::clone(&activity));
        drop(taken);
        Some(ConnectionSlot {
            slots: self.clone(),
            slot_number: number,
            activity,
            quota_owner: None,
        })
    }

    /// Returns how many connections have a request in progress. The other connections can be
    /// evicted for new callers.
    #[must_use]
    pub fn busy(&self) -> usize {
        self.0.lock().activity_by_slot.values().filter(|activity| activity.is_busy()).count()
    }

    /// Returns the caller with the most connections, and the number of its connections.
    #[must_use]
    pub fn largest_holder(&self) -> Option<(String, usize)> {
        let taken = self.0.lock();
        let (holder, count) = taken.connections_by_owner.iter().max_by_key(|(_, count)| **count)?;
        Some((holder.to_string(), *count))
    }

    /// Evicts idle connections until a small share of the `connections_max` slots is free. The
    /// connections that have been idle longest go first. Returns whether any was evicted.
    ///
    /// Callers who send requests back to back keep their connections, however many silent callers
    /// connect.
    pub(super) fn evict_idle(&self, connections_max: usize) -> bool {
        let free_target = (connections_max / FREE_SLOTS_DIVISOR)
            .clamp(1, FREE_SLOTS_MAX)
            .min(connections_max / 2);
        let taken = self.0.lock();
        if taken.activity_by_slot.len() + free_target <= connections_max {
            return false;
        }
        // Copy the states, because the connections keep changing them during the sort.
        let states =
            taken.activity_by_slot.values().map(|activity| (*activity.state.lock(), activity));
        let staying: Vec<_> = states.filter(|(state, _)| !state.is_evicted).collect();
        let excess = (staying.len() + free_target).saturating_sub(connections_max);
        let mut idle: Vec<_> = staying.iter().filter(|(state, _)| state.busy_count == 0).collect();
        idle.sort_by_key(|(state, _)| state.last_active_at);
        // A new connection gets a grace period to send its first request. Grant that only to the
        // newest `free_target` such connections. The older silent ones can be evicted immediately.
        let silent = idle.iter().filter(|(state, _)| !state.has_sent_request).count();
        let mut old_silent_count = silent.saturating_sub(free_target);
        idle.retain(|(state, _)| {
            let is_old_and_silent = !state.has_sent_request && old_silent_count > 0;
            old_silent_count -= usize::from(is_old_and_silent);
            is_old_and_silent || state.last_active_at.elapsed() >= IDLE_TIME_BEFORE_EVICTION_MIN
        });
        let mut has_evicted = false;
        for (state, activity) in idle.into_iter().take(excess) {
            has_evicted |= activity.evict_if_unchanged(*state);
        }
        has_evicted
    }
}

impl ConnectionSlot {
    /// Returns the shared record of whether this slot's connection is busy, idle or evicted.
    pub(super) fn activity(&self) -> Arc<ConnectionActivity> {
        Arc::clone(&self.activity)
    }

    /// Charges the connection to `holder`, unless it is already charged to a caller.
    pub(super) fn set_quota_owner_once(&mut self, holder: QuotaOwner) {
        if self.quota_owner.is_none() {
            *self.slots.0.lock().connections_by_owner.entry(holder.clone()).or_default() += 1;
            self.quota_owner = Some(holder);
        }
    }

    pub(super) const fn has_quota_owner(&self) -> bool {
        self.quota_owner.is_some()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = self.slots.0.lock();
        taken.activity_by_slot.remove(&self.slot_number);
        if let Some(holder) = self.quota_owner.take()
            && let Some(count @ 2..) = taken.connections_by_owner.remove(&holder)
        {
            taken.connections_by_owner.insert(holder, count - 1);
        }
    }
}

impl ConnectionActivity {
    pub(super) fn new() -> Self {
        let state = ActivityState {
            busy_count: 0,
            last_active_at: Instant::now(),
            has_sent_request: false,
            is_evicted: false,
        };
        Self { state: Mutex::new(state), eviction: Notify::new() }
    }

    /// Marks the connection as busy until the returned guard is dropped. This cancels an eviction.
    pub(crate) fn mark_busy(self: &Arc<Self>) -> BusyGuard {
        let mut state = self.state.lock();
        state.busy_count += 1;
        state.has_sent_request = true;
        // Record activity here too. A pipelined request may have been read together with an earlier
        // one, in which case no read has recorded activity for it.
        state.record_activity();
        drop(state);
        BusyGuard(Arc::clone(self))
    }

    /// Completes after an eviction, even if a request has cancelled that eviction since.
    pub(super) async fn eviction_notified(&self) {
        self.eviction.notified().await;
    }

    /// Completes when the connection is evicted, which means that another caller needs its slot.
    pub(super) async fn until_evicted(&self) {
        // Check again after each notification, because a request may have cancelled the eviction.
        while !self.is_evicted() {
            self.eviction_notified().await;
        }
    }

    /// Returns whether the connection must close because another caller needs its slot.
    pub(super) fn is_evicted(&self) -> bool {
        self.state.lock().is_evicted
    }

    /// Returns whether a request has no complete response yet.
    pub(crate) fn is_busy(&self) -> bool {
        self.state.lock().busy_count > 0
    }

    /// Completes when the connection has been idle for `timeout`, or is evicted.
    pub(crate) async fn until_idle(&self, timeout: Duration) {
        loop {
            let ActivityState { busy_count: busy, last_active_at, is_evicted, .. } =
                *self.state.lock();
            let left = timeout.saturating_sub(last_active_at.elapsed());
            if is_evicted || busy == 0 && left.is_zero() {
                return;
            }
            let left = if busy > 0 { timeout } else { left };
            tokio::select! {
                () = self.eviction_notified() => {}
                () = sleep(left) => {}
            }
        }
    }

    /// Evicts the connection, unless it has been active since the snapshot `state` was taken.
    /// Returns whether it was evicted.
    fn evict_if_unchanged(&self, state: ActivityState) -> bool {
        let mut current = self.state.lock();
        if *current != state {
            return false;
        }
        current.is_evicted = true;
        drop(current);
        self.eviction.notify_one();
        true
    }

    #[cfg(test)]
    pub(super) fn evict_now(&self) {
        let state = *self.state.lock();
        assert!(self.evict_if_unchanged(state));
    }

    /// Records that the caller is active, which cancels a pending eviction of its connection.
    pub(super) fn record_activity(&self) {
        self.state.lock().record_activity();
    }
}

impl ActivityState {
    /// Records that the caller is active now, which cancels a pending eviction of its connection.
    fn record_activity(&mut self) {
        self.last_active_at = Instant::now();
        self.is_evicted = false;
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.busy_count -= 1;
        state.record_activity();
    }
}

/// A response body that keeps its connection marked as busy until the body is dropped.
#[derive(Debug)]
pub(crate) struct BusyBody {
    body: Body,
    /// Protects the connection from eviction while this body exists.
    _busy: BusyGuard,
}

impl BusyBody {
    pub(crate) const fn new(body: Body, busy: BusyGuard) -> Self {
        Self { body, _busy: busy }
    }
}

impl HttpBody for BusyBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_idle_connections_are_evicted_first() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        assert!(taken.len() == 4 && slots.take(4).is_none());
        taken[0].activity.record_activity();
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [1]);
        // The evicted connection already counts as closed.
        assert!(!slots.evict_idle(4));
        // A request arrives before the evicted connection closes.
        taken[1].activity.record_activity();
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [2]);
    }

    #[test]
    fn busy_connections_stay_and_the_newest_one_gets_time_for_its_request() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        let mut busy: Vec<BusyGuard> =
            taken[..3].iter().map(|slot| slot.activity.mark_busy()).collect();
        assert!(!slots.evict_idle(4));
        std::thread::sleep(IDLE_TIME_BEFORE_EVICTION_MIN);
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [3]);
        busy.clear();
        // These callers have just received their responses, and may send the next request at once.
        assert!(!slots.evict_idle(2));
        std::thread::sleep(IDLE_TIME_BEFORE_EVICTION_MIN);
        assert!(slots.evict_idle(2));
        assert_eq!(evicted(&taken), [0, 1, 3]);
    }

    #[test]
    fn silent_callers_are_evicted_before_one_that_got_a_response() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        drop(taken[0].activity.mark_busy());
        for slot in &taken[1..] {
            slot.activity.record_activity();
        }
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [1]);
    }

    fn evicted(taken: &[ConnectionSlot]) -> Vec<usize> {
        let is_evicted = |index: &usize| taken[*index].activity.state.lock().is_evicted;
        (0..taken.len()).filter(is_evicted).collect()
    }
}
