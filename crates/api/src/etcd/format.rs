//! Reads and writes the messages of etcd's API, as JSON or as gRPC, for single calls and streams.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use hyper::{Response, StatusCode};
use paxosd_etcd::messages::TxnRequest;
use paxosd_etcd::{Error, Frames, frame, weigh_json, weigh_txn};
use paxosd_http::body::{BodyError, BodySender, JSON, json_bytes};
use paxosd_http::budget::hold;
use paxosd_http::grpc::GRPC;
use paxosd_http::sse::unbuffered;
use paxosd_http::{Body, grpc};
use paxosd_node::metrics::{CountedCall, GRPC_RECEIVED, GRPC_SENT};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::response::StatusForMetrics;

/// The initial capacity of a buffer for JSON. Most messages fit, so the buffer need not grow.
const INITIAL_JSON_BUFFER_BYTES: usize = 512;

/// The encoding of a request's messages. The response uses the same encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// One JSON object for each message.
    Json,
    /// Protobuf, as gRPC frames it.
    Grpc,
}

impl Format {
    /// Returns the format that the headers of a request declare.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        if grpc::is_declared(headers) { Self::Grpc } else { Self::Json }
    }

    /// Decodes the only message of a request. For gRPC, `body` must not include the frame prefix.
    /// An empty JSON body is a message with default values.
    pub(super) fn read<T>(self, body: &Bytes) -> Result<T, Error>
    where
        T: Message + Default + DeserializeOwned,
    {
        match self {
            Self::Json if body.trim_ascii_start().is_empty() => Ok(T::default()),
            Self::Json => {
                weigh_json(body)?;
                serde_json::from_slice(body).map_err(|error| Error::invalid(error.to_string()))
            }
            Self::Grpc => {
                T::decode(body.clone()).map_err(|error| Error::invalid(error.to_string()))
            }
        }
    }

    /// Decodes a transaction. Its size is checked first, because a short message with very many
    /// empty operations would take much memory once decoded.
    pub(super) fn read_txn(self, body: &Bytes) -> Result<TxnRequest, Error> {
        if self == Self::Grpc {
            weigh_txn(body)?;
        }
        self.read(body)
    }

    /// Returns a successful response with one message.
    pub(super) fn respond(self, message: &(impl Message + Serialize)) -> Response<Body> {
        match self {
            Self::Json => json_bytes(StatusCode::OK, json_line(message)),
            Self::Grpc => {
                let bytes = frame(message);
                GRPC_SENT.add(bytes.len());
                let mut response = Response::new(Body::with_trailers(bytes, grpc::success()));
                response.headers_mut().insert(CONTENT_TYPE, GRPC);
                response
            }
        }
    }

    /// Returns a response that reports `error`.
    pub(crate) fn error_response(self, error: &Error) -> Response<Body> {
        let status = StatusCode::from_u16(error.code.status());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        match self {
            Self::Json => json_bytes(status, to_json(&error.to_json()).into()),
            Self::Grpc => {
                let mut response = grpc::refusal(error.code.number(), &error.text);
                response.extensions_mut().insert(StatusForMetrics(status));
                response
            }
        }
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::with_capacity(INITIAL_JSON_BUFFER_BYTES);
    serde_json::to_writer(&mut text, value).expect("messages have only texts and numbers");
    text
}

/// Returns a complete JSON response with one line for each message, in the form of a stream.
pub(super) fn json_stream<T: Serialize>(messages: &[T]) -> Response<Body> {
    let lines = messages.iter().flat_map(|message| json_line(&wrap_in_result_field(message)));
    json_bytes(StatusCode::OK, lines.collect())
}

/// The maximum number of requests in the JSON body of one streaming call.
const JSON_REQUESTS_PER_BODY_MAX: usize = 1000;

/// Reads the requests of a streaming call. JSON requests are all parsed at the start, and gRPC
/// requests as they arrive.
#[derive(Debug)]
pub(super) struct RequestStream<T> {
    /// Parsed JSON requests that `next` has not returned yet.
    parsed_json_requests: VecDeque<T>,
    /// Received gRPC bytes that are not decoded yet.
    undecoded_grpc_frames: Frames,
    /// The maximum length of one message.
    bytes_max: usize,
    /// The gRPC body, until it ends.
    grpc_body: Option<Incoming>,
}

impl<T: Message + Default + DeserializeOwned> RequestStream<T> {
    /// Parses `body`, which is a sequence of JSON objects.
    pub(super) fn of_json(body: &[u8]) -> Result<Self, Error> {
        let requests = serde_json::Deserializer::from_slice(body).into_iter();
        let mut waiting = VecDeque::new();
        for request in requests {
            if waiting.len() == JSON_REQUESTS_PER_BODY_MAX {
                return Err(Error::invalid("too many requests in one body"));
            }
            waiting.push_back(request.map_err(|error| Error::invalid(error.to_string()))?);
        }
        Ok(Self {
            parsed_json_requests: waiting,
            undecoded_grpc_frames: Frames::default(),
            bytes_max: body.len(),
            grpc_body: None,
        })
    }

    /// Prepares to read gRPC messages from `body`, which the caller is still sending.
    pub(super) fn of_grpc(body: Incoming, bytes_max: usize) -> Self {
        Self {
            parsed_json_requests: VecDeque::new(),
            undecoded_grpc_frames: Frames::default(),
            bytes_max,
            grpc_body: Some(body),
        }
    }

    /// Returns the next request, or `None` if the caller sends no more. This is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<T>, Error> {
        loop {
            if let Some(next) = self.parsed_json_requests.pop_front() {
                return Ok(Some(next));
            }
            if self
                .undecoded_grpc_frames
                .next_length()
                .is_some_and(|length| length > self.bytes_max)
            {
                return Err(Error::too_large());
            }
            if let Some(next) = self.undecoded_grpc_frames.take()? {
                return Ok(Some(next));
            }
            let Some(body) = &mut self.grpc_body else { return Ok(None) };
            match body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        GRPC_RECEIVED.add(data.len());
                        self.undecoded_grpc_frames.add(&data);
                    }
                }
                Some(Err(_)) | None => self.grpc_body = None,
            }
        }
    }
}

/// The maximum number of outgoing messages that are queued for a caller's connection.
const QUEUED_MESSAGES_MAX: usize = 2;

/// Writes the response of a streaming call: `begin`, any number of `send`s, and then `end`.
///
/// Clones share the response, so a clone can still end it after the writing future was dropped.
/// Only the first `end` has an effect.
#[derive(Clone)]
pub(super) struct ResponseStream {
    /// Whether the messages are encoded as JSON or as gRPC.
    format: Format,
    /// The state of the response, which all clones share. `None` once `end` has been called.
    open_response: Arc<Mutex<Option<OpenResponse>>>,
}

/// The state of a streamed response that has not ended.
struct OpenResponse {
    /// The body of the HTTP response.
    sender: BodySender,
    /// Whether the bytes sent so far end with a newline. A JSON error can follow only then.
    ends_with_newline: bool,
    /// Records the outcome of the call in the gRPC metrics when the response ends.
    call_metrics: CountedCall,
}

impl ResponseStream {
    /// Starts a response. Returns the writer, a token that is cancelled when the caller
    /// disconnects, and the response to return to the server.
    pub(super) fn begin(
        format: Format,
        counted: CountedCall,
    ) -> (Self, CancellationToken, Response<Body>) {
        let (sender, disconnected, body) = Body::channel(QUEUED_MESSAGES_MAX);
        let mut response = unbuffered(Response::new(body));
        let kind = if format == Format::Json { JSON } else { GRPC };
        response.headers_mut().insert(CONTENT_TYPE, kind);
        (
            Self {
                format,
                open_response: Arc::new(Mutex::new(Some(OpenResponse {
                    sender,
                    ends_with_newline: true,
                    call_metrics: counted,
                }))),
            },
            disconnected,
            response,
        )
    }

    pub(super) const fn format(&self) -> Format {
        self.format
    }

    /// Sends a message. A failure is ignored: if the caller has disconnected, the stream's task is
    /// cancelled soon.
    pub(super) async fn send(&mut self, message: &(impl Message + Serialize)) {
        self.send_with_permit(message, ()).await;
    }

    /// Sends a message, and keeps `permit` until the connection has taken the message's bytes.
    pub(super) async fn send_with_permit(
        &mut self,
        message: &(impl Message + Serialize),
        permit: impl Send + 'static,
    ) {
        let bytes = match self.format {
            Format::Json => json_line(&wrap_in_result_field(message)),
            Format::Grpc => frame(message),
        };
        self.send_encoded(hold(bytes, permit)).await;
    }

    /// Sends bytes that are already encoded in the format of this response.
    pub(super) async fn send_encoded(&mut self, bytes: Bytes) {
        let mut open = self.open_response.lock().await;
        let Some(OpenResponse { sender, ends_with_newline, .. }) = &mut *open else {
            return;
        };
        if self.format == Format::Grpc {
            GRPC_SENT.add(bytes.len());
        }
        let ends_line = bytes.ends_with(b"\n");
        drop(sender.send_data(bytes).await);
        *ends_with_newline = ends_line;
    }

    /// Ends the response, with the error in `result` if there is one.
    pub(super) async fn end(self, result: Result<(), Error>) {
        let Some(OpenResponse { mut sender, ends_with_newline, call_metrics: counted }) =
            self.open_response.lock().await.take()
        else {
            return;
        };
        counted.end(result.as_ref().err());
        // A failure to send means that the caller has disconnected, which needs no handling.
        drop(match (self.format, result) {
            (Format::Json, Ok(())) => Ok(()),
            (Format::Json, Err(error)) if !ends_with_newline => {
                return sender.abort(BodyError::Abandoned(error.text.to_string()));
            }
            (Format::Json, Err(error)) => sender.send_data(json_line(&json_error(&error))).await,
            (Format::Grpc, Ok(())) => sender.send_trailers(grpc::success()).await,
            (Format::Grpc, Err(Error { code, text })) => {
                sender.send_trailers(grpc::failure(code.number(), &text)).await
            }
        });
    }
}

/// Wraps a message of a stream in `{"result": ...}`, as etcd's JSON gateway does.
fn wrap_in_result_field(message: &impl Serialize) -> impl Serialize {
    #[derive(Serialize)]
    struct Body<T> {
        result: T,
    }
    Body { result: message }
}

/// Returns the JSON form of an error in a stream. Clients of etcd 3.5 and earlier read
/// `grpc_code`, `http_code` and `http_status`. APISIX throws an exception if `http_code` is 500 or
/// more and `http_status` is missing.
fn json_error(error: &Error) -> impl Serialize {
    let code = error.code.number();
    let status = error.code.status();
    let status_text = StatusCode::from_u16(status).ok().and_then(|it| it.canonical_reason());
    json!({ "error": {
        "grpc_code": code, "http_code": status, "http_status": status_text,
        "code": code, "message": error.text,
    }})
}

/// Serializes `value` as JSON with a final newline, because some clients split streams into lines.
fn json_line(value: &impl Serialize) -> Bytes {
    let mut line = to_json(value);
    line.push(b'\n');
    line.into()
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::Refusal;
    use paxosd_etcd::messages::RequestOp;

    use super::*;

    #[tokio::test]
    async fn an_error_never_continues_a_line_of_json() {
        for (sent, is_aborted) in [("{}\n", false), ("{\"result\":", true)] {
            let (mut responses, _disconnected, response) =
                ResponseStream::begin(Format::Json, CountedCall::default());
            responses.send_encoded(sent.into()).await;
            responses.end(Err(Error::timed_out())).await;
            assert_eq!(response.into_body().collect().await.is_err(), is_aborted);
        }
    }

    #[test]
    fn a_transaction_with_very_many_empty_operations_is_not_read_into_memory() {
        let of = |op| TxnRequest { success: vec![op; 250], ..TxnRequest::default() };
        let inner = Some(of(RequestOp::default()));
        let txn = of(RequestOp { request_txn: inner, ..RequestOp::default() });
        for (format, body) in
            [(Format::Grpc, txn.encode_to_vec().into()), (Format::Json, json_line(&txn))]
        {
            let error = format.read_txn(&body).err();
            assert_eq!(error, Some(Refusal::TooManyOperations.into()), "{format:?}");
        }
    }
}
