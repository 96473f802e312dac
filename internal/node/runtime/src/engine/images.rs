//! Defines the Docker calls that manage images.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use jaco_types::ImageInfo;
use jaco_types::secret::SecretText;

use super::Call;

/// The registry credentials for one request.
#[derive(Debug, Clone)]
pub struct RegistryAuth {
    /// The user name.
    pub username: String,
    /// The password or token.
    pub password: SecretText,
}

/// A local image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The image ID.
    pub id: String,
    /// The image's tagged references.
    pub tags: Vec<String>,
    /// The image's digest references, from the registries that it was pulled from.
    pub digests: Vec<String>,
    /// The build time in milliseconds since the Unix epoch, if the image records one.
    pub created_at_ms: Option<u64>,
    /// The default entrypoint, with its arguments.
    pub entrypoint: Vec<String>,
    /// The paths at which the image declares volumes.
    pub volumes: Vec<String>,
}

/// The progress of a pull. Shown to users, never committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PullProgress {
    /// The bytes downloaded, over the layers seen so far.
    pub bytes_done: u64,
    /// The total size of the layers seen so far.
    pub bytes_total: u64,
    /// Layers that are complete.
    pub layers_done: u32,
    /// Layers seen so far.
    pub layers_total: u32,
}

/// A callback for pull progress updates. It must not block.
pub type ProgressSink = Arc<dyn Fn(PullProgress) + Send + Sync>;

/// Docker's registry configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Registries {
    /// Insecure registries, which need no TLS, as host and port.
    pub insecure_hosts: BTreeSet<String>,
    /// Insecure registries, as CIDR ranges.
    pub insecure_ranges: Vec<IpNet>,
    /// Whether a mirror is configured for Docker Hub.
    pub has_mirror: bool,
}

impl Registries {
    /// Whether Docker uses a mirror for this registry. If so, the image store must not contact the registry either.
    pub fn is_mirrored(&self, registry: &str) -> bool {
        self.has_mirror && registry == "docker.io"
    }

    /// Whether a registry needs no TLS. A host name that merely resolves to an insecure range does not count.
    pub fn is_insecure(&self, registry: &str) -> bool {
        let host =
            registry.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(registry, |(host, _)| host);
        let host = if host == "localhost" { "127.0.0.1" } else { host.trim_matches(['[', ']']) };
        let is_in_range = |address: IpAddr| self.insecure_ranges.iter().any(|range| range.contains(&address));
        self.insecure_hosts.contains(registry) || host.parse().is_ok_and(is_in_range)
    }
}

/// The part of [`super::Engine`] that manages images.
pub trait EngineImages {
    /// Pulls an image, and completes when it is on this node. `reference` must include a tag or digest.
    fn pull<'a>(
        &'a self,
        reference: &'a str,
        platform: Option<&'a str>,
        auth: Option<RegistryAuth>,
        progress: ProgressSink,
    ) -> Call<'a, ()>;
    /// Resolves a tagged reference in the registry without pulling it.
    fn look_up<'a>(&'a self, reference: &'a str, auth: Option<RegistryAuth>) -> Call<'a, ImageInfo>;
    /// Tags a local image, moving the tag from any other image. `tag` is a repository with an optional tag.
    fn tag<'a>(&'a self, image: &'a str, tag: &'a str) -> Call<'a, ()>;
    /// Inspects the local image with this reference.
    fn image<'a>(&'a self, reference: &'a str) -> Call<'a, Option<Image>>;
    /// Pushes a local image to the registry in its reference, which must include a tag.
    fn push<'a>(&'a self, reference: &'a str, auth: RegistryAuth) -> Call<'a, ()>;
    /// Creates an image that contains no files.
    fn import_empty_image<'a>(&'a self, name: &'a str) -> Call<'a, ()>;
    /// Removes an image reference, and the image itself if that was its last one. Succeeds if the reference does not
    /// exist.
    fn remove_image<'a>(&'a self, reference: &'a str) -> Call<'a, ()>;
    /// Returns the image IDs of all containers, including stopped and unmanaged ones.
    fn images_in_use(&self) -> Call<'_, BTreeSet<String>>;
    /// Returns Docker's registry configuration.
    fn registries(&self) -> Call<'_, Registries>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_applies_only_to_docker_hub() {
        let with_mirror = Registries { has_mirror: true, ..Default::default() };
        assert!(with_mirror.is_mirrored("docker.io"));
        assert!(!with_mirror.is_mirrored("r.test"));
        assert!(!Registries::default().is_mirrored("docker.io"));
    }

    #[test]
    fn only_listed_hosts_and_addresses_in_listed_ranges_need_no_tls() {
        let insecure_ranges = ["127.0.0.0/8", "::1/128"].map(|range| range.parse().unwrap()).into();
        let registries =
            Registries { insecure_hosts: ["r.test:5000".to_owned()].into(), insecure_ranges, has_mirror: false };
        for insecure in ["r.test:5000", "127.0.0.1:5000", "localhost", "[::1]", "[::1]:5000"] {
            assert!(registries.is_insecure(insecure), "{insecure}");
        }
        for secure in ["r.test", "r.test:5001", "192.0.2.1:5000", "localhost.test"] {
            assert!(!registries.is_insecure(secure), "{secure}");
        }
    }
}
