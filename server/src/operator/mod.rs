//! Questions of operators about the whole cluster, answered in the words of `placement`.
//!
//! They know neither gRPC nor HTTP: each service converts the same answer to its own form.

mod cluster;
mod readiness;
mod regions;

pub(crate) use self::{
    cluster::{ClusterStatus, Stores, cluster_status},
    readiness::readiness,
    regions::{Problem, problems_of, visit_regions},
};
