//! Stores images on the nodes' disks, and serves them to Docker.
//!
//! An image is a tree of blobs (an index, manifests, configurations and layers), each identified by its digest. A blob
//! comes from this node's disk, or else from a node that has it, or else from the image's upstream registry. One node
//! downloads a blob from the upstream registry, and the others stream it from that node as it arrives. Docker pulls
//! from a [`Registry`] on loopback, and pushes to it the images that it builds.
//!
//! Invariants:
//! - A blob under its final name was hashed and synced by this node, and is hashed again whenever it is read in full.
//! - An image that has no upstream registry, such as one built in the cluster, must be on a quorum of the nodes before
//!   a deployment's revision may reference it ([`Images::replicate`]).
//! - No node deletes a blob of such an image while the cluster state, as confirmed by the leader, references it, or
//!   while an apply is about to add a reference.
//! - Blobs never use the disk space that the cluster state needs.

mod access;
mod backup;
mod cleanup;
mod cluster;
mod config;
mod digest;
mod disk;
mod error;
mod fetch;
mod images;
mod import;
mod manifest;
mod needs;
mod order;
mod records;
mod registry;
mod replication;
mod tags;
#[cfg(test)]
mod tests;
mod transfer;
mod upload;

pub use backup::{Exported, restore_blobs};
pub use cleanup::{Cleanup, Freed, ignore_transient_cleanup_error};
pub use cluster::{BlobRequest, BlobStream, Cluster};
pub use digest::Digest;
pub use error::ImageError;
pub use images::{Images, Options};
pub use jaco_registry_client::{Login, Repository, Upstream};
pub use needs::{Image, NeededImage, needed_images};
pub use registry::{ManifestSource, Registry};
pub use upload::Upload;
