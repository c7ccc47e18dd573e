//! Wraps the socket of a served connection, to record the caller's activity and to close an evicted
//! connection unless a request has just arrived.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use rustix::io::ioctl_fionread;

use super::slots::{BusyGuard, ConnectionActivity};
use crate::stream::Stream;

/// A vectored write below this size is copied into one buffer, which the kernel sends with less
/// work than several buffers.
const COALESCED_WRITE_BYTES_MAX: usize = 1024;

/// The socket of a served connection. If the connection is evicted and no request has arrived, a
/// read reports end of file, as if the caller had closed the connection.
#[derive(Debug)]
pub(crate) struct ServedSocket {
    io: TokioIo<Stream>,
    /// Whether the connection is busy, idle, or evicted to make space for another caller.
    activity: Arc<ConnectionActivity>,
    /// Keeps the connection busy while a write is blocked on the caller. The rest of a long
    /// response may still be buffered at that time.
    blocked_write_guard: Option<BusyGuard>,
    /// Whether reads continue normally after the connection was evicted for another caller. This is
    /// set for HTTP/2, which closes the connection itself.
    ignores_eviction: bool,
}

impl ServedSocket {
    pub(crate) fn new(stream: Stream, activity: Arc<ConnectionActivity>) -> Self {
        Self {
            io: TokioIo::new(stream),
            activity,
            blocked_write_guard: None,
            ignores_eviction: false,
        }
    }

    /// Wraps the socket of an HTTP/2 connection. Reads continue after the connection is evicted for
    /// another caller, because HTTP/2 can announce the close and perform it gracefully.
    pub(crate) fn for_http2(stream: Stream, activity: Arc<ConnectionActivity>) -> Self {
        Self { ignores_eviction: true, ..Self::new(stream, activity) }
    }

    pub(crate) fn into_stream(self) -> Stream {
        self.io.into_inner()
    }

    /// Marks the connection as busy while the write is pending, and passes the result through.
    fn track_blocked_write<T>(&mut self, written: Poll<T>) -> Poll<T> {
        if written.is_ready() {
            self.blocked_write_guard = None;
        } else if self.blocked_write_guard.is_none() {
            self.blocked_write_guard = Some(self.activity.mark_busy());
        }
        written
    }
}

impl Read for ServedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let before = self.io.inner().read_count();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if read.is_ready() || self.io.inner().read_count() != before {
            self.activity.record_activity();
        } else if !self.ignores_eviction
            && self.activity.is_evicted()
            // The kernel may have bytes that the runtime has not noticed yet.
            && ioctl_fionread(self.io.inner().tcp()).is_ok_and(|unread| unread == 0)
        {
            return Poll::Ready(Ok(()));
        }
        read
    }
}

impl Write for ServedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.track_blocked_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut joined = [0; COALESCED_WRITE_BYTES_MAX];
        if let Ok(length) = io::Write::write_vectored(&mut joined.as_mut_slice(), parts)
            && length < COALESCED_WRITE_BYTES_MAX
        {
            return self.poll_write(cx, joined.split_at(length).0);
        }
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        self.track_blocked_write(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, the last bytes of a response can block here rather than in a write.
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.track_blocked_write(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Write as _;
    use std::time::Duration;

    use hyper::rt::ReadBuf;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_rustls::TlsStream;

    use super::*;
    use crate::fixture::{Authority, TIMEOUT, with_timeout};
    use crate::{Tls, TlsMode};

    #[tokio::test]
    async fn a_connection_with_an_unread_request_stays() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        caller.write_all(b"GET").unwrap();
        let activity = Arc::new(ConnectionActivity::new());
        let mut socket = ServedSocket::new(plain(stream), Arc::clone(&activity));
        let mut read = async |is_ready_now: bool| {
            activity.evict_now();
            let mut bytes = [0; 8];
            let mut buffer = ReadBuf::new(&mut bytes);
            let mut first = true;
            let read = poll_fn(|cx| {
                let read = Pin::new(&mut socket).poll_read(cx, buffer.unfilled());
                assert!(!first || read.is_ready() == is_ready_now);
                first = false;
                read
            });
            with_timeout(read).await.unwrap();
            buffer.filled().to_vec()
        };
        // The kernel has the request, but the runtime has not noticed yet.
        assert_eq!(read(false).await, b"GET");
        assert_eq!(read(true).await, b"");
    }

    #[tokio::test]
    async fn a_connection_stays_for_a_request_that_was_read_before_its_eviction() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let activity = Arc::new(ConnectionActivity::new());
        let mut socket = ServedSocket::new(plain(stream), Arc::clone(&activity));
        activity.evict_now();
        let _busy = activity.mark_busy();
        // If the read reported the end, the server would drop the request.
        let mut bytes = [0; 8];
        let mut buffer = ReadBuf::new(&mut bytes);
        let read =
            poll_fn(|cx| Poll::Ready(Pin::new(&mut socket).poll_read(cx, buffer.unfilled())));
        assert!(read.await.is_pending());
    }

    #[tokio::test]
    async fn a_connection_stays_when_a_part_of_a_tls_record_arrives() {
        let authority = Authority::new();
        let own = authority.issue("node", |_| {});
        let node = authority.certify(TlsMode::Required, Some(own));
        let caller = Tls::default();
        caller.set(Some(authority.certify(TlsMode::Required, None)));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let accepted = async {
            let (stream, _) = listener.accept().await.unwrap();
            node.accept(stream, TIMEOUT, true).await.unwrap()
        };
        let theirs = caller.connect("node", || TcpStream::connect(address));
        let (theirs, stream) = tokio::join!(theirs, accepted);
        let Stream::Tls(theirs) = theirs.unwrap() else { panic!("it must encrypt") };
        let TlsStream::Client(theirs) = *theirs else { panic!("it has called") };
        let (socket, mut tls) = theirs.into_inner();
        let mut tcp = TcpStream::from(socket);
        tcp.set_nodelay(true).unwrap();
        tls.writer().write_all(b"GET").unwrap();
        let mut record = Vec::new();
        tls.write_tls(&mut record).unwrap();
        let (part, rest) = record.split_at(record.len() / 2);

        let activity = Arc::new(ConnectionActivity::new());
        let mut socket = ServedSocket::new(stream, Arc::clone(&activity));
        activity.evict_now();
        tcp.write_all(part).await.unwrap();
        let mut bytes = [0; 8];
        let mut buffer = ReadBuf::new(&mut bytes);
        let mut read = poll_fn(|cx| Pin::new(&mut socket).poll_read(cx, buffer.unfilled()));
        assert!(tokio::time::timeout(Duration::from_millis(100), &mut read).await.is_err());
        assert!(!activity.is_evicted());
        tcp.write_all(rest).await.unwrap();
        with_timeout(read).await.unwrap();
        assert_eq!(buffer.filled(), b"GET");
    }

    fn plain(stream: std::net::TcpStream) -> Stream {
        Stream::Plain(TcpStream::from_std(stream).unwrap())
    }
}
