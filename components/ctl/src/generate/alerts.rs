//! The alert rules for Prometheus.

use serde_json::json;

use crate::check::kinds::{self, Alert};

const HEAD: &str = "\
# Alert rules for Sheaf. They expect /metrics of every store, with the labels job=\"sheaf\" and, for several clusters, \"cluster\".
# The label \"code\" is the word of `sheaf check` and `sheaf explain`. \"critical\" means that clients have no service.
groups:
  - name: sheaf
    rules:
";

pub(super) fn alerts() -> String {
    kinds::alerts().into_iter().fold(HEAD.to_owned(), |text, alert| text + &rule(alert))
}

fn rule(Alert { name, code, is_critical, minutes, condition, summary }: Alert) -> String {
    let severity = if is_critical { "critical" } else { "warning" };
    let code = code.map(|code| format!(", code: {code}")).unwrap_or_default();
    let lines = [
        format!("- alert: {name}"),
        format!("  expr: |-\n          {condition}"),
        format!("  for: {minutes}m"),
        format!("  labels: {{ severity: {severity}{code} }}"),
        format!("  annotations: {{ summary: {} }}", json!(summary)),
    ];
    lines.map(|line| format!("      {line}\n")).concat()
}
