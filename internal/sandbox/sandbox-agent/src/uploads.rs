//! Writes the files that the daemon uploads. After a failure, an existing file keeps its content, and a new file is
//! removed.
//!
//! New content for an existing file goes to a staging file next to it, which replaces the file once it is complete.
//! Watches hide the staging file, and report the file as written.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::files::{METADATA_PREFIX, at, create_parents, open_regular};
use crate::messages::{Failure, Reply, Request, Variables};
use crate::{system, wire};

/// The name prefix of staging files and directories.
pub const STAGING_PREFIX: &str = ".jaco-upload-";

static STAGING_COUNTER: AtomicU64 = AtomicU64::new(0);

pub(crate) fn write(path: &Path, metadata: &Variables, daemon: &TcpStream) -> Result<(), Failure> {
    create_parents(path)?;
    let write_error = |error: io::Error| Failure::of(format_args!("cannot write {}", path.display()), &error);
    match File::create_new(path) {
        Ok(file) => return fill(file, path, Permissions::from_mode(0o644), metadata, daemon).map_err(write_error),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(at(path)(error)),
    }
    // This rejects a file that is not writable, and creates the target of a dangling symlink.
    let existing = open_regular(File::options().write(true).create(true), path)?;
    let permissions = existing.metadata().map_err(at(path))?.permissions();
    let target = fs::canonicalize(path).map_err(at(path))?;
    let staging_path =
        target.with_file_name(format!("{STAGING_PREFIX}{}", STAGING_COUNTER.fetch_add(1, Ordering::Relaxed)));
    fill(File::create_new(&staging_path).map_err(write_error)?, &staging_path, permissions, metadata, daemon)
        .map_err(write_error)?;
    fs::rename(&staging_path, &target).inspect_err(|_| drop(fs::remove_file(&staging_path))).map_err(write_error)
}

/// Moves the contents of a staging directory to their destination.
pub(crate) fn merge(from: &Path, into: &Path) -> Result<(), Failure> {
    // A directory must be writable by its owner before it or its entries can be moved.
    let make_writable =
        |directory: &Path| fs::set_permissions(directory, Permissions::from_mode(0o700)).map_err(at(into));
    make_writable(from)?;
    for child in fs::read_dir(from).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(into))? {
        let source = child.path();
        let target = into.join(child.file_name());
        let metadata = child.metadata().map_err(at(&target))?;
        if !metadata.is_dir() {
            fs::rename(&source, &target).map_err(at(&target))?;
        } else if target.is_dir() {
            merge(&source, &target)?;
        } else {
            make_writable(&source)?;
            fs::rename(&source, &target)
                .and_then(|()| fs::set_permissions(&target, metadata.permissions()))
                .map_err(at(&target))?;
        }
    }
    Ok(())
}

/// Fills a newly created file, or removes it on failure, so that a partial file is not mistaken for a complete one.
fn fill(
    mut file: File,
    path: &Path,
    permissions: Permissions,
    metadata: &Variables,
    daemon: &TcpStream,
) -> io::Result<()> {
    let inode = file.metadata()?.ino();
    let filled = set_metadata(path, metadata)
        .and_then(|()| file.set_permissions(permissions))
        .and_then(|()| receive(daemon, &mut file));
    // Another upload may have replaced the file in the meantime.
    if filled.is_err() && fs::metadata(path).is_ok_and(|found| found.ino() == inode) {
        drop(fs::remove_file(path));
    }
    filled
}

fn receive(daemon: &TcpStream, file: &mut File) -> io::Result<()> {
    wire::write(daemon, &Reply::Done)?;
    loop {
        match wire::read(daemon)? {
            Request::Data(bytes) => file.write_all(&bytes)?,
            Request::End => return Ok(()),
            _unexpected => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

fn set_metadata(path: &Path, metadata: &Variables) -> io::Result<()> {
    metadata
        .iter()
        .try_for_each(|(name, value)| system::set_attribute(path, &format!("{METADATA_PREFIX}{name}"), value))
}
