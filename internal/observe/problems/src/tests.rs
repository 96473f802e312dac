//! Tests problem detection on a cluster of nodes `a`, `b` and `c`, with the deployment `shop`.

mod nodes;
mod scene;
mod services;
mod vitals;
