//! Limits the memory of responses that their callers have not read yet.

use hyper::Response;
use hyper::body::Body as _;

use super::{Body, Kind, RETRY_AFTER, UNBUDGETED_BYTES_MAX, take_complete_bytes, take_ready_data};
use crate::budget::{Budgets, MemoryBudget, hold};
use crate::problem::Problem;

/// Charges a complete response to the response budget until its caller has read it. If slow callers
/// keep too many long responses in memory, returns a 503 instead.
#[must_use]
pub fn within_budget(response: Response<Body>) -> Response<Body> {
    charge_response_to_budget(&Budgets::of_process().responses, response)
}

/// Implements [`within_budget`], with the budget as a parameter.
pub(super) fn charge_response_to_budget(
    budget: &'static MemoryBudget,
    mut response: Response<Body>,
) -> Response<Body> {
    let bytes = match &response.body().0 {
        Kind::Full(body) | Kind::WithTrailers(body, _) => body.size_hint().exact().unwrap_or(0),
        Kind::Budgeted(_)
        | Kind::Channel(..)
        | Kind::Relay(_)
        | Kind::Events(_)
        | Kind::Interruptible(_)
        | Kind::Preceded(..)
        | Kind::Observed(..) => 0,
    };
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    if bytes <= UNBUDGETED_BYTES_MAX {
        return response;
    }
    let Some(permit) = budget.try_take(bytes) else {
        return Problem::unavailable("Too many long answers", RETRY_AFTER)
            .detail("this node still holds long answers for callers that read them slowly")
            .hint("try again, or ask for less at once")
            .into_response();
    };
    if let Kind::WithTrailers(body, trailers) = &mut response.body_mut().0 {
        let trailers = trailers.take().unwrap_or_default();
        if let Some(bytes) = take_ready_data(body) {
            *response.body_mut() = Body::with_trailers(hold(bytes, permit), trailers);
        }
    } else if let Some(text) = take_complete_bytes(response.body_mut()) {
        *response.body_mut() = Body::full(hold(text, permit));
    }
    response
}
