//! Defines the Docker calls that access files in containers.

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::{Call, EngineError};

/// The part of [`super::Engine`] that copies files into and out of containers. A copy has no timeout.
pub trait EngineFiles {
    /// Whether a container has a directory at this path.
    fn is_directory<'a>(&'a self, container: &'a str, path: &'a str) -> Call<'a, bool>;
    /// Downloads a container path as a tar archive.
    fn download<'a>(&'a self, container: &'a str, path: &'a str)
    -> Call<'a, BoxStream<'a, Result<Bytes, EngineError>>>;
    /// Extracts a tar archive into a directory of a container.
    fn upload<'a>(&'a self, container: &'a str, directory: &'a str, archive: BoxStream<'static, Bytes>)
    -> Call<'a, ()>;
}
