//! The machines that a cluster can lose (docs/manual/deploy.md).

use proto::admin::{ClusterStatusResponse, Machines};

use crate::zones;

/// Returns whether every region keeps its majority without any one machine. `None`: the store that has answered does not tell.
pub(crate) fn may_any_fail(status: &ClusterStatusResponse) -> Option<bool> {
    status.machines.as_ref().map(|machines| machines.vital.is_empty())
}

/// Returns the answer of [`may_any_fail`] as a sentence with a space before it, unless that about stores or zones implies it.
pub(crate) fn sentence(status: &ClusterStatusResponse) -> String {
    match shared(status).filter(|_| zones::may_any_fail(status) != Some(true)) {
        None => String::new(),
        Some(Machines { count: 1, .. }) => " All stores share one machine.".to_owned(),
        Some(machines) if machines.vital.is_empty() => " Any one machine may fail.".to_owned(),
        Some(machines) => format!(" Not every machine may: {}.", danger(machines)),
    }
}

/// Returns the danger of a cluster that has several machines, and most replicas of a region on one of them.
pub(crate) fn vital(status: &ClusterStatusResponse) -> Option<String> {
    shared(status).filter(|it| it.count > 1 && !it.vital.is_empty() && status.copies_wanted > 1).map(danger)
}

/// Returns the machines if one of them has several stores.
fn shared(status: &ClusterStatusResponse) -> Option<&Machines> {
    status.machines.as_ref().filter(|machines| (machines.count as usize) < status.stores.len())
}

fn danger(machines: &Machines) -> String {
    let names = machines.vital.iter().map(|name| format!("machine {}", input::escaped(name)));
    format!("the loss of {} would stop regions", Vec::from_iter(names).join(", or of "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::{
        Judgement,
        tests::{codes, whole},
    };

    #[test]
    fn status_says_whether_a_machine_may_fail_and_check_names_one_that_may_not() {
        for (count, vital, end, code) in [
            (3, None, "Any one store may fail.", None),
            (2, None, "Any one machine may fail.", None),
            (
                2,
                Some("db1"),
                "Not every machine may: the loss of machine db1 would stop regions.",
                Some("machines"),
            ),
            (1, Some("localhost"), "Any one store may fail. All stores share one machine.", None),
        ] {
            let machines = Some(Machines { count, vital: Vec::from_iter(vital.map(str::to_owned)) });
            let status = ClusterStatusResponse { machines, ..whole() };
            let summary = Judgement::of(&status).summary();
            assert!(summary.starts_with("Healthy") && summary.ends_with(end), "{summary}");
            assert_eq!(codes(&status), Vec::from_iter(code));
            assert_eq!(may_any_fail(&status), Some(vital.is_none()));
        }
    }
}
