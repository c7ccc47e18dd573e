//! Collects a body in memory, within a memory budget.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::UNCOUNTED_BYTES_MAX;

/// Memory for bodies that are read at the same time. A longer one takes all of it.
pub(super) const BODIES_BYTES_MAX: usize = 64 << 20;

/// Memory for the answers of other nodes while they are read.
static REPLIES: Semaphore = bodies();

pub(super) const fn bodies() -> Semaphore {
    Semaphore::const_new(BODIES_BYTES_MAX)
}

/// How a body waits for memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    pub(super) timeout: Duration,
    /// Limits how many wait.
    pub(super) queue: Option<&'static Semaphore>,
}

impl Wait {
    pub(super) const FOREVER: Self = Self { timeout: Duration::MAX, queue: None };
}

/// Why a body was not read completely.
#[derive(Debug)]
pub(in crate::http) enum CollectError<E> {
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
pub(in crate::http) async fn collect<B>(
    body: &mut B,
    bytes_max: usize,
) -> Result<Bytes, CollectError<B::Error>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    // This waits for memory without a timeout, so there is always a result. The permit is dropped
    // before the body is used. Otherwise a caller that keeps one response and asks for the next
    // could wait for itself.
    let permit = reserve(&REPLIES, Wait::FOREVER, body).await.unwrap_or_default();
    let gathered = gather(&REPLIES, Wait::FOREVER, permit, body, bytes_max).await?;
    Ok(gathered.map(|(bytes, _)| bytes).unwrap_or_default())
}

/// No memory was free in time.
pub(super) struct NoMemory;

/// Reserves memory for a body that declares its length, unless it is short.
pub(super) async fn reserve<B: HttpBody>(
    budget: &'static Semaphore,
    wait: Wait,
    body: &B,
) -> Result<Option<SemaphorePermit<'static>>, NoMemory> {
    let bytes = usize::try_from(body.size_hint().exact().unwrap_or(0)).unwrap_or(usize::MAX);
    if bytes <= UNCOUNTED_BYTES_MAX {
        return Ok(None);
    }
    take(budget, wait, bytes).await.map(Some).ok_or(NoMemory)
}

/// Reads all of `body`, at most `bytes_max` bytes, and returns it with its permit, if it needs one.
/// Returns `None` if it gets no memory in time. A body that arrives in one piece is not copied.
pub(super) async fn gather<B>(
    budget: &'static Semaphore,
    wait: Wait,
    mut permit: Option<SemaphorePermit<'static>>,
    body: &mut B,
    bytes_max: usize,
) -> Result<Option<(Bytes, Option<SemaphorePermit<'static>>)>, CollectError<B::Error>>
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
        drop(permit.split(permit.num_permits().saturating_sub(bytes.len())));
    }
    Ok(Some((bytes, permit)))
}

/// Reserves memory for `bytes`, or all there is if that is less.
pub(super) async fn take(
    budget: &'static Semaphore,
    wait: Wait,
    bytes: usize,
) -> Option<SemaphorePermit<'static>> {
    let bytes = u32::try_from(bytes.min(BODIES_BYTES_MAX)).unwrap_or(u32::MAX);
    if let Ok(permit) = budget.try_acquire_many(bytes) {
        return Some(permit);
    }
    let _queued = wait.queue.map(Semaphore::try_acquire).transpose().ok()?;
    timeout(wait.timeout, budget.acquire_many(bytes)).await.ok()?.ok()
}
