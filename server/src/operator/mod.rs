//! Questions of operators about the whole cluster, and about this store.
//!
//! They know neither gRPC nor HTTP: each service converts the same answer to its own form.

mod cluster;
pub(crate) mod drains;
pub(crate) mod local_operations;
mod metrics;
mod readiness;
mod regions;
mod requests;
mod vitals;

pub(crate) use self::{
    cluster::{ClusterStatus, Stores, cluster_status},
    metrics::metrics_text,
    readiness::readiness,
    regions::{Problem, own_routes, problems_of, route_of, visit_regions},
    requests::Method,
    vitals::{Sampler, sample, sum_loads, vitals},
};
