//! Defines the names of a backup set's directory and files.

/// The file that contains the cluster state.
pub const STATE: &str = "cluster.tar.gz";
/// The file that contains the [`crate::set::Index`].
pub const INDEX: &str = "index.json";
/// The directory of image blobs, each named after its SHA-256.
pub const IMAGES: &str = "images";
/// The prefix of a set's directory name, which is followed by its timestamp.
pub(crate) const PREFIX: &str = "jaco-";
