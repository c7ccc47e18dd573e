//! Limits the connections of a port, and evicts idle ones to free slots for new callers.
//!
//! Only a connection that waits for a request is evicted. Its caller may send the next request at
//! that very moment, and HTTP cannot prevent that. So an eviction is only a mark, which any new
//! request removes. The connection's [`Wire`](super::Wire) makes the final decision.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use paxosd_core::types::locks::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::quota::Holder;
use crate::body::{Body, BodyError};

/// One slot in this many is kept free for new callers, as long as there are idle connections to
/// evict.
const FREE_PART: usize = 16;

/// The most slots that are kept free.
const FREE_MAX: usize = 32;

/// How long a connection is kept after an answer, because the caller's next request may be on the
/// way. The newest connections are kept as long, for their first request.
const GRACE_PERIOD: Duration = Duration::from_millis(200);

/// How many connections above the limit are served, if their callers have few others. A small
/// port gets at most as many as its limit.
pub const RESERVE: usize = 64;

/// The connections of one port.
#[derive(Debug, Clone, Default)]
pub struct ConnectionSlots(Arc<Mutex<Taken>>);

#[derive(Debug, Default)]
struct Taken {
    next: u64,
    activities: BTreeMap<u64, Arc<Activity>>,
    /// How many connections each known caller has.
    holders: BTreeMap<Holder, usize>,
}

/// The right of one connection to be served. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    slots: ConnectionSlots,
    number: u64,
    activity: Arc<Activity>,
    holder: Option<Holder>,
}

/// Whether a connection is busy, idle or evicted.
#[derive(Debug)]
pub(crate) struct Activity {
    state: Mutex<State>,
    eviction: Notify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct State {
    /// The requests without a complete response. A write that waits for the caller counts as one
    /// more.
    busy: usize,
    /// When the caller last sent something, or got the end of an answer.
    since: Instant,
    /// The caller has sent a request before.
    has_requested: bool,
    /// Another caller needs the slot. Only an idle connection has this mark.
    is_evicted: bool,
}

/// Protects a connection from eviction until this is dropped.
#[derive(Debug)]
pub(crate) struct Busy(Arc<Activity>);

impl ConnectionSlots {
    /// A slot, if fewer than `most` are taken.
    pub(super) fn take(&self, most: usize) -> Option<ConnectionSlot> {
        self.take_for(Arc::new(Activity::new()), |taken| taken.activities.len() < most)
    }

    /// A slot above `most`, unless the reserve is used up or `holder` has half of all slots.
    pub(super) fn take_reserved(
        &self,
        most: usize,
        holder: &Holder,
        activity: Arc<Activity>,
    ) -> Option<ConnectionSlot> {
        self.take_for(activity, |taken| {
            let held = taken.holders.get(holder).copied().unwrap_or(0);
            taken.activities.len() < most + RESERVE.min(most) && 2 * held < most
        })
    }

    fn take_for(
        &self,
        activity: Arc<Activity>,
        may: impl FnOnce(&Taken) -> bool,
    ) -> Option<ConnectionSlot> {
        let mut taken = self.0.lock();
        if !may(&taken) {
            return None;
        }
        let number = taken.next;
        taken.next += 1;
        taken.activities.insert(number, Arc::clone(&activity));
        drop(taken);
        Some(ConnectionSlot { slots: self.clone(), number, activity, holder: None })
    }

    /// How many connections have an open request. The others give way to new callers.
    #[must_use]
    pub fn busy(&self) -> usize {
        self.0.lock().activities.values().filter(|activity| activity.is_busy()).count()
    }

    /// The caller with the most connections, and their number.
    #[must_use]
    pub fn largest_holder(&self) -> Option<(String, usize)> {
        let taken = self.0.lock();
        let (holder, count) = taken.holders.iter().max_by_key(|(_, count)| **count)?;
        Some((holder.to_string(), *count))
    }

    /// Evicts idle connections until some of `most` slots are free. Those that have been idle
    /// longest go first. Returns whether it evicted any.
    ///
    /// Callers who send one request after the other keep their connections, however many silent
    /// callers connect.
    pub(super) fn evict_idle(&self, most: usize) -> bool {
        let free = (most / FREE_PART).clamp(1, FREE_MAX).min(most / 2);
        let taken = self.0.lock();
        if taken.activities.len() + free <= most {
            return false;
        }
        // The states are copied, because the connections continue during the sort.
        let states = taken.activities.values().map(|activity| (*activity.state.lock(), activity));
        let staying: Vec<_> = states.filter(|(state, _)| !state.is_evicted).collect();
        let excess = (staying.len() + free).saturating_sub(most);
        let mut waiting: Vec<_> = staying.iter().filter(|(state, _)| state.busy == 0).collect();
        waiting.sort_by_key(|(state, _)| state.since);
        let silent = waiting.iter().filter(|(state, _)| !state.has_requested).count();
        let mut old = silent.saturating_sub(free);
        waiting.retain(|(state, _)| {
            let is_old = !state.has_requested && old > 0;
            old -= usize::from(is_old);
            is_old || state.since.elapsed() >= GRACE_PERIOD
        });
        let mut is_any = false;
        for (state, activity) in waiting.into_iter().take(excess) {
            is_any |= activity.evict(*state);
        }
        is_any
    }
}

impl ConnectionSlot {
    pub(super) fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.activity)
    }

    /// Counts the connection for `holder`, unless it counts for somebody already.
    pub(super) fn count_for(&mut self, holder: Holder) {
        if self.holder.is_none() {
            *self.slots.0.lock().holders.entry(holder.clone()).or_default() += 1;
            self.holder = Some(holder);
        }
    }

    pub(super) const fn is_counted(&self) -> bool {
        self.holder.is_some()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = self.slots.0.lock();
        taken.activities.remove(&self.number);
        if let Some(holder) = self.holder.take()
            && let Some(count @ 2..) = taken.holders.remove(&holder)
        {
            taken.holders.insert(holder, count - 1);
        }
    }
}

impl Activity {
    pub(super) fn new() -> Self {
        let state =
            State { busy: 0, since: Instant::now(), has_requested: false, is_evicted: false };
        Self { state: Mutex::new(state), eviction: Notify::new() }
    }

    pub(crate) fn busy(self: &Arc<Self>) -> Busy {
        let mut state = self.state.lock();
        state.busy += 1;
        state.has_requested = true;
        // If the request arrived together with an earlier one, no read has renewed the state.
        state.renew();
        drop(state);
        Busy(Arc::clone(self))
    }

    /// Completes after an eviction, even if a request has undone it since.
    pub(super) async fn notified(&self) {
        self.eviction.notified().await;
    }

    /// Completes when the connection is evicted.
    pub(super) async fn evicted(&self) {
        // A request may have undone an earlier eviction.
        while !self.is_evicted() {
            self.notified().await;
        }
    }

    /// Whether the connection must end because another caller needs its slot.
    pub(super) fn is_evicted(&self) -> bool {
        self.state.lock().is_evicted
    }

    /// Whether there is a request without a complete answer.
    pub(crate) fn is_busy(&self) -> bool {
        self.state.lock().busy > 0
    }

    /// Completes when the connection has been idle for `timeout`, or is evicted.
    pub(crate) async fn unused(&self, timeout: Duration) {
        loop {
            let State { busy, since, is_evicted, .. } = *self.state.lock();
            let left = timeout.saturating_sub(since.elapsed());
            if is_evicted || busy == 0 && left.is_zero() {
                return;
            }
            let left = if busy > 0 { timeout } else { left };
            tokio::select! {
                () = self.notified() => {}
                () = sleep(left) => {}
            }
        }
    }

    /// Evicts the connection, unless anything has happened on it since it was in `state`.
    fn evict(&self, state: State) -> bool {
        let mut now = self.state.lock();
        if *now != state {
            return false;
        }
        now.is_evicted = true;
        drop(now);
        self.eviction.notify_one();
        true
    }

    #[cfg(test)]
    pub(super) fn evict_now(&self) {
        let state = *self.state.lock();
        assert!(self.evict(state));
    }

    /// Records that the caller is active. This undoes an eviction.
    pub(super) fn renew(&self) {
        self.state.lock().renew();
    }
}

impl State {
    fn renew(&mut self) {
        self.since = Instant::now();
        self.is_evicted = false;
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.busy -= 1;
        state.renew();
    }
}

/// The body of an answer. Its connection is busy until the body is complete.
#[derive(Debug)]
pub(crate) struct Answering {
    body: Body,
    _busy: Busy,
}

impl Answering {
    pub(crate) const fn new(body: Body, busy: Busy) -> Self {
        Self { body, _busy: busy }
    }
}

impl HttpBody for Answering {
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
        taken[0].activity.renew();
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [1]);
        // The evicted one counts as gone.
        assert!(!slots.evict_idle(4));
        // A request arrived before it closed.
        taken[1].activity.renew();
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [2]);
    }

    #[test]
    fn busy_connections_stay_and_the_newest_one_gets_time_for_its_request() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        let mut busy: Vec<Busy> = taken[..3].iter().map(|slot| slot.activity.busy()).collect();
        assert!(!slots.evict_idle(4));
        std::thread::sleep(GRACE_PERIOD);
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [3]);
        busy.clear();
        // They have just got their answers, and may ask again at once.
        assert!(!slots.evict_idle(2));
        std::thread::sleep(GRACE_PERIOD);
        assert!(slots.evict_idle(2));
        assert_eq!(evicted(&taken), [0, 1, 3]);
    }

    #[test]
    fn silent_callers_are_evicted_before_one_that_got_a_response() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        drop(taken[0].activity.busy());
        for slot in &taken[1..] {
            slot.activity.renew();
        }
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [1]);
    }

    fn evicted(taken: &[ConnectionSlot]) -> Vec<usize> {
        let is_evicted = |it: &usize| taken[*it].activity.state.lock().is_evicted;
        (0..taken.len()).filter(is_evicted).collect()
    }
}
