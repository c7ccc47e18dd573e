//! Reads the body of a request, within limits on its size, its time and the memory of all bodies.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use hyper::header::EXPECT;
use hyper::{Request, Version};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::collect::{CollectError, NoMemory, Wait, gather, reserve, take};
use super::{RETRY_AFTER, UNCOUNTED_BYTES_MAX, check_json};
use crate::budget::{Budgets, MemoryBudget, Permit, hold};
use crate::problem::Problem;

/// Bytes of a refused body that are read and dropped. A caller that is still sending can then read
/// the answer and continue on the same connection.
pub const DISCARD_BYTES_MAX: u64 = 1 << 20;

/// The longest body that uses [`Budgets::short_requests`]. Its length must be declared.
const SHORT_BYTES_MAX: u64 = 1 << 20;

/// How long a body waits for memory while other bodies use it.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(15);

/// How many HTTP/1.1 bodies that got no memory are read and dropped at the same time.
static DISCARDS: Semaphore = Semaphore::const_new(8);

/// Limits on reading a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLimit {
    /// The setting to name in an error, such as `limits.body_bytes`.
    pub name: &'static str,
    /// Bytes of the longest body.
    pub bytes_max: usize,
    /// How long the whole body may take to arrive.
    pub read_timeout: Duration,
}

/// Reads a request body that should be JSON. Its type is checked before any of it is read. Parse
/// the result with [`parse_json`](super::parse_json).
///
/// # Errors
/// 415 for another type, and the errors of [`read`].
pub async fn read_json<B>(request: &mut Request<B>, limit: &BodyLimit) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    check_json(request.headers())?;
    read(request, limit).await
}

/// Reads the body of a request.
///
/// # Errors
/// 413 over the limit, 408 when it is too slow, 400 when it ends early, 429 when there is no memory
/// for it. If the body is only a little too long, the rest is read and dropped, and the connection
/// stays open. Otherwise it is closed.
pub async fn read<B>(request: &mut Request<B>, limit: &BodyLimit) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let budget = budget_for(request.body().size_hint().exact());
    let is_http2 = request.version() == Version::HTTP_2;
    let queue = is_http2.then_some(&Budgets::of_process().waiting_requests);
    read_within(budget, Wait { timeout: MEMORY_TIMEOUT, queue }, request, limit).await
}

/// Reserves memory for a gRPC message of `bytes`, unless it is short.
pub(crate) async fn reserve_message(
    bytes: usize,
    timeout: Duration,
) -> Result<Option<Permit>, Problem> {
    if bytes <= UNCOUNTED_BYTES_MAX {
        return Ok(None);
    }
    let wait = Wait { timeout, queue: Some(&Budgets::of_process().waiting_requests) };
    take(budget_for(u64::try_from(bytes).ok()), wait, bytes).await.map(Some).ok_or_else(no_memory)
}

/// The budget for a request body with this declared `length`.
fn budget_for(length: Option<u64>) -> &'static MemoryBudget {
    let budgets = Budgets::of_process();
    let is_short = length.is_some_and(|length| length <= SHORT_BYTES_MAX);
    if is_short { &budgets.short_requests } else { &budgets.long_requests }
}

fn no_memory() -> Problem {
    Problem::too_many_requests("Too many large requests", RETRY_AFTER)
        .detail("the bodies of other requests use all the memory for bodies")
        .hint("send fewer large requests at once")
}

pub(super) async fn read_within<B>(
    budget: &'static MemoryBudget,
    wait: Wait,
    request: &mut Request<B>,
    limit: &BodyLimit,
) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let bytes_max = u64::try_from(limit.bytes_max).unwrap_or(u64::MAX);
    // A caller that waits for `100 Continue` has sent no body that would have to be read.
    let waits = request.headers().contains_key(EXPECT);
    let body = request.body_mut();
    let too_large = |size| Problem::payload_too_large(limit.name, bytes_max, size);
    if let Some(size) = body.size_hint().exact().filter(|&size| size > bytes_max) {
        if !waits && size <= bytes_max.saturating_add(DISCARD_BYTES_MAX) {
            // The answer is the same whether this works or not.
            drop(timeout(limit.read_timeout, discard(body, size)).await);
        }
        return Err(too_large(Some(size)));
    }
    let gathered = match reserve(budget, wait, body).await {
        Ok(permit) => {
            let gathered = gather(budget, wait, permit, body, limit.bytes_max);
            timeout(limit.read_timeout, gathered).await
        }
        Err(NoMemory) => Ok(Ok(None)),
    };
    match gathered {
        Ok(Ok(Some((bytes, Some(permit))))) => Ok(hold(bytes, permit)),
        Ok(Ok(Some((bytes, None)))) => Ok(bytes),
        Ok(Ok(None)) => {
            if !waits {
                // A caller that is still sending would see a cut connection instead of the answer.
                let discarded = async {
                    // An HTTP/2 body does not wait here, because its unread bytes are in this
                    // process.
                    let _turn =
                        if wait.queue.is_none() { DISCARDS.acquire().await.ok() } else { None };
                    discard(body, bytes_max).await
                };
                drop(timeout(limit.read_timeout, discarded).await);
            }
            Err(no_memory())
        }
        Ok(Err(CollectError::TooLong { read })) => {
            let rest = discard(body, DISCARD_BYTES_MAX);
            let rest = timeout(limit.read_timeout, rest).await.ok().flatten();
            Err(too_large(rest.map(|rest| read + rest)))
        }
        Ok(Err(CollectError::Broken(error))) => Err(incomplete(&error)),
        Err(_) => Err(Problem::request_timeout(limit.read_timeout)),
    }
}

/// The error for a body that ended early.
#[must_use]
pub fn incomplete(error: &impl std::fmt::Display) -> Problem {
    Problem::bad_request("Incomplete body").detail(format!("read the body: {error}"))
}

/// Reads `body` to its end and drops it. Returns its length; `None` when it is longer than
/// `bytes_max` or ends early.
pub async fn discard<B>(body: &mut B, bytes_max: u64) -> Option<u64>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let mut count = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.ok()?.into_data() else { continue };
        count += u64::try_from(data.len()).unwrap_or(u64::MAX);
        if count > bytes_max {
            return None;
        }
    }
    Some(count)
}
