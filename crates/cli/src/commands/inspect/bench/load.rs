//! Runs the callers of a load test. Each caller has its own connection, and sends its next request
//! when the response to the previous one has arrived. All callers run on one thread, so that they
//! take little CPU from the machine that is measured.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper::header::HeaderValue;
use hyper_util::rt::{TokioExecutor, TokioIo};
use paxosd_http::Tls;
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, JoinSet, spawn_local};
use tokio::time::{Instant, sleep, sleep_until};

use super::tally::{Outcome, Tally};
use super::work::RequestBuilder;
use crate::args::Api;
use crate::endpoint::Endpoint;

/// How long a caller waits after a failed request, so that it does not flood a cluster that is
/// down.
const PAUSE_AFTER_FAILED_REQUEST: Duration = Duration::from_millis(10);

/// How much longer a caller waits than the timeout that it passes to the node.
const EXTRA_WAIT_AFTER_NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// Assigns the request numbers to the callers, and decides when each request is due.
#[derive(Debug)]
pub(super) struct RequestSchedule {
    /// When the load begins.
    pub(super) start: Instant,
    /// When the load ends, if it is limited by time.
    pub(super) end: Option<Instant>,
    /// After how many requests the load ends, if it is limited by their number.
    pub(super) requests_max: Option<u64>,
    /// Requests per second in an open loop. `None` is a closed loop, in which each caller sends as
    /// fast as it can.
    pub(super) requests_per_second: Option<u64>,
    /// How many request numbers have been assigned.
    pub(super) requests_issued: Cell<u64>,
    /// Set when the load should end early.
    pub(super) is_interrupted: Cell<bool>,
}

impl RequestSchedule {
    /// Waits until the next request is due. Returns its number and the instant from which its
    /// latency is measured, or `None` at the end of the load.
    ///
    /// A request that is already late is measured from its due time, so that a stall of the cluster
    /// shows in the latencies of all requests that it delays.
    async fn wait_for_next_request(&self) -> Option<(u64, Instant)> {
        let number = self.requests_issued.get();
        let now = Instant::now();
        let due = self.due_time(number).unwrap_or(now);
        let is_past = self.end.is_some_and(|end| due.max(now) >= end)
            || self.requests_max.is_some_and(|requests| number >= requests);
        if is_past || self.is_interrupted.get() {
            return None;
        }
        self.requests_issued.set(number + 1);
        if due <= now {
            return Some((number, due));
        }
        sleep_until(due).await;
        // Measure the latency from now, and not from `due`. The caller was ready in time, and a
        // timer that fires a little late must not count as latency.
        Some((number, Instant::now()))
    }

    /// Returns when request `number` is due, or `None` if the load test has no fixed request rate.
    fn due_time(&self, number: u64) -> Option<Instant> {
        let rate = self.requests_per_second?;
        let (seconds, rest) = (number / rate, number % rate);
        let nanos = rest.saturating_mul(1_000_000_000) / rate;
        Some(self.start + Duration::from_secs(seconds) + Duration::from_nanos(nanos))
    }
}

/// The state that all simulated callers of a load test share.
#[derive(Debug)]
pub(super) struct Load {
    /// The addresses of the nodes to which the callers send their requests.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) tls: Tls,
    pub(super) request_builder: RequestBuilder,
    pub(super) timeout: Duration,
    /// Decides when each request is due, and when the load test ends.
    pub(super) schedule: RequestSchedule,
    /// The latencies and failures that have been recorded so far.
    pub(super) tally: RefCell<Tally>,
}

/// Runs `callers` concurrent callers until the schedule ends. It must be called inside a
/// [`tokio::task::LocalSet`].
pub(super) async fn run_callers(load: &Rc<Load>, callers: u32) {
    let mut tasks = JoinSet::new();
    for number in 0..usize::try_from(callers).unwrap_or(usize::MAX) {
        tasks.spawn_local(run_caller(Rc::clone(load), number));
    }
    while tasks.join_next().await.is_some() {}
}

/// Runs one caller. It starts at the endpoint with the index `first`, and moves to the next
/// endpoint whenever its connection is lost.
async fn run_caller(load: Rc<Load>, first: usize) {
    let mut endpoint_index = first;
    let mut connection = None;
    while let Some((number, since)) = load.schedule.wait_for_next_request().await {
        let Some(endpoint) = load.endpoints.get(endpoint_index % load.endpoints.len()) else {
            return;
        };
        let attempt = connect_and_send(&load, number, endpoint, &mut connection);
        let outcome =
            match tokio::time::timeout(load.timeout + EXTRA_WAIT_AFTER_NODE_TIMEOUT, attempt).await
            {
                Ok(outcome) => outcome,
                Err(_) => Err(RequestError::Lost("no answer in time")),
            };
        let (outcome, is_lost) = match outcome {
            Ok(()) => (Ok(()), false),
            Err(RequestError::Refused(status)) => (Err(status), false),
            Err(RequestError::Lost(why)) => (Err(why.to_owned()), true),
        };
        let is_failed = outcome.is_err();
        load.record_outcome(number, since, outcome);
        if is_lost {
            connection = None;
            endpoint_index += 1;
        }
        if is_failed {
            sleep(PAUSE_AFTER_FAILED_REQUEST).await;
        }
    }
}

impl Load {
    fn record_outcome(&self, number: u64, since: Instant, outcome: Outcome) {
        let kind = self.request_builder.kind_of_request(number);
        self.tally.borrow_mut().record(kind, since, Instant::now(), outcome);
    }
}

/// Why a request failed.
enum RequestError {
    /// The node responded with this error status.
    Refused(String),
    /// There was no response, and the connection cannot be used any more.
    Lost(&'static str),
}

/// A connection to a node.
struct Connection {
    /// Sends requests on this connection.
    sender: Sender,
    host_header: HeaderValue,
    /// The task that drives the connection's I/O.
    io_task: AbortHandle,
}

/// The sending half of an HTTP/1.1 or HTTP/2 connection.
enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.io_task.abort();
    }
}

impl Connection {
    /// Connects to `endpoint`, with HTTP/2 for etcd's gRPC API and with HTTP/1.1 otherwise.
    async fn open(endpoint: &Endpoint, tls: &Tls, api: Api) -> Result<Self, RequestError> {
        const CANNOT_CONNECT_ERROR: RequestError = RequestError::Lost("cannot connect");
        let address = &endpoint.address;
        let dial = async || {
            let stream = TcpStream::connect(address.to_string()).await?;
            stream.set_nodelay(true).map(|()| stream)
        };
        let stream = tls.connect(&address.host, dial).await.map_err(|_| CANNOT_CONNECT_ERROR)?;
        let stream = TokioIo::new(stream);
        let host = HeaderValue::try_from(address.to_string()).map_err(|_| CANNOT_CONNECT_ERROR)?;
        // The result of the driver task is ignored: if the connection breaks, the next request
        // fails.
        let (sender, driver) = if api == Api::EtcdGrpc {
            let opened = http2::handshake(TokioExecutor::new(), stream).await;
            let (sender, connection) = opened.map_err(|_| CANNOT_CONNECT_ERROR)?;
            (Sender::Http2(sender), spawn_local(connection))
        } else {
            let (sender, connection) =
                http1::handshake(stream).await.map_err(|_| CANNOT_CONNECT_ERROR)?;
            (Sender::Http1(sender), spawn_local(connection))
        };
        Ok(Self { sender, host_header: host, io_task: driver.abort_handle() })
    }

    fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    /// Sends `request`, and discards the body of the response. Fails if the status is an error.
    async fn send_and_drain_response(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<(), RequestError> {
        const CONNECTION_BROKEN_ERROR: RequestError = RequestError::Lost("connection broken");
        let response = match &mut self.sender {
            Sender::Http1(sender) => {
                sender.ready().await.map_err(|_| CONNECTION_BROKEN_ERROR)?;
                sender.send_request(request).await
            }
            Sender::Http2(sender) => sender.send_request(request).await,
        };
        let response = response.map_err(|_| CONNECTION_BROKEN_ERROR)?;
        // A successful gRPC call has its status in the trailers, so a status in the headers is an
        // error.
        if let Some(code) = response.headers().get("grpc-status") {
            return Err(RequestError::Refused(format!(
                "gRPC status {}",
                code.as_bytes().escape_ascii()
            )));
        }
        let status = response.status();
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            frame.map_err(|_| CONNECTION_BROKEN_ERROR)?;
        }
        if status.is_success() {
            Ok(())
        } else {
            Err(RequestError::Refused(format!("status {}", status.as_u16())))
        }
    }
}

/// Sends request `number` and reads its response. Opens `connection` first if it is missing or
/// closed.
async fn connect_and_send(
    load: &Load,
    number: u64,
    endpoint: &Endpoint,
    connection: &mut Option<Connection>,
) -> Result<(), RequestError> {
    let connection = match connection {
        Some(connection) if !connection.is_closed() => connection,
        Some(_) | None => connection
            .insert(Connection::open(endpoint, &load.tls, load.request_builder.api).await?),
    };
    let request = load.request_builder.request(number, endpoint, &connection.host_header);
    connection.send_and_drain_response(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(rate: Option<u64>, requests: Option<u64>) -> RequestSchedule {
        let start = Instant::now();
        let end = None;
        RequestSchedule {
            start,
            end,
            requests_max: requests,
            requests_per_second: rate,
            requests_issued: Cell::new(0),
            is_interrupted: Cell::new(false),
        }
    }

    #[tokio::test]
    async fn an_open_loop_measures_late_requests_from_their_due_time() {
        let mut schedule = schedule(Some(3), None);
        let begun = schedule.start.checked_sub(Duration::from_secs(2)).unwrap();
        schedule.start = begun;
        let due = |number| schedule.due_time(number).unwrap().duration_since(begun).as_micros();
        assert_eq!([0, 1, 3, 7].map(due), [0, 333_333, 1_000_000, 2_333_333]);
        // Two seconds have passed without a request, so these are late and are measured from their
        // due times.
        for number in 0..3 {
            let since = schedule.due_time(number).unwrap();
            assert_eq!(schedule.wait_for_next_request().await.unwrap(), (number, since));
        }
    }

    #[tokio::test]
    async fn a_schedule_ends_after_its_requests_or_when_it_is_told_to() {
        let counted = schedule(None, Some(2));
        assert!(
            counted.wait_for_next_request().await.is_some()
                && counted.wait_for_next_request().await.is_some()
        );
        assert!(counted.wait_for_next_request().await.is_none());
        let endless = schedule(None, None);
        assert!(endless.wait_for_next_request().await.is_some());
        endless.is_interrupted.set(true);
        assert!(endless.wait_for_next_request().await.is_none());
    }
}
