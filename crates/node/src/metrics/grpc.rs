//! Counts gRPC calls, with the metric names and labels that etcd's dashboard reads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use paxosd_etcd::{Error, Rpc};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The labels of a metric, as `COUNT` pairs of name and value.
type Labels<const COUNT: usize> = [(&'static str, &'static str); COUNT];

/// The names of gRPC's status codes, by their numbers.
#[rustfmt::skip]
const STATUS_CODE_NAMES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
    "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange",
    "Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated",
];

/// The gRPC methods whose time series are created before their first call, so that sums and rates
/// on etcd's dashboard are never empty.
const COMMON_RPCS: [Rpc; 6] =
    [Rpc::Range, Rpc::Put, Rpc::DeleteRange, Rpc::Txn, Rpc::Watch, Rpc::LeaseKeepAlive];

/// The bytes of the gRPC messages that this process has received from callers.
pub static GRPC_RECEIVED: GrpcBytes = GrpcBytes(AtomicUsize::new(0));

/// The bytes of the gRPC messages that this process has sent to callers.
pub static GRPC_SENT: GrpcBytes = GrpcBytes(AtomicUsize::new(0));

/// Counts the bytes of messages.
#[derive(Debug)]
pub struct GrpcBytes(AtomicUsize);

impl GrpcBytes {
    /// Adds `bytes` to the count.
    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the current number of bytes as a Prometheus counter.
    fn counter(&self) -> ConstCounter {
        ConstCounter::new(self.0.load(Ordering::Relaxed).try_into().unwrap_or(u64::MAX))
    }
}

/// Counts gRPC calls, and measures their durations.
#[derive(Debug, Clone)]
pub struct GrpcMetrics {
    calls_started: Family<Labels<3>, Counter>,
    /// Counts the finished calls, by method and status code.
    calls_handled: Family<Labels<4>, Counter>,
    call_durations: Family<Labels<3>, Histogram>,
}

/// A call in progress. Dropping it without [`end`](Self::end) counts it as cancelled. The default
/// value counts nothing.
#[derive(Debug, Default)]
pub struct CountedCall(Option<(GrpcMetrics, Rpc, Instant)>);

impl GrpcMetrics {
    pub(super) fn new() -> Self {
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 2.0, 14));
        let seconds = Family::new_with_constructor(seconds);
        Self {
            calls_started: Family::default(),
            calls_handled: Family::default(),
            call_durations: seconds,
        }
    }

    /// Counts the start of a call.
    #[must_use]
    pub fn begin(&self, rpc: Rpc) -> CountedCall {
        CountedCall((rpc != Rpc::Unknown).then(|| {
            self.calls_started.get_or_create(&labels(rpc)).inc();
            (self.clone(), rpc, Instant::now())
        }))
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for labels @ [method, service, kind] in COMMON_RPCS.map(labels) {
            drop(self.calls_started.get_or_create(&labels));
            for code in ["OK", "Unavailable", "DeadlineExceeded", "ResourceExhausted"] {
                drop(self.calls_handled.get_or_create(&[
                    ("grpc_code", code),
                    method,
                    service,
                    kind,
                ]));
            }
        }
        let network = registry.sub_registry_with_prefix("etcd_network_client_grpc");
        network.register(
            "received_bytes",
            "Bytes of gRPC messages from callers",
            GRPC_RECEIVED.counter(),
        );
        network.register("sent_bytes", "Bytes of gRPC messages to callers", GRPC_SENT.counter());
        registry.register(
            "grpc_server_started",
            "gRPC calls that were admitted",
            self.calls_started.clone(),
        );
        registry.register(
            "grpc_server_handled",
            "Completed gRPC calls by status code",
            self.calls_handled.clone(),
        );
        registry.register(
            "grpc_server_handling_seconds",
            "Duration of gRPC calls",
            self.call_durations.clone(),
        );
    }
}

impl CountedCall {
    /// Counts the end of the call, by the code of its `error`.
    pub fn end(mut self, error: Option<&Error>) {
        let number = error.map_or(0, |error| error.code.number());
        self.record_end(STATUS_CODE_NAMES.get(usize::from(number)).unwrap_or(&"Unknown"));
    }

    /// Counts the call as finished with the gRPC status `code`.
    fn record_end(&mut self, code: &'static str) {
        let Some((metrics, rpc, begun)) = self.0.take() else { return };
        let labels @ [method, service, kind] = labels(rpc);
        metrics.calls_handled.get_or_create(&[("grpc_code", code), method, service, kind]).inc();
        metrics.call_durations.get_or_create(&labels).observe(begun.elapsed().as_secs_f64());
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.record_end("Canceled");
    }
}

/// Returns the metric labels that identify the gRPC method `rpc`.
fn labels(rpc: Rpc) -> Labels<3> {
    let path = rpc.grpc_path().trim_start_matches('/');
    let (service, method) = path.split_once('/').unwrap_or_default();
    let kind = if matches!(rpc, Rpc::Watch | Rpc::LeaseKeepAlive) {
        "bidi_stream"
    } else if matches!(rpc, Rpc::Observe | Rpc::Snapshot | Rpc::HealthWatch | Rpc::RangeStream) {
        "server_stream"
    } else {
        "unary"
    };
    [("grpc_method", method), ("grpc_service", service), ("grpc_type", kind)]
}
