//! gRPC callers, of which many share an HTTP/2 connection, as gRPC's own clients do.

use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use h2::client::{self, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use http::{Method, Request, StatusCode, Uri};
use prost::Message;
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, spawn_local};

use super::{BROKEN, Setback, UNREACHABLE, UNREADABLE, connect};

/// Bytes before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Unread bytes that a stream or a connection may have. Go's client lets its windows grow to this.
pub(super) const WINDOW_BYTES: u32 = 16 << 20;

/// What is asked, and what a grant looks like.
pub(crate) struct Work {
    /// `/package.Service/Method`.
    pub(crate) path: &'static str,
    /// The message of a number, with its prefix.
    pub(crate) message: Box<dyn Fn(u64) -> Bytes>,
    /// Says of the message of an answer what is wrong with it.
    pub(crate) check: fn(&[u8]) -> Result<(), &'static str>,
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

/// `message` with its prefix.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("a message is far smaller than 4 GiB"));
    message.encode(&mut out).expect("a buffer grows as it must");
    out.freeze()
}

/// The message behind its prefix, when all of it is there and it is not compressed.
fn unframed(body: &[u8]) -> Option<&[u8]> {
    let (prefix, message) = body.split_at_checked(PREFIX_BYTES)?;
    let (is_compressed, length) = prefix.split_first()?;
    let length = u32::from_be_bytes(length.try_into().ok()?);
    let is_whole = u32::try_from(message.len()).is_ok_and(|found| found == length);
    (*is_compressed == 0 && is_whole).then_some(message)
}

/// The length of the message that `bytes` begin with, with its prefix.
fn framed_bytes(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(bytes.get(1..PREFIX_BYTES)?.try_into().ok()?);
    Some(PREFIX_BYTES + usize::try_from(length).ok()?)
}

fn decoded<A: Message + Default>(message: Bytes) -> Result<A, Setback> {
    A::decode(message).map_err(|_| refused(UNREADABLE))
}

/// A connection to a node that callers share.
#[derive(Debug)]
pub(crate) struct Channel {
    address: SocketAddr,
    connection: Mutex<Option<Connection>>,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Bytes>,
    driver: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Channel {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, connection: Mutex::new(None) }
    }

    /// What sends requests, on a new connection where there is none. Those who ask meanwhile wait
    /// for the same one.
    async fn sender(&self) -> Result<SendRequest<Bytes>, Setback> {
        let mut open = self.connection.lock().await;
        if let Some(connection) = open.as_ref() {
            return Ok(connection.sender.clone());
        }
        let stream = connect(self.address).await?;
        let mut builder = client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (sender, connection) = builder.handshake(stream).await.map_err(|_| UNREACHABLE)?;
        // Its end shows in the next request.
        let driver = spawn_local(async move { drop(connection.await) }).abort_handle();
        Ok(open.insert(Connection { sender, driver }).sender.clone())
    }

    /// Sends one message, and returns the one message of the answer.
    pub(super) async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<A, Setback> {
        decoded(self.exchange(self.uri(path), framed(request)).await?)
    }

    async fn exchange(&self, uri: Uri, request: Bytes) -> Result<Bytes, Setback> {
        let mut sender = self.sender().await?.ready().await.map_err(|_| BROKEN)?;
        let (answer, mut stream) = sender.send_request(post(uri), false).map_err(|_| BROKEN)?;
        stream.send_data(request, true).map_err(|_| BROKEN)?;
        let body = read(answer).await?;
        let message = unframed(&body).ok_or_else(|| refused("not one message"))?;
        Ok(body.slice_ref(message))
    }

    fn uri(&self, path: &str) -> Uri {
        format!("http://{}{path}", self.address).parse().expect("an address and a path make a URL")
    }

    /// Opens a stream, and sends the first message.
    pub(super) async fn open(&self, path: &str, first: Bytes) -> Result<Stream, Setback> {
        let request = post(self.uri(path));
        let mut sender = self.sender().await?.ready().await.map_err(|_| BROKEN)?;
        let (answer, mut requests) = sender.send_request(request, false).map_err(|_| BROKEN)?;
        requests.send_data(first, false).map_err(|_| BROKEN)?;
        let answer = answer.await.map_err(|_| BROKEN)?;
        grant(answer.headers(), true)?;
        Ok(Stream { answers: answer.into_body(), requests, unread: BytesMut::new() })
    }

    pub(super) fn hang_up(&self) {
        // Whoever has it locked is connecting anew.
        if let Ok(mut connection) = self.connection.try_lock() {
            *connection = None;
        }
    }
}

/// A stream whose answers go on.
pub(super) struct Stream {
    answers: RecvStream,
    requests: SendStream<Bytes>,
    unread: BytesMut,
}

impl Stream {
    /// The next message; `None` at the end. Cancel-safe.
    pub(super) async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, Setback> {
        loop {
            if let Some(bytes) = framed_bytes(&self.unread).filter(|it| *it <= self.unread.len()) {
                let mut message = self.unread.split_to(bytes).freeze();
                message.advance(PREFIX_BYTES);
                return decoded(message).map(Some);
            }
            let Some(more) = chunk(&mut self.answers).await? else {
                let trailers = self.answers.trailers().await.map_err(|_| BROKEN)?;
                return grant(&trailers.unwrap_or_default(), false).map(|()| None);
            };
            self.unread.extend_from_slice(&more);
        }
    }

    pub(super) fn send(&mut self, message: &impl Message) -> Result<(), Setback> {
        self.requests.send_data(framed(message), false).map_err(|_| BROKEN)
    }
}

/// One who asks over gRPC.
#[derive(Debug)]
pub(crate) struct Caller {
    channel: Rc<Channel>,
    uri: Uri,
    work: Rc<Work>,
}

impl Caller {
    pub(crate) fn new(channel: Rc<Channel>, work: Rc<Work>) -> Self {
        let uri = channel.uri(work.path);
        Self { channel, uri, work }
    }

    pub(super) async fn ask(&mut self, number: u64) -> Result<(), Setback> {
        let message = self.channel.exchange(self.uri.clone(), (self.work.message)(number)).await?;
        (self.work.check)(&message).map_err(refused)
    }

    pub(super) fn hang_up(&mut self) {
        self.channel.hang_up();
    }
}

fn post(uri: Uri) -> Request<()> {
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.uri_mut() = uri;
    let headers = request.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    request
}

/// The body of an answer whose trailers say that all is well.
async fn read(answer: client::ResponseFuture) -> Result<Bytes, Setback> {
    let answer = answer.await.map_err(|_| BROKEN)?;
    if answer.status() != StatusCode::OK {
        return Err(Setback::Refused(format!("status {}", answer.status().as_u16())));
    }
    // An answer without a message has its status in the headers.
    grant(answer.headers(), true)?;
    let mut stream = answer.into_body();
    let mut body = chunk(&mut stream).await?.unwrap_or_default();
    if let Some(second) = chunk(&mut stream).await? {
        let mut all = BytesMut::with_capacity(framed_bytes(&body).unwrap_or(0));
        all.extend_from_slice(&body);
        all.extend_from_slice(&second);
        while let Some(more) = chunk(&mut stream).await? {
            all.extend_from_slice(&more);
        }
        body = all.freeze();
    }
    let trailers = stream.trailers().await.map_err(|_| BROKEN)?.unwrap_or_default();
    grant(&trailers, false)?;
    Ok(body)
}

pub(super) async fn chunk(stream: &mut RecvStream) -> Result<Option<Bytes>, Setback> {
    let Some(chunk) = stream.data().await else { return Ok(None) };
    let chunk = chunk.map_err(|_| BROKEN)?;
    stream.flow_control().release_capacity(chunk.len()).map_err(|_| BROKEN)?;
    Ok(Some(chunk))
}

fn grant(headers: &HeaderMap, may_be_silent: bool) -> Result<(), Setback> {
    match headers.get("grpc-status").map(|status| status.to_str().unwrap_or("unreadable")) {
        Some("0") => Ok(()),
        None if may_be_silent => Ok(()),
        status => {
            let said = headers.get("grpc-message").and_then(|said| said.to_str().ok());
            let said = said.map(|said| format!(": {}", said.replace("%20", " ")));
            let (status, said) = (status.unwrap_or("missing"), said.unwrap_or_default());
            Err(Setback::Refused(format!("gRPC status {status}{said}")))
        }
    }
}

fn refused(why: &'static str) -> Setback {
    Setback::Refused(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_found_behind_its_prefix_and_only_when_whole() {
        let body = [0, 0, 0, 0, 2, 7, 8];
        assert_eq!(unframed(&body), Some(&[7, 8][..]));
        assert_eq!(unframed(&body[..6]), None, "cut off");
        assert_eq!(unframed(&[1, 0, 0, 0, 0]), None, "compressed");
        assert_eq!(unframed(&[0, 0]), None);
    }

    #[test]
    fn only_status_zero_grants() {
        let mut headers = HeaderMap::new();
        assert!(grant(&headers, true).is_ok() && grant(&headers, false).is_err());
        headers.insert("grpc-status", "14".parse().unwrap());
        let refused = Setback::Refused("gRPC status 14".to_owned());
        assert_eq!(grant(&headers, true), Err(refused));
        headers.insert("grpc-status", "0".parse().unwrap());
        assert!(grant(&headers, false).is_ok());
    }
}
