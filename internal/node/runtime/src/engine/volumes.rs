//! Defines the Docker calls that manage volumes.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::secret::SecretText;

use super::Call;

/// A Docker volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The driver options.
    pub options: BTreeMap<String, SecretText>,
    /// The volume's directory on the host.
    pub mountpoint: String,
    /// The volume name.
    pub name: String,
    /// The volume labels.
    pub labels: BTreeMap<String, String>,
}

/// A volume to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewVolume {
    /// The volume name.
    pub name: String,
    /// The volume labels.
    pub labels: BTreeMap<String, String>,
    /// The driver options. `None` is not sent.
    pub options: Option<BTreeMap<String, SecretText>>,
}

/// The part of [`super::Engine`] that manages volumes.
pub trait EngineVolumes {
    /// Inspects the volume with this name.
    fn volume<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>>;
    /// Lists the volumes with this label value.
    fn volumes<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Volume>>;
    /// Creates a volume. An existing volume of that name is left unchanged.
    fn create_volume(&self, volume: NewVolume) -> Call<'_, ()>;
    /// Removes a volume that no container mounts. Succeeds if it does not exist.
    fn remove_volume<'a>(&'a self, name: &'a str) -> Call<'a, ()>;
    /// Returns the IDs of all containers that mount a volume, including unmanaged ones.
    fn containers_mounting<'a>(&'a self, volume: &'a str) -> Call<'a, Vec<String>>;
    /// Returns the values of this label on volumes and on containers that mount a volume. Cluster-managed containers
    /// are excluded, because they inherit the labels of their images.
    fn label_values<'a>(&'a self, label: &'a str) -> Call<'a, BTreeSet<String>>;
}
