//! A TCP proxy that can delay, hold or break each direction of its connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::ports::address;

/// Bytes read at once.
const CHUNK_BYTES: usize = 64 << 10;

/// Chunks that can wait in one direction of a connection. After that, the sender's buffers fill.
const CHUNKS_WAITING_MAX: usize = 64;

/// Longer than any run.
const NEVER: Duration = Duration::from_hours(24);

/// What happens to the bytes of one direction. Of several faults at once, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Passage {
    /// They pass.
    Open,
    /// They arrive so much later, in order.
    Delayed(Duration),
    /// They wait until the fault is healed, as behind a pulled cable. Connections stay open.
    Held,
    /// Open connections break, and new ones break at once.
    Broken,
}

/// What faults have done to the traffic so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Harm {
    /// Bytes that were delayed.
    pub bytes_delayed: u64,
    /// Bytes that were held.
    pub bytes_held: u64,
    /// Connections that were broken.
    pub connections_broken: u64,
}

/// The state of one direction, shared by all connections that cross it.
#[derive(Debug)]
pub(crate) struct Way {
    passage: watch::Sender<Passage>,
    bytes_delayed: AtomicU64,
    bytes_held: AtomicU64,
    connections_broken: AtomicU64,
}

impl Way {
    pub(crate) fn open() -> Self {
        Self {
            passage: watch::Sender::new(Passage::Open),
            bytes_delayed: AtomicU64::new(0),
            bytes_held: AtomicU64::new(0),
            connections_broken: AtomicU64::new(0),
        }
    }

    pub(crate) fn set(&self, passage: Passage) {
        self.passage.send_replace(passage);
    }

    /// Adds what faults have done here to `sum`.
    pub(crate) fn add_harm(&self, sum: &mut Harm) {
        sum.bytes_delayed += self.bytes_delayed.load(Ordering::Relaxed);
        sum.bytes_held += self.bytes_held.load(Ordering::Relaxed);
        sum.connections_broken += self.connections_broken.load(Ordering::Relaxed);
    }

    /// Counts `bytes` that have just arrived, if they are delayed or held.
    fn note(&self, bytes: usize) {
        let count = match *self.passage.borrow() {
            Passage::Delayed(_) => &self.bytes_delayed,
            Passage::Held => &self.bytes_held,
            Passage::Open | Passage::Broken => return,
        };
        count.fetch_add(bytes.try_into().unwrap(), Ordering::Relaxed);
    }

    /// Completes when what came at `arrival` may leave.
    async fn pass(&self, arrival: Instant) {
        let mut passage = self.passage.subscribe();
        loop {
            let leaves = match *passage.borrow_and_update() {
                Passage::Open => return,
                Passage::Delayed(by) => arrival + by,
                Passage::Held | Passage::Broken => arrival + NEVER,
            };
            tokio::select! {
                changed = passage.changed() => changed.unwrap(),
                () = sleep_until(leaves) => return,
            }
        }
    }

    /// Completes when this direction breaks.
    async fn broken(&self) {
        let mut passage = self.passage.subscribe();
        passage.wait_for(|passage| *passage == Passage::Broken).await.unwrap();
    }
}

/// The two directions that a connection crosses: from its caller, and back to it.
#[derive(Debug, Clone)]
pub(crate) struct Crossing {
    pub(crate) there: Arc<Way>,
    pub(crate) back: Arc<Way>,
}

/// Carries every connection that is opened here to the node at `target`.
pub(crate) async fn listen(listener: TcpListener, target: u16, crossing: Crossing) {
    loop {
        let (caller, _) = listener.accept().await.unwrap();
        let crossing = crossing.clone();
        tokio::spawn(async move {
            match TcpStream::connect(address(target)).await {
                Ok(node) => crossing.carry(caller, node).await,
                // Nobody is there.
                Err(_) => reset(&caller),
            }
        });
    }
}

impl Crossing {
    /// Carries one connection until both directions have ended or one of them breaks.
    async fn carry(&self, mut caller: TcpStream, mut node: TcpStream) {
        for stream in [&caller, &node] {
            // If the connection is closed already, the first read notices it.
            stream.set_nodelay(true).ok();
        }
        let (from_caller, to_caller) = caller.split();
        let (from_node, to_node) = node.split();
        let both_ended = async {
            tokio::join!(
                pump(from_caller, to_node, &self.there),
                pump(from_node, to_caller, &self.back)
            )
        };
        let broken = tokio::select! {
            biased;
            () = self.there.broken() => &self.there,
            () = self.back.broken() => &self.back,
            _ = both_ended => return,
        };
        broken.connections_broken.fetch_add(1, Ordering::Relaxed);
        reset(&caller);
        reset(&node);
    }
}

/// Lets the other side of a stream that is dropped next see a reset, not an orderly end.
fn reset(stream: &TcpStream) {
    // This fails only if the connection is closed already.
    stream.set_zero_linger().ok();
}

/// Moves the bytes of one direction, and then closes it.
async fn pump(from: ReadHalf<'_>, to: WriteHalf<'_>, way: &Way) {
    let (sender, receiver) = mpsc::channel(CHUNKS_WAITING_MAX);
    tokio::join!(take_in(from, sender, way), give_out(to, receiver, way));
}

async fn take_in(mut from: ReadHalf<'_>, sender: mpsc::Sender<(Instant, Bytes)>, way: &Way) {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(CHUNK_BYTES);
        let read = tokio::select! {
            () = sender.closed() => return,
            read = from.read_buf(&mut buffer) => read,
        };
        // A connection that broke has ended as well.
        let bytes = read.unwrap_or(0);
        if bytes == 0 {
            return;
        }
        way.note(bytes);
        if sender.send((Instant::now(), buffer.split().freeze())).await.is_err() {
            return;
        }
    }
}

async fn give_out(
    mut to: WriteHalf<'_>,
    mut receiver: mpsc::Receiver<(Instant, Bytes)>,
    way: &Way,
) {
    while let Some((arrival, bytes)) = receiver.recv().await {
        way.pass(arrival).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
    way.pass(Instant::now()).await;
    // This fails only if the connection is closed already.
    to.shutdown().await.ok();
}
