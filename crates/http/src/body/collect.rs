//! Collects a body in memory, within a memory budget.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use tokio::time::timeout;

use super::UNBUDGETED_BYTES_MAX;
use crate::budget::{Budgets, MemoryBudget, Permit};
use crate::http2::unread_body_bytes_max;

/// How a body waits when its memory budget is exhausted.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemoryWaitPolicy {
    /// How long the body may wait for memory.
    pub(super) timeout: Duration,
    /// A second budget, for the bytes that arrive while the body waits for memory. `None` if the
    /// kernel buffers those bytes, as with HTTP/1.1.
    pub(super) waiting_bodies_budget: Option<&'static MemoryBudget>,
}

impl MemoryWaitPolicy {
    /// Waits for memory without a timeout.
    pub(super) const FOREVER: Self = Self { timeout: Duration::MAX, waiting_bodies_budget: None };
}

/// Why a body was not read completely.
#[derive(Debug)]
pub(crate) enum CollectError<E> {
    /// The body exceeds the limit.
    TooLong {
        /// The number of bytes read so far, which is above the limit.
        read: u64,
    },
    /// The body ended early.
    Broken(E),
}

/// Reads the response body of another node, up to `bytes_max` bytes. Waits while other responses
/// use up the memory budget.
pub(crate) async fn collect<B>(
    body: &mut B,
    bytes_max: usize,
) -> Result<Bytes, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let budget = &Budgets::of_process().peer_responses;
    // `MemoryWaitPolicy::FOREVER` has no timeout, so `unwrap_or_default` never falls back below.
    // The memory permit is dropped before the body is returned. Otherwise a caller that keeps one
    // response while it requests the next could deadlock on its own permit.
    let permit =
        reserve_declared_length(budget, MemoryWaitPolicy::FOREVER, body).await.unwrap_or_default();
    let collected =
        collect_with_budget(budget, MemoryWaitPolicy::FOREVER, permit, body, bytes_max).await?;
    Ok(collected.map_or_default(|(bytes, _)| bytes))
}

/// The memory budget did not grant a permit in time.
pub(super) struct NoMemory;

/// Reserves memory from `budget` for a body with a declared length. Returns `Ok(None)` if the body
/// is short or its length is unknown. The permit covers the whole body, because bodies that
/// reserved their memory piece by piece could deadlock each other.
pub(super) async fn reserve_declared_length<B: HttpBody>(
    budget: &'static MemoryBudget,
    wait: MemoryWaitPolicy,
    body: &B,
) -> Result<Option<Permit>, NoMemory> {
    let bytes = usize::try_from(body.size_hint().exact().unwrap_or(0)).unwrap_or(usize::MAX);
    if bytes <= UNBUDGETED_BYTES_MAX {
        return Ok(None);
    }
    acquire_permit(budget, wait, bytes).await.map(Some).ok_or(NoMemory)
}

/// Reads all of `body`, up to `bytes_max` bytes. Returns it with the permit that reserves its
/// memory in `budget`, unless it is short enough to need none. Returns `Ok(None)` if the budget
/// grants no permit in time. A body that arrives in one frame is not copied.
pub(super) async fn collect_with_budget<B>(
    budget: &'static MemoryBudget,
    wait: MemoryWaitPolicy,
    mut permit: Option<Permit>,
    body: &mut B,
    bytes_max: usize,
) -> Result<Option<(Bytes, Option<Permit>)>, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let mut single_frame = Bytes::new();
    let mut joined = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(CollectError::Broken)?.into_data() else { continue };
        let length = single_frame.len() + joined.len() + data.len();
        if length > bytes_max {
            return Err(CollectError::TooLong { read: u64::try_from(length).unwrap_or(u64::MAX) });
        }
        if length > UNBUDGETED_BYTES_MAX && permit.is_none() {
            // The length was not declared, so reserve memory for the longest allowed body.
            let Some(taken) = acquire_permit(budget, wait, bytes_max).await else {
                return Ok(None);
            };
            permit = Some(taken);
        }
        if length == data.len() {
            single_frame = data;
            continue;
        }
        if joined.is_empty() {
            let rest = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
            joined.reserve(length.saturating_add(rest).min(bytes_max));
            joined.extend_from_slice(&std::mem::take(&mut single_frame));
        }
        joined.extend_from_slice(&data);
    }
    let bytes = if joined.is_empty() { single_frame } else { joined.freeze() };
    if let Some(permit) = &mut permit {
        permit.shrink_to(bytes.len());
    }
    Ok(Some((bytes, permit)))
}

/// Reserves `bytes` of memory from `budget`, queueing behind earlier waiters. Returns `None` after
/// the timeout, or immediately if too many other bodies are already waiting.
pub(super) async fn acquire_permit(
    budget: &'static MemoryBudget,
    wait: MemoryWaitPolicy,
    bytes: usize,
) -> Option<Permit> {
    if !budget.has_waiters()
        && let Some(permit) = budget.try_take(bytes)
    {
        return Some(permit);
    }
    let _unread = match wait.waiting_bodies_budget {
        Some(queue) => Some(queue.try_take(unread_body_bytes_max(bytes))?),
        None => None,
    };
    timeout(wait.timeout, budget.take(bytes)).await.ok()
}
