//! Metrics about the network between the nodes. They are read when somebody asks.

use std::fmt;

use paxosd_http::link::damaged_records;
use paxosd_http::resolver::RESOLVER;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

#[derive(Debug)]
pub(super) struct NetworkMetrics;

impl Collector for NetworkMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut put = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let damaged = ConstCounter::new(damaged_records().map_or(0, |(count, _)| count));
        put("link_checksum_errors", "Damaged records that this process has received.", &damaged)?;
        let slow = ConstGauge::new(i64::try_from(RESOLVER.slow_names().len()).unwrap_or(i64::MAX));
        put("slow_names", "Host names whose lookups take seconds.", &slow)
    }
}
