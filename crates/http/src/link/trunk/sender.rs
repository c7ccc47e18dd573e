//! The dialler's end of a trunk, which is a connection that several links share. Any thread may
//! write to the socket without blocking, and the trunk's task writes whatever remains.

use std::collections::BTreeMap;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::buf::Chain;
use bytes::{Buf as _, Bytes, BytesMut};
use hyper::HeaderMap;
use parking_lot::Mutex;
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::NodeId;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};

use super::liveness::Liveness;
use super::outbox::Outbox;
use super::record::{RECORD_BODY_BYTES_MAX, Record, invalid_data_error, kind, take_u32};
use super::{Checks, TrunkOptions};
use crate::budget::MemoryBudget;
use crate::link::socket::LinkSocket;
use crate::link::{Identity, SendError, UNRESPONSIVE_TIMEOUT};
use crate::poll_on_wake::PollOnWake;
use crate::stream::Stream;
use crate::tls::Secured;

/// The maximum number of writes that one thread makes in a row. The connection's own task then
/// writes the rest.
const CONSECUTIVE_WRITES_MAX: usize = 8;

/// How often a stopping node checks whether its frames have been written.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

const CLOSED_BY_PEER_REASON: &str = "the peer closed it";

/// The dialler's end of a shared connection, with its links. The connection closes with its last
/// link.
pub(in crate::link) struct Trunk {
    pub(super) socket: LinkSocket,
    /// The links of this connection, and the records that they have yet to send.
    state: Mutex<TrunkState>,
    /// Wakes the connection's task when there is something to write.
    wake_writer_task: Notify,
    /// Records recent reads and writes, to send keep-alives and to detect a silent peer.
    liveness: Liveness,
    /// The identity of the node that accepted this connection. The other nodes of the peer's
    /// process have the same format version and incarnation, the random number that identifies one
    /// start of a process.
    pub(in crate::link) peer: Identity,
    /// The peer's TLS details, or `None` if the connection is not encrypted.
    pub(in crate::link) secured: Option<Secured>,
}

/// The mutable state of a connection that several links share.
struct TrunkState {
    /// The frames that each link has queued for sending.
    outbox: Outbox,
    /// Encoded records that the socket has not taken yet. `None` while a thread is writing them,
    /// which keeps other threads from writing.
    unwritten_records: Option<Chain<BytesMut, Bytes>>,
    /// The links that share this connection, by link id.
    links: BTreeMap<u32, LinkState>,
    next_link_id: u32,
}

/// What the dialling end knows about one link of a shared connection.
struct LinkState {
    /// Publishes whether the link is requested, open or closed.
    status: watch::Sender<Status>,
    /// Since when the link's flow-control window has been found full. Cleared whenever the receiver
    /// frees some of the window.
    window_full_since: Option<Instant>,
}

/// The state of one link inside a shared connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::link) enum Status {
    /// The OPEN record is queued or sent, and the listener has not replied yet.
    Requested,
    Open,
    /// The link was refused for now, because the called node has not started yet.
    NotStarted,
    /// The link was refused or closed, for this reason.
    Ended(String),
}

/// The sending end of one link inside a shared connection. Dropping it closes the link.
pub(in crate::link) struct LinkSender {
    pub(in crate::link) trunk: Arc<Trunk>,
    link: u32,
    status: watch::Receiver<Status>,
}

impl Trunk {
    /// Turns an upgraded connection into a trunk, which further links can share, and returns its
    /// first link.
    pub(in crate::link) fn start(
        stream: Stream,
        peer: Identity,
        options: TrunkOptions,
        budget: &Arc<MemoryBudget>,
    ) -> io::Result<LinkSender> {
        limit_kernel_unsent_bytes(stream.tcp(), RECORD_BODY_BYTES_MAX)?;
        let outbox = Outbox::new(options);
        let unwritten = Some(BytesMut::new().chain(Bytes::new()));
        let state = Mutex::new(TrunkState {
            outbox,
            unwritten_records: unwritten,
            links: BTreeMap::new(),
            next_link_id: 0,
        });
        let secured = stream.secured();
        let socket = LinkSocket::new(stream)?;
        let wake = Notify::new();
        let liveness = Liveness::default();
        let trunk =
            Arc::new(Self { socket, state, wake_writer_task: wake, liveness, peer, secured });
        let link_sender = trunk.add_link(&mut trunk.state.lock(), None, budget);
        // The task is not tracked by any node, because the connection serves all nodes of this
        // process. It exits when the last link is dropped.
        tokio::spawn(trunk.run(options.checks));
        Ok(link_sender)
    }

    /// Requests another link inside this connection, with these handshake `headers`. Returns `None`
    /// if the connection has closed.
    pub(in crate::link) fn request_link(
        self: &Arc<Self>,
        headers: &HeaderMap,
        budget: &Arc<MemoryBudget>,
    ) -> Option<LinkSender> {
        let texts =
            headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let json = serde_json::to_vec(&texts.collect::<BTreeMap<_, _>>()).ok()?;
        let mut state = self.state.lock();
        self.wake_writer_task.notify_one();
        (!state.links.is_empty()).then(|| self.add_link(&mut state, Some(&json), budget))
    }

    pub(in crate::link) fn is_open(&self) -> bool {
        !self.state.lock().links.is_empty()
    }

    /// Closes all links of this connection with the reason `why`, and shuts down the socket.
    pub(in crate::link) fn close_all(&self, why: &str) {
        let mut state = self.state.lock();
        while let Some(&link) = state.links.keys().next() {
            state.end_link(link, Status::Ended(why.to_owned()));
        }
        drop(SockRef::from(self.socket.tcp()).shutdown(Shutdown::Both));
        self.wake_writer_task.notify_one();
    }

    /// Wakes the connection's task to write the queued frames, together with any that are queued
    /// before it runs.
    pub(in crate::link) fn write_soon(&self) {
        self.wake_writer_task.notify_one();
    }

    /// Writes the queued frames on the calling thread, as far as possible without blocking. The
    /// connection's task writes the rest.
    pub(in crate::link) fn write_now(&self) {
        // On an error, wake the task too. It will get the same error and handle it.
        if self.try_write().unwrap_or(true) {
            self.wake_writer_task.notify_one();
        }
    }

    /// Adds a link to this connection, and requests it from the peer with the handshake `headers`.
    /// `headers` is `None` for the first link, which the HTTP upgrade has already opened.
    fn add_link(
        self: &Arc<Self>,
        state: &mut TrunkState,
        headers: Option<&[u8]>,
        budget: &Arc<MemoryBudget>,
    ) -> LinkSender {
        let link = state.next_link_id;
        state.next_link_id += 1;
        let (sender, status) = watch::channel(headers.map_or(Status::Open, |_| Status::Requested));
        state.links.insert(link, LinkState { status: sender, window_full_since: None });
        state.outbox.open(link, headers, budget);
        LinkSender { trunk: self.clone(), link, status }
    }

    /// Reads, writes and sends keep-alives until the connection ends, and then closes all its
    /// links.
    async fn run(self: Arc<Self>, checks: Checks) {
        let silence = self.liveness.until_silent(checks, |needs_keep_alive| {
            self.state.lock().outbox.begin_period();
            if needs_keep_alive {
                self.state.lock().outbox.queue_keep_alive();
                self.write_now();
            }
        });
        let read_and_monitor = PollOnWake::new(async {
            tokio::select! {
                biased;
                ended = self.read(checks) => ended,
                silent = silence => Err(silent),
            }
        });
        let ended = tokio::select! {
            biased;
            ended = self.write() => ended,
            ended = read_and_monitor => ended,
        };
        self.close_all(
            &ended.map_or_else(|error| error.to_string(), |()| CLOSED_BY_PEER_REASON.to_owned()),
        );
    }

    /// Writes queued records whenever the socket can take them, until the connection closes.
    async fn write(&self) -> io::Result<()> {
        while self.is_open() {
            match self.try_write() {
                Ok(true) => {
                    self.adapt_piece_size_to_wait(Duration::ZERO)?;
                    tokio::task::yield_now().await;
                }
                Ok(false) => self.wake_writer_task.notified().await,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let began = Instant::now();
                    self.socket.tcp().writable().await?;
                    self.adapt_piece_size_to_wait(began.elapsed())?;
                }
                Err(error) => return Err(error),
            }
        }
        self.socket.send_close_notify();
        self.socket.try_flush()
    }

    /// Adapts the size of a long frame's pieces, and the kernel's limit on unsent bytes, to `wait`:
    /// how long the socket was blocked.
    fn adapt_piece_size_to_wait(&self, wait: Duration) -> io::Result<()> {
        let piece_bytes = self.state.lock().outbox.adapt_piece_size_to_wait(wait);
        piece_bytes.map_or(Ok(()), |bytes| limit_kernel_unsent_bytes(self.socket.tcp(), bytes))
    }

    /// Writes queued records without blocking. Returns `true` if it stopped at
    /// [`CONSECUTIVE_WRITES_MAX`], so that more may be queued. If another thread is writing,
    /// returns `false` at once, because that thread also writes the new records.
    fn try_write(&self) -> io::Result<bool> {
        let mut state = self.state.lock();
        for _ in 0..CONSECUTIVE_WRITES_MAX {
            let Some(mut bytes) = state.unwritten_records.take() else { return Ok(false) };
            if !bytes.has_remaining() {
                *bytes.last_mut() = state.outbox.encode_next_write(bytes.first_mut());
            }
            if !bytes.has_remaining() {
                state.unwritten_records = Some(bytes);
                return self.socket.try_flush().map(|()| false);
            }
            drop(state);
            self.liveness.on_write();
            let written = self.socket.try_write_two_buffers(bytes.first_ref(), bytes.last_ref());
            let written = written.map(|count| bytes.advance(count));
            state = self.state.lock();
            state.unwritten_records = Some(bytes);
            written?;
        }
        Ok(true)
    }

    /// Reads and handles the listener's records until the listener closes the connection.
    async fn read(&self, checks: Checks) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        let mut chunk = [0; 512];
        loop {
            match self.socket.try_read(&mut chunk) {
                Ok(0) => return Ok(()),
                Ok(count) => buffer.extend_from_slice(chunk.split_at(count).0),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.socket.tcp().readable().await?;
                }
                Err(error) => return Err(error),
            }
            while let Some(record) = checks.take_record(&mut buffer)? {
                self.liveness.on_read();
                self.state.lock().on_record(record)?;
                self.wake_writer_task.notify_one();
            }
        }
    }
}

/// Limits the unsent bytes in the kernel's send buffer, because a heartbeat cannot overtake data
/// that the kernel has already taken.
fn limit_kernel_unsent_bytes(socket: &TcpStream, bytes: usize) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(u32::try_from(bytes).unwrap_or(u32::MAX))
}

impl TrunkState {
    /// Handles a control record from the listening end, such as the acceptance or closure of a
    /// link.
    fn on_record(&mut self, Record { kind, link, mut body }: Record) -> io::Result<()> {
        let Some(link_state) = self.links.get_mut(&link) else { return Ok(()) };
        match kind {
            kind::OPENED => drop(link_state.status.send_replace(Status::Open)),
            kind::ALIVE => {}
            kind::NOT_STARTED => self.end_link(link, Status::NotStarted),
            kind::CLOSE => self.end_link(link, Status::Ended(CLOSED_BY_PEER_REASON.to_owned())),
            kind::CREDIT => {
                link_state.window_full_since = None;
                self.outbox.add_window_credit(link, take_u32(&mut body)?);
            }
            _ => return Err(invalid_data_error("the peer sent an unknown record")),
        }
        Ok(())
    }

    /// Removes `link` and its queued frames, and publishes its final `status`.
    fn end_link(&mut self, link: u32, status: Status) {
        self.outbox.close(link);
        if let Some(link) = self.links.remove(&link) {
            link.status.send_replace(status);
        }
    }
}

impl LinkSender {
    /// Queues a frame. The caller must then call [`Trunk::write_soon`] or [`Trunk::write_now`].
    ///
    /// If the link's flow-control window has been full for longer than [`UNRESPONSIVE_TIMEOUT`],
    /// the receiving node is considered stuck, and the link is closed.
    pub(in crate::link) fn push(
        &self,
        to: NodeId,
        frame: Parts,
        frames_max: usize,
    ) -> Result<(), SendError> {
        let state = &mut *self.trunk.state.lock();
        let link = state.links.get_mut(&self.link).ok_or(SendError::Down(to))?;
        if state.outbox.is_window_full(self.link)
            && link.window_full_since.get_or_insert_with(Instant::now).elapsed()
                > UNRESPONSIVE_TIMEOUT
        {
            state.end_link(self.link, Status::Ended("the peer takes no frames".to_owned()));
            return Err(SendError::Down(to));
        }
        state.outbox.push(self.link, frame, frames_max).then_some(()).ok_or(SendError::Full(to))
    }

    pub(in crate::link) fn is_closed(&self) -> bool {
        *self.status.borrow() != Status::Open
    }

    /// Waits until the link's status differs from `old`, and returns the new status.
    pub(in crate::link) async fn wait_for_change(&self, old: Status) -> Status {
        // An error means that the watch channel's sender was dropped. That is harmless, because the
        // final status is always set first.
        drop(self.status.clone().wait_for(|status| *status != old).await);
        self.status.borrow().clone()
    }

    /// Waits until all frames of this link have been handed to the kernel, or the link is closed.
    pub(in crate::link) async fn until_drained(&self) {
        let is_drained = |state: &TrunkState| {
            state.outbox.is_drained(self.link)
                && state
                    .unwritten_records
                    .as_ref()
                    .is_some_and(|unwritten| !unwritten.has_remaining())
                && !self.trunk.socket.has_unsent_tls_data()
        };
        while !self.is_closed() && !is_drained(&self.trunk.state.lock()) {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }
}

impl Drop for LinkSender {
    fn drop(&mut self) {
        self.trunk.state.lock().end_link(self.link, Status::Ended(String::new()));
        self.trunk.write_soon();
    }
}
