//! A client of gRPC for calls that run at the same time, stream, and have headers of their own.

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use paxosd::etcd::frame;
use paxosd::http::Body;
use paxosd::http::body::BodySender;
use prost::Message;
use testkit::ports::address;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::Cluster;

/// Only a failing test waits this long for an answer.
const TIMEOUT: Duration = Duration::from_secs(45);

/// The code and the text with which a call ends.
pub(super) type Status = (u16, String);

/// One connection.
#[derive(Clone)]
pub(super) struct Connection {
    runtime: Handle,
    sender: SendRequest<Body>,
    headers: HeaderMap,
}

/// A call that has begun.
pub(super) struct Call {
    runtime: Handle,
    requests: Option<BodySender>,
    begun: Option<JoinHandle<hyper::Result<Response<Incoming>>>>,
    response: Option<Response<Incoming>>,
    /// What has arrived of the next messages.
    unread: BytesMut,
}

impl Connection {
    /// A connection to the API port of a node.
    pub(super) fn to(cluster: &Cluster, node: &str) -> Self {
        Self::at(cluster, cluster.node(node).api_port)
    }

    /// As with gRPC's own clients, each stream has a window of 64 KiB.
    pub(super) fn at(cluster: &Cluster, port: u16) -> Self {
        let runtime = cluster.runtime();
        let sender = runtime.block_on(async {
            let stream = TcpStream::connect(address(port)).await.unwrap();
            stream.set_nodelay(true).unwrap();
            let mut builder = Builder::new(TokioExecutor::new());
            builder.initial_stream_window_size(65_535);
            let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            sender
        });
        Self { runtime, sender, headers: HeaderMap::new() }
    }

    /// The same connection, for calls with one more header.
    pub(super) fn with(&self, name: &'static str, value: &'static str) -> Self {
        let mut with = self.clone();
        with.headers.insert(name, value.parse().unwrap());
        with
    }

    /// Begins a call with one request.
    pub(super) fn call(&self, path: &str, request: &impl Message) -> Call {
        let mut call = self.stream(path, request);
        call.requests = None;
        call
    }

    /// Begins a call that can send more requests.
    pub(super) fn stream(&self, path: &str, first: &impl Message) -> Call {
        let (requests, _gone, body) = Body::channel(1);
        let mut request = Request::post(format!("http://node{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(body)
            .unwrap();
        request.headers_mut().extend(self.headers.clone());
        let mut call = Call {
            runtime: self.runtime.clone(),
            requests: Some(requests),
            begun: None,
            response: None,
            unread: BytesMut::new(),
        };
        call.send(first);
        call.begun = Some(self.runtime.spawn(self.sender.clone().send_request(request)));
        call
    }
}

impl Call {
    pub(super) fn send(&mut self, request: &impl Message) {
        self.send_all(std::slice::from_ref(request));
    }

    /// Sends requests in one write.
    pub(super) fn send_all(&mut self, requests: &[impl Message]) {
        let bytes = requests.iter().map(frame).collect::<Vec<_>>().concat();
        self.runtime.block_on(self.requests.as_mut().unwrap().send_data(bytes.into())).unwrap();
    }

    /// Waits until the response has begun.
    pub(super) fn begin(&mut self) {
        let Some(begun) = self.begun.take() else { return };
        let response = self.runtime.block_on(async { timeout(TIMEOUT, begun).await });
        let response = response.expect("an answer comes").unwrap().unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "application/grpc");
        self.response = Some(response);
    }

    /// The only message, of any length, or the status if that is an error.
    #[expect(clippy::unwrap_in_result, reason = "only the status is a result of the call")]
    pub(super) fn whole<T: Message + Default>(mut self) -> Result<T, Status> {
        self.begin();
        let (head, body) = self.response.take().unwrap().into_parts();
        let body = self.runtime.block_on(async { timeout(TIMEOUT, body.collect()).await });
        let body = body.expect("the answer ends").unwrap();
        let status = status(body.trailers().unwrap_or(&head.headers));
        if status.0 != 0 {
            return Err(status);
        }
        let mut bytes = body.to_bytes();
        let (is_compressed, length) = (bytes.get_u8(), bytes.get_u32());
        assert_eq!((is_compressed, usize::try_from(length).unwrap()), (0, bytes.len()));
        Ok(T::decode(bytes).unwrap())
    }

    /// The next message, or the status if there is none.
    pub(super) fn next<T: Message + Default>(&mut self) -> Result<T, Status> {
        self.begin();
        let Self { runtime, response, unread, .. } = self;
        let next = async {
            let response = response.as_mut().unwrap();
            loop {
                if let Some(message) = take_message(unread) {
                    return Ok(message);
                }
                let Some(frame) = response.frame().await else {
                    return Err(status(response.headers()));
                };
                match frame.unwrap().into_data() {
                    Ok(data) => unread.extend_from_slice(&data),
                    Err(frame) => return Err(status(frame.trailers_ref().unwrap())),
                }
            }
        };
        let answer = runtime.block_on(async { timeout(TIMEOUT, next).await });
        answer.unwrap_or_else(|_| panic!("no answer comes"))
    }

    /// Skips all messages, and returns the status.
    pub(super) fn status(mut self) -> Status {
        loop {
            if let Err(status) = self.next::<()>() {
                return status;
            }
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(begun) = &self.begun {
            begun.abort();
        }
    }
}

/// Takes the first message if it is complete. It may have any length.
fn take_message<T: Message + Default>(unread: &mut BytesMut) -> Option<T> {
    let (&[is_compressed, a, b, c, d], rest) = unread.split_first_chunk()?;
    assert_eq!(is_compressed, 0);
    let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap();
    (rest.len() >= length).then(|| T::decode(unread.split_to(5 + length).split_off(5)).unwrap())
}

fn status(headers: &HeaderMap) -> Status {
    let text = |name| headers.get(name).map_or("", |it| it.to_str().unwrap());
    (text("grpc-status").parse().expect("a gRPC status"), text("grpc-message").to_owned())
}
