//! What the two ends of a trunk check, and how they agree on it.

use std::io;
use std::time::{Duration, Instant};

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use paxosd_core::types::locks::Mutex;

/// With this header, the dialler offers a trunk, and the listener takes it.
const TRUNK: HeaderName = HeaderName::from_static("paxos-trunk");
const VERSION: HeaderValue = HeaderValue::from_static("1");

/// The same for the checks.
const CHECKS: HeaderName = HeaderName::from_static("paxos-trunk-checks");
const SILENCE: HeaderValue = HeaderValue::from_static("silence");
const ALL: HeaderValue = HeaderValue::from_static("silence, crc32c");

/// How many damaged records this process has received, and when the last one came.
static DAMAGED: Mutex<Option<(u64, Instant)>> = Mutex::new(None);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::link) enum Checks {
    /// The other end runs paxosd 0.3.0.
    #[default]
    Nothing,
    /// TLS checks the bytes.
    Silence,
    /// Each record has a checksum too.
    All,
}

impl Checks {
    /// `None` if the `headers` name no trunk.
    pub(in crate::link) fn read(headers: &HeaderMap) -> Option<Self> {
        (headers.get(TRUNK)? == VERSION).then(|| match headers.get(CHECKS) {
            Some(named) if named == ALL => Self::All,
            Some(named) if named == SILENCE => Self::Silence,
            Some(_) | None => Self::Nothing,
        })
    }

    pub(in crate::link) fn write(self, headers: &mut HeaderMap) {
        headers.insert(TRUNK, VERSION);
        headers.extend(match self {
            Self::Nothing => None,
            Self::Silence => Some((CHECKS, SILENCE)),
            Self::All => Some((CHECKS, ALL)),
        });
    }
}

/// How many damaged records this process has received, and how long ago the last one came.
#[must_use]
pub fn damaged_records() -> Option<(u64, Duration)> {
    DAMAGED.lock().map(|(count, at)| (count, at.elapsed()))
}

/// Counts a damaged record, and returns the error that ends its trunk.
pub(super) fn damaged() -> io::Error {
    let mut damaged = DAMAGED.lock();
    *damaged = Some((damaged.map_or(1, |(count, _)| count + 1), Instant::now()));
    super::record::invalid("a checksum is wrong, so the network has changed some bytes")
}
