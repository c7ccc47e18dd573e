//! The metrics of the Kubernetes controller's report, and of running from its accepted copy.

use std::sync::atomic::AtomicU64;

use paxosd_survey::{ControllerReport, ControllerState};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The controller's report as gauges. All are 0 on a node without a controller.
#[derive(Debug, Clone, Default)]
pub(crate) struct ControllerMetrics {
    states: Family<StateLabels, Gauge>,
    heartbeat_s: Gauge<u64, AtomicU64>,
    runs_from_copy: Gauge,
}

/// The label that names a state of the controller.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    state: String,
}

impl ControllerMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        self.set_report(None);
        registry.register(
            "controller_state",
            "Whether the controller reports this state for the present configuration file",
            self.states.clone(),
        );
        registry.register(
            "controller_heartbeat_timestamp_seconds",
            "When the controller last wrote its report",
            self.heartbeat_s.clone(),
        );
        registry.register(
            "config_from_copy",
            "Whether the node runs from an accepted copy instead of its configuration file",
            self.runs_from_copy.clone(),
        );
    }

    /// Sets the gauges from the newest `report`, or to 0 if there is none.
    pub(crate) fn set_report(&self, report: Option<&ControllerReport>) {
        let present = report.and_then(ControllerReport::present_state);
        for state in ControllerState::ALL {
            let labels = StateLabels { state: state.word().replace(' ', "_") };
            self.states.get_or_create(&labels).set((present == Some(state)).into());
        }
        self.heartbeat_s.set(report.map_or(0, |report| report.heartbeat_s));
    }

    pub(crate) fn set_runs_from_copy(&self, runs_from_copy: bool) {
        self.runs_from_copy.set(runs_from_copy.into());
    }
}
