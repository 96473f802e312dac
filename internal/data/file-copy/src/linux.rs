//! Wraps Linux-only system calls. Only nodes unpack archives, but the client also compiles this crate on other
//! platforms.

use std::io;
use std::path::Path;

#[cfg(target_os = "linux")]
pub(crate) fn create_fifo(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::mkfifoat(rustix::fs::CWD, path, rustix::fs::Mode::RUSR)?)
}

#[cfg(target_os = "linux")]
pub(crate) fn sync_file_system(root: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(std::fs::File::open(root)?)?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn create_fifo(_path: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn sync_file_system(_root: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
