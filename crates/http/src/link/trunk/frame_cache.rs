//! Lets a trunk (a connection that several links share) send a short frame again as one byte.
//!
//! Nearly all frames of an idle cluster, such as heartbeats and their replies, are identical to an
//! earlier frame of the same link. The sender tells the receiver to cache such a frame, and from
//! then on sends only its position in the cache.
//!
//! The frames of a busy cluster rarely repeat, and searching the cache for each would be wasted
//! work. So the sender adds only a few frames in each keep-alive period, and after that it ignores
//! the cache until the next period.

use std::io;

use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use paxosd_core::paxos::codec::frame::Parts;

use super::record::invalid_data_error;

/// The handshake header with which the listener says that it caches frames. A listener of an older
/// release does not send it, and gets every frame in full.
const FRAME_CACHE_HEADER: HeaderName = HeaderName::from_static("paxos-trunk-frame-cache");
/// The value of `FRAME_CACHE_HEADER`. The two limits below are part of this version.
const FRAME_CACHE_VERSION: HeaderValue = HeaderValue::from_static("1");

/// The maximum length of a cached frame.
const CACHED_FRAME_BYTES_MAX: usize = 160;
/// The number of positions in the cache. A new frame replaces the oldest frame.
const CACHED_FRAMES_MAX: u8 = 64;

/// How many frames the sender may add to the cache in one keep-alive period.
const ADDITIONS_PER_PERIOD_MAX: u32 = 32;

/// The short frames that were sent recently, each with the id of its link. Both ends add the same
/// frames in the same order, so a position means the same frame to both.
#[derive(Debug, Default)]
pub(super) struct FrameCache {
    frames: Vec<(u32, Bytes)>,
    /// The position that the next frame gets.
    next_position: u8,
}

/// The sender's cache, with its limit on additions.
#[derive(Debug, Default)]
pub(super) struct SentFrames {
    cache: FrameCache,
    /// How many more frames may be added in this period. The cache is not searched while this is 0.
    additions_left: u32,
}

/// How to send a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CacheUse {
    /// Send the frame without the cache.
    Bypass,
    /// Send the frame, and tell the receiver to cache it.
    Add,
    /// Send only this position, at which the receiver has the frame.
    Replay(u8),
}

/// Tells the dialler, in the listener's handshake `headers`, that it may use the cache.
pub(in crate::link) fn offer_frame_cache(headers: &mut HeaderMap) {
    headers.insert(FRAME_CACHE_HEADER, FRAME_CACHE_VERSION);
}

/// Returns whether the listener has offered the cache in its handshake `headers`.
pub(in crate::link) fn offers_frame_cache(headers: &HeaderMap) -> bool {
    headers.get(FRAME_CACHE_HEADER) == Some(&FRAME_CACHE_VERSION)
}

impl FrameCache {
    /// Caches a frame that has arrived for `link`. Fails if the frame is too long for the cache.
    pub(super) fn add_received(&mut self, link: u32, frame: &[u8]) -> io::Result<()> {
        if frame.len() > CACHED_FRAME_BYTES_MAX {
            return Err(invalid_data_error("a frame is too long for the cache"));
        }
        self.add(link, frame);
        Ok(())
    }

    /// Returns the id of the link and the frame at `position`. Fails if there is no such frame.
    pub(super) fn get(&self, position: u8) -> io::Result<(u32, Bytes)> {
        let entry = self.frames.get(usize::from(position)).cloned();
        entry.ok_or_else(|| invalid_data_error("a replayed frame is unknown"))
    }

    fn add(&mut self, link: u32, frame: &[u8]) {
        // Copy the frame, because it may be a slice of a large buffer.
        let entry = (link, Bytes::copy_from_slice(frame));
        match self.frames.get_mut(usize::from(self.next_position)) {
            Some(oldest) => *oldest = entry,
            None => self.frames.push(entry),
        }
        self.next_position = (self.next_position + 1) % CACHED_FRAMES_MAX;
    }

    fn position_of(&self, link: u32, frame: &[u8]) -> Option<u8> {
        let is_same =
            |(its_link, its_frame): &(u32, Bytes)| *its_link == link && its_frame == frame;
        u8::try_from(self.frames.iter().position(is_same)?).ok()
    }
}

impl SentFrames {
    /// Begins a period in which the cache is used.
    pub(super) const fn begin_period(&mut self) {
        self.additions_left = ADDITIONS_PER_PERIOD_MAX;
    }

    /// Decides how to send `frame` on `link`. The caller must send it in that way, and before any
    /// other frame, or the two caches would differ.
    pub(super) fn choose(&mut self, link: u32, frame: &Parts) -> CacheUse {
        if self.additions_left == 0
            || frame.head.len() > CACHED_FRAME_BYTES_MAX
            || !frame.shared.is_empty()
        {
            return CacheUse::Bypass;
        }
        if let Some(position) = self.cache.position_of(link, &frame.head) {
            return CacheUse::Replay(position);
        }
        self.additions_left -= 1;
        self.cache.add(link, &frame.head);
        CacheUse::Add
    }
}
