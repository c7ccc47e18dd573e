//! Serves `GET /events`, in pages or as a stream. An event is a value of the list that was appended
//! with a name, and the caller selects events by name or by prefix.
//!
//! `request` parses the options, and `backwards` reads towards older events.

mod backwards;
mod request;

use std::pin::pin;

use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::kv::Scope;
use paxosd_core::paxos::message::Reading;
use paxosd_core::resume::{ListState, Start};
use paxosd_core::types::Index;
use paxosd_http::{Problem, Query};
use paxosd_node::client::UseHttp;
use paxosd_node::learner::Text;
use tokio::time::{Instant, sleep, sleep_until};

use self::request::{EventsRequest, Form};
use super::position::{Resumed, refuse_older_learner, with_list_headers};
use super::stream::{IDLE_QUORUM_CHECK_INTERVAL, PAUSE_AFTER_NO_MATCH};
use super::{ListService, ValuesService};
use crate::response::{HttpResult, with_served_by_header};

impl ListService {
    /// Handles `GET /events` on a client node, which reads named values (events) from the list of
    /// values. The learner in this process serves the request if it is ready. Otherwise the request
    /// is also forwarded to the other learners, and the first learner that is ready serves it.
    pub(crate) async fn events(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let params = EventsRequest::of(&self.settings.config(), scope, request)?;
        let mut forwarded = pin!(self.forward_events(&params, request));
        if let Some((name, local)) = self.local_learner_service() {
            let hedge = async {
                sleep(self.learners.hedge_delay(params.is_linearizable).min(params.timeout)).await;
                forwarded.as_mut().await
            };
            let mut start = pin!(local.start_of_response(&params));
            let (start, forwarding_failure) = tokio::select! {
                biased;
                start = &mut start => (start, None),
                response = hedge => match response {
                    Ok(response) => return Ok(response),
                    Err(failure) => (start.await, Some(failure)),
                },
            };
            if let Ok(start) = start
                && let Ok(response) = local.serve_events(&params, start).await
            {
                return Ok(with_served_by_header(name, response));
            }
            if let Some(failure) = forwarding_failure {
                return Err(failure);
            }
        }
        forwarded.await
    }

    async fn forward_events(
        &self,
        params: &EventsRequest,
        request: &Request<Incoming>,
    ) -> HttpResult {
        let path = params.forwarding_path(Query::of(request.uri()));
        if let Form::Stream(_) = params.form {
            return self.forward_stream(&path, params.has_new_option(), params.timeout).await;
        }
        let is_linearizable = params.is_linearizable;
        let timeout = params.timeout + params.remaining_wait();
        // The local learner has been slow or has failed, so ask it last.
        let retry = UseHttp { slow: self.learners.local().map(|(id, _)| id) };
        let (learner, response) =
            self.learners.forward(retry, &path, is_linearizable, timeout).await?;
        if params.has_new_option() {
            refuse_older_learner(&response)?;
        }
        Ok(with_served_by_header(self.settings.name_of(learner.node()), response))
    }
}

impl ValuesService {
    /// Handles `GET /events` on a learner.
    pub(crate) async fn events(&self, scope: &Scope, request: &Request<Incoming>) -> HttpResult {
        let params = EventsRequest::of(&self.settings.config(), scope, request)?;
        self.serve_events(&params, self.start_of_response(&params).await?).await
    }

    /// Waits until this learner can serve the request, and returns where the response starts.
    async fn start_of_response(&self, params: &EventsRequest) -> Result<Resumed, Problem> {
        let EventsRequest { position, is_linearizable, timeout, .. } = params;
        let resumed = match params.form {
            Form::Stream(options) => {
                let confirms_end = *is_linearizable || options.reports_caught_up;
                self.resume_stream(position, confirms_end, *timeout).await?
            }
            Form::Page | Form::ReversePage => {
                self.resume(position, *is_linearizable, *timeout).await?
            }
        };
        if params.form == Form::ReversePage {
            return Ok(resumed);
        }
        let list = &resumed.list;
        let start = self.first_index_since(params, list, resumed.next).await?;
        let start_of_last = match params.last {
            Some(count) => self.start_of_last(params, count, start, list.end).await?,
            None => None,
        };
        if position.start == Start::Oldest && start_of_last.is_none() {
            self.check_complete(params, list).await?;
        }
        let next = list.gaps.next_value(start_of_last.unwrap_or(start));
        Ok(resumed.moved_to(next))
    }

    /// Returns the index from `from` on at which the events of `?since=` can begin.
    async fn first_index_since(
        &self,
        params: &EventsRequest,
        list: &ListState,
        from: Index,
    ) -> Result<Index, Problem> {
        if params.selection.since_ms == 0 || from >= list.end {
            return Ok(from);
        }
        Ok(self.learner.skip_older(from, params.selection.since_ms).await?.min(list.end))
    }

    /// Fails if the read must be complete, but deleted values could have belonged to it. Call this
    /// for a read that has no lower limit but its time.
    async fn check_complete(
        &self,
        params: &EventsRequest,
        list: &ListState,
    ) -> Result<(), Problem> {
        if !params.must_be_complete || list.beginning() == Index::FIRST {
            return Ok(());
        }
        let since_ms = params.selection.since_ms;
        let oldest = list.first_value();
        if since_ms > 0 && oldest < list.end {
            let oldest = self.learner.details_at(oldest, params.timeout).await;
            if oldest.map_err(|error| self.read_error(error))?.at_ms < since_ms {
                return Ok(());
            }
        }
        Err(self.missing_error(list, list.gaps.next_value(Index::FIRST)))
    }

    /// Responds with a page or a stream that begins at `start`.
    async fn serve_events(&self, params: &EventsRequest, start: Resumed) -> HttpResult {
        let list = start.list.clone();
        let response = match params.form {
            Form::Page => self.respond_with_event_page(params, start).await?,
            Form::ReversePage => self.respond_with_reverse_page(params, start).await?,
            Form::Stream(options) => {
                let text = Text::events(start.next).selecting(Some(params.selection.clone()));
                self.open_stream(&params.position, start, text, options).await
            }
        };
        Ok(with_list_headers(&list, response))
    }

    /// Responds with the next page of events. If there is no event yet, waits for one until the
    /// request's deadline.
    async fn respond_with_event_page(
        &self,
        params: &EventsRequest,
        resumed: Resumed,
    ) -> HttpResult {
        let mut start = self.cursor_at(&resumed, params.timeout).await;
        let oldest = resumed.list.beginning();
        let deadline = params.wait_deadline;
        let closing = &self.streams.closing;
        let mut delivered = self.learner.serving()?.delivered.clone();
        let mut needs_quorum = false;
        loop {
            let from = Some(start.next);
            let next =
                Reading { linearizable: needs_quorum, after: Index::ZERO, from, limit: u32::MAX };
            let plan = self
                .learner
                .plan(next, params.timeout)
                .await
                .map_err(|error| self.read_error(error))?;
            let mut text = Text::event_page(params.selection.clone(), &plan, start, oldest);
            let last = plan.delivered;
            drop(plan);
            let (caller, first) = self.produce_first_piece(&mut text, params.timeout).await?;
            start = text.bookmark().unwrap_or(start);
            let must_respond = Instant::now() >= deadline || closing.is_cancelled();
            if must_respond || text.found() != Some(0) || start.next <= last {
                return Ok(self.respond_starting_with_piece(caller, first, text));
            }
            drop((caller, first));
            sleep(PAUSE_AFTER_NO_MATCH).await;
            let grown = async { delivered.wait_for(|index| *index >= start.next).await.is_ok() };
            // A learner that is cut off also receives no values, so it cannot tell whether writes
            // have stopped. After a quiet period, the next read therefore asks a quorum whether
            // there are newer values.
            let quiet = sleep_until(deadline.min(Instant::now() + IDLE_QUORUM_CHECK_INTERVAL));
            needs_quorum = tokio::select! {
                has_grown = grown => !has_grown,
                () = closing.cancelled() => false,
                () = quiet => params.is_linearizable,
            };
        }
    }
}
