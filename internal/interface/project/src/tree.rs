//! Lists the files under a project path and packs them into a blob (a content-addressed archive) for upload.

use std::collections::{BTreeSet, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use ignore::gitignore::Gitignore;
use jaco_file_copy::{Entry, EntryKind, Packer, SINGLE_FILE, at_path, walk};
use jaco_types::BlobId;
use tempfile::SpooledTempFile;

/// A larger archive is spooled to a temporary file.
const MAX_IN_MEMORY_BYTES: usize = 64 << 20;
/// The minimum size of an archive entry. Counting it makes the size limit also bound the number of entries.
const MIN_ENTRY_BYTES: u64 = 512;
/// Listing fails if there are more entries than this.
const MAX_ENTRIES: usize = 200_000;

/// An archive that is ready to upload.
pub struct Blob {
    /// The digest and size of the archive.
    pub id: BlobId,
    /// The content of the archive.
    pub content: SpooledTempFile,
}

/// The rules from all ignore files with a given name, such as `.gitignore`, in and below the project root.
pub(crate) struct IgnoreFiles {
    name: &'static str,
    root: PathBuf,
    by_directory: HashMap<PathBuf, Gitignore>,
    /// A file that exceeds the limits. Its rules are missing, so the result of the scan must not be used.
    pub(crate) too_large: Option<PathBuf>,
}

impl IgnoreFiles {
    pub(crate) fn new(name: &'static str, root: &Path) -> Self {
        IgnoreFiles { name, root: root.to_owned(), by_directory: HashMap::new(), too_large: None }
    }

    /// Returns whether a path is ignored. The nearest ignore file with a matching rule takes precedence.
    pub(crate) fn matches(&mut self, path: &Path, is_directory: bool) -> bool {
        for directory in path.ancestors().skip(1).take_while(|directory| directory.starts_with(&self.root)) {
            let rules = self.by_directory.entry(directory.to_owned()).or_insert_with(|| {
                let file = directory.join(self.name);
                match crate::ignore_file::read(&file) {
                    Ok(Some(_)) => return Gitignore::new(file).0,
                    Err(error) if error.kind() == io::ErrorKind::FileTooLarge => self.too_large = Some(file),
                    Ok(None) | Err(_) => {}
                }
                Gitignore::empty()
            });
            let rule = rules.matched_path_or_any_parents(path, is_directory);
            if !rule.is_none() {
                return rule.is_ignore();
            }
        }
        false
    }
}

/// Removes `.` and `..` components lexically, without accessing the file system.
pub(crate) fn normalize_lexically(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |absolute, part| {
        if part == Component::ParentDir {
            absolute.parent().unwrap_or(&absolute).to_owned()
        } else {
            absolute.join(part)
        }
    })
}

/// A file, or a directory with its entries.
pub(crate) struct Tree {
    root: PathBuf,
    /// The root comes first, with an empty path.
    entries: Vec<(PathBuf, Metadata)>,
}

impl Tree {
    /// Creates an empty directory with the permissions of the directory `template`.
    pub(crate) fn empty(template: &Path) -> io::Result<Tree> {
        Ok(Tree { root: template.to_owned(), entries: vec![(PathBuf::new(), template.metadata()?)] })
    }

    /// Lists a file or directory. The content of the directories in `volumes` is skipped, because they are mounted as
    /// separate volumes.
    pub(crate) fn list(
        root: &Path,
        volumes: &BTreeSet<PathBuf>,
        mut is_excluded: impl FnMut(&Path, bool) -> bool,
    ) -> io::Result<Tree> {
        let mut entries = vec![(PathBuf::new(), root.metadata()?)];
        walk(root, |path, metadata| {
            let absolute = root.join(path);
            if absolute == root {
                return Ok(true);
            }
            if is_excluded(&absolute, metadata.is_dir()) || volumes.contains(&absolute) {
                return Ok(false);
            }
            entries.push((path.to_owned(), metadata.clone()));
            if entries.len() > MAX_ENTRIES {
                Err(io::Error::other(format!("the directory exceeds the limit of {MAX_ENTRIES} files")))
            } else {
                Ok(true)
            }
        })?;
        // Include the mount points, because Docker cannot create them in a read-only directory.
        for inner in volumes
            .iter()
            .filter_map(|volume| volume.strip_prefix(root).ok())
            .filter(|inner| !inner.as_os_str().is_empty())
        {
            entries.push((inner.to_owned(), root.metadata()?));
        }
        Ok(Tree { root: root.to_owned(), entries })
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        self.root.iter().chain(path).collect()
    }

    /// Returns the absolute path and size of every entry that is not a directory.
    pub(crate) fn files(&self) -> impl Iterator<Item = (PathBuf, u64)> {
        self.entries
            .iter()
            .filter(|(_, metadata)| !metadata.is_dir())
            .map(|(path, metadata)| (self.absolute(path), metadata.len()))
    }

    /// Returns the estimated archive size. A sparse file counts with its apparent size.
    pub(crate) fn bytes(&self) -> u64 {
        self.files().fold(self.entries.len() as u64 * MIN_ENTRY_BYTES, |sum, (_, bytes)| sum.saturating_add(bytes))
    }

    /// Packs the tree. Symlinks are stored as links. If `boundary` is set, a link that points outside it is rejected.
    pub(crate) fn pack(&self, boundary: Option<&Path>) -> io::Result<Blob> {
        blob(|packer| {
            self.entries.iter().try_for_each(|(path, metadata)| {
                let absolute = self.absolute(path);
                let name =
                    if path.as_os_str().is_empty() && !metadata.is_dir() { Path::new(SINGLE_FILE) } else { path };
                kind_of(&absolute, metadata, boundary)
                    .and_then(|kind| add(packer, &absolute, &Entry::for_project_file(name, kind, metadata), metadata))
                    .map_err(at_path(&absolute))
            })
        })
    }
}

fn kind_of(path: &Path, metadata: &Metadata, boundary: Option<&Path>) -> io::Result<EntryKind> {
    let reject = |text: &str| Err(io::Error::other(format!("{text}, or exclude it in .jacoignore")));
    match metadata.file_type() {
        _ if path.file_name().is_some_and(|name| name.to_str().is_none()) => {
            reject("the file name is not valid UTF-8; rename it")
        }
        kind if kind.is_dir() => Ok(EntryKind::Directory),
        kind if kind.is_file() => Ok(EntryKind::File),
        kind if kind.is_symlink() => {
            let target = path.read_link()?;
            let resolved = path.canonicalize().unwrap_or_else(|_| normalize_lexically(&path.with_file_name(&target)));
            if boundary.is_some_and(|boundary| !resolved.starts_with(boundary)) {
                return reject("the symlink points outside the project; pass --allow-outside to upload it as a link");
            }
            Ok(EntryKind::Link(target.into()))
        }
        _ => reject("cannot upload a socket, pipe or device; remove it"),
    }
}

/// Packs live data and preserves its timestamps. Only secret files are excluded.
pub(crate) fn pack_data(root: &Path, volumes: &BTreeSet<PathBuf>, secrets: &BTreeSet<PathBuf>) -> io::Result<Blob> {
    let mut hard_links = HashMap::new();
    blob(|packer| {
        walk(root, |path, metadata| {
            let absolute = root.join(path);
            if secrets.contains(&absolute) {
                return Ok(false);
            }
            Entry::read(root, path, metadata, &mut hard_links)?
                .map_or(Ok(()), |entry| add(packer, &absolute, &entry, metadata))?;
            let is_inner_volume = absolute != root && volumes.contains(&absolute);
            Ok(!is_inner_volume)
        })
    })
}

fn add(packer: &mut Packer<impl Write>, path: &Path, entry: &Entry, listed: &Metadata) -> io::Result<()> {
    if entry.kind != EntryKind::File {
        return packer.add(entry, io::empty());
    }
    let file = File::open(path)?;
    packer.add(entry, &file)?;
    let version = |file: &Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    if version(&file.metadata()?) == version(listed) {
        Ok(())
    } else {
        Err(io::Error::other("the file changed while it was being read; stop the process that writes to it"))
    }
}

fn blob(fill: impl FnOnce(&mut Packer<BufWriter<SpooledTempFile>>) -> io::Result<()>) -> io::Result<Blob> {
    let mut packer = Packer::new(BufWriter::new(SpooledTempFile::new(MAX_IN_MEMORY_BYTES)));
    fill(&mut packer)?;
    let mut content = packer.finish()?.into_inner()?;
    content.rewind()?;
    let hashed = jaco_fs::sha256(&mut content)?;
    Ok(Blob { id: BlobId::of(hashed.digest(), hashed.bytes), content })
}
