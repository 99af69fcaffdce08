//! The findings about callers that take most of a store's connections, or of the memory for them.

use proto::admin::Vitals;

use super::{Finding, kinds};
use crate::units;

/// The share of its limit from which a store has many connections, in per cent.
const CONNECTIONS_PERCENT_HIGH: u64 = 75;

/// The share of `memory_limit` above which one caller holds much, in per cent. A store begins to refuse it at an eighth.
const MEMORY_PERCENT_HIGH: u64 = 10;

pub(super) fn findings(vitals: &Vitals) -> Vec<Finding> {
    let (id, mut found) = (vitals.store_id, Vec::new());
    let Some(used) = &vitals.connections else { return found };
    let finding = |what, next| Finding { stores: vec![id], ..Finding::new(kinds::CONNECTIONS, what, next) };
    if used.count >= used.limit.saturating_mul(CONNECTIONS_PERCENT_HIGH) / 100 {
        let what = format!(
            "store {id} has {} connections, with a limit of {} for clients; {} has {} of them",
            used.count, used.limit, used.caller, used.caller_count
        );
        found.push(finding(what, "make that application reuse and close its clients"));
    }
    if used.memory_caller_bytes > used.memory_limit_bytes / 100 * MEMORY_PERCENT_HIGH {
        let size = units::size(used.memory_caller_bytes);
        let what = format!("store {id} holds {size} of requests and answers for {}", used.memory_caller);
        found.push(finding(what, "make that application send fewer large requests at once"));
    }
    found
}

#[cfg(test)]
mod tests {
    use proto::admin::ConnectionUse;

    use super::*;
    use crate::explain::explain;

    fn found(count: u64, memory_caller_bytes: u64) -> Vec<String> {
        let connections = Some(ConnectionUse {
            count,
            limit: 400,
            caller: "10.0.0.1".to_owned(),
            caller_count: 280,
            memory_caller: "10.0.0.2".to_owned(),
            memory_caller_bytes,
            memory_limit_bytes: 1 << 30,
        });
        let found = findings(&Vitals { store_id: 3, connections, ..Vitals::default() });
        assert!(found.iter().all(|finding| explain(finding.code).is_ok()));
        found.into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn the_caller_is_named_before_a_limit_is_reached() {
        assert!(found(299, 100 << 20).is_empty());
        assert_eq!(
            found(300, 0),
            ["store 3 has 300 connections, with a limit of 400 for clients; 10.0.0.1 has 280 of them"]
        );
        assert_eq!(found(299, 110 << 20), ["store 3 holds 110 MiB of requests and answers for 10.0.0.2"]);
    }
}
