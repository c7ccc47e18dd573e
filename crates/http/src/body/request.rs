//! Reads the body of a request, within limits on its size, its time and the memory of all bodies.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body as HttpBody;
use hyper::header::EXPECT;
use hyper::{Request, Version};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::collect::{
    CollectError, MemoryWaitPolicy, NoMemory, acquire_permit, collect_with_budget,
    reserve_declared_length,
};
use super::{RETRY_AFTER, UNBUDGETED_BYTES_MAX, check_json};
use crate::budget::{Budgets, MemoryBudget, Permit, hold};
use crate::problem::Problem;

/// How many excess bytes of a refused body are read and discarded. Draining the body lets a caller
/// that is still sending read the error response, and reuse the connection.
pub const DISCARD_BYTES_MAX: u64 = 1 << 20;

/// The longest request body that is charged to the memory budget [`Budgets::short_requests`]. A
/// body without a declared length always counts as long.
const SHORT_REQUEST_BYTES_MAX: u64 = 1 << 20;

/// How long a body waits for its memory budget before the request gets a 429.
const MEMORY_WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Limits how many HTTP/1.1 bodies are drained at the same time after they were refused for lack of
/// memory.
static CONCURRENT_DISCARD_PERMITS: Semaphore = Semaphore::const_new(8);

/// Limits on reading a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLimit {
    /// The setting to name in an error, such as `limits.body_bytes`.
    pub name: &'static str,
    /// The maximum length of a body, in bytes.
    pub bytes_max: usize,
    /// How long the whole body may take to arrive.
    pub read_timeout: Duration,
}

/// Reads a request body that should be JSON. The content type is checked before the body is read.
/// Parse the result with [`parse_json`](super::parse_json).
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
/// 413 if the body exceeds the limit, 408 if it arrives too slowly, 400 if it ends early, and 429
/// if there is no memory for it. If the body is only a little too long, the rest is read and
/// discarded, and the connection stays open. Otherwise the connection is closed.
pub async fn read<B>(request: &mut Request<B>, limit: &BodyLimit) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let budget = budget_for(request.body().size_hint().exact());
    let is_http2 = request.version() == Version::HTTP_2;
    let queue = is_http2.then_some(&Budgets::of_process().waiting_requests);
    read_with_budget(
        budget,
        MemoryWaitPolicy { timeout: MEMORY_WAIT_TIMEOUT, waiting_bodies_budget: queue },
        request,
        limit,
    )
    .await
}

/// Reserves memory for a gRPC message with a length of `bytes`. Returns `Ok(None)` for a short
/// message, which needs no permit.
pub(crate) async fn reserve_message(
    bytes: usize,
    timeout: Duration,
) -> Result<Option<Permit>, Problem> {
    if bytes <= UNBUDGETED_BYTES_MAX {
        return Ok(None);
    }
    let wait = MemoryWaitPolicy {
        timeout,
        waiting_bodies_budget: Some(&Budgets::of_process().waiting_requests),
    };
    acquire_permit(budget_for(u64::try_from(bytes).ok()), wait, bytes)
        .await
        .map(Some)
        .ok_or_else(no_memory_error)
}

/// Returns the budget for a request body with this declared `length`.
fn budget_for(length: Option<u64>) -> &'static MemoryBudget {
    let budgets = Budgets::of_process();
    let is_short = length.is_some_and(|length| length <= SHORT_REQUEST_BYTES_MAX);
    if is_short { &budgets.short_requests } else { &budgets.long_requests }
}

/// Returns the 429 error for a body that got no memory.
fn no_memory_error() -> Problem {
    Problem::too_many_requests("Too many large requests", RETRY_AFTER)
        .detail("the bodies of other requests use all the memory for bodies")
        .hint("send fewer large requests at once")
}

/// Implements [`read`], with the memory `budget` and the policy for waiting on it as parameters.
pub(super) async fn read_with_budget<B>(
    budget: &'static MemoryBudget,
    wait: MemoryWaitPolicy,
    request: &mut Request<B>,
    limit: &BodyLimit,
) -> Result<Bytes, Problem>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let bytes_max = u64::try_from(limit.bytes_max).unwrap_or(u64::MAX);
    // A caller that waits for `100 Continue` has not sent its body yet, so there is nothing to
    // drain.
    let expects_continue = request.headers().contains_key(EXPECT);
    let body = request.body_mut();
    let too_large = |size| Problem::payload_too_large(limit.name, bytes_max, size);
    if let Some(size) = body.size_hint().exact().filter(|&size| size > bytes_max) {
        if !expects_continue && size <= bytes_max.saturating_add(DISCARD_BYTES_MAX) {
            // The response is the same whether or not draining succeeds.
            drop(timeout(limit.read_timeout, discard(body, size)).await);
        }
        return Err(too_large(Some(size)));
    }
    let collected = match reserve_declared_length(budget, wait, body).await {
        Ok(permit) => {
            let collected = collect_with_budget(budget, wait, permit, body, limit.bytes_max);
            timeout(limit.read_timeout, collected).await
        }
        Err(NoMemory) => Ok(Ok(None)),
    };
    match collected {
        Ok(Ok(Some((bytes, Some(permit))))) => Ok(hold(bytes, permit)),
        Ok(Ok(Some((bytes, None)))) => Ok(bytes),
        Ok(Ok(None)) => {
            if !expects_continue {
                // Drain the body. Otherwise a caller that is still sending would see a reset
                // connection instead of the response.
                let discarded = async {
                    // Only HTTP/1.1 bodies queue for a permit to be drained. An HTTP/2 body is
                    // drained at once, because its unread bytes occupy memory in this process.
                    let _permit = if wait.waiting_bodies_budget.is_none() {
                        CONCURRENT_DISCARD_PERMITS.acquire().await.ok()
                    } else {
                        None
                    };
                    discard(body, bytes_max).await
                };
                drop(timeout(limit.read_timeout, discarded).await);
            }
            Err(no_memory_error())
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

/// Returns the 400 error for a body that ended early.
#[must_use]
pub fn incomplete(error: &impl std::fmt::Display) -> Problem {
    Problem::bad_request("Incomplete body").detail(format!("read the body: {error}"))
}

/// Reads and discards the rest of `body`. Returns the number of bytes discarded, or `None` if there
/// are more than `bytes_max` or the body ends early.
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
