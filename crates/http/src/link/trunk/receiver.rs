//! The listener's end of a trunk, which is a connection that several links share.
//!
//! The connection's task never waits for a Paxos role to consume a frame. It queues each frame for
//! its link, and the links' flow-control windows bound those queues.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut as _, Bytes, BytesMut};
use hyper::{HeaderMap, Request};
use parking_lot::Mutex;
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tracing::{debug, warn};

use super::liveness::Liveness;
use super::record::{
    FrameAssembler, RECORD_BODY_BYTES_MAX, Record, encode_u32, invalid_data_error, kind,
};
use super::{Checks, LINK_WINDOW_BYTES, LongFrameProgress, Trunks, window_cost};
use crate::access::SeparatePort;
use crate::link::{CALLED_NODE_HEADER, CalledFrom, InboundConfig, parse_header};
use crate::poll_on_wake::PollOnWake;
use crate::stream::Stream;
use crate::tls::Secured;

/// The minimum free space in the buffer for a read. When there is less, four times this much is
/// reserved.
const READ_BUFFER_FREE_BYTES_MIN: usize = 16 << 10;

/// How many bytes are read into the connection's buffer after one piece of a long frame. The amount
/// is small, so that most of the next piece can be read directly into the frame, without a copy.
const READ_BYTES_BETWEEN_PIECES: usize = 4 << 10;

/// Once this many frames are queued for a link, further short frames are copied, so that they do
/// not keep whole read buffers in memory.
const UNCOPIED_FRAMES_MAX: usize = 16;

/// The maximum number of links that share one connection: one for each pair of nodes.
const LINKS_PER_TRUNK_MAX: usize = 50 * 50;

/// The handler with which a node accepts new links inside an existing shared connection.
pub(in crate::link) trait TrunkLinkAcceptor: Send + Sync {
    /// Checks the handshake `headers` of a new link, and starts reading its frames from
    /// `link_receiver`. Returns `false` if the link is refused.
    fn accept_link(
        self: Arc<Self>,
        headers: &HeaderMap,
        caller: &ConnectionInfo,
        link_receiver: LinkReceiver,
    ) -> bool;
}

/// What the connection itself reveals about its dialler: TLS details, address and port.
#[derive(Debug, Clone)]
pub(in crate::link) struct ConnectionInfo {
    pub(in crate::link) secured: Option<Secured>,
    pub(in crate::link) from: Option<CalledFrom>,
    pub(in crate::link) port: Option<SeparatePort>,
}

impl ConnectionInfo {
    /// Builds a synthetic request from these `headers` and this connection's TLS details and port,
    /// so that the usual access check can authorize the link.
    pub(in crate::link) fn request(&self, headers: &HeaderMap) -> Request<()> {
        let mut request = Request::new(());
        request.headers_mut().clone_from(headers);
        if let Some(secured) = self.secured.clone() {
            request.extensions_mut().insert(secured);
        }
        if let Some(port) = self.port {
            request.extensions_mut().insert(port);
        }
        request
    }
}

/// The receiving end of one link inside a shared connection. Dropping it closes the link.
pub(in crate::link) struct LinkReceiver {
    link: u32,
    received_frames: Arc<NotifyingMutex<ReceivedFrames>>,
    records_to_dialler: Arc<RecordsToDialler>,
    /// The bytes that were consumed but not yet reported to the sender. Reporting them frees space
    /// in the sender's flow-control window.
    unreported_credit_bytes: usize,
}

/// A value behind a lock, with a notification for the one task that waits for changes.
#[derive(Default)]
struct NotifyingMutex<T> {
    content: Mutex<T>,
    changed: Notify,
}

/// The encoded control records that the listening end has yet to send to the dialling end.
#[derive(Default)]
struct RecordsToDialler {
    /// Whether the records get checksums.
    checks: Checks,
    /// The encoded records. Adding one wakes the task that writes them.
    records: NotifyingMutex<BytesMut>,
    /// Records recent reads and writes, to send keep-alives and to detect a silent peer.
    liveness: Liveness,
}

/// The frames that have arrived for one link, and that the receiving node has not taken yet.
#[derive(Default)]
struct ReceivedFrames {
    frames: Vec<Parts>,
    /// The bytes of the link's flow-control window that `frames` use.
    window_cost: usize,
    /// Whether the link has been closed, so that no more frames will arrive.
    has_ended: bool,
}

/// Reads the records of a shared connection, and distributes the frames among its links.
struct TrunkReceiver {
    /// The process-wide registry of shared connections. It supplies the handler of the node to
    /// which a new link is addressed.
    trunks: Arc<Trunks>,
    /// The TLS details, address and port of the connection, by which new links are authorized.
    caller: ConnectionInfo,
    /// Reassembles frames from the incoming records.
    assembler: FrameAssembler,
    /// The queue of received frames for each open link, by link id.
    links: BTreeMap<u32, Arc<NotifyingMutex<ReceivedFrames>>>,
    /// The control records to send back to the dialling end.
    records_to_dialler: Arc<RecordsToDialler>,
    /// Publishes the progress of a long frame that is arriving in pieces.
    long_frame_progress: Arc<LongFrameProgress>,
    /// The maximum total `window_cost`, in bytes, of the frames queued for a link. It allows for a
    /// full window, one frame of the maximum size, and a margin. A peer that exceeds this is
    /// violating flow control.
    queued_bytes_per_link_max: usize,
}

/// Spawns the task that reads an upgraded connection which several links share, and returns the
/// first of those links. `already_read` has the bytes that arrived together with the upgrade.
pub(in crate::link) fn spawn_trunk_receiver(
    stream: Stream,
    already_read: Bytes,
    trunks: Arc<Trunks>,
    checks: Checks,
    caller: ConnectionInfo,
    config: &InboundConfig,
) -> LinkReceiver {
    let progress = Arc::default();
    let tls = config.tls.clone();
    let secured = caller.secured.clone();
    trunks.inbound_frame_progress.lock().retain(|progress| progress.strong_count() > 0);
    trunks.inbound_frame_progress.lock().push(Arc::downgrade(&progress));
    let mut receiver = TrunkReceiver {
        trunks,
        caller,
        assembler: FrameAssembler::new(config.frame_bytes_max),
        links: BTreeMap::new(),
        records_to_dialler: Arc::new(RecordsToDialler { checks, ..RecordsToDialler::default() }),
        long_frame_progress: progress,
        queued_bytes_per_link_max: 2 * LINK_WINDOW_BYTES + config.frame_bytes_max,
    };
    let first = receiver.add_link(0);
    let records_to_dialler = receiver.records_to_dialler.clone();
    // The task is not tracked by any node, because the connection serves all nodes of this process.
    // It exits when the dialler closes the connection, after dropping its last link.
    tokio::spawn(async move {
        let (reading, writing) = tokio::io::split(stream);
        let write_and_monitor = PollOnWake::new(async {
            let end_period = |needs_keep_alive| {
                if needs_keep_alive {
                    records_to_dialler.queue_record(kind::ALIVE, 0, &[]);
                }
            };
            tokio::select! {
                ended = records_to_dialler.write(writing) => ended,
                error = records_to_dialler.liveness.until_silent(checks, end_period) => Err(error),
                outdated = tls.until_outdated(secured.as_ref()) => Err(io::Error::other(outdated)),
            }
        });
        let ended = tokio::select! {
            biased;
            ended = write_and_monitor => ended,
            ended = receiver.read(reading, already_read.into()) => ended,
        };
        match ended {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                warn!(%error, from = ?receiver.caller.from, "the inbound links of a peer are cut");
            }
            Ok(()) | Err(_) => debug!(?ended, "an inbound trunk has ended"),
        }
        receiver
            .links
            .values()
            .for_each(|link| link.modify_and_notify(|arrived| arrived.has_ended = true));
    });
    first
}

impl RecordsToDialler {
    /// Queues a control record for the dialling end.
    fn queue_record(&self, kind: u8, link: u32, body: &[u8]) {
        self.records.modify_and_notify(|out| self.checks.put_record(out, kind, link, &[body]));
    }

    /// Writes the queued records to `stream` as they appear, until a write fails.
    async fn write(&self, mut stream: WriteHalf<Stream>) -> io::Result<()> {
        loop {
            self.records.changed.notified().await;
            let records = self.records.content.lock().split();
            stream.write_all(&records).await?;
            stream.flush().await?;
            self.liveness.on_write();
        }
    }
}

impl TrunkReceiver {
    /// Reads and handles records until the connection ends. `buffer` has the bytes already read.
    async fn read(&mut self, mut stream: ReadHalf<Stream>, mut buffer: BytesMut) -> io::Result<()> {
        // When the current long frame began to arrive, if there is one.
        let mut began = None;
        let checks = self.records_to_dialler.checks;
        loop {
            self.records_to_dialler.liveness.on_read();
            while let Some(Record { kind, link, body }) = checks.take_record(&mut buffer)? {
                match kind {
                    kind::ALIVE => {}
                    kind::OPEN => self.on_open_record(link, &body)?,
                    kind::CLOSE => self.on_close_record(link),
                    kind::FRAME_TO_CACHE => {
                        let frame = self.assembler.add_to_cache(link, body)?;
                        self.enqueue_frame(link, frame)?;
                    }
                    kind::REPLAY => self.on_replay_record(&body)?,
                    _ => match self.assembler.add(kind, body)? {
                        Some(frame) => {
                            if kind == kind::PIECE {
                                began = None;
                                *self.long_frame_progress.lock() = None;
                            }
                            self.enqueue_frame(link, frame)?;
                        }
                        None => began = began.or_else(|| Some(Instant::now())),
                    },
                }
            }
            if let Some(began) = began {
                *self.long_frame_progress.lock() = Some((began, Instant::now()));
                // Read the rest of an incomplete piece directly into its frame, to save a copy.
                if let Some(mut rest) = self.assembler.space_for_rest_of_piece(checks, &mut buffer)
                {
                    while rest.has_remaining_mut() {
                        if stream.read_buf(&mut rest).await? == 0 {
                            return Ok(());
                        }
                        self.records_to_dialler.liveness.on_read();
                        *self.long_frame_progress.lock() = Some((began, Instant::now()));
                    }
                    continue;
                }
            }
            if buffer.capacity() - buffer.len() < READ_BUFFER_FREE_BYTES_MIN {
                buffer.reserve(4 * READ_BUFFER_FREE_BYTES_MIN);
            }
            let may_be_piece = began.is_some() && buffer.is_empty();
            let read_limit = if may_be_piece { READ_BYTES_BETWEEN_PIECES } else { usize::MAX };
            if stream.read_buf(&mut (&mut buffer).limit(read_limit)).await? == 0 {
                return Ok(());
            }
        }
    }

    /// Handles an OPEN record: offers the new link to the called node, and replies with OPENED,
    /// `NOT_STARTED` or CLOSE.
    fn on_open_record(&mut self, link: u32, json: &[u8]) -> io::Result<()> {
        let texts: HashMap<String, String> = serde_json::from_slice(json)?;
        let headers = HeaderMap::try_from(&texts).map_err(io::Error::other)?;
        // A peer that keeps opening links without reading the replies would make this buffer grow
        // without limit.
        let is_flooding = self.records_to_dialler.records.content.lock().len() > LINK_WINDOW_BYTES;
        if is_flooding || self.links.len() >= LINKS_PER_TRUNK_MAX || self.links.contains_key(&link)
        {
            return Err(invalid_data_error("the peer opens too many links"));
        }
        let called = parse_header(&headers, CALLED_NODE_HEADER, str::parse)
            .ok()
            .and_then(|id| NodeId::new(id).ok());
        let entry = called.and_then(|node| self.trunks.link_acceptors.get(&node));
        let reply = match entry.map(|entry| entry.get()?.upgrade()) {
            None => kind::CLOSE,
            Some(None) => kind::NOT_STARTED,
            Some(Some(listener)) => {
                let link_receiver = self.add_link(link);
                if listener.accept_link(&headers, &self.caller, link_receiver) {
                    kind::OPENED
                } else {
                    kind::CLOSE
                }
            }
        };
        self.records_to_dialler.queue_record(reply, link, &[]);
        Ok(())
    }

    /// Queues the frames at these `positions` of the frame cache again.
    fn on_replay_record(&self, positions: &[u8]) -> io::Result<()> {
        for position in positions {
            let (link, frame) = self.assembler.replay(*position)?;
            self.enqueue_frame(link, frame)?;
        }
        Ok(())
    }

    fn on_close_record(&mut self, link: u32) {
        if let Some(link) = self.links.remove(&link) {
            link.modify_and_notify(|arrived| arrived.has_ended = true);
        }
    }

    fn add_link(&mut self, link: u32) -> LinkReceiver {
        let arrived = self.links.entry(link).or_default().clone();
        LinkReceiver {
            link,
            received_frames: arrived,
            records_to_dialler: self.records_to_dialler.clone(),
            unreported_credit_bytes: 0,
        }
    }

    /// Queues a complete frame for `link`. The frame is dropped if the link has been closed.
    fn enqueue_frame(&self, link: u32, frame: Parts) -> io::Result<()> {
        let Some(link) = self.links.get(&link) else { return Ok(()) };
        link.modify_and_notify(|arrived| {
            if arrived.has_ended {
                return Ok(());
            }
            arrived.window_cost += window_cost(&frame);
            if arrived.window_cost > self.queued_bytes_per_link_max {
                return Err(invalid_data_error("the peer exceeds the window of a link"));
            }
            let may_share_buffer =
                arrived.frames.len() < UNCOPIED_FRAMES_MAX || frame.bytes() > RECORD_BODY_BYTES_MAX;
            arrived.frames.push(if may_share_buffer { frame } else { frame.copied().into() });
            Ok(())
        })
    }
}

impl LinkReceiver {
    /// Waits for frames, and returns all that have arrived, or `None` once the link is closed.
    ///
    /// Call this only after the previous frames have been delivered, because the call counts them
    /// as consumed, which lets the sender send more.
    pub(in crate::link) async fn next(&mut self) -> Option<Vec<Parts>> {
        if self.unreported_credit_bytes >= LINK_WINDOW_BYTES / 4 {
            let credit = encode_u32(std::mem::take(&mut self.unreported_credit_bytes));
            self.records_to_dialler.queue_record(kind::CREDIT, self.link, &credit);
        }
        loop {
            {
                let mut arrived = self.received_frames.content.lock();
                if !arrived.frames.is_empty() {
                    self.unreported_credit_bytes += std::mem::take(&mut arrived.window_cost);
                    return Some(std::mem::take(&mut arrived.frames));
                } else if arrived.has_ended {
                    return None;
                }
            }
            self.received_frames.changed.notified().await;
        }
    }
}

impl Drop for LinkReceiver {
    fn drop(&mut self) {
        let ended = ReceivedFrames { has_ended: true, ..ReceivedFrames::default() };
        // Send CLOSE only if the dialler has not closed the link itself. If the dialler's process
        // has exited, a write would provoke a TCP reset, which discards the dialler's last frames.
        if !std::mem::replace(&mut *self.received_frames.content.lock(), ended).has_ended {
            self.records_to_dialler.queue_record(kind::CLOSE, self.link, &[]);
        }
    }
}

impl<T> NotifyingMutex<T> {
    fn modify_and_notify<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.content.lock());
        self.changed.notify_one();
        result
    }
}
