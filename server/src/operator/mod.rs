//! Questions of operators about the whole cluster and about this store, and the drains and splits whose progress they ask for.
//!
//! They know neither gRPC nor HTTP: each service converts the same answer to its own form.

mod cluster;
pub(crate) mod drains;
pub(crate) mod findings;
mod health;
pub(crate) mod locks;
mod map;
mod metrics;
mod operations;
mod readiness;
mod regions;
mod split;
mod stats;

pub(crate) use self::{
    cluster::{ClusterSummary, Stores, cluster_status},
    health::{Problem, RegionHealth, Share},
    map::Map,
    metrics::metrics_text,
    operations::{OperationFilter, OperationList, list_operations},
    readiness::readiness,
    regions::{RegionFilter, own_routes, page_of_regions, problems, route_of, visit_regions},
    split::split,
    stats::{BUSIEST_COUNT, sample, take_sizes, vitals},
};
