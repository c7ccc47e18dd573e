//! The few metrics that a node reports when it is asked for the status of the cluster.

use paxosd_survey::Measured;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::{CERTIFICATE_EXPIRY_METRIC, DurationHistogram, Metrics};

impl Metrics {
    /// Returns the few metrics that a survey, which collects the status of all nodes, needs from
    /// this node.
    #[must_use]
    pub fn measured(&self) -> Measured {
        let histogram = |durations: &DurationHistogram| durations.cumulative_buckets().into();
        Measured {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            config: self.config.digest.borrow().clone(),
            config_waits: self.config.settings_awaiting_restart.get().try_into().unwrap_or(0),
            config_refused: self.config.is_file_refused.get() == 1,
            certificate_ends_s: self.gauges.certificate_ends.get().try_into().unwrap_or(0),
            writes: histogram(&self.commit_durations),
            reads: histogram(&self.read_wait_durations),
            syncs: histogram(&self.disk_sync_durations),
        }
    }

    /// Returns the same few metrics as `measured`, but in the text format of [`Metrics::text`].
    /// Older releases need this format when they collect the cluster's status.
    #[must_use]
    pub fn brief(&self) -> String {
        let mut registry = Registry::with_prefix("paxosd");
        let version = vec![("version", env!("CARGO_PKG_VERSION"))];
        registry.register("build", "", Info::new(version));
        registry.register("commit_duration_seconds", "", self.commit_durations.clone());
        registry.register("read_duration_seconds", "", self.read_wait_durations.clone());
        registry.register("disk_sync_duration_seconds", "", self.disk_sync_durations.clone());
        registry.register(
            "config_pending_restart",
            "",
            self.config.settings_awaiting_restart.clone(),
        );
        registry.register("config_refused", "", self.config.is_file_refused.clone());
        registry.register(CERTIFICATE_EXPIRY_METRIC, "", self.gauges.certificate_ends.clone());
        registry.register("config_info", "", self.config.running_digest.clone());
        let mut text = String::new();
        if encode(&mut text, &registry).is_err() {
            // Writing into a string cannot fail. If it did, incomplete metrics would be misleading.
            text.clear();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use paxosd_config::{Config, Env};

    use super::*;

    #[test]
    fn the_brief_metrics_are_a_subset_of_all_metrics() {
        let text = include_str!("../../../../config/cluster.yaml").to_owned();
        let config = Config::parse("cluster.yaml".to_owned(), text, &Env::new()).unwrap();
        let metrics = Metrics::new(&config.nodes[0]);
        metrics.read(Duration::from_millis(3));
        metrics.config_runs(7);
        let all = metrics.text(crate::metrics::TextFormat::OpenMetrics, None);
        let brief = metrics.brief();
        let typed = serde_json::to_string(&metrics.measured()).unwrap();
        assert_eq!(serde_json::from_str::<Measured>(&typed).unwrap(), Measured::read(&all));
        let values = |text: &str| {
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            lines.map(str::to_owned).collect::<Vec<_>>()
        };
        let all = values(&all);
        let brief = values(&brief);
        assert!(
            brief.len() > 60 && brief.len() < all.len() / 2,
            "{} of {}",
            brief.len(),
            all.len()
        );
        let is_other = |line: &&String| !all.contains(line) && !line.contains("build_info");
        assert_eq!(brief.iter().find(is_other), None);
    }
}
