//! The standard `process_` metrics of Prometheus exporters.

use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// When the first node of this process started, in seconds since 1970.
pub(super) static PROCESS_START_UNIX_S: LazyLock<i64> =
    LazyLock::new(|| clock_gettime(ClockId::Realtime).tv_sec);

/// Measures the process now. Metrics that cannot be read are omitted.
pub(super) fn measure_process() -> Registry {
    let mut registry = Registry::with_prefix("process");
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    registry.register("cpu_seconds", "CPU time", ConstCounter::new(cpu.as_secs_f64()));
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let number = |field: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        value.split_whitespace().next()?.parse::<i64>().ok()
    };
    let open = fs::read_dir("/proc/self/fd").ok().and_then(|files| files.count().try_into().ok());
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok());
    for (name, help, value) in [
        ("resident_memory_bytes", "Resident memory", number("VmRSS:").map(|kib| kib << 10)),
        ("virtual_memory_bytes", "Virtual memory", number("VmSize:").map(|kib| kib << 10)),
        ("threads", "Threads", number("Threads:")),
        ("open_fds", "Open files and sockets", open),
        ("max_fds", "The limit on open files and sockets", limit),
        (
            "start_time_seconds",
            "Start of the process, in seconds since 1970",
            Some(*PROCESS_START_UNIX_S),
        ),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    registry
}
