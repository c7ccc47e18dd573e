//! The connection over which a learner sends watch events to a client node. The connection begins
//! as an HTTP upgrade, and then carries frames in both directions, in the same encoding as a
//! [link](super::link).
//!
//! Watches use a separate connection so that their events never delay votes or heartbeats.

use std::io;

use bytes::{Bytes, BytesMut};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderMap, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_util::codec::{Decoder as _, Encoder as _, LengthDelimitedCodec};

use super::body::Body;
use super::link::{codec, into_raw_stream};
use super::poll_on_wake::PollOnWake;
use super::problem::Problem;
use super::server::ServedSocket;
use super::stream::Stream;
use super::tls::{Secured, Tls};

/// The path of the upgrade request that opens a [`Duplex`] connection.
pub const PATH: &str = "/peer/watches";

/// The value of the `Upgrade` header for a [`Duplex`] connection.
const UPGRADE_PROTOCOL: HeaderValue = HeaderValue::from_static("paxosd-watches/1");

/// The space reserved for each read, and the number of buffered bytes that triggers a write.
const BUFFER_BYTES: usize = 64 << 10;

/// An open connection that carries frames in both directions.
#[derive(Debug)]
pub struct Duplex {
    /// The incoming half.
    pub reader: FrameReader,
    /// The outgoing half.
    pub writer: FrameWriter,
}

/// Reads the frames of a [`Duplex`].
#[derive(Debug)]
pub struct FrameReader {
    stream: ReadHalf<Stream>,
    codec: LengthDelimitedCodec,
    /// The received bytes that have not been returned as frames yet.
    buffer: BytesMut,
}

/// Writes the frames of a [`Duplex`].
#[derive(Debug)]
pub struct FrameWriter {
    stream: WriteHalf<Stream>,
    /// This node's current certificates, which decide whether the peer's certificate is still
    /// trusted.
    tls: Tls,
    /// The peer's TLS details, or `None` if the connection is not encrypted.
    peer_tls: Option<Secured>,
}

impl Duplex {
    /// Accepts the upgrade request of another node. Returns the 101 response, and a future that
    /// yields the connection once that response has been sent.
    ///
    /// # Errors
    /// When the request does not ask for this protocol.
    pub fn accept(
        request: &mut Request<Incoming>,
        tls: Tls,
    ) -> Result<(Response<Body>, impl Future<Output = io::Result<Self>> + use<>), Problem> {
        if request.headers().get(UPGRADE) != Some(&UPGRADE_PROTOCOL) {
            return Err(Problem::upgrade_required(UPGRADE_PROTOCOL));
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        add_upgrade_headers(response.headers_mut());
        let upgrade = hyper::upgrade::on(request);
        let opened = async move {
            let upgraded = upgrade.await.map_err(io::Error::other)?;
            let (stream, already_read) = into_raw_stream(upgraded, ServedSocket::into_stream)?;
            Ok(Self::new(stream, already_read, tls))
        };
        Ok((response, opened))
    }

    /// Wraps the connection of an upgrade that this node requested.
    pub(super) fn from_client_upgrade(upgraded: Upgraded, tls: Tls) -> io::Result<Self> {
        let (stream, already_read) = into_raw_stream(upgraded, TokioIo::into_inner)?;
        Ok(Self::new(stream, already_read, tls))
    }

    fn new(stream: Stream, already_read: Bytes, tls: Tls) -> Self {
        let secured = stream.secured();
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader: FrameReader { stream: reader, codec: codec(0), buffer: already_read.into() },
            writer: FrameWriter { stream: writer, tls, peer_tls: secured },
        }
    }
}

impl FrameReader {
    /// Waits for at least one frame, and returns all complete frames that have arrived. The frames
    /// are slices of a shared buffer.
    ///
    /// # Errors
    /// When the connection has ended, or a frame is longer than `frame_bytes_max`.
    pub async fn next(&mut self, frame_bytes_max: usize) -> io::Result<Vec<Bytes>> {
        self.codec.set_max_frame_length(frame_bytes_max);
        let mut frames = Vec::new();
        loop {
            while let Some(frame) = self.codec.decode(&mut self.buffer)? {
                frames.push(frame.freeze());
            }
            if !frames.is_empty() {
                return Ok(frames);
            }
            self.buffer.reserve(BUFFER_BYTES);
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

impl FrameWriter {
    /// Writes each message of `queue` as a frame, until the queue is closed.
    ///
    /// # Errors
    /// When the connection breaks, or the other node's certificate expires or is no longer trusted.
    pub async fn write_all<T>(
        self,
        queue: &mut mpsc::Receiver<Vec<T>>,
        encode: fn(&T) -> Bytes,
    ) -> io::Result<()> {
        let Self { mut stream, tls, peer_tls: secured } = self;
        let write = async {
            let mut codec = codec(usize::MAX);
            let mut buffer = BytesMut::new();
            while let Some(messages) = queue.recv().await {
                for message in messages {
                    codec.encode(encode(&message), &mut buffer)?;
                    if buffer.len() >= BUFFER_BYTES {
                        stream.write_all(&std::mem::take(&mut buffer)).await?;
                    }
                }
                // While more messages are queued, keep buffering, so that they share a write.
                if queue.is_empty() {
                    stream.write_all_buf(&mut buffer).await?;
                    stream.flush().await?;
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            written = write => written,
            why = PollOnWake::new(tls.until_outdated(secured.as_ref())) => {
                Err(io::Error::other(why))
            }
        }
    }
}

/// Adds the `Connection` and `Upgrade` headers, which both the request and the response need.
pub(super) fn add_upgrade_headers(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, UPGRADE_PROTOCOL);
}
