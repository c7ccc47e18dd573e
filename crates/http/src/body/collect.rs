//! Collects a body in memory, within a memory budget.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use tokio::time::timeout;

use super::UNCOUNTED_BYTES_MAX;
use crate::budget::{Budgets, MemoryBudget, Permit};
use crate::http2::unread_bytes_max;

/// How a body waits for memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    pub(super) timeout: Duration,
    /// The budget for the bytes that arrive meanwhile, if this process keeps them.
    pub(super) queue: Option<&'static MemoryBudget>,
}

impl Wait {
    pub(super) const FOREVER: Self = Self { timeout: Duration::MAX, queue: None };
}

/// Why a body was not read completely.
#[derive(Debug)]
pub(crate) enum CollectError<E> {
    /// It is longer than allowed.
    TooLong {
        /// Bytes that were read, more than allowed.
        read: u64,
    },
    /// It ended early.
    Broken(E),
}

/// Reads the response of another node, at most `bytes_max` bytes. It waits while other responses
/// use the whole budget.
pub(crate) async fn collect<B>(
    body: &mut B,
    bytes_max: usize,
) -> Result<Bytes, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let budget = &Budgets::of_process().peer_responses;
    // This waits for memory without a timeout, so there is always a result. The permit is dropped
    // before the body is used. Otherwise a caller that keeps one response and asks for the next
    // could wait for itself.
    let permit = reserve(budget, Wait::FOREVER, body).await.unwrap_or_default();
    let gathered = gather(budget, Wait::FOREVER, permit, body, bytes_max).await?;
    Ok(gathered.map(|(bytes, _)| bytes).unwrap_or_default())
}

/// No memory was free in time.
pub(super) struct NoMemory;

/// Takes the permit for a body that declares its length, unless it is short. It covers the whole
/// body: if bodies took their memory bit by bit, they could block one another.
pub(super) async fn reserve<B: HttpBody>(
    budget: &'static MemoryBudget,
    wait: Wait,
    body: &B,
) -> Result<Option<Permit>, NoMemory> {
    let bytes = usize::try_from(body.size_hint().exact().unwrap_or(0)).unwrap_or(usize::MAX);
    if bytes <= UNCOUNTED_BYTES_MAX {
        return Ok(None);
    }
    take(budget, wait, bytes).await.map(Some).ok_or(NoMemory)
}

/// Reads all of `body`, at most `bytes_max` bytes, and returns it with its permit, if it needs one.
/// Returns `None` if it gets no memory in time. A body that arrives in one piece is not copied.
pub(super) async fn gather<B>(
    budget: &'static MemoryBudget,
    wait: Wait,
    mut permit: Option<Permit>,
    body: &mut B,
    bytes_max: usize,
) -> Result<Option<(Bytes, Option<Permit>)>, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let mut only = Bytes::new();
    let mut joined = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(CollectError::Broken)?.into_data() else { continue };
        let length = only.len() + joined.len() + data.len();
        if length > bytes_max {
            return Err(CollectError::TooLong { read: u64::try_from(length).unwrap_or(u64::MAX) });
        }
        if length > UNCOUNTED_BYTES_MAX && permit.is_none() {
            // The length was not declared, so the permit must cover the longest allowed body.
            let Some(taken) = take(budget, wait, bytes_max).await else { return Ok(None) };
            permit = Some(taken);
        }
        if length == data.len() {
            only = data;
            continue;
        }
        if joined.is_empty() {
            let rest = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
            joined.reserve(length.saturating_add(rest).min(bytes_max));
            joined.extend_from_slice(&std::mem::take(&mut only));
        }
        joined.extend_from_slice(&data);
    }
    let bytes = if joined.is_empty() { only } else { joined.freeze() };
    if let Some(permit) = &mut permit {
        permit.shrink_to(bytes.len());
    }
    Ok(Some((bytes, permit)))
}

/// Takes a permit for `bytes`, after the bodies that wait already. Returns `None` after the
/// timeout, or at once if too many bodies wait.
pub(super) async fn take(
    budget: &'static MemoryBudget,
    wait: Wait,
    bytes: usize,
) -> Option<Permit> {
    if !budget.has_waiters()
        && let Some(permit) = budget.try_take(bytes)
    {
        return Some(permit);
    }
    let _unread = match wait.queue {
        Some(queue) => Some(queue.try_take(unread_bytes_max(bytes))?),
        None => None,
    };
    timeout(wait.timeout, budget.take(bytes)).await.ok()
}
