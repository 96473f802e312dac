//! Renders a view of the store as messages of the API. Pure.

mod deployment;
mod ports;
mod replica;
mod route;

pub(crate) use deployment::{deployment, history, left_data_remarks, one_node_remark, services};
pub(crate) use replica::{ReplicaFilter, is_lost, nodes_of, replicas};
pub(crate) use route::{host_port_remarks, lost_nodes_remark, plain_http_remark, routes};
