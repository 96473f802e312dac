//! Extracts an archive that untrusted processes in a sandbox may have written.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

const MAX_BYTES: u64 = 4 << 30;

/// Extracts the archive into `dir`. The caller then uses only `copy`, the path of the requested file or directory.
pub(super) fn unpack(archive: &mut dyn Read, dir: &Path, copy: &Path) -> io::Result<()> {
    let mut bounded = archive.take(MAX_BYTES);
    let unpacked = tar::Archive::new(&mut bounded).unpack(dir);
    if bounded.limit() == 0 {
        return Err(io::Error::other("a copy from a sandbox is limited to 4 GiB"));
    }
    unpacked?;
    // If the copy is missing, the archive was empty or truncated, and the sandbox reports why.
    if copy.symlink_metadata().is_err() {
        return Ok(());
    }
    check_links(&dir.canonicalize()?.join(copy.file_name().unwrap_or_default()))
}

/// Rejects symlinks that point outside the copy. Otherwise, the sandbox could redirect whoever reads the copy to any
/// local file.
fn check_links(copy: &Path) -> io::Result<()> {
    let mut paths = vec![copy.to_owned()];
    while let Some(path) = paths.pop() {
        let kind = path.symlink_metadata()?.file_type();
        if kind.is_dir() {
            for entry in fs::read_dir(&path)? {
                paths.push(entry?.path());
            }
        } else if kind.is_symlink() && !path.canonicalize().is_ok_and(|target| target.starts_with(copy)) {
            let name = path.strip_prefix(copy.parent().unwrap_or(copy)).unwrap_or(&path);
            let advice = "remove it, or archive the directory in the sandbox and copy the archive";
            return Err(io::Error::other(format!(
                "symlink {name:?} is broken or points outside the copied files; {advice}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_must_stay_in_the_copy() {
        for (target, is_accepted) in [("../deep", true), ("/etc/passwd", false), ("../..", false), ("missing", false)] {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            archive.append_link(&mut header, "work/deep/link", target).unwrap();
            let (bytes, dir) = (archive.into_inner().unwrap(), tempfile::tempdir().unwrap());
            let unpacked = unpack(&mut bytes.as_slice(), dir.path(), &dir.path().join("work"));
            assert_eq!(unpacked.is_ok(), is_accepted, "{target}: {unpacked:?}");
        }
    }
}
