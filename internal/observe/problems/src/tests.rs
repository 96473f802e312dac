//! Tests problem detection on a cluster of nodes `a`, `b` and `c`, with the deployment `shop`.

mod node_health;
mod nodes;
mod replication;
mod scene;
mod services;
