//! Sends one request, over HTTP or gRPC, and finds out whether it was applied or refused.

use std::fmt;
use std::io::{BufRead as _, BufReader, Write as _};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use paxosd::etcd::frame;
use prost::Message;
use serde::de::DeserializeOwned;
use serde_json::Value;
use testkit::ports::address;
use testkit::secured;
use tokio::net::TcpStream;

use crate::Cluster;
use crate::support::raw;

/// The status codes of gRPC that leave the outcome open: the deadline has passed, an internal
/// error, and "unavailable".
const GRPC_FAILURES: [u16; 3] = [4, 13, 14];

/// What a request does if it is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// It changes neither keys nor values.
    Nothing,
    /// The same, but its answer need not end.
    Stream,
    /// It writes keys in one revision.
    Key,
    /// It appends so many values.
    Values(usize),
}

/// What became of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Applied,
    Refused,
    /// Neither, with the beginning of the answer.
    Failed(String),
}

/// A request to one node.
pub(super) struct Request {
    node: &'static str,
    /// `None` for gRPC.
    method: Option<&'static str>,
    path: String,
    headers: Vec<String>,
    body: Bytes,
    pub(super) effect: Effect,
}

/// Makes a call of gRPC from the JSON form of its message.
pub(super) type Grpc = Box<dyn Fn(&Value) -> Request>;

/// The call `rpc`, whose message has the type `Q`.
pub(super) fn grpc<Q: Message + DeserializeOwned>(rpc: &str) -> Grpc {
    let path = format!("/{rpc}");
    Box::new(move |message| {
        let request = Request::post("client1", &path, String::new());
        Request { method: None, body: frame(&Q::deserialize(message).unwrap()), ..request }
    })
}

impl Request {
    pub(super) fn new(
        node: &'static str,
        method: &'static str,
        path: String,
        body: String,
    ) -> Self {
        let (method, headers, effect) = (Some(method), Vec::new(), Effect::Nothing);
        Self { node, method, path, headers, body: body.into(), effect }
    }

    pub(super) fn post(node: &'static str, path: &str, body: String) -> Self {
        Self::new(node, "POST", path.to_owned(), body)
    }

    pub(super) fn with(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    pub(super) fn header(mut self, line: String) -> Self {
        self.headers.push(line);
        self
    }

    /// Sends it, and again while small journals are full for a moment.
    pub(super) fn send(&self, cluster: &Cluster) -> Verdict {
        let (port, path) = cluster.entrance(self.node, &self.path);
        cluster.poll("the journals have space", || {
            let verdict = match self.method {
                Some(method) if self.effect == Effect::Stream => {
                    self.open_stream(method, port, &path)
                }
                Some(method) => self.call(method, port, &path),
                None => cluster.runtime().block_on(self.call_grpc(port)),
            };
            let is_full = |text: &str| text.contains("wait for learners to catch up");
            Some(verdict).filter(|it| !matches!(it, Verdict::Failed(text) if is_full(text)))
        })
    }

    fn call(&self, method: &str, port: u16, path: &str) -> Verdict {
        let headers: Vec<&str> = self.headers.iter().map(String::as_str).collect();
        let raw::Raw { status, body, .. } = raw::call(port, method, path, &headers, &self.body);
        let start: String = body.chars().take(400).collect();
        // A stream of lines begins with 200, and has the status of each line in its answer.
        let of_line =
            start.split_once(r#""status":"#).and_then(|(_, it)| it.get(..3)?.parse().ok());
        match of_line.unwrap_or(status) {
            // etcd says "election: no leader" and the like with these two.
            500 | 501 if self.path.starts_with("/v3/") => Verdict::Refused,
            status => verdict(status, start),
        }
    }

    /// Reads only the status of the answer.
    fn open_stream(&self, method: &str, port: u16, path: &str) -> Verdict {
        let length = self.body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
        let mut stream = secured::connect(port);
        // A node may refuse the request before it has read everything.
        drop(stream.write_all(&[head.as_bytes(), &self.body].concat()));
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).unwrap();
        verdict(line.split(' ').nth(1).unwrap().parse().unwrap(), line)
    }

    async fn call_grpc(&self, port: u16) -> Verdict {
        let stream = TcpStream::connect(address(port)).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::post(format!("http://127.0.0.1:{port}{}", self.path))
            .header("content-type", "application/grpc")
            .body(Full::new(self.body.clone()));
        let (head, body) = sender.send_request(request.unwrap()).await.unwrap().into_parts();
        let status = if head.headers.contains_key("grpc-status") {
            head.headers
        } else if self.effect == Effect::Stream {
            return Verdict::Applied;
        } else {
            body.collect().await.unwrap().trailers().unwrap().clone()
        };
        match status["grpc-status"].to_str().unwrap().parse().unwrap() {
            0 => Verdict::Applied,
            code if GRPC_FAILURES.contains(&code) => Verdict::Failed(format!("{status:?}")),
            _ => Verdict::Refused,
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (method, path, node) = (self.method.unwrap_or("gRPC"), &self.path, self.node);
        let (url, body) = (path.len(), self.body.len());
        write!(f, "{method} {path:.40} at {node}, with {url} bytes of URL and {body} of body")
    }
}

fn verdict(status: u16, text: String) -> Verdict {
    match status {
        200..=299 => Verdict::Applied,
        400..=499 => Verdict::Refused,
        _ => Verdict::Failed(text),
    }
}
