//! The queries of the alert rules and of the dashboard in `k8s/monitoring`.

use serde_json::Value;

use crate::documents::read;

/// What Grafana puts into the queries of the dashboard.
const VARIABLES: [(&str, &str); 3] =
    [("$__rate_interval", "1m"), ("$cluster", ".*"), ("$namespace", ".*")];

/// The alert rules, as Prometheus reads them.
pub fn alerts() -> Vec<Value> {
    let file: Value = serde_yaml::from_str(&read("k8s/monitoring/alerts.yaml")).expect("YAML");
    all(&file, "/groups").flat_map(|group| all(group, "/rules")).cloned().collect()
}

/// The queries of the dashboard, each with the title of its panel.
pub fn panels() -> Vec<(String, String)> {
    let file: Value = serde_json::from_str(&read("k8s/monitoring/dashboard.json")).expect("JSON");
    let of_panel = |panel| all(panel, "/targets").map(move |target| (panel, target));
    all(&file, "/panels")
        .flat_map(of_panel)
        .map(|(panel, target)| {
            let mut query = text(target, "/expr");
            for (variable, value) in VARIABLES {
                query = query.replace(variable, value);
            }
            assert!(!query.contains('$'), "{query}: a variable that nobody sets");
            (text(panel, "/title"), query)
        })
        .collect()
}

/// The entries of the list at `pointer`.
fn all<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> {
    value.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

/// The text at `pointer`.
fn text(value: &Value, pointer: &str) -> String {
    let text = value.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_else(|| panic!("no {pointer} in {value}")).to_owned()
}
