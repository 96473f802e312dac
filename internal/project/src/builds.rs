//! Reads what the builds of a project need from this machine: their contexts and their secrets.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use jaco_types::{
    BuildContext, BuildSpec, Dockerfile, MAX_CONTEXT_BYTES, MAX_SECRET_BYTES, SecretSource, ServiceName, UserError,
    size_text,
};

use crate::context::{Context, Listing, rules};
use crate::digests::Digests;
use crate::error::{Problem, ProjectError, invalid};
use crate::folders::Folders;
use crate::survey::Project;

const MAX_DOCKERFILE_BYTES: usize = 1 << 20;
const NAMED_ENTRIES: usize = 3;

/// The operator's choices about builds.
#[derive(Debug, Clone, Default)]
pub struct BuildChoices {
    /// Services that have an `image` are built too.
    pub all: bool,
    /// Files from outside of the project may be sent.
    pub allow_outside: bool,
    /// A directory in which the digests of large contexts are kept.
    pub cache: Option<PathBuf>,
}

/// The context of each service that is built; `None` for a URL. Services with the same context share it.
pub fn contexts(
    project: Project<'_>,
    choices: &BuildChoices,
) -> Result<BTreeMap<ServiceName, Option<Arc<Context>>>, UserError> {
    let folders = Folders::of(project.directory, choices.allow_outside);
    let builds = || project.spec.services.iter().filter_map(|(name, service)| Some((name, service.build.as_deref()?)));
    let of_containers = project.spec.secrets.iter().filter(|(key, _)| key.starts_with("secrets."));
    let sources = of_containers.map(|(_, secret)| &secret.source).chain(builds().flat_map(|(_, b)| b.secrets.values()));
    let secret_files = sources
        .filter_map(|source| if let SecretSource::File(path) = source { Some(folders.locate(path)) } else { None });
    let secret_files = secret_files.chain(project.withheld.into_iter().flatten().cloned());
    let reader = Reader { secret_files: secret_files.collect(), folders, cache: choices.cache.as_deref() };
    let mut read: Vec<(&BuildSpec, Option<Arc<Context>>)> = Vec::new();
    let mut contexts = BTreeMap::new();
    for (name, build) in builds().filter(|(_, build)| choices.all || !build.is_optional) {
        let of_service = |error: ProjectError| UserError::from(error).with("service", name);
        if let Some(obstacle) = &build.obstacle {
            return Err(of_service(ProjectError::Unbuildable { obstacle: obstacle.clone() }));
        }
        let same =
            read.iter().find(|(other, _)| other.context == build.context && other.dockerfile == build.dockerfile);
        let context = match (same, &build.context) {
            (Some((_, context)), _) => context.clone(),
            (None, BuildContext::Url(_)) => None,
            (None, BuildContext::Directory(path)) => {
                Some(Arc::new(reader.context(path, &build.dockerfile).map_err(of_service)?))
            }
        };
        read.push((build, context.clone()));
        contexts.insert(name.clone(), context);
    }
    Ok(contexts)
}

/// The values of the secrets of a build, by their ids.
pub fn build_secrets(
    project: Project<'_>,
    build: &BuildSpec,
    choices: &BuildChoices,
) -> Result<BTreeMap<String, Vec<u8>>, UserError> {
    let folders = Folders::of(project.directory, choices.allow_outside);
    let value = |id: &str, source: &SecretSource| match source {
        SecretSource::File(path) => read_file(&folders, path, MAX_SECRET_BYTES),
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

fn read_file(folders: &Folders, path: &str, limit: usize) -> Result<Vec<u8>, ProjectError> {
    let absolute = folders.locate_allowed(path)?;
    let mut content = Vec::new();
    if !absolute.is_file() {
        return Err(invalid(path, Problem::NoFile));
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
    folders: Folders,
    secret_files: BTreeSet<PathBuf>,
    cache: Option<&'a Path>,
}

impl Reader<'_> {
    fn context(&self, path: &str, dockerfile: &Dockerfile) -> Result<Context, ProjectError> {
        let root = self.folders.locate_allowed(path)?;
        if !root.is_dir() {
            return Err(invalid(path, Problem::ContextIsNoDirectory));
        }
        let (name, text) = match dockerfile {
            Dockerfile::Path(name) => (Some(name.as_str()), self.dockerfile(path, name)?),
            Dockerfile::Inline(text) => (None, text.reveal().as_bytes().to_vec()),
        };
        let unreadable = |error| invalid(path, Problem::UnreadableContext(error));
        let rules = rules(&root, name.map(|name| root.join(name)).as_deref()).map_err(|error| invalid(path, error))?;
        let listing = Listing::of(&root, &rules, |file| self.secret_files.contains(file)).map_err(unreadable)?;
        check_size(path, &listing, text.len() as u64)?;
        let is_listed = listing.files().any(|(file, _)| Some(file) == name);
        let mut digests = Digests::open(self.cache, &root, SystemTime::now());
        let added = if is_listed { None } else { Some(text) };
        let context = listing.read(added, &mut digests).map_err(unreadable)?;
        // Without them the next apply only takes longer.
        drop(digests.keep());
        Ok(context)
    }

    /// Like Docker, it takes `dockerfile` if there is no `Dockerfile`.
    fn dockerfile(&self, context: &str, name: &str) -> Result<Vec<u8>, ProjectError> {
        let read = |name: &str| {
            let path = if name.starts_with(['/', '~']) { name.to_owned() } else { format!("{context}/{name}") };
            read_file(&self.folders, &path, MAX_DOCKERFILE_BYTES)
        };
        read(name).or_else(|error| if name == "Dockerfile" { read("dockerfile").or(Err(error)) } else { Err(error) })
    }
}

fn check_size(path: &str, listing: &Listing, dockerfile_bytes: u64) -> Result<(), ProjectError> {
    let total = listing.files().map(|(_, bytes)| bytes).fold(dockerfile_bytes, u64::saturating_add);
    if total <= MAX_CONTEXT_BYTES {
        return Ok(());
    }
    let mut tops: BTreeMap<&str, u64> = BTreeMap::new();
    for (file, bytes) in listing.files() {
        let sum = tops.entry(file.split('/').next().unwrap_or(file)).or_default();
        *sum = sum.saturating_add(bytes);
    }
    let by_size = BTreeSet::from_iter(tops.into_iter().map(|(top, bytes)| (bytes, top)));
    let largest = by_size.iter().rev().take(NAMED_ENTRIES).map(|(bytes, top)| format!("{top} {}", size_text(*bytes)));
    let largest = Vec::from_iter(largest).join(", ");
    Err(ProjectError::ContextTooLarge { path: path.to_owned(), bytes: total, largest })
}
