//! The alert rules and the dashboard, as the Prometheus Operator and Grafana find them.

use serde_json::{Value, json};
use testkit::documents::read;

use super::Rules;

impl Rules<'_> {
    /// The operator gets the rules that a Prometheus without Kubernetes reads. No schema of this
    /// kind is at hand, so its shape is here.
    pub(super) fn alert_rules(&mut self) {
        let Some(rule) = self.set.get("PrometheusRule", "paxos") else { return };
        self.expect(rule["apiVersion"] == "monitoring.coreos.com/v1", || {
            format!("PrometheusRule paxos: is of {}", rule["apiVersion"])
        });
        let alerts: Value = serde_yaml::from_str(&read("k8s/monitoring/alerts.yaml"))
            .expect("the alert rules are YAML");
        self.expect(rule["spec"] == alerts, || {
            "PrometheusRule paxos: is not k8s/monitoring/alerts.yaml; run \
             k8s/monitoring/prometheus-rule.sh"
                .to_owned()
        });
        let Some(monitor) = self.set.get("ServiceMonitor", "paxos") else { return };
        let (own, wanted) = (&rule["metadata"]["labels"], &monitor["metadata"]["labels"]);
        self.expect(own == wanted, || {
            format!("PrometheusRule paxos: has the labels {own}, and the ServiceMonitor {wanted}")
        });
    }

    /// Grafana's sidecar loads each file of a `ConfigMap` that carries its label.
    pub(super) fn dashboard(&mut self) {
        let Some(map) = self.set.get("ConfigMap", "paxos-dashboard") else { return };
        let labels = &map["metadata"]["labels"];
        self.expect(*labels == json!({"grafana_dashboard": "1"}), || {
            format!("ConfigMap paxos-dashboard: has the labels {labels}")
        });
        let wanted = json!({"paxosd.json": read("k8s/monitoring/dashboard.json")});
        self.expect(map["data"] == wanted, || {
            "ConfigMap paxos-dashboard: is not k8s/monitoring/dashboard.json".to_owned()
        });
    }
}
