//! Limits the connections of a port, and closes idle ones to make room for new callers.
//!
//! Only a connection that waits for a request is closed. HTTP cannot prevent that a caller sends
//! the next request at the same moment, so the socket itself decides ([`Wire`]): it looks for
//! unread bytes directly before it ends.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use rustix::io::ioctl_fionread;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::body::{Body, BodyError};
use super::stream::Stream;

/// One of so many places is kept free for the next callers, as long as there are connections that
/// wait for a request.
const FREE_PART: usize = 16;

/// The most places that are kept free.
const FREE_MAX: usize = 32;

/// How long a connection is kept after an answer, because the caller's next request may be on the
/// way. The newest connections are kept as long, for their first request.
const GRACE_PERIOD: Duration = Duration::from_millis(200);

/// A shorter answer is copied into one piece: the kernel sends that with less work than several.
const JOINED_BYTES_MAX: usize = 1024;

/// The connections of one port.
#[derive(Debug, Clone, Default)]
pub(super) struct ConnectionSlots(Arc<Mutex<Taken>>);

#[derive(Debug, Default)]
struct Taken {
    next: u64,
    activities: BTreeMap<u64, Arc<Activity>>,
}

/// The place of one connection, until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    slots: ConnectionSlots,
    number: u64,
    activity: Arc<Activity>,
}

/// What one connection is doing.
#[derive(Debug)]
pub(super) struct Activity {
    state: Mutex<State>,
    eviction: Notify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct State {
    /// Requests without a complete answer, and one more while the caller does not read.
    busy: usize,
    /// When the caller last sent something, or got the end of an answer.
    since: Instant,
    /// The caller has sent a request before.
    has_requested: bool,
    /// Another caller needs the place. Nothing is busy then.
    is_evicted: bool,
}

/// Keeps a connection from being closed, until this is dropped.
#[derive(Debug)]
pub(super) struct Busy(Arc<Activity>);

impl ConnectionSlots {
    /// A place, if fewer than `most` are taken.
    pub(super) fn take(&self, most: usize) -> Option<ConnectionSlot> {
        let mut taken = lock(&self.0);
        if taken.activities.len() >= most {
            return None;
        }
        let (number, activity) = (taken.next, Arc::new(Activity::new()));
        taken.next += 1;
        taken.activities.insert(number, Arc::clone(&activity));
        drop(taken);
        Some(ConnectionSlot { slots: self.clone(), number, activity })
    }

    /// Closes connections that wait for a request until some of `most` places are free. Those that
    /// have waited longest go first. Returns whether there were any.
    ///
    /// Callers who send one request after the other keep their connections, so many callers who say
    /// nothing cannot cost them an answer.
    pub(super) fn evict_idle(&self, most: usize) -> bool {
        let free = (most / FREE_PART).clamp(1, FREE_MAX).min(most / 2);
        let taken = lock(&self.0);
        if taken.activities.len() + free <= most {
            return false;
        }
        // Copies, because the connections go on while these are sorted.
        let states = taken.activities.values().map(|activity| (*lock(&activity.state), activity));
        let staying: Vec<_> = states.filter(|(state, _)| !state.is_evicted).collect();
        let excess = (staying.len() + free).saturating_sub(most);
        let mut waiting: Vec<_> = staying.iter().filter(|(state, _)| state.busy == 0).collect();
        waiting.sort_by_key(|(state, _)| state.since);
        let silent = waiting.iter().filter(|(state, _)| !state.has_requested).count();
        let mut old = silent.saturating_sub(free);
        waiting.retain(|(state, _)| {
            let is_old = !state.has_requested && old > 0;
            old -= usize::from(is_old);
            is_old || state.since.elapsed() >= GRACE_PERIOD
        });
        let mut is_any = false;
        for (state, activity) in waiting.into_iter().take(excess) {
            is_any |= activity.evict(*state);
        }
        is_any
    }
}

impl ConnectionSlot {
    pub(super) fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.activity)
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        lock(&self.slots.0).activities.remove(&self.number);
    }
}

impl Activity {
    pub(super) fn new() -> Self {
        let state =
            State { busy: 0, since: Instant::now(), has_requested: false, is_evicted: false };
        Self { state: Mutex::new(state), eviction: Notify::new() }
    }

    pub(super) fn busy(self: &Arc<Self>) -> Busy {
        let mut state = lock(&self.state);
        state.busy += 1;
        state.has_requested = true;
        // The request may have arrived together with an earlier one; then no read has renewed this.
        state.renew();
        drop(state);
        Busy(Arc::clone(self))
    }

    /// Completes when the connection must be polled again, because it may have to end.
    pub(super) async fn notified(&self) {
        self.eviction.notified().await;
    }

    /// Completes when another caller needs the place.
    pub(super) async fn evicted(&self) {
        // What was asked earlier may no longer count.
        while !lock(&self.state).is_evicted {
            self.notified().await;
        }
    }

    /// Whether there is a request without a complete answer.
    pub(super) fn is_busy(&self) -> bool {
        lock(&self.state).busy > 0
    }

    /// Completes when the connection has had no request for so long, or when another caller needs
    /// the place.
    pub(super) async fn unused(&self, timeout: Duration) {
        loop {
            let State { busy, since, is_evicted, .. } = *lock(&self.state);
            let left = timeout.saturating_sub(since.elapsed());
            if is_evicted || busy == 0 && left.is_zero() {
                return;
            }
            let left = if busy > 0 { timeout } else { left };
            tokio::select! {
                () = self.notified() => {}
                () = sleep(left) => {}
            }
        }
    }

    /// Asks the connection to end, unless anything has happened on it since it was in `state`.
    fn evict(&self, state: State) -> bool {
        let mut now = lock(&self.state);
        if *now != state {
            return false;
        }
        now.is_evicted = true;
        drop(now);
        self.eviction.notify_one();
        true
    }

    /// The caller is there: the connection stays, and others are asked first.
    pub(super) fn renew(&self) {
        lock(&self.state).renew();
    }
}

impl State {
    fn renew(&mut self) {
        self.since = Instant::now();
        self.is_evicted = false;
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.busy -= 1;
        state.renew();
    }
}

/// The states are complete whatever panicked next to them.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The socket of a connection. When the connection must leave and no request has arrived, it ends
/// as if the caller had closed it.
#[derive(Debug)]
pub(super) struct Wire {
    io: TokioIo<Stream>,
    activity: Arc<Activity>,
    /// While the caller does not read. The rest of a long answer may still be in memory then.
    blocked: Option<Busy>,
    /// Whether the connection ends itself when it must leave.
    is_lasting: bool,
}

impl Wire {
    pub(super) fn new(stream: Stream, activity: Arc<Activity>) -> Self {
        Self { io: TokioIo::new(stream), activity, blocked: None, is_lasting: false }
    }

    /// The socket of a connection that can say goodbye, so it ends itself when it must leave.
    pub(super) fn lasting(stream: Stream, activity: Arc<Activity>) -> Self {
        Self { is_lasting: true, ..Self::new(stream, activity) }
    }

    pub(super) fn into_stream(self) -> Stream {
        self.io.into_inner()
    }

    fn after_write<T>(&mut self, written: Poll<T>) -> Poll<T> {
        if written.is_ready() {
            self.blocked = None;
        } else if self.blocked.is_none() {
            self.blocked = Some(self.activity.busy());
        }
        written
    }
}

impl Read for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let before = self.io.inner().arrivals();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if read.is_ready() || self.io.inner().arrivals() != before {
            self.activity.renew();
        } else if !self.is_lasting
            && lock(&self.activity.state).is_evicted
            // The runtime may not know yet what the kernel has.
            && ioctl_fionread(self.io.inner().tcp()).is_ok_and(|unread| unread == 0)
        {
            return Poll::Ready(Ok(()));
        }
        read
    }
}

impl Write for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.after_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut joined = [0; JOINED_BYTES_MAX];
        if let Ok(length) = io::Write::write_vectored(&mut &mut joined[..], parts)
            && length < JOINED_BYTES_MAX
        {
            return self.poll_write(cx, joined.split_at(length).0);
        }
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        self.after_write(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, the end of an answer waits here for its caller.
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.after_write(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// The body of an answer. Its connection is busy until the body is complete.
#[derive(Debug)]
pub(super) struct Answering {
    body: Body,
    _busy: Busy,
}

impl Answering {
    pub(super) const fn new(body: Body, busy: Busy) -> Self {
        Self { body, _busy: busy }
    }
}

impl HttpBody for Answering {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::fixture::{Authority, TIMEOUT, in_time};
    use crate::http::{Tls, TlsMode};
    use hyper::rt::ReadBuf;
    use std::future::poll_fn;
    use std::io::Write as _;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_rustls::TlsStream;

    #[test]
    fn those_that_wait_longest_leave_first() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        assert!(taken.len() == 4 && slots.take(4).is_none());
        taken[0].activity.renew();
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [1]);
        // The one that leaves counts as gone.
        assert!(!slots.evict_idle(4));
        // A request arrived before it left.
        taken[1].activity.renew();
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [2]);
    }

    #[test]
    fn busy_connections_stay_and_the_newest_one_gets_time_for_its_request() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        let mut busy: Vec<Busy> = taken[..3].iter().map(|slot| slot.activity.busy()).collect();
        assert!(!slots.evict_idle(4));
        std::thread::sleep(GRACE_PERIOD);
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [3]);
        busy.clear();
        // They have just got their answers, and may ask again at once.
        assert!(!slots.evict_idle(2));
        std::thread::sleep(GRACE_PERIOD);
        assert!(slots.evict_idle(2));
        assert_eq!(evicted(&taken), [0, 1, 3]);
    }

    #[test]
    fn callers_who_say_nothing_leave_before_one_who_got_an_answer() {
        let slots = ConnectionSlots::default();
        let taken: Vec<ConnectionSlot> = (0..4).map_while(|_| slots.take(4)).collect();
        drop(taken[0].activity.busy());
        for slot in &taken[1..] {
            slot.activity.renew();
        }
        assert!(slots.evict_idle(4));
        assert_eq!(evicted(&taken), [1]);
    }

    #[tokio::test]
    async fn a_connection_with_an_unread_request_stays() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        caller.write_all(b"GET").unwrap();
        let activity = Arc::new(Activity::new());
        let mut wire = Wire::new(plain(stream), Arc::clone(&activity));
        let mut read = async |is_ready_now: bool| {
            let state = *lock(&activity.state);
            assert!(activity.evict(state));
            let mut bytes = [0; 8];
            let mut buffer = ReadBuf::new(&mut bytes);
            let mut first = true;
            let read = poll_fn(|cx| {
                let read = Pin::new(&mut wire).poll_read(cx, buffer.unfilled());
                assert!(!first || read.is_ready() == is_ready_now);
                first = false;
                read
            });
            in_time(read).await.unwrap();
            buffer.filled().to_vec()
        };
        // The kernel has the request, but the runtime has not noticed yet.
        assert_eq!(read(false).await, b"GET");
        assert_eq!(read(true).await, b"");
    }

    #[tokio::test]
    async fn a_connection_stays_for_a_request_that_was_read_before_it_was_asked_to_leave() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let activity = Arc::new(Activity::new());
        let mut wire = Wire::new(plain(stream), Arc::clone(&activity));
        let state = *lock(&activity.state);
        assert!(activity.evict(state));
        let _busy = activity.busy();
        // An end would tell the server that the caller is gone, and it would drop the request.
        let mut bytes = [0; 8];
        let mut buffer = ReadBuf::new(&mut bytes);
        let read = poll_fn(|cx| Poll::Ready(Pin::new(&mut wire).poll_read(cx, buffer.unfilled())));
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
            node.accept(stream, TIMEOUT).await.unwrap()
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

        let activity = Arc::new(Activity::new());
        let mut wire = Wire::new(stream, Arc::clone(&activity));
        let state = *lock(&activity.state);
        assert!(activity.evict(state));
        tcp.write_all(part).await.unwrap();
        let mut bytes = [0; 8];
        let mut buffer = ReadBuf::new(&mut bytes);
        let mut read = poll_fn(|cx| Pin::new(&mut wire).poll_read(cx, buffer.unfilled()));
        assert!(tokio::time::timeout(Duration::from_millis(100), &mut read).await.is_err());
        assert!(!lock(&activity.state).is_evicted);
        tcp.write_all(rest).await.unwrap();
        in_time(read).await.unwrap();
        assert_eq!(buffer.filled(), b"GET");
    }

    fn plain(stream: std::net::TcpStream) -> Stream {
        Stream::Plain(TcpStream::from_std(stream).unwrap())
    }

    fn evicted(taken: &[ConnectionSlot]) -> Vec<usize> {
        let is_evicted = |it: &usize| lock(&taken[*it].activity.state).is_evicted;
        (0..taken.len()).filter(is_evicted).collect()
    }
}
