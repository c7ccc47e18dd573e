//! Puts off transparent huge pages until the process has work that gains from them.
//!
//! The allocator asks for them from the start. They add half to the memory of an empty machine.

use std::time::Duration;

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

use super::clock::next_second;

/// A process with so much memory of its own gets huge pages.
const OWN_BYTES_MIN: usize = 24 << 20;

/// A learner loads its keys right after the start, so the first looks come quickly.
const FIRST_WAITS_MS: [u64; 6] = [10, 20, 40, 80, 160, 320];

/// Whether this process has put off huge pages.
#[derive(Debug)]
#[must_use]
pub struct HugePages {
    is_put_off: bool,
}

impl HugePages {
    /// Switches huge pages off.
    pub fn put_off() -> Self {
        let is_put_off = transparent_huge_pages_are_disabled() == Ok(false)
            && disable_transparent_huge_pages(true).is_ok();
        Self { is_put_off }
    }

    /// Switches them on again when the process has grown, unless they were off before.
    pub async fn allow_when_useful(self) {
        if !self.is_put_off {
            return;
        }
        let mut waits = FIRST_WAITS_MS.into_iter().map(Duration::from_millis);
        while own_bytes().is_some_and(|bytes| bytes < OWN_BYTES_MIN) {
            match waits.next() {
                Some(wait) => tokio::time::sleep(wait).await,
                None => next_second().await,
            }
        }
        disable_transparent_huge_pages(false).ok();
    }
}

/// The resident memory without the pages of files. The kernel answers without a disk.
fn own_bytes() -> Option<usize> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = text.split(' ').skip(1).map(str::parse::<usize>);
    let (resident, shared) = (pages.next()?.ok()?, pages.next()?.ok()?);
    Some(resident.saturating_sub(shared) * rustix::param::page_size())
}
