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
use paxosd_core::reads::Filter;
use paxosd_core::resume::{ListState, Start};
use paxosd_core::types::Index;
use paxosd_http::{Problem, Query};
use paxosd_node::client::UseHttp;
use paxosd_node::learner::{PageEnd, Text};
use tokio::time::{Instant, sleep, sleep_until};

use self::request::{EventsRequest, Form};
use super::older_learner::{complete_page, is_from_older_learner, refuse_older_learner};
use super::position::{Resumed, has_deleted_values, with_list_headers};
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
        let is_stream = matches!(params.form, Form::Stream(_));
        let (learner, response) = if is_stream {
            self.learners.open_stream(&path, params.timeout).await?
        } else {
            let timeout = params.timeout + params.remaining_wait();
            // The local learner has been slow or has failed, so ask it last.
            let retry = UseHttp { slow: self.learners.local().map(|(id, _)| id) };
            self.learners.forward(retry, &path, params.is_linearizable, timeout).await?
        };
        let may_hide_cut = params.must_report_cut()
            && is_from_older_learner(&response)
            && has_deleted_values(&response);
        if params.has_new_option() || may_hide_cut {
            refuse_older_learner(&response)?;
        }
        let response = if is_stream {
            self.relay_stream(response, None)
        } else {
            complete_page(response, Filter::All).await?
        };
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
        let reaches_back = position.start == Start::Oldest && start_of_last.is_none();
        let reached_cut = reaches_back && self.may_lack_events(params, list).await?;
        if reached_cut && params.must_be_complete {
            return Err(self.incomplete_error(params, list));
        }
        let next = list.gaps.next_value(start_of_last.unwrap_or(start));
        let mut start = resumed.moved_to(next);
        start.reached_cut = reached_cut;
        Ok(start)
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

    /// Returns whether deleted values could have belonged to the read. Call this for a read that
    /// has no lower limit but its time.
    async fn may_lack_events(
        &self,
        params: &EventsRequest,
        list: &ListState,
    ) -> Result<bool, Problem> {
        if list.beginning() == Index::FIRST {
            return Ok(false);
        }
        let since_ms = params.selection.since_ms;
        let oldest = list.first_value();
        if since_ms == 0 || oldest >= list.end {
            return Ok(true);
        }
        let oldest = self.learner.details_at(oldest, params.timeout).await;
        Ok(oldest.map_err(|error| self.read_error(error))?.at_ms >= since_ms)
    }

    /// Returns the 410 for a read that must be complete, but may lack events.
    fn incomplete_error(&self, params: &EventsRequest, list: &ListState) -> Problem {
        let hint = if params.last.is_some() || params.form == Form::ReversePage {
            "leave out complete=true to read the events that are left"
        } else {
            "write from=oldest, without complete=true, to read the events that are left"
        };
        let oldest = list.beginning();
        self.missing_error(list, list.gaps.next_value(Index::FIRST))
            .detail(format!(
                "retention has deleted the values before index {oldest}, so events may be missing"
            ))
            .hint(hint)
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

    /// Responds with the next page of events. The search for its first event goes on until the end
    /// of the list, and then waits for one, each for as long as the request allows.
    async fn respond_with_event_page(
        &self,
        params: &EventsRequest,
        resumed: Resumed,
    ) -> HttpResult {
        let mut start = self.cursor_at(&resumed, params.timeout).await;
        let oldest = resumed.list.beginning();
        let deadline = params.wait_deadline;
        let scan_deadline = params.scan_deadline();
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
            let last = plan.delivered;
            drop(plan);
            let reached_cut = resumed.reached_cut;
            let page = PageEnd { cursor: start, oldest, delivered: last, reached_cut };
            let mut text = Text::event_page(params.selection.clone(), page);
            let (caller, first) = self.produce_first_piece(&mut text, params.timeout).await?;
            start = text.bookmark().unwrap_or(start);
            let is_at_end = start.next > last;
            let is_late = Instant::now() >= if is_at_end { deadline } else { scan_deadline };
            if is_late || closing.is_cancelled() || text.found() != Some(0) {
                return Ok(self.respond_starting_with_piece(caller, first, text));
            }
            drop((caller, first));
            if !is_at_end {
                needs_quorum = false;
                continue;
            }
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
