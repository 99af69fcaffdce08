//! The zones that a cluster can lose, and labels that do not mean what their author thinks (docs/manual/deploy.md).

use std::collections::{BTreeMap, BTreeSet};

use proto::{admin::ClusterStatusResponse, placement::StoreRow};

use crate::units;

/// The keys of the labels that placement reads.
const LEVELS: [&str; 3] = ["zone", "rack", "host"];

/// Returns whether every region keeps its majority without any one zone. `None`: no store has a zone.
pub(crate) fn may_any_fail(status: &ClusterStatusResponse) -> Option<bool> {
    are_labelled(status).then_some(status.vital_zones.is_empty())
}

pub(crate) fn are_labelled(status: &ClusterStatusResponse) -> bool {
    rows(status).any(|row| !zone_of(row).is_empty())
}

/// Returns the answer of [`may_any_fail`] as a sentence, with a space before it.
pub(crate) fn sentence(status: &ClusterStatusResponse) -> String {
    match may_any_fail(status) {
        None => String::new(),
        Some(true) => " Any one zone may fail.".to_owned(),
        Some(false) => format!(" Not every zone may: {}.", danger(status)),
    }
}

/// Returns the danger of a cluster whose operator has spread it over zones, and the stores in the zones that may not fail.
pub(crate) fn vital(status: &ClusterStatusResponse) -> Option<(String, Vec<u64>)> {
    let zones: BTreeSet<_> = rows(status).map(zone_of).collect();
    let vital = rows(status).filter(|row| status.vital_zones.iter().any(|zone| zone == zone_of(row)));
    (zones.len() > 1 && may_any_fail(status) == Some(false))
        .then(|| (danger(status), vital.map(|row| row.id).collect()))
}

fn danger(status: &ClusterStatusResponse) -> String {
    let name = |zone: &String| match zone.as_str() {
        "" => "the stores without a zone".to_owned(),
        zone => format!("zone {}", input::escaped(zone)),
    };
    let names: Vec<_> = status.vital_zones.iter().map(name).collect();
    format!("the loss of {} would stop regions", names.join(", or of "))
}

/// Returns the names in `leader_zones` that no store has, in a sentence.
pub(crate) fn unknown_leader_zones(status: &ClusterStatusResponse) -> Option<String> {
    let named = status.settings.iter().flat_map(|settings| &settings.leader_zones).map(String::as_str);
    let unknown: Vec<_> = named.filter(|zone| rows(status).all(|row| zone_of(row) != *zone)).collect();
    (!unknown.is_empty()).then(|| format!("leader_zones names {}, but no store is there", unknown.join(", ")))
}

/// Returns each oddity of the labels, with the stores that it concerns.
pub(crate) fn odd_labels(status: &ClusterStatusResponse) -> Vec<(String, Vec<u64>)> {
    let mut found = Vec::new();
    for row in rows(status) {
        for level in LEVELS.into_iter().filter(|level| row.labels.iter().all(|label| label.key != *level)) {
            for label in row.labels.iter().filter(|label| is_meant_as(&label.key, level)) {
                let (id, key) = (row.id, &label.key);
                found.push((
                    format!("store {id} has the label {key}, which placement ignores: it reads {level}"),
                    vec![id],
                ));
            }
        }
    }
    let bare: Vec<_> = rows(status).filter(|row| zone_of(row).is_empty()).map(|row| row.id).collect();
    if !bare.is_empty() && are_labelled(status) {
        let (stores, have) = (units::stores(&bare), units::have(bare.len() as u64));
        found.push((
            format!("{stores} {have} no zone, unlike the others: all stores without one count as one zone"),
            bare,
        ));
    }
    let mut alike = BTreeMap::<String, Vec<&StoreRow>>::new();
    rows(status).for_each(|row| alike.entry(zone_of(row).trim().to_lowercase()).or_default().push(row));
    for rows in alike.values() {
        let spellings: BTreeSet<_> = rows.iter().map(|row| format!("\"{}\"", zone_of(row))).collect();
        if spellings.len() > 1 {
            let text = format!("{} count as different zones", Vec::from_iter(spellings).join(" and "));
            found.push((text, rows.iter().map(|row| row.id).collect()));
        }
    }
    found
}

/// Returns whether a key has the name of a level as one of its words, as in `Zone`, `zones` and `topology.kubernetes.io/zone`.
fn is_meant_as(key: &str, level: &str) -> bool {
    let key = key.to_lowercase();
    key.split(|letter: char| !letter.is_alphabetic()).any(|word| word.trim_end_matches('s') == level)
}

fn rows(status: &ClusterStatusResponse) -> impl Iterator<Item = &StoreRow> {
    status.stores.iter().filter_map(|view| view.store.as_ref())
}

fn zone_of(row: &StoreRow) -> &str {
    row.labels.iter().find(|label| label.key == "zone").map_or("", |label| &label.value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::{
        Judgement,
        tests::{codes, whole},
    };

    fn labelled(labels: [&str; 3], vital_zones: &[&str]) -> ClusterStatusResponse {
        let mut status = whole();
        for (row, label) in status.stores.iter_mut().flat_map(|view| &mut view.store).zip(labels) {
            if let Some((key, value)) = label.split_once('=') {
                row.labels.push(Default::default());
                (row.labels[0].key, row.labels[0].value) = (key.to_owned(), value.to_owned());
            }
        }
        ClusterStatusResponse { vital_zones: vital_zones.iter().map(ToString::to_string).collect(), ..status }
    }

    #[test]
    fn check_names_a_leader_zone_without_a_store() {
        for (zone, wanted) in [("a", &[][..]), ("west-a", &["leader-zones"])] {
            let mut status = labelled(["zone=a", "zone=b", "zone=c"], &[]);
            status.settings.get_or_insert_default().leader_zones = vec![zone.to_owned()];
            assert_eq!(codes(&status), wanted);
        }
    }

    #[test]
    fn status_says_whether_a_zone_may_fail_and_check_names_odd_labels() {
        type Words = &'static [&'static str];
        let cases: [([&str; 3], Words, &str, Words); 8] = [
            (["", "", "ozone=low"], &[""], "Any one store may fail.", &[]),
            (["zone=a", "zone=b", "zone=c"], &[], "Any one zone may fail.", &[]),
            (["zone=a", "zone=a", "zone=a"], &["a"], "the loss of zone a would stop regions.", &[]),
            (["zone=a", "zone=a", "zone=b"], &["a"], "the loss of zone a would stop regions.", &["zones"]),
            (
                ["zone=a", "", ""],
                &[""],
                "the stores without a zone would stop regions.",
                &["zones", "labels"],
            ),
            (["zone=a", "zone=b", "Zone=c"], &[], "Any one zone may fail.", &["labels", "labels"]),
            (["zone=a", "zone=A", "zone=b"], &[], "Any one zone may fail.", &["labels"]),
            (["", "", "topology.kubernetes.io/zone=a"], &[""], "Any one store may fail.", &["labels"]),
        ];
        for (labels, vital_zones, end, wanted) in cases {
            let status = labelled(labels, vital_zones);
            let summary = Judgement::of(&status).summary();
            assert!(summary.ends_with(end), "{labels:?}: {summary}");
            assert_eq!(codes(&status), wanted, "{labels:?}");
        }
    }
}
