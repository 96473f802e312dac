//! Reads the local inputs of a project's builds: their contexts and secrets.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use jaco_types::{
    BuildContext, BuildSpec, Dockerfile, MAX_CONTEXT_BYTES, MAX_SECRET_BYTES, SecretSource, ServiceName, UserError,
    files_digest, size_text,
};

use crate::base_images::base_images;
use crate::context::{Context, Listing, rules};
use crate::digests::Digests;
use crate::error::{Problem, ProjectError, invalid};
use crate::project_dirs::ProjectDirs;
use crate::scan::Project;

const MAX_DOCKERFILE_BYTES: usize = 1 << 20;
const MAX_LISTED_ENTRIES: usize = 3;

/// The operator's build options.
#[derive(Debug, Clone, Default)]
pub struct BuildOptions {
    /// Whether services that have an `image` are also built.
    pub all: bool,
    /// Whether files outside the project may be uploaded.
    pub allow_outside: bool,
    /// The directory that caches the file digests of large contexts.
    pub cache: Option<PathBuf>,
}

/// The local inputs of one build.
#[derive(Debug, Clone)]
pub struct BuildFiles {
    /// The build context, or `None` for a URL. Services with the same context share it.
    pub context: Option<Arc<Context>>,
    /// The additional contexts that are directories, by name.
    pub additional: BTreeMap<String, Arc<Context>>,
    /// The services that build this build's base images, keyed by the image reference (a tag).
    pub base_image_services: BTreeMap<String, ServiceName>,
    /// A warning that lists the files excluded from a preview.
    pub warning: Option<String>,
}

impl BuildFiles {
    /// Returns a digest that changes whenever any of the files changes.
    pub fn digest(&self) -> String {
        let context = self.context.as_ref().map_or("", |context| &context.digest);
        files_digest(context, self.additional.values().map(|context| &*context.digest))
    }
}

/// Returns the build inputs of each service that is built.
pub fn contexts(project: Project<'_>, options: &BuildOptions) -> Result<BTreeMap<ServiceName, BuildFiles>, UserError> {
    let dirs = project.dirs(options.allow_outside);
    let builds = || project.spec.services.iter().filter_map(|(name, service)| Some((name, service.build.as_deref()?)));
    let container_secrets = project.spec.secrets.iter().filter(|(key, _)| key.starts_with("secrets."));
    let sources =
        container_secrets.map(|(_, secret)| &secret.source).chain(builds().flat_map(|(_, b)| b.secrets.values()));
    let secret_files =
        sources.filter_map(|source| if let SecretSource::File(path) = source { Some(dirs.locate(path)) } else { None });
    let secret_files = secret_files.chain(project.withheld.into_iter().flatten().cloned());
    let reader = Reader { secret_files: secret_files.collect(), dirs, cache: options.cache.as_deref() };
    let mut read: Vec<(&BuildSpec, Option<Arc<Context>>)> = Vec::new();
    let mut contexts = BTreeMap::new();
    for (name, build) in builds().filter(|(_, build)| options.all || !build.is_optional) {
        let service_error = |error: ProjectError| UserError::from(error).with("service", name);
        if let Some(deferred_error) = &build.deferred_error {
            return Err(service_error(ProjectError::Unbuildable { reason: deferred_error.clone() }));
        }
        let cached =
            read.iter().find(|(other, _)| other.context == build.context && other.dockerfile == build.dockerfile);
        let (context, dockerfile) = match &build.context {
            BuildContext::Url(_) => (None, Vec::new()),
            BuildContext::Directory(path) => {
                let root = reader.root(path).map_err(service_error)?;
                let dockerfile = reader.dockerfile(path, &build.dockerfile).map_err(service_error)?;
                let context = match cached {
                    Some((_, context)) => context.clone(),
                    None => Some(reader.context(path, &root, Some(&dockerfile)).map_err(service_error)?),
                };
                (context, dockerfile.text)
            }
        };
        read.push((build, context.clone()));
        let mut additional = BTreeMap::new();
        for (key, path) in build.additional_directories() {
            let context = reader.root(path).and_then(|root| reader.context(path, &root, None));
            additional.insert(key.clone(), context.map_err(service_error)?);
        }
        let base_image_services = base_images(project.spec, name, build, &String::from_utf8_lossy(&dockerfile));
        contexts.insert(
            name.clone(),
            BuildFiles { context, additional, base_image_services, warning: reader.dirs.take_warning() },
        );
    }
    Ok(contexts)
}

/// Returns the values of a build's secrets, by ID.
pub fn build_secrets(
    project: Project<'_>,
    build: &BuildSpec,
    options: &BuildOptions,
) -> Result<BTreeMap<String, Vec<u8>>, UserError> {
    let dirs = project.dirs(options.allow_outside);
    let value = |id: &str, source: &SecretSource| match source {
        SecretSource::File(path) => read_file(&dirs, path, MAX_SECRET_BYTES),
        SecretSource::Environment(name) => {
            let text = project.variables.get(name).ok_or_else(|| invalid(id, Problem::UnsetVariable(name.clone())))?;
            Ok(text.clone().into_bytes())
        }
        SecretSource::Content | SecretSource::External(_) => Err(invalid(id, Problem::SecretNotForBuilds)),
    };
    let values = build.secrets.iter().map(|(id, source)| Ok((id.clone(), value(id, source)?)));
    let values = values.collect::<Result<BTreeMap<_, _>, ProjectError>>()?;
    if values.values().map(Vec::len).sum::<usize>() > MAX_SECRET_BYTES {
        return Err(ProjectError::BuildSecretsTooLarge.into());
    }
    Ok(values)
}

fn read_file(dirs: &ProjectDirs<'_>, path: &str, limit: usize) -> Result<Vec<u8>, ProjectError> {
    let absolute = dirs.locate_allowed(path)?;
    let mut content = Vec::new();
    if !absolute.is_file() {
        return Err(invalid(path, Problem::NotAFile));
    }
    std::fs::File::open(absolute)
        .and_then(|file| file.take(limit as u64 + 1).read_to_end(&mut content))
        .map_err(|error| invalid(path, error))?;
    if content.len() > limit {
        return Err(invalid(path, Problem::TooLarge { limit_bytes: limit as u64 }));
    }
    Ok(content)
}

struct Reader<'a> {
    dirs: ProjectDirs<'a>,
    secret_files: BTreeSet<PathBuf>,
    cache: Option<&'a Path>,
}

struct LoadedDockerfile<'a> {
    /// The path relative to the context, or `None` for an inline Dockerfile.
    name: Option<&'a str>,
    text: Vec<u8>,
}

impl Reader<'_> {
    fn root(&self, path: &str) -> Result<PathBuf, ProjectError> {
        let root = self.dirs.locate_allowed(path)?;
        if root.is_dir() { Ok(root) } else { Err(invalid(path, Problem::ContextNotADirectory)) }
    }

    /// Lists and hashes a context. `dockerfile` is `None` for an additional context.
    fn context(
        &self,
        path: &str,
        root: &Path,
        dockerfile: Option<&LoadedDockerfile<'_>>,
    ) -> Result<Arc<Context>, ProjectError> {
        let name = dockerfile.and_then(|dockerfile| dockerfile.name);
        let text = dockerfile.map(|dockerfile| &dockerfile.text);
        let unreadable = |error| invalid(path, Problem::UnreadableContext(error));
        let rules = rules(path, root, name.map(|name| root.join(name)).as_deref())?;
        let is_secret = |file: &Path| self.secret_files.contains(file) || self.dirs.excludes(file);
        let listing = Listing::of(root, &rules, is_secret).map_err(unreadable)?;
        check_size(path, &listing, text.map_or(0, Vec::len) as u64)?;
        let is_listed = listing.files().any(|(file, _)| Some(file) == name);
        let mut digests = Digests::open(self.cache, root, SystemTime::now());
        let context = listing.read(text.filter(|_| !is_listed).cloned(), &mut digests).map_err(unreadable)?;
        // Ignore errors: without cached digests, the next apply is only slower.
        drop(digests.save());
        Ok(Arc::new(context))
    }

    /// Reads the Dockerfile. Like Docker, falls back to `dockerfile` if there is no `Dockerfile`.
    fn dockerfile<'a>(&self, context: &str, dockerfile: &'a Dockerfile) -> Result<LoadedDockerfile<'a>, ProjectError> {
        let name = match dockerfile {
            Dockerfile::Path(name) => name.as_str(),
            Dockerfile::Inline(text) => return Ok(LoadedDockerfile { name: None, text: text.reveal().into() }),
        };
        let read = |name: &str| {
            let path = if name.starts_with(['/', '~']) { name.to_owned() } else { format!("{context}/{name}") };
            read_file(&self.dirs, &path, MAX_DOCKERFILE_BYTES)
        };
        let text = read(name)
            .or_else(|error| if name == "Dockerfile" { read("dockerfile").or(Err(error)) } else { Err(error) })?;
        Ok(LoadedDockerfile { name: Some(name), text })
    }
}

fn check_size(path: &str, listing: &Listing, dockerfile_bytes: u64) -> Result<(), ProjectError> {
    let total = listing.files().map(|(_, bytes)| bytes).fold(dockerfile_bytes, u64::saturating_add);
    if total <= MAX_CONTEXT_BYTES {
        return Ok(());
    }
    let mut top_level_sizes: BTreeMap<&str, u64> = BTreeMap::new();
    for (file, bytes) in listing.files() {
        let sum = top_level_sizes.entry(file.split('/').next().unwrap_or(file)).or_default();
        *sum = sum.saturating_add(bytes);
    }
    let by_size = BTreeSet::from_iter(top_level_sizes.into_iter().map(|(entry_name, bytes)| (bytes, entry_name)));
    let largest = by_size
        .iter()
        .rev()
        .take(MAX_LISTED_ENTRIES)
        .map(|(bytes, entry_name)| format!("{entry_name} {}", size_text(*bytes)));
    let largest = Vec::from_iter(largest).join(", ");
    Err(ProjectError::ContextTooLarge { path: path.to_owned(), bytes: total, largest })
}
