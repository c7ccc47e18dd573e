//! The clock for leases. It goes on while the machine is suspended, as the cluster does.

use std::time::Duration;

/// How long the machine has been up. All its processes see the same time.
#[must_use]
pub fn uptime() -> Duration {
    #[cfg(test)]
    if let Some(time) = crate::tests::virtual_uptime() {
        return time;
    }
    read()
}

/// Nobody changes the speed of the raw clock. The difference of the other two is the time asleep.
#[cfg(target_os = "linux")]
fn read() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    let now = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    now(ClockId::MonotonicRaw) + now(ClockId::Boottime).saturating_sub(now(ClockId::Monotonic))
}

/// Elsewhere it counts from the first call. The monotonic clock may miss a suspend, and the wall
/// clock may go back, so each step is the longer of theirs.
#[cfg(not(target_os = "linux"))]
fn read() -> Duration {
    use std::sync::{Mutex, PoisonError};
    use std::time::{Instant, SystemTime};

    static LAST: Mutex<Option<(Instant, SystemTime, Duration)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let (steady, wall) = (Instant::now(), SystemTime::now());
    let total = last.map_or(Duration::ZERO, |(steady_before, wall_before, total)| {
        total + (steady - steady_before).max(wall.duration_since(wall_before).unwrap_or_default())
    });
    *last = Some((steady, wall, total));
    total
}
