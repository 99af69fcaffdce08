//! Users' texts in the answers of stores, made safe to show.
//!
//! Output escapes every control character but the line break, which it cannot tell from ours. Tables escape that too. The
//! texts that sentences quote lose theirs here, as they arrive.

use input::{escaped, escaped_lines};
use proto::admin::ClusterStatusResponse;
use serde_json::Value;

/// Escapes the labels, names and settings in a status. Stores refuse new labels with control characters, but a cluster may have
/// stored some.
pub(crate) fn escape_status(mut status: ClusterStatusResponse) -> ClusterStatusResponse {
    let mut texts: Vec<&mut String> = status.warnings.iter_mut().collect();
    let mut rows = Vec::new();
    for view in &mut status.stores {
        texts.extend([&mut view.obstacle, &mut view.hot_spot]);
        rows.extend(&mut view.store);
    }
    for vitals in &mut status.vitals {
        texts.extend(vitals.configuration.values_mut());
        rows.extend(&mut vitals.store);
    }
    for row in rows {
        texts.extend([&mut row.address, &mut row.binary_version, &mut row.commit, &mut row.certificate_name]);
        texts.extend(row.labels.iter_mut().flat_map(|label| [&mut label.key, &mut label.value]));
    }
    texts.extend(status.settings.iter_mut().flat_map(|settings| &mut settings.leader_zones));
    for text in texts {
        *text = escaped(text);
    }
    status
}

/// Escapes all strings for the console. HTML shows a line break as a space, but obeys the controls of bidirectional text.
pub(crate) fn escape_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = escaped_lines(text),
        Value::Array(values) => values.iter_mut().for_each(escape_strings),
        Value::Object(fields) => fields.values_mut().for_each(escape_strings),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
