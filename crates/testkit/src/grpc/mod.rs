//! A client of gRPC, for tests and measurements. It shares no code with the daemon's.

#![expect(clippy::missing_errors_doc, reason = "every call fails as `Error` says")]

pub mod blocking;

use std::net::SocketAddr;

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use hyper::{Request, Uri};
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::AbortHandle;

/// Bytes before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Unread bytes that a stream or a connection may have. Go's client lets its windows grow to this.
pub const WINDOW_BYTES: u32 = 16 << 20;

const GRPC: &str = "application/grpc";

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No connection could be opened.
    #[error("cannot connect: {0}")]
    Unreachable(#[from] std::io::Error),
    /// The stream or its connection has failed.
    #[error("connection broken: {0}")]
    Broken(#[from] h2::Error),
    /// The answer breaks a rule of gRPC.
    #[error("{0}")]
    Garbled(&'static str),
    /// The server has ended the call with this code and text.
    #[error("gRPC status {0}: {1}")]
    Status(u16, String),
}

/// A connection that calls share. The first call opens it, and dropping it ends all calls.
#[derive(Debug)]
pub struct Channel {
    address: SocketAddr,
    settings: Builder,
    open: Mutex<Option<Open>>,
}

#[derive(Debug)]
struct Open {
    sender: SendRequest<Bytes>,
    driver: AbortHandle,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Channel {
    /// A channel with large windows.
    pub fn new(address: SocketAddr) -> Self {
        Self::with_windows(address, WINDOW_BYTES, WINDOW_BYTES)
    }

    fn with_windows(address: SocketAddr, of_stream: u32, of_all: u32) -> Self {
        let mut settings = Builder::new();
        settings.initial_window_size(of_stream).initial_connection_window_size(of_all);
        Self { address, settings, open: Mutex::new(None) }
    }

    /// The URI of the method at `path`. A load builds it once, and clones it for each call.
    pub fn uri(&self, path: &str) -> Uri {
        format!("http://{}{path}", self.address).parse().unwrap()
    }

    /// Sends one message, and returns the one message of the answer.
    pub async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<A, Error> {
        decoded(self.exchange(self.uri(path), framed(request)).await?)
    }

    /// The same with bytes. The request has its prefix, and the answer has none.
    pub async fn exchange(&self, uri: Uri, request: Bytes) -> Result<Bytes, Error> {
        self.start(uri, HeaderMap::new(), request, true).await?.only().await
    }

    /// Begins a call that can send more requests.
    pub async fn stream(&self, path: &str, first: &impl Message) -> Result<Stream, Error> {
        self.start(self.uri(path), HeaderMap::new(), framed(first), false).await
    }

    /// Closes the connection. The next call opens a new one.
    pub fn hang_up(&self) {
        // A call that holds the lock is opening a new one already.
        if let Ok(mut open) = self.open.try_lock() {
            *open = None;
        }
    }

    async fn start(
        &self,
        uri: Uri,
        mut headers: HeaderMap,
        first: Bytes,
        is_last: bool,
    ) -> Result<Stream, Error> {
        let mut request = Request::post(uri).body(()).unwrap();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        *request.headers_mut() = headers;
        let (head, mut requests) = self.sender().await?.send_request(request, false)?;
        // The server may refuse a call before its first message. The answer then tells why.
        requests.send_data(first, is_last).ok();
        Ok(Stream { requests, head, body: None, end: None, unread: BytesMut::new() })
    }

    async fn sender(&self) -> Result<SendRequest<Bytes>, Error> {
        let mut open = self.open.lock().await;
        if let Some(open) = open.as_ref() {
            return Ok(open.sender.clone());
        }
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = self.settings.handshake(socket).await?;
        let driver = tokio::spawn(connection).abort_handle();
        Ok(open.insert(Open { sender, driver }).sender.clone())
    }
}

/// A call that has begun.
#[derive(Debug)]
pub struct Stream {
    requests: SendStream<Bytes>,
    head: ResponseFuture,
    /// The answer, once its head has arrived.
    body: Option<RecvStream>,
    /// The headers or trailers with the status, once they have arrived.
    end: Option<HeaderMap>,
    /// What has arrived of the next messages.
    unread: BytesMut,
}

impl Stream {
    /// Sends one more request.
    pub fn send(&mut self, request: &impl Message) -> Result<(), Error> {
        Ok(self.requests.send_data(framed(request), false)?)
    }

    /// The next message; `None` if the call has ended well. Cancel-safe.
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, Error> {
        self.next_bytes().await?.map(decoded).transpose()
    }

    /// The message of an answer that must have exactly one.
    async fn only(&mut self) -> Result<Bytes, Error> {
        match (self.next_bytes().await?, self.next_bytes().await?) {
            (Some(message), None) => Ok(message),
            _ => Err(Error::Garbled("not one message")),
        }
    }

    /// Waits for the head of the answer.
    async fn begin(&mut self) -> Result<(), Error> {
        if self.body.is_none() {
            let (head, body) = (&mut self.head).await?.into_parts();
            self.body = Some(body);
            if head.status != 200 || head.headers.get(CONTENT_TYPE).is_none_or(|it| it != GRPC) {
                return Err(Error::Garbled("an answer that is not gRPC"));
            }
            self.end = head.headers.contains_key("grpc-status").then_some(head.headers);
        }
        Ok(())
    }

    async fn next_bytes(&mut self) -> Result<Option<Bytes>, Error> {
        self.begin().await?;
        let body = self.body.as_mut().unwrap();
        loop {
            match framed_length(&self.unread)? {
                Some(length) if length <= self.unread.len() => {
                    return Ok(Some(self.unread.split_to(length).freeze().slice(PREFIX_BYTES..)));
                }
                Some(length) => self.unread.reserve(length - self.unread.len()),
                None => {}
            }
            if let Some(end) = &self.end {
                check_status(end)?;
                return self
                    .unread
                    .is_empty()
                    .then_some(None)
                    .ok_or(Error::Garbled("half a message"));
            }
            match chunk(body).await? {
                // Most messages arrive in one piece, and need no copy.
                Some(all) if self.unread.is_empty() && framed_length(&all)? == Some(all.len()) => {
                    return Ok(Some(all.slice(PREFIX_BYTES..)));
                }
                Some(part) => self.unread.extend_from_slice(&part),
                None => self.end = Some(body.trailers().await?.unwrap_or_default()),
            }
        }
    }
}

/// The next bytes of a body. The server may then send as many more.
pub async fn chunk(body: &mut RecvStream) -> Result<Option<Bytes>, Error> {
    let Some(chunk) = body.data().await.transpose()? else { return Ok(None) };
    body.flow_control().release_capacity(chunk.len())?;
    Ok(Some(chunk))
}

/// `message` with its prefix.
pub fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(length.try_into().unwrap());
    message.encode(&mut out).unwrap();
    out.freeze()
}

/// The length of the first message with its prefix; `None` until the prefix is whole.
fn framed_length(bytes: &[u8]) -> Result<Option<usize>, Error> {
    match bytes.first_chunk::<PREFIX_BYTES>() {
        Some([0, length @ ..]) => {
            Ok(usize::try_from(u32::from_be_bytes(*length)).ok().map(|it| PREFIX_BYTES + it))
        }
        Some(_) => Err(Error::Garbled("a compressed message")),
        None => Ok(None),
    }
}

fn decoded<A: Message + Default>(message: Bytes) -> Result<A, Error> {
    A::decode(message).map_err(|_| Error::Garbled("a message that cannot be read"))
}

fn check_status(headers: &HeaderMap) -> Result<(), Error> {
    let text = |name| headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
    match text("grpc-status").parse() {
        Ok(0) => Ok(()),
        Ok(code) => Err(Error::Status(code, text("grpc-message").to_owned())),
        Err(_) => Err(Error::Garbled("an answer without a status")),
    }
}

#[cfg(test)]
mod tests {
    use hyper::Response;
    use tokio::net::TcpListener;

    use super::*;

    /// The result of a call to a server that answers with these chunks and this status.
    async fn answered(chunks: &'static [&[u8]], status: &'static str) -> Result<Bytes, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let channel = Channel::new(listener.local_addr().unwrap());
        tokio::spawn(async move {
            let socket = listener.accept().await.unwrap().0;
            let mut server = h2::server::handshake(socket).await.unwrap();
            let (_request, mut answer) = server.accept().await.unwrap().unwrap();
            let head = Response::builder().header(CONTENT_TYPE, GRPC).body(()).unwrap();
            let mut body = answer.send_response(head, false).unwrap();
            for chunk in chunks {
                body.send_data(Bytes::from_static(chunk), false).unwrap();
            }
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static(status));
            body.send_trailers(trailers).unwrap();
            server.accept().await
        });
        channel.exchange(channel.uri("/a/b"), framed(&())).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_message_is_found_behind_its_prefix_and_only_when_whole() {
        assert_eq!(answered(&[&[0, 0, 0, 0, 2, 7, 8]], "0").await.unwrap()[..], [7, 8]);
        assert_eq!(answered(&[&[0, 0], &[0, 0, 2, 7], &[8]], "0").await.unwrap()[..], [7, 8]);
        assert_eq!(answered(&[&[0, 0, 0, 0, 2, 7]], "0").await.unwrap_err(), "half a message");
        assert_eq!(answered(&[&[0, 0]], "0").await.unwrap_err(), "half a message");
        assert_eq!(answered(&[&[1, 0, 0, 0, 0]], "0").await.unwrap_err(), "a compressed message");
        assert_eq!(answered(&[&[0; 10]], "0").await.unwrap_err(), "not one message");
    }

    #[tokio::test]
    async fn only_status_zero_grants() {
        assert_eq!(answered(&[&[0; 5]], "14").await.unwrap_err(), "gRPC status 14: ");
        assert_eq!(answered(&[&[0; 5]], "").await.unwrap_err(), "an answer without a status");
    }
}
