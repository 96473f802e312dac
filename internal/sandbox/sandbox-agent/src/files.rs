//! Reads, moves and lists files. All paths resolve inside the container, so none can escape it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use crate::messages::{Entry, Failure, Reply};
use crate::{system, wire};

/// The image's initial files for a new home directory.
const SKELETON: &str = "/etc/skel";
/// Metadata is stored in extended attributes with this prefix, where E2B's tools expect it.
pub(crate) const METADATA_PREFIX: &str = "user.e2b.";

#[derive(Clone)]
pub(crate) struct Files {
    home: PathBuf,
}

pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| Failure::of(path.display(), &error)
}

impl Files {
    pub(crate) fn at(home: PathBuf) -> Files {
        Files { home }
    }

    pub(crate) fn populate_home(&self) -> io::Result<()> {
        if !Path::new(SKELETON).is_dir() {
            return Ok(());
        }
        let copied = copy_contents(Path::new(SKELETON), &self.home);
        copied.map_err(|error| io::Error::other(format!("cannot copy {SKELETON} to the home directory: {error}")))
    }

    /// Returns the absolute path, without `.` and `..` components.
    pub(crate) fn resolve(&self, path: &str) -> PathBuf {
        let path = if path == "~" { "" } else { path.strip_prefix("~/").unwrap_or(path) };
        let mut resolved = PathBuf::new();
        for component in self.home.join(path).components() {
            if component == Component::ParentDir {
                resolved.pop();
            } else {
                resolved.push(component);
            }
        }
        resolved
    }

    pub(crate) fn entry(&self, path: &Path) -> Result<Entry, Failure> {
        let link_metadata = fs::symlink_metadata(path).map_err(at(path))?;
        let target =
            link_metadata.is_symlink().then(|| fs::canonicalize(path).or_else(|_| fs::read_link(path)).ok()).flatten();
        let stat = fs::metadata(path).unwrap_or(link_metadata);
        let names = system::attribute_names(path).unwrap_or_default();
        let attribute =
            |name: &String| Some((name.strip_prefix(METADATA_PREFIX)?.to_owned(), system::attribute(path, name).ok()?));
        let modified = stat.modified().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        Ok(Entry {
            path: path.display().to_string(),
            size: stat.len(),
            mode: stat.mode(),
            owner: lookup_name("/etc/passwd", stat.uid()),
            group: lookup_name("/etc/group", stat.gid()),
            modified_ms: modified.map_or(0, |since| since.as_millis() as u64),
            target: target.map(|target| target.display().to_string()),
            metadata: names.iter().filter_map(attribute).collect(),
        })
    }

    pub(crate) fn create_directory(&self, path: &str) -> Result<Entry, Failure> {
        let path = self.resolve(path);
        if path.exists() && !path.is_dir() {
            return Err(Failure::Invalid(format!("{} exists but is not a directory", path.display())));
        }
        create_parents(&path)?;
        fs::create_dir(&path).map_err(at(&path))?;
        self.entry(&path)
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<Entry, Failure> {
        let from = self.resolve(from);
        let to = self.resolve(to);
        fs::symlink_metadata(&from).map_err(at(&from))?;
        create_parents(&to)?;
        match fs::rename(&from, &to) {
            // The home directory and /tmp are separate file systems.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                copy(&from, &to).map_err(at(&to))?;
                remove(&from)?;
            }
            renamed => renamed.map_err(at(&to))?,
        }
        self.entry(&to)
    }

    pub(crate) fn remove(&self, path: &str) -> Result<(), Failure> {
        if path.is_empty() {
            return Err(Failure::Invalid("the path is empty".to_owned()));
        }
        remove(&self.resolve(path))
    }

    /// Sends the entries sorted by name, each directory before its contents. Does not follow symlinks.
    pub(crate) fn list(
        &self,
        directory: &Path,
        depth: u32,
        send: &mut impl FnMut(Reply) -> io::Result<()>,
    ) -> Result<(), Failure> {
        let mut children = Vec::from_iter(fs::read_dir(directory).map_err(at(directory))?.flatten());
        children.sort_by_key(fs::DirEntry::file_name);
        for child in children {
            // The entry may have been removed in the meantime, or be inaccessible to this user.
            let Ok(entry) = self.entry(&child.path()) else { continue };
            send(Reply::Entry(entry))?;
            if depth > 1 && child.file_type().is_ok_and(|kind| kind.is_dir()) {
                drop(self.list(&child.path(), depth - 1, send));
            }
        }
        Ok(())
    }

    pub(crate) fn read(&self, path: &str, mut send: impl FnMut(Reply) -> io::Result<()>) -> Result<(), Failure> {
        let path = self.resolve(path);
        let mut file = open_regular(File::options().read(true), &path)?;
        send(Reply::Entry(self.entry(&path)?))?;
        loop {
            let mut chunk = vec![0; wire::CHUNK_BYTES];
            let count = file.read(&mut chunk).map_err(at(&path))?;
            if count == 0 {
                return Ok(());
            }
            chunk.truncate(count);
            send(Reply::Data(chunk))?;
        }
    }
}

/// Opens only regular files: a pipe would block, and a device might never reach EOF.
pub(crate) fn open_regular(options: &mut fs::OpenOptions, path: &Path) -> Result<File, Failure> {
    if fs::metadata(path).is_ok_and(|stat| !stat.is_file()) {
        return Err(Failure::Invalid(format!("{} is not a regular file", path.display())));
    }
    options.custom_flags(system::O_NONBLOCK).open(path).map_err(at(path))
}

pub(crate) fn create_parents(path: &Path) -> Result<(), Failure> {
    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(|error| match Failure::of(path.display(), &error) {
        Failure::Exists(text) => Failure::Invalid(text),
        other => other,
    })
}

fn remove(path: &Path) -> Result<(), Failure> {
    let Ok(stat) = fs::symlink_metadata(path) else { return Ok(()) };
    if stat.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.map_err(at(path))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let stat = fs::symlink_metadata(from)?;
    if stat.is_symlink() {
        std::os::unix::fs::symlink(fs::read_link(from)?, to)
    } else if stat.is_dir() {
        fs::create_dir(to).and_then(|()| copy_contents(from, to))
    } else {
        fs::copy(from, to).map(drop)
    }
}

fn copy_contents(from: &Path, to: &Path) -> io::Result<()> {
    fs::read_dir(from)?.try_for_each(|child| child.and_then(|child| copy(&child.path(), &to.join(child.file_name()))))
}

/// Looks up the name of a user or group.
fn lookup_name(file: &str, id: u32) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let id = id.to_string();
    let line = text.lines().find(|line| line.split(':').nth(2) == Some(&id));
    line.and_then(|line| line.split(':').next()).map_or(id.clone(), str::to_owned)
}
