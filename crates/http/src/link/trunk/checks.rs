//! The integrity and liveness checks of a trunk, and their negotiation in the handshake.

use std::io;
use std::time::{Duration, Instant};

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use paxosd_core::types::locks::Mutex;

/// The header with which the dialler offers a trunk, and the listener accepts it.
const TRUNK_HEADER: HeaderName = HeaderName::from_static("paxos-trunk");
const TRUNK_VERSION: HeaderValue = HeaderValue::from_static("1");

/// The header with which the dialler offers checks, and the listener names the checks that both
/// ends use.
const CHECKS_HEADER: HeaderName = HeaderName::from_static("paxos-trunk-checks");
const KEEP_ALIVE_CHECKS_VALUE: HeaderValue = HeaderValue::from_static("silence");
const ALL_CHECKS_VALUE: HeaderValue = HeaderValue::from_static("silence, crc32c");

/// How many damaged records this process has received, and when the last one arrived.
static DAMAGED_RECORD_COUNT_AND_TIME: Mutex<Option<(u64, Instant)>> = Mutex::new(None);

/// The checks that a trunk uses. The variants are ordered, and each includes the previous one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::link) enum Checks {
    /// The connection has neither keep-alives nor checksums, because the other end runs paxosd
    /// 0.3.0.
    #[default]
    Nothing,
    /// ALIVE records detect a silent peer. TLS protects the bytes, so there are no checksums.
    KeepAlive,
    /// ALIVE records detect a silent peer, and each record has a checksum.
    All,
}

impl Checks {
    /// Reads the checks from the handshake. Returns `None` if the `headers` do not offer or accept
    /// a trunk.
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

/// Returns how many damaged records this process has received, and how long ago the last one
/// arrived. Returns `None` if there was none.
#[must_use]
pub fn damaged_records() -> Option<(u64, Duration)> {
    DAMAGED_RECORD_COUNT_AND_TIME.lock().map(|(count, at)| (count, at.elapsed()))
}

/// Counts a damaged record, and returns the error that closes its trunk.
pub(super) fn count_damaged_record() -> io::Error {
    let mut damaged = DAMAGED_RECORD_COUNT_AND_TIME.lock();
    *damaged = Some((damaged.map_or(1, |(count, _)| count + 1), Instant::now()));
    super::record::invalid_data_error("a checksum is wrong, so the network has changed some bytes")
}
