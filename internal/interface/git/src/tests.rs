//! Tests Git sources against the real `git` and a Git daemon on loopback. Only `jaco apply` is replaced.

mod checkouts;
mod following;
mod inputs;
mod previews;
mod rig;
