//! Opens an accepted connection: finds out which protocol the caller speaks, and starts TLS.

use std::time::{Duration, Instant};

use rustix::io::ioctl_fionread;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::slots::ConnectionActivity;
use crate::http2::PREFACE_START;
use crate::stream::Stream;
use crate::tls::Certificates;

/// How long the TLS handshake may take.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a TLS handshake may continue after its connection was evicted to make space for another
/// caller.
const HANDSHAKE_TIME_AFTER_EVICTION: Duration = Duration::from_millis(200);

/// How long to wait for more bytes if the first ones do not show the protocol yet.
const PROTOCOL_PEEK_INTERVAL: Duration = Duration::from_millis(5);

/// The first byte of a TLS handshake. No HTTP request begins with this byte.
pub(super) const TLS_HANDSHAKE_FIRST_BYTE: u8 = 0x16;

/// If the TLS handshake takes at least this long, the caller is treated as having high latency. The
/// handshake is one round trip, so it measures that latency.
const HIGH_LATENCY_HANDSHAKE_MIN: Duration = Duration::from_millis(10);

/// A connection that is ready for its first request.
pub(super) struct OpenedConnection {
    pub(super) stream: Stream,
    pub(super) is_http2: bool,
    /// Whether the caller has a long round-trip time. Always false without TLS, where no handshake
    /// measures it.
    pub(super) is_high_latency: bool,
}

/// Waits up to `timeout` for the caller's first bytes, and performs the TLS handshake if they begin
/// one. Returns `None` if the connection closes or is evicted first, or if the caller uses a
/// protocol that the port does not accept.
pub(super) async fn detect_protocol_and_handshake(
    stream: TcpStream,
    certificates: Option<&Certificates>,
    takes_http2: bool,
    activity: &ConnectionActivity,
    timeout: Duration,
) -> Option<OpenedConnection> {
    let mut first_bytes = [0; PREFACE_START.len()];
    let started_at = Instant::now();
    let first_bytes = loop {
        tokio::select! {
            biased;
            peeked = tokio::time::timeout(timeout, stream.peek(&mut first_bytes)) => match peeked {
                Ok(Ok(count @ 1..)) => {
                    let first_bytes = first_bytes.get(..count).unwrap_or_default();
                    if first_bytes == PREFACE_START || !PREFACE_START.starts_with(first_bytes) {
                        break first_bytes;
                    }
                    // The bytes so far could begin either `POST` or the HTTP/2 preface (`PRI`), so
                    // wait for more.
                    if started_at.elapsed() > timeout {
                        return None;
                    }
                    sleep(PROTOCOL_PEEK_INTERVAL).await;
                }
                Ok(Ok(0) | Err(_)) | Err(_) => return None,
            },
            // The connection was evicted to make space for another caller. Keep it anyway if its
            // first bytes have just arrived.
            () = activity.eviction_notified() => {
                if ioctl_fionread(&stream).is_ok_and(|unread| unread == 0) {
                    return None;
                }
            }
        }
    };
    activity.record_activity();
    let certificates =
        certificates.filter(|_| first_bytes.first() == Some(&TLS_HANDSHAKE_FIRST_BYTE));
    let Some(certificates) = certificates else {
        let is_http2 = first_bytes == PREFACE_START;
        let opened =
            OpenedConnection { stream: Stream::Plain(stream), is_http2, is_high_latency: false };
        return (takes_http2 || !is_http2).then_some(opened);
    };
    let hello_at = Instant::now();
    let opened = tokio::select! {
        biased;
        opened = certificates.accept(stream, HANDSHAKE_TIMEOUT, takes_http2) => opened?,
        () = async {
            activity.until_evicted().await;
            sleep(HANDSHAKE_TIME_AFTER_EVICTION).await;
        } => return None,
    };
    activity.record_activity();
    let is_http2 = opened.is_http2();
    Some(OpenedConnection {
        stream: opened,
        is_http2,
        is_high_latency: hello_at.elapsed() >= HIGH_LATENCY_HANDSHAKE_MIN,
    })
}
