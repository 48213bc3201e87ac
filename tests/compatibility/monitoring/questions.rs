//! All that the dashboard and the alerts ask of Prometheus.

use std::fs;

use serde_json::Value;

use crate::monitoring::file;

/// As long as Prometheus has to see something twice, and short enough to be full soon.
const WINDOW: &str = "10s";

/// The expressions of the dashboard, as Grafana sends them.
pub(crate) fn of_the_dashboard() -> Vec<String> {
    let text = fs::read_to_string(file("docs/monitoring/dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array());
    let expressions = targets.flatten().map(|target| {
        let expression = target["expr"].as_str().unwrap();
        let expression = expression.replace("$job", "zookeeper");
        let expression = expression.replace("$namespace", ".*");
        let expression = expression.replace("$instance", ".*");
        expression.replace("$__rate_interval", WINDOW)
    });
    expressions.collect()
}

/// The expressions of the alerts, which find nothing while all is well: here they say so, as 0.
pub(crate) fn of_the_alerts() -> Vec<String> {
    let text = fs::read_to_string(file("docs/monitoring/alerts.yml")).unwrap();
    let expressions = text.lines().filter_map(|line| {
        let expression = line.trim_start().strip_prefix("expr: ")?;
        let (value, limit) = expression.rsplit_once(' ')?;
        let expression = format!("{value} bool {limit}");
        let windows = ["[5m]", "[15m]", "[1h]"];
        let window = format!("[{WINDOW}]");
        Some(windows.iter().fold(expression, |expression, long| {
            expression.replace(long, &window)
        }))
    });
    expressions.collect()
}
