//! Defines the engine's calls that carry data: attached containers, archives and volumes.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use jaco_types::secret::SecretText;

use super::{EngineError, StartedExec, TerminalSize, Volume};

pub(super) type Call<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// The login for one pull.
#[derive(Debug, Clone)]
pub struct Login {
    /// The user.
    pub username: String,
    /// The password or token.
    pub password: SecretText,
}

/// The part of [`super::Engine`] whose calls may last as long as their data flows.
pub trait EngineData {
    /// Connects to the input and the output of a container, before its start.
    fn attach<'a>(&'a self, container: &'a str, has_terminal: bool) -> Call<'a, StartedExec>;
    /// Gives a container's terminal another size.
    fn resize_container<'a>(&'a self, container: &'a str, size: TerminalSize) -> Call<'a, ()>;
    /// Waits until a container ends, and returns its exit code.
    fn wait<'a>(&'a self, container: &'a str) -> Call<'a, i64>;
    /// Makes an image without any file.
    fn import_empty_image<'a>(&'a self, name: &'a str) -> Call<'a, ()>;
    /// All volumes with this label value.
    fn volumes<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Volume>>;
    /// The values that volumes, and containers with a volume, have for this label. The containers of a cluster are left out: they have the labels of their images.
    fn label_values<'a>(&'a self, label: &'a str) -> Call<'a, BTreeSet<String>>;
    /// The ids of all containers that mount a volume, whoever has made them.
    fn containers_on<'a>(&'a self, volume: &'a str) -> Call<'a, Vec<String>>;
    /// Removes a volume that no container mounts. No error when it does not exist.
    fn remove_volume<'a>(&'a self, name: &'a str) -> Call<'a, ()>;
    /// Whether a container has a directory at this path.
    fn is_directory<'a>(&'a self, container: &'a str, path: &'a str) -> Call<'a, bool>;
    /// A path of a container as a tar archive.
    fn download<'a>(&'a self, container: &'a str, path: &'a str)
    -> Call<'a, BoxStream<'a, Result<Bytes, EngineError>>>;
    /// Unpacks a tar archive into a directory of a container.
    fn upload<'a>(&'a self, container: &'a str, directory: &'a str, archive: BoxStream<'static, Bytes>)
    -> Call<'a, ()>;
}
