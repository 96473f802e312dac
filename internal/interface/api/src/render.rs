//! Renders a view of the cluster state as API messages. Does no I/O.

mod autoscaling;
mod certificate;
mod client_addresses;
mod deployment;
mod downtime;
mod left_data;
mod network;
mod outcome;
mod ports;
mod preview;
mod replica;
mod route;
mod scheduling;

pub(crate) use certificate::{certificate_remarks, certificates};
pub(crate) use client_addresses::port_remarks;
pub(crate) use deployment::{
    deployment, history, left_data_remarks, replication_remarks, scaling_remarks, services, shared_data_remarks,
    unmounted_data_remarks,
};
pub(crate) use downtime::downtime_remarks;
pub(crate) use network::{connection, networks, pool_remark};
pub(crate) use preview::preview;
pub(crate) use replica::{ReplicaFilter, nodes_of, replicas};
pub(crate) use route::{host_port_remarks, lost_nodes_remark, routes, routes_where};
pub(crate) use scheduling::{explanation, jobs, rollouts};
