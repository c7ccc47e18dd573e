//! The clock for leases. Leases also expire while the client's machine is suspended, so this clock
//! keeps running during a suspend, unlike `Instant`.

use std::time::Duration;

/// Returns how long the machine has been up, including time spent suspended. On Linux, all
/// processes of the machine see the same value. On other systems, it counts from the first call.
#[must_use]
pub fn uptime() -> Duration {
    #[cfg(test)]
    if let Some(time) = crate::tests::virtual_uptime() {
        return time;
    }
    read_system_uptime()
}

/// Uses the raw monotonic clock, because NTP cannot change its rate. That clock stops during a
/// suspend, so this adds the suspended time, which is `Boottime` minus `Monotonic`.
#[cfg(target_os = "linux")]
fn read_system_uptime() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    let now = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    now(ClockId::MonotonicRaw) + now(ClockId::Boottime).saturating_sub(now(ClockId::Monotonic))
}

/// Returns the time since the first call. The monotonic clock may miss a suspend, and the wall
/// clock may jump back, so each call adds the larger of the two clocks' advances.
#[cfg(not(target_os = "linux"))]
fn read_system_uptime() -> Duration {
    use std::sync::{Mutex, PoisonError};
    use std::time::{Instant, SystemTime};

    /// The monotonic time, the wall clock time and the result of the previous call.
    static PREVIOUS_READING: Mutex<Option<(Instant, SystemTime, Duration)>> = Mutex::new(None);
    let mut last = PREVIOUS_READING.lock().unwrap_or_else(PoisonError::into_inner);
    let steady = Instant::now();
    let wall = SystemTime::now();
    let total = last.map_or(Duration::ZERO, |(steady_before, wall_before, total)| {
        total + (steady - steady_before).max(wall.duration_since(wall_before).unwrap_or_default())
    });
    *last = Some((steady, wall, total));
    total
}
