//! The findings about links between stores.

use proto::admin::ClusterStatusResponse;

use super::{Finding, Severity, Topic};
use crate::links::broken_links;

/// Returns a finding for each store whose messages do not arrive. Its first store is the sender.
pub(super) fn findings(status: &ClusterStatusResponse) -> impl Iterator<Item = Finding> {
    broken_links(status).into_iter().map(|links| {
        let next = "check the network, firewalls and names between them";
        let finding = Finding::new(("broken-link", Topic::Stores, Severity::Wrong), links.to_string(), next);
        Finding { stores: [links.from].into_iter().chain(links.to).collect(), ..finding }
    })
}
