//! Keeps two operators from changing the cluster at the same time.
//!
//! An operator holds a Kubernetes Lease while it performs steps. The script holds it for its whole
//! run, and renews it. The controller holds it for one step, and takes it only if nobody has
//! written it since before the observation on which that step is based.
//!
//! The clocks of a laptop and of a pod can differ by hours, so the times in the Lease are not used.
//! A Lease has expired when the same version has been seen for its whole duration.

use std::time::Duration;

use crate::types::Instant;
use crate::types::planted::{Bug, planted};

/// The parts of a Kubernetes Lease that decide who holds it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lease {
    /// Who holds the Lease. Empty if it was released, or does not exist.
    pub holder: String,
    /// Changes with every write of the Lease, and so with each renewal.
    pub version: String,
    /// How long the Lease stays valid without a renewal.
    pub duration: Duration,
}

/// Notices when a Lease has expired.
#[derive(Debug, Default)]
pub struct LeaseWatch {
    /// The version that was seen last, and when it was first seen.
    seen: Option<(String, Instant)>,
}

impl LeaseWatch {
    /// Records that `lease` was read at `now`, and returns whether the operator `me` may take it.
    pub fn is_available(&mut self, now: Instant, me: &str, lease: &Lease) -> bool {
        self.seen.take_if(|(version, _)| *version != lease.version);
        let (_, since) = self.seen.get_or_insert_with(|| (lease.version.clone(), now));
        lease.holder.is_empty()
            || lease.holder == me
            || now.since(*since) >= lease.duration
            || planted(Bug::TakeHeldLease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_only_when_it_is_not_renewed() {
        let mut watch = LeaseWatch::default();
        let mut is_available = |now_s: u64, holder: &str, version: &str| {
            let duration = Duration::from_secs(30);
            let lease = Lease { holder: holder.into(), version: version.into(), duration };
            watch.is_available(Instant::from_nanos(now_s * 1_000_000_000), "me", &lease)
        };
        assert!(!is_available(100, "script", "1"));
        assert!(!is_available(129, "script", "2"));
        assert!(!is_available(158, "script", "2"));
        assert!(is_available(159, "script", "2"));
        assert!(is_available(160, "me", "3"));
        assert!(is_available(161, "", "4"));
    }
}
