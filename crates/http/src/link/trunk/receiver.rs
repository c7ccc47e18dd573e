//! The listener's end of a trunk. It reads without waiting for any role.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut as _, Bytes, BytesMut};
use hyper::{HeaderMap, Request};
use paxosd_core::paxos::codec::frame::Parts;
use paxosd_core::types::NodeId;
use paxosd_core::types::locks::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tracing::{debug, warn};

use super::pulse::Pulse;
use super::record::{Assembler, BODY_BYTES_MAX, Record, invalid, kind, number};
use super::{Checks, Progress, Trunks, WINDOW_BYTES, cost};
use crate::access::SeparatePort;
use crate::link::{CALLED, CalledFrom, InboundConfig, field};
use crate::poll_on_wake::PollOnWake;
use crate::stream::Stream;
use crate::tls::Secured;

/// A read has room for at least so many bytes, and the buffer grows by four times as many.
const READ_BYTES_MIN: usize = 16 << 10;

/// While a long frame arrives, the buffer takes only so much, and pieces go straight to the frame.
const BETWEEN_PIECES_BYTES: usize = 4 << 10;

/// While more frames wait, short ones are copied, so that they keep no read buffer in memory.
const SHARING_MAX: usize = 16;

/// One for each pair of nodes.
const LINKS_MAX: usize = 50 * 50;

/// A node that takes links.
pub(in crate::link) trait Listener: Send + Sync {
    /// Reads `inlet` from now on, unless it refuses the link. Returns whether it does.
    fn join(self: Arc<Self>, headers: &HeaderMap, caller: &Caller, inlet: Inlet) -> bool;
}

/// What a connection shows of its dialler.
#[derive(Debug, Clone)]
pub(in crate::link) struct Caller {
    pub(in crate::link) secured: Option<Secured>,
    pub(in crate::link) from: Option<CalledFrom>,
    pub(in crate::link) port: Option<SeparatePort>,
}

impl Caller {
    /// A request with these headers on its connection, as a guard sees it.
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

/// The frames of one link in a trunk. Dropping it ends the link.
pub(in crate::link) struct Inlet {
    link: u32,
    arrived: Arc<Mailbox<Arrived>>,
    replies: Arc<Replies>,
    /// The cost of the frames that were taken since the last credit.
    taken: usize,
}

#[derive(Default)]
struct Mailbox<T> {
    content: Mutex<T>,
    changed: Notify,
}

/// The records for the dialler.
#[derive(Default)]
struct Replies {
    checks: Checks,
    records: Mailbox<BytesMut>,
    pulse: Pulse,
}

#[derive(Default)]
struct Arrived {
    frames: Vec<Parts>,
    cost: usize,
    has_ended: bool,
}

struct Receiver {
    trunks: Arc<Trunks>,
    caller: Caller,
    assembler: Assembler,
    links: BTreeMap<u32, Arc<Mailbox<Arrived>>>,
    replies: Arc<Replies>,
    progress: Arc<Progress>,
    /// What may wait for a link: its window, and the frame that fills it, with a margin.
    cost_max: usize,
}

/// Reads an upgraded connection as a trunk, and returns its first link.
pub(in crate::link) fn receive(
    (stream, early): (Stream, Bytes),
    (trunks, checks): (Arc<Trunks>, Checks),
    caller: Caller,
    config: &InboundConfig,
) -> Inlet {
    let (progress, tls, secured) = (Arc::default(), config.tls.clone(), caller.secured.clone());
    trunks.arrivals.lock().retain(|it| it.strong_count() > 0);
    trunks.arrivals.lock().push(Arc::downgrade(&progress));
    let mut receiver = Receiver {
        trunks,
        caller,
        assembler: Assembler::new(config.frame_bytes_max),
        links: BTreeMap::new(),
        replies: Arc::new(Replies { checks, ..Replies::default() }),
        progress,
        cost_max: 2 * WINDOW_BYTES + config.frame_bytes_max,
    };
    let (first, replies) = (receiver.inlet(0), receiver.replies.clone());
    // The task belongs to no node. The dialler ends it when all have dropped their links.
    tokio::spawn(async move {
        let (reading, writing) = tokio::io::split(stream);
        let others = PollOnWake::new(async {
            let say_alive = || replies.send(kind::ALIVE, 0, &[]);
            tokio::select! {
                ended = replies.write(writing) => ended,
                silent = replies.pulse.until_silent(checks, say_alive) => Err(silent),
                outdated = tls.outdates(secured.as_ref()) => Err(io::Error::other(outdated)),
            }
        });
        let ended = tokio::select! {
            biased;
            ended = others => ended,
            ended = receiver.read(reading, early.into()) => ended,
        };
        match ended {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                warn!(%error, from = ?receiver.caller.from, "the inbound links of a peer are cut");
            }
            Ok(()) | Err(_) => debug!(?ended, "an inbound trunk has ended"),
        }
        receiver.links.values().for_each(|link| link.change(|it| it.has_ended = true));
    });
    first
}

impl Replies {
    fn send(&self, kind: u8, link: u32, body: &[u8]) {
        self.records.change(|out| self.checks.put(out, kind, link, &[body]));
    }

    async fn write(&self, mut stream: WriteHalf<Stream>) -> io::Result<()> {
        loop {
            self.records.changed.notified().await;
            let records = self.records.content.lock().split();
            stream.write_all(&records).await?;
            stream.flush().await?;
            self.pulse.on_write();
        }
    }
}

impl Receiver {
    async fn read(&mut self, mut stream: ReadHalf<Stream>, mut buffer: BytesMut) -> io::Result<()> {
        // When the long frame began that is arriving.
        let mut began = None;
        let checks = self.replies.checks;
        loop {
            self.replies.pulse.on_read();
            while let Some(Record { kind, link, body }) = checks.take(&mut buffer)? {
                match kind {
                    kind::ALIVE => {}
                    kind::OPEN => self.open(link, &body)?,
                    kind::CLOSE => self.close(link),
                    _ => match self.assembler.add(kind, body)? {
                        Some(frame) => {
                            if kind == kind::MORE {
                                (began, *self.progress.lock()) = (None, None);
                            }
                            self.pass_on(link, frame)?;
                        }
                        None => began = began.or_else(|| Some(Instant::now())),
                    },
                }
            }
            if let Some(began) = began {
                *self.progress.lock() = Some((began, Instant::now()));
                if let Some(mut rest) = self.assembler.rest_of_piece(checks, &mut buffer) {
                    while rest.has_remaining_mut() {
                        if stream.read_buf(&mut rest).await? == 0 {
                            return Ok(());
                        }
                        self.replies.pulse.on_read();
                        *self.progress.lock() = Some((began, Instant::now()));
                    }
                    continue;
                }
            }
            if buffer.capacity() - buffer.len() < READ_BYTES_MIN {
                buffer.reserve(4 * READ_BYTES_MIN);
            }
            let may_be_piece = began.is_some() && buffer.is_empty();
            let most = if may_be_piece { BETWEEN_PIECES_BYTES } else { usize::MAX };
            if stream.read_buf(&mut (&mut buffer).limit(most)).await? == 0 {
                return Ok(());
            }
        }
    }

    fn open(&mut self, link: u32, json: &[u8]) -> io::Result<()> {
        let texts: HashMap<String, String> = serde_json::from_slice(json)?;
        let headers = HeaderMap::try_from(&texts).map_err(io::Error::other)?;
        let is_flooding = self.replies.records.content.lock().len() > WINDOW_BYTES;
        if is_flooding || self.links.len() >= LINKS_MAX || self.links.contains_key(&link) {
            return Err(invalid("the peer opens too many links"));
        }
        let called = field(&headers, CALLED, str::parse).ok().and_then(|id| NodeId::new(id).ok());
        let place = called.and_then(|node| self.trunks.listeners.get(&node));
        let answer = match place.map(|place| place.get()?.upgrade()) {
            None => kind::CLOSE,
            Some(None) => kind::LATER,
            Some(Some(listener)) => {
                let inlet = self.inlet(link);
                if listener.join(&headers, &self.caller, inlet) {
                    kind::OPENED
                } else {
                    kind::CLOSE
                }
            }
        };
        self.replies.send(answer, link, &[]);
        Ok(())
    }

    fn close(&mut self, link: u32) {
        if let Some(link) = self.links.remove(&link) {
            link.change(|arrived| arrived.has_ended = true);
        }
    }

    fn inlet(&mut self, link: u32) -> Inlet {
        let arrived = self.links.entry(link).or_default().clone();
        Inlet { link, arrived, replies: self.replies.clone(), taken: 0 }
    }

    fn pass_on(&self, link: u32, frame: Parts) -> io::Result<()> {
        let Some(link) = self.links.get(&link) else { return Ok(()) };
        link.change(|arrived| {
            if arrived.has_ended {
                return Ok(());
            }
            arrived.cost += cost(&frame);
            if arrived.cost > self.cost_max {
                return Err(invalid("the peer exceeds the window of a link"));
            }
            let shares = arrived.frames.len() < SHARING_MAX || frame.bytes() > BODY_BYTES_MAX;
            arrived.frames.push(if shares { frame } else { frame.copied().into() });
            Ok(())
        })
    }
}

impl Inlet {
    /// All frames that have arrived, or `None` at the end. The role must have the earlier ones.
    pub(in crate::link) async fn next(&mut self) -> Option<Vec<Parts>> {
        if self.taken >= WINDOW_BYTES / 4 {
            let credit = number(std::mem::take(&mut self.taken));
            self.replies.send(kind::CREDIT, self.link, &credit);
        }
        loop {
            {
                let mut arrived = self.arrived.content.lock();
                if !arrived.frames.is_empty() {
                    self.taken += std::mem::take(&mut arrived.cost);
                    return Some(std::mem::take(&mut arrived.frames));
                } else if arrived.has_ended {
                    return None;
                }
            }
            self.arrived.changed.notified().await;
        }
    }
}

impl Drop for Inlet {
    fn drop(&mut self) {
        let ended = Arrived { has_ended: true, ..Arrived::default() };
        // A dialler that has stopped would answer with a reset, which discards its last frames.
        if !std::mem::replace(&mut *self.arrived.content.lock(), ended).has_ended {
            self.replies.send(kind::CLOSE, self.link, &[]);
        }
    }
}

impl<T> Mailbox<T> {
    fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.content.lock());
        self.changed.notify_one();
        result
    }
}
