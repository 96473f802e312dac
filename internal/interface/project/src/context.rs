//! Lists a build context as Docker would send it.

use std::fs::{File, Metadata};
use std::io::{self, Cursor, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jaco_file_copy::{at_path, walk};
use jaco_types::{ADDED_DOCKERFILE, ContextContent, ContextEntry, MAX_CONTEXT_ENTRIES, context_digest};
use sha2::{Digest, Sha256};

use crate::digests::Digests;
use crate::dockerignore::DockerIgnore;
use crate::error::{ProjectError, invalid};

/// A local build context.
#[derive(Debug)]
pub struct Context {
    root: PathBuf,
    /// The entries, sorted by name with parents first.
    pub entries: Vec<ContextEntry>,
    /// The digest of the entries.
    pub digest: String,
    /// The content of [`ADDED_DOCKERFILE`].
    added_dockerfile: Option<Vec<u8>>,
}

impl Context {
    /// Opens one of the context's files.
    pub fn open(&self, entry: &ContextEntry) -> io::Result<Box<dyn Read>> {
        match &self.added_dockerfile {
            Some(text) if entry.path == ADDED_DOCKERFILE => Ok(Box::new(Cursor::new(text.clone()))),
            Some(_) | None => Ok(Box::new(File::open(self.root.join(&entry.path))?)),
        }
    }
}

/// The entries of a context, before any file is read.
pub(crate) struct Listing {
    root: PathBuf,
    entries: Vec<(String, Metadata)>,
}

/// Returns the ignore rules for a context. A file next to the Dockerfile, such as `web.Dockerfile.dockerignore`,
/// replaces the one in the context root.
pub(crate) fn rules(context: &str, root: &Path, dockerfile: Option<&Path>) -> Result<DockerIgnore, ProjectError> {
    let dockerfile_ignore_file = dockerfile.map(|dockerfile| dockerfile.with_added_extension("dockerignore"));
    for file in dockerfile_ignore_file.into_iter().chain([root.join(".dockerignore")]) {
        let rules = match crate::ignore_file::read(&file).transpose() {
            None => continue,
            Some(Err(error)) if error.kind() == ErrorKind::FileTooLarge => {
                return Err(ProjectError::IgnoreFileTooLarge(file));
            }
            Some(read) => read.and_then(|text| DockerIgnore::parse(&text).map_err(io::Error::other)),
        };
        return rules.map_err(|error| invalid(context, at_path(&file)(error)));
    }
    Ok(DockerIgnore::default())
}

impl Listing {
    /// Lists a context. Skips sockets, pipes, devices and files for which `is_secret` returns true.
    pub(crate) fn of(root: &Path, rules: &DockerIgnore, is_secret: impl Fn(&Path) -> bool) -> io::Result<Listing> {
        let mut entries = Vec::new();
        // The excluded ancestors of the current entry. They are added to the listing only if an exception pattern
        // re-includes a path below them.
        let mut excluded_ancestors: Vec<(String, Metadata)> = Vec::new();
        walk(root, |path, metadata| {
            let name = path.to_string_lossy().into_owned();
            if name.is_empty() {
                return Ok(true);
            }
            excluded_ancestors.retain(|(directory, _)| path.starts_with(directory));
            if rules.excludes(&name) {
                let should_descend = metadata.is_dir() && rules.may_include_below(&name);
                if should_descend {
                    excluded_ancestors.push((name, metadata.clone()));
                }
                return Ok(should_descend);
            }
            let is_special = !(metadata.is_dir() || metadata.is_file() || metadata.is_symlink());
            if is_special || name == ADDED_DOCKERFILE || is_secret(&root.join(path)) {
                return Ok(false);
            }
            if path.to_str().is_none() {
                return Err(io::Error::other("the file name is not valid UTF-8"));
            }
            entries.append(&mut excluded_ancestors);
            entries.push((name, metadata.clone()));
            if entries.len() >= MAX_CONTEXT_ENTRIES {
                return Err(io::Error::other(format!(
                    "the build context must have fewer than {MAX_CONTEXT_ENTRIES} files"
                )));
            }
            Ok(true)
        })?;
        Ok(Listing { root: root.to_owned(), entries })
    }

    /// Returns the regular files and their sizes.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, u64)> {
        self.entries.iter().filter(|(_, file)| file.is_file()).map(|(path, file)| (path.as_str(), file.len()))
    }

    /// Hashes the files. `added_dockerfile` is the content of the Dockerfile, if the listing does not include it.
    pub(crate) fn read(self, added_dockerfile: Option<Vec<u8>>, digests: &mut Digests) -> io::Result<Context> {
        let entry = |(path, metadata): (String, Metadata)| {
            let absolute = self.root.join(&path);
            let content = content(&absolute, &metadata, digests).map_err(at_path(Path::new(".").join(&path)))?;
            // A symlink's mode has no meaning and differs between systems.
            let mode = if metadata.is_symlink() { 0o777 } else { metadata.mode() & 0o7777 };
            Ok(ContextEntry { path, mode, content })
        };
        let mut entries = self.entries.into_iter().map(entry).collect::<io::Result<Vec<_>>>()?;
        if let Some(text) = &added_dockerfile {
            let content = ContextContent::File { bytes: text.len() as u64, digest: Sha256::digest(text).into() };
            let index = entries.partition_point(|entry| Path::new(&entry.path) < Path::new(ADDED_DOCKERFILE));
            entries.insert(index, ContextEntry { path: ADDED_DOCKERFILE.to_owned(), mode: 0o644, content });
        }
        Ok(Context { root: self.root, digest: context_digest(&entries), entries, added_dockerfile })
    }
}

fn content(path: &Path, metadata: &Metadata, digests: &mut Digests) -> io::Result<ContextContent> {
    if metadata.is_dir() {
        return Ok(ContextContent::Directory);
    }
    if metadata.is_symlink() {
        let target = path.read_link()?.into_os_string().into_string();
        return target.map(ContextContent::Link).map_err(|_| io::Error::other("the link target is not valid UTF-8"));
    }
    Ok(ContextContent::File { bytes: metadata.len(), digest: digests.of(path, metadata)? })
}
