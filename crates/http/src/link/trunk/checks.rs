//! The checksums and keep-alives of a trunk (a connection that several links share), and their
//! negotiation in the handshake.

use std::io;
use std::time::{Duration, Instant};

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;

/// The handshake header that makes a connection a trunk, which several links share. The dialler
/// sends it as an offer, and the listener repeats it to accept.
const TRUNK_HEADER: HeaderName = HeaderName::from_static("paxos-trunk");
/// The value of `TRUNK_HEADER`: the version of the protocol by which links share a connection.
const TRUNK_VERSION: HeaderValue = HeaderValue::from_static("1");

/// The handshake header that negotiates keep-alives and checksums. The dialler lists what it
/// supports, and the listener replies with what both ends will use.
const CHECKS_HEADER: HeaderName = HeaderName::from_static("paxos-trunk-checks");
/// The header value that selects only keep-alives, which detect a silent peer.
const KEEP_ALIVE_CHECKS_VALUE: HeaderValue = HeaderValue::from_static("silence");
/// The header value that selects keep-alives and checksums.
const ALL_CHECKS_VALUE: HeaderValue = HeaderValue::from_static("silence, crc32c");

/// How many records with a wrong checksum this process has received from other nodes, and when the
/// last one arrived.
static DAMAGED_RECORD_COUNT_AND_TIME: Mutex<Option<(u64, Instant)>> = Mutex::new(None);

/// The checks for a dead peer and for damaged data that a shared connection uses. The variants are
/// ordered, and each includes the previous one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::link) enum Checks {
    /// The connection has neither keep-alives nor checksums, because the other end runs paxosd
    /// 0.3.0.
    #[default]
    Nothing,
    /// Keep-alive records detect a silent peer. TLS protects the bytes, so there are no checksums.
    KeepAlive,
    /// Keep-alive records detect a silent peer, and each record has a checksum.
    All,
}

impl Checks {
    /// Reads the keep-alive and checksum settings from the handshake `headers`. Returns `None` if
    /// the other side has not asked for, or not agreed to, a shared connection.
    pub(in crate::link) fn read(headers: &HeaderMap) -> Option<Self> {
        (headers.get(TRUNK_HEADER)? == TRUNK_VERSION).then(|| match headers.get(CHECKS_HEADER) {
            Some(named) if named == ALL_CHECKS_VALUE => Self::All,
            Some(named) if named == KEEP_ALIVE_CHECKS_VALUE => Self::KeepAlive,
            Some(_) | None => Self::Nothing,
        })
    }

    pub(in crate::link) fn write(self, headers: &mut HeaderMap) {
        headers.insert(TRUNK_HEADER, TRUNK_VERSION);
        headers.extend(match self {
            Self::Nothing => None,
            Self::KeepAlive => Some((CHECKS_HEADER, KEEP_ALIVE_CHECKS_VALUE)),
            Self::All => Some((CHECKS_HEADER, ALL_CHECKS_VALUE)),
        });
    }
}

/// Returns how many records with a wrong checksum this process has received from other nodes, and
/// how long ago the last one arrived. Returns `None` if there was none.
#[must_use]
pub fn damaged_records() -> Option<(u64, Duration)> {
    DAMAGED_RECORD_COUNT_AND_TIME.lock().map(|(count, at)| (count, at.elapsed()))
}

/// Counts a record with a wrong checksum, and returns the error that closes its connection.
pub(super) fn count_damaged_record() -> io::Error {
    let mut damaged = DAMAGED_RECORD_COUNT_AND_TIME.lock();
    *damaged = Some((damaged.map_or(1, |(count, _)| count + 1), Instant::now()));
    super::record::invalid_data_error("a checksum is wrong, so the network has changed some bytes")
}
