//! A blocking HTTP client for the tests.

#![expect(clippy::missing_errors_doc, reason = "every call fails as `CallError` says")]

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response};
use serde_json::{Value, json};
use tokio::runtime::{Handle, Runtime};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connector::Client;
use crate::ports::address;

/// How long a node may take to answer. No node waits that long itself.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The token of all callers. Nodes that ask for none ignore it.
pub const TOKEN: &str = "tests-0123456789abcdef";

/// The connections and the runtime of all callers. Dropping it stops the tasks of a failed test, so
/// they cannot write to the next cluster on the same ports.
#[derive(Debug)]
pub struct Http {
    /// Runs the connections, and whatever else a test does in the background.
    pub runtime: Runtime,
    pub(crate) client: Client,
}

/// A caller of one node. It shows [`TOKEN`] in every request that has no other `authorization`.
#[derive(Debug, Clone)]
pub struct Caller {
    pub(crate) runtime: Handle,
    client: Client,
    /// The host, the port, and what comes before each path.
    to: String,
}

/// What a node answered.
#[derive(Debug, Clone)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body, or null if it is not JSON.
    pub json: Value,
}

/// Server-sent events as they arrive.
#[derive(Debug)]
pub struct Stream {
    /// The last id, as a number. For a cursor, that is the index before it.
    pub last_id: Option<u64>,
    runtime: Handle,
    body: Incoming,
    text: String,
}

/// A call without a response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No connection could be opened.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The connection broke. The node may have applied the request.
    #[error("no response: {0}")]
    Broken(String),
    /// The call timed out. The node may have applied the request, or may still apply it.
    #[error("no response within {TIMEOUT:?}")]
    Timeout,
}

impl CallError {
    /// Whether the node certainly did not get the request.
    pub const fn is_certainly_not_sent(&self) -> bool {
        matches!(self, Self::NotSent(_))
    }
}

impl Default for Http {
    fn default() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        Self { runtime, client: Client::new() }
    }
}

impl Http {
    /// A caller of the node at `port` of the loopback.
    pub fn to(&self, port: u16) -> Caller {
        self.at(&address(port).ip().to_string(), port)
    }

    /// A caller of the node at `port` of `host`.
    pub fn at(&self, host: &str, port: u16) -> Caller {
        let (runtime, client) = (self.runtime.handle().clone(), self.client.clone());
        Caller { runtime, client, to: format!("{host}:{port}") }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to.fmt(f)
    }
}

impl Caller {
    /// This caller with `prefix` before each path.
    pub(crate) fn under(mut self, prefix: &str) -> Self {
        self.to.push_str(prefix);
        self
    }

    /// Sends a GET.
    pub fn get(&self, path: &str) -> Result<HttpResponse, CallError> {
        self.runtime.block_on(self.get_async(path))
    }

    /// Like [`Caller::get`], for a task.
    pub async fn get_async(&self, path: &str) -> Result<HttpResponse, CallError> {
        self.ask(self.request(Method::GET, path, &[], "")).await
    }

    /// Sends a GET, and returns the body as text.
    pub fn text(&self, path: &str) -> Result<String, CallError> {
        let request = self.request(Method::GET, path, &[], "");
        let response = self.runtime.block_on(self.exchange(request))?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    /// Sends a POST with JSON.
    pub fn post(&self, path: &str, json: &Value) -> Result<HttpResponse, CallError> {
        self.runtime.block_on(self.post_async(path, &[], json))
    }

    /// Like [`Caller::post`], for a task, and with more headers.
    pub async fn post_async(
        &self,
        path: &str,
        headers: &[(&'static str, &str)],
        json: &Value,
    ) -> Result<HttpResponse, CallError> {
        let mut request = self.request(Method::POST, path, headers, &json.to_string());
        let kind = HeaderValue::from_static("application/json");
        request.headers_mut().entry(CONTENT_TYPE).or_insert(kind);
        self.ask(request).await
    }

    /// Sends a request with any text as its body.
    pub fn call(
        &self,
        method: Method,
        path: &str,
        headers: &[(&'static str, &str)],
        text: &str,
    ) -> Result<HttpResponse, CallError> {
        self.runtime.block_on(self.ask(self.request(method, path, headers, text)))
    }

    /// Posts one value to `/send`.
    pub fn send(&self, value: &str) -> Result<HttpResponse, CallError> {
        self.runtime.block_on(self.send_async("/send", None, value))
    }

    /// Posts one value to `/send` under an `Idempotency-Key`.
    pub fn send_as(&self, key: &str, value: &str) -> Result<HttpResponse, CallError> {
        self.runtime.block_on(self.send_async("/send", Some(key), value))
    }

    /// Posts any JSON to `/send` under an `Idempotency-Key`.
    pub fn post_keyed(&self, key: &str, json: &Value) -> Result<HttpResponse, CallError> {
        self.runtime.block_on(self.post_async("/send", &[("idempotency-key", key)], json))
    }

    /// Posts one value to `path`, under an `Idempotency-Key` if there is a `key`.
    pub async fn send_async(
        &self,
        path: &str,
        key: Option<&str>,
        value: &str,
    ) -> Result<HttpResponse, CallError> {
        let headers: Vec<_> = key.map(|key| ("idempotency-key", key)).into_iter().collect();
        self.post_async(path, &headers, &json!({ "value": value })).await
    }

    /// Opens a stream of server-sent events.
    pub fn stream(&self, path: &str, last_event_id: Option<u64>) -> Stream {
        self.runtime.block_on(self.stream_async(path, last_event_id)).expect("the stream begins")
    }

    /// Opens a stream of server-sent events. `None` if it does not begin in time.
    pub async fn stream_async(&self, path: &str, last_event_id: Option<u64>) -> Option<Stream> {
        let last = last_event_id.map(|id| id.to_string());
        let headers: Vec<_> = last.iter().map(|id| ("last-event-id", id.as_str())).collect();
        Some(Stream { last_id: last_event_id, ..self.open_stream(path, &headers).await? })
    }

    /// Opens a stream of server-sent events with these `headers`.
    pub fn stream_with(&self, path: &str, headers: &[(&'static str, &str)]) -> Stream {
        self.runtime.block_on(self.open_stream(path, headers)).expect("the stream begins")
    }

    async fn open_stream(&self, path: &str, headers: &[(&'static str, &str)]) -> Option<Stream> {
        let request = self.request(Method::GET, path, headers, "");
        let body = timeout(TIMEOUT, self.open(request)).await.ok()?.ok()?.into_body();
        Some(Stream { runtime: self.runtime.clone(), body, text: String::new(), last_id: None })
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        headers: &[(&'static str, &str)],
        body: &str,
    ) -> Request<Full<Bytes>> {
        let mut request =
            Request::builder().method(method).uri(format!("http://{}{path}", self.to));
        if headers.iter().all(|(name, _)| AUTHORIZATION != *name) {
            request = request.header(AUTHORIZATION, format!("Bearer {TOKEN}"));
        }
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        request.body(Full::from(body.to_owned())).unwrap()
    }

    async fn ask(&self, request: Request<Full<Bytes>>) -> Result<HttpResponse, CallError> {
        let (head, body) = self.exchange(request).await?.into_parts();
        let json = serde_json::from_slice(&body).unwrap_or(Value::Null);
        Ok(HttpResponse { status: head.status.as_u16(), headers: head.headers, json })
    }

    /// Sends `request`, and reads the whole response.
    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, CallError> {
        let whole = async {
            let (head, body) = self.open(request).await?.into_parts();
            let broken = |error| CallError::Broken(format!("{self}: {error:?}"));
            Ok(Response::from_parts(head, body.collect().await.map_err(broken)?.to_bytes()))
        };
        timeout(TIMEOUT, whole).await.unwrap_or(Err(CallError::Timeout))
    }

    async fn open(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, CallError> {
        let response = self.client.pool().request(request);
        response.await.map_err(|error| {
            let cause = format!("{self}: {error:?}");
            if error.is_connect() { CallError::NotSent(cause) } else { CallError::Broken(cause) }
        })
    }
}

impl Stream {
    /// The id and the data of the next event that has both.
    pub fn next_event(&mut self) -> (u64, Value) {
        let runtime = self.runtime.clone();
        let event = runtime.block_on(async { timeout(TIMEOUT, self.read_event()).await });
        event.expect("an event arrives in time").expect("the stream goes on")
    }

    /// Reads until the text of the stream `is_enough`, and returns that text.
    pub fn text_until(&mut self, is_enough: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + TIMEOUT;
        while !is_enough(&self.text) {
            let frame =
                self.runtime.block_on(async { timeout_at(deadline, self.body.frame()).await });
            let Ok(Some(Ok(frame))) = frame else { panic!("the stream ends at {:?}", self.text) };
            self.text.push_str(str::from_utf8(&frame.into_data().unwrap()).unwrap());
        }
        std::mem::take(&mut self.text)
    }

    /// Skips the remaining events. Returns `true` if the server then ends the response properly,
    /// and `false` if it breaks the connection.
    pub fn ends_cleanly(mut self) -> bool {
        let runtime = self.runtime.clone();
        let rest = runtime.block_on(async { timeout(TIMEOUT, (&mut self.body).collect()).await });
        rest.expect("the stream ends in time").is_ok()
    }

    /// Returns the id and the data of the next event, without a timeout. Returns `None` if the
    /// stream has ended or is broken.
    pub async fn read_event(&mut self) -> Option<(u64, Value)> {
        loop {
            if let Some(end) = self.text.find("\n\n") {
                let event: String = self.text.drain(..end + 2).collect();
                let field = |name: &str| {
                    event.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
                };
                let id = field("id:").map(|id| match id.split_once('-') {
                    Some((next, _)) => next.parse::<u64>().unwrap() - 1,
                    None => id.parse().unwrap(),
                });
                self.last_id = id.or(self.last_id);
                if let (Some(id), Some(data)) = (id, field("data:")) {
                    return Some((id, serde_json::from_str(data).unwrap()));
                }
                continue;
            }
            let data = self.body.frame().await?.ok()?.into_data().expect("data");
            self.text.push_str(std::str::from_utf8(&data).unwrap());
        }
    }
}
