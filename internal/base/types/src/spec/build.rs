//! Describes how a service's image is built, and computes the fingerprint that determines whether it must be rebuilt.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::files::SecretSource;
use crate::ServiceName;
use crate::secret::SecretText;

/// A service's `build` section. It is never stored: its arguments may be secret, and a revision needs only the image.
/// A manager sends it to a worker as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildSpec {
    /// The build context.
    pub context: BuildContext,
    /// Additional contexts, by their names in the Dockerfile.
    pub additional_contexts: BTreeMap<String, AdditionalContext>,
    /// The Dockerfile.
    pub dockerfile: Dockerfile,
    /// The stage to build, instead of the last one.
    pub target: Option<String>,
    /// The values of `ARG`.
    pub args: BTreeMap<String, SecretText>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// The secrets that build steps may mount, by their ID in the Dockerfile.
    pub secrets: BTreeMap<String, SecretSource>,
    /// The network for build steps.
    pub network: BuildNetwork,
    /// Whether to check the registries for newer base images, even if the node has them.
    pub pull: bool,
    /// Whether to run every step, ignoring the build cache.
    pub no_cache: bool,
    /// Whether the service also has an `image`, and is built only with `jaco apply --build`.
    pub is_optional: bool,
    /// Why an optional build would be rejected. The error is reported only if the build is requested.
    pub deferred_error: Option<String>,
}

/// Where the files of a build come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BuildContext {
    /// A directory on the client, relative to the compose file's directory.
    Directory(String),
    /// A Git repository or an archive that Docker fetches.
    Url(String),
}

/// An entry of `additional_contexts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdditionalContext {
    /// A directory or a URL.
    Files(BuildContext),
    /// The image with this reference.
    Image(String),
    /// The image that is built for another service.
    Service(ServiceName),
}

/// The Dockerfile of a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dockerfile {
    /// A file, as a normalized path relative to the context. It may be outside a directory context.
    Path(String),
    /// The inline content.
    Inline(SecretText),
}

/// The network for build steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BuildNetwork {
    /// Docker's default bridge.
    #[default]
    Default,
    /// No network.
    None,
    /// The node's host network.
    Host,
}

impl BuildSpec {
    /// The build argument that isolates each deployment's cache mounts. A manifest may not set it.
    pub const CACHE_NAMESPACE: &str = "BUILDKIT_CACHE_MOUNT_NS";

    /// Maximum number of additional contexts and base images of one build.
    pub const MAX_NAMED_CONTEXTS: usize = 32;

    /// Whether `name` is valid in `--build-context=NAME=VALUE`.
    pub fn is_context_name(name: &str) -> bool {
        (1..=255).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-/:[]".contains(c))
    }

    /// Returns the names and paths of the additional contexts that are directories.
    pub fn additional_directories(&self) -> impl Iterator<Item = (&String, &String)> {
        self.additional_contexts.iter().filter_map(|(name, context)| match context {
            AdditionalContext::Files(BuildContext::Directory(path)) => Some((name, path)),
            AdditionalContext::Files(BuildContext::Url(_))
            | AdditionalContext::Image(_)
            | AdditionalContext::Service(_) => None,
        })
    }

    /// Returns the value of each named context. `resolved` supplies the values that are not in the manifest: those of
    /// directories and built images.
    fn named_contexts(&self, resolved: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let value = |context: &AdditionalContext| match context {
            AdditionalContext::Files(BuildContext::Url(url)) => url.clone(),
            AdditionalContext::Image(image) => format!("docker-image://{image}"),
            AdditionalContext::Files(BuildContext::Directory(_)) | AdditionalContext::Service(_) => {
                "unresolved".to_owned()
            }
        };
        let declared = self.additional_contexts.iter().map(|(name, context)| (name.clone(), value(context)));
        declared.chain(resolved.clone()).collect()
    }

    /// Returns the `docker build` flags for these settings, each in the form `--flag=value`.
    ///
    /// `contexts` has the `--build-context` value for each additional directory and each built base image.
    /// `secret_source` returns the source of the secret with a given index.
    pub fn docker_flags(
        &self,
        pull: bool,
        contexts: &BTreeMap<String, String>,
        secret_source: impl Fn(usize) -> String,
    ) -> Vec<String> {
        let mut flags = Vec::from_iter(self.target.iter().map(|target| format!("--target={target}")));
        flags.extend(
            self.named_contexts(contexts).iter().map(|(name, value)| format!("--build-context={name}={value}")),
        );
        flags.extend(self.args.iter().map(|(name, value)| format!("--build-arg={name}={}", value.reveal())));
        flags.extend(self.labels.iter().map(|(name, value)| format!("--label={name}={value}")));
        flags.extend(
            self.secrets.keys().enumerate().map(|(index, id)| format!("--secret=id={id},{}", secret_source(index))),
        );
        flags.extend(match self.network {
            BuildNetwork::Default => None,
            BuildNetwork::None => Some("--network=none".to_owned()),
            BuildNetwork::Host => Some("--network=host".to_owned()),
        });
        flags.extend((self.pull || pull).then(|| "--pull".to_owned()));
        flags.extend(self.no_cache.then(|| "--no-cache".to_owned()));
        flags
    }

    /// Returns a hash of all build inputs. `files` is the [`files_digest`](super::files_digest). `bases` has the
    /// fingerprints of the images that are built for other services, by their names in the Dockerfile.
    ///
    /// Secret values are not an input, as in Docker's own cache. Revisions store the result, so changing its format
    /// would rebuild every service.
    pub fn fingerprint(&self, files: &str, architecture: &str, bases: &BTreeMap<String, String>) -> String {
        let url = match &self.context {
            BuildContext::Directory(_) => "",
            BuildContext::Url(url) => url,
        };
        // An inline Dockerfile is hashed as one of the files.
        let dockerfile = match &self.dockerfile {
            Dockerfile::Path(path) => path,
            Dockerfile::Inline(_) => "",
        };
        let secrets = Vec::from_iter(self.secrets.keys());
        let settings = (&self.target, &self.args, &self.labels, secrets, self.network, self.pull, self.no_cache);
        // Cannot fail: all maps have string keys.
        let mut inputs = serde_json::to_vec(&(files, architecture, url, dockerfile, settings)).unwrap_or_default();
        let named_contexts = self.named_contexts(bases);
        if !named_contexts.is_empty() {
            inputs.extend(serde_json::to_vec(&named_contexts).unwrap_or_default());
        }
        hex::encode(Sha256::digest(inputs))
    }
}

impl Default for BuildSpec {
    fn default() -> Self {
        BuildSpec {
            context: BuildContext::Directory(".".to_owned()),
            additional_contexts: BTreeMap::new(),
            dockerfile: Dockerfile::Path("Dockerfile".to_owned()),
            target: None,
            args: BTreeMap::new(),
            labels: BTreeMap::new(),
            secrets: BTreeMap::new(),
            network: BuildNetwork::Default,
            pull: false,
            no_cache: false,
            is_optional: false,
            deferred_error: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_input_but_the_file_location_changes_the_fingerprint() {
        let plain = BuildSpec::default;
        let secret = |source| BuildSpec { secrets: [("a".to_owned(), source)].into(), ..plain() };
        let with = |context| BuildSpec { additional_contexts: [("a".to_owned(), context)].into(), ..plain() };
        let builds = [
            plain(),
            with(AdditionalContext::Image("one".into())),
            with(AdditionalContext::Image("two".into())),
            with(AdditionalContext::Files(BuildContext::Directory("../a".into()))),
            BuildSpec { context: BuildContext::Url("git://a.test/b".into()), ..plain() },
            BuildSpec { dockerfile: Dockerfile::Path("other".into()), ..plain() },
            BuildSpec { target: Some("a".into()), ..plain() },
            BuildSpec { args: [("a".to_owned(), "b".to_owned().into())].into(), ..plain() },
            BuildSpec { args: [("a".to_owned(), "c".to_owned().into())].into(), ..plain() },
            BuildSpec { labels: [("a".to_owned(), "b".to_owned())].into(), ..plain() },
            secret(SecretSource::File("./a".into())),
            BuildSpec { network: BuildNetwork::Host, ..plain() },
            BuildSpec { pull: true, ..plain() },
            BuildSpec { no_cache: true, ..plain() },
        ];
        let mut all = BTreeSet::from_iter(builds.iter().map(|build| build.fingerprint("f", "amd64", &BTreeMap::new())));
        all.extend([
            plain().fingerprint("g", "amd64", &BTreeMap::new()),
            plain().fingerprint("f", "arm64", &BTreeMap::new()),
        ]);
        all.extend(
            ["b", "c"].map(|base| plain().fingerprint("f", "amd64", &[("a".to_owned(), base.to_owned())].into())),
        );
        assert_eq!(all.len(), builds.len() + 4);
        let moved = BuildSpec { context: BuildContext::Directory("../app".into()), is_optional: true, ..plain() };
        assert!(all.contains(&moved.fingerprint("f", "amd64", &BTreeMap::new())));
        assert!(all.contains(&secret(SecretSource::Environment("A".into())).fingerprint(
            "f",
            "amd64",
            &BTreeMap::new()
        )));
    }

    #[test]
    fn fingerprint_format_is_stable() {
        let inputs = r#"["f","amd64","","Dockerfile",[null,{},{},[],"default",false,false]]"#;
        assert_eq!(
            BuildSpec::default().fingerprint("f", "amd64", &BTreeMap::new()),
            hex::encode(Sha256::digest(inputs))
        );
    }
}
