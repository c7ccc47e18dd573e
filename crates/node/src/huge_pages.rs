//! Disables transparent huge pages until the process is large enough to benefit from them.
//!
//! The allocator requests huge pages from the start, which increases the memory use of an empty
//! machine by half.

use std::time::Duration;

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

use super::clock::sleep_until_next_second;

/// Huge pages are enabled once the process has this much anonymous memory.
const ANONYMOUS_BYTES_TO_ENABLE: usize = 24 << 20;

/// The pauses between the first memory checks. They are short because a learner loads its keys
/// right after it starts.
const INITIAL_CHECK_PAUSES_MS: [u64; 6] = [10, 20, 40, 80, 160, 320];

/// Records whether this process has disabled huge pages, and so must enable them again later.
#[derive(Debug)]
#[must_use]
pub struct HugePages {
    is_disabled: bool,
}

impl HugePages {
    /// Switches huge pages off.
    pub fn disable() -> Self {
        let is_disabled = transparent_huge_pages_are_disabled() == Ok(false)
            && disable_transparent_huge_pages(true).is_ok();
        Self { is_disabled }
    }

    /// Enables huge pages again once the process has grown. Does nothing if they were already
    /// disabled when the process started.
    pub async fn allow_when_useful(self) {
        if !self.is_disabled {
            return;
        }
        let mut waits = INITIAL_CHECK_PAUSES_MS.into_iter().map(Duration::from_millis);
        while anonymous_bytes().is_some_and(|bytes| bytes < ANONYMOUS_BYTES_TO_ENABLE) {
            match waits.next() {
                Some(wait) => tokio::time::sleep(wait).await,
                None => sleep_until_next_second().await,
            }
        }
    }
}

impl Drop for HugePages {
    /// Enables huge pages again. A process that starts over would otherwise inherit the setting,
    /// and take it for the operator's.
    fn drop(&mut self) {
        if self.is_disabled {
            disable_transparent_huge_pages(false).ok();
        }
    }
}

/// Returns the resident memory in bytes, excluding file-backed pages. Reading `/proc` never waits
/// for a disk, so an async task may call this.
fn anonymous_bytes() -> Option<usize> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = text.split(' ').skip(1).map(str::parse::<usize>);
    let resident = pages.next()?.ok()?;
    let shared = pages.next()?.ok()?;
    Some(resident.saturating_sub(shared) * rustix::param::page_size())
}
