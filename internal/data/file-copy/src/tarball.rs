//! Writes and reads tar archives.

mod sparse_entry;

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use tar::EntryType;

use crate::directory::{Directory, is_zero};
use crate::entry::{Entry, EntryKind, at_path, if_present, invalid, open, walk};
use crate::sparse::extents;

const ATTRIBUTE: &str = "SCHILY.xattr.";
/// Prefix for hex-encoded values. Used for values that contain a newline, which the `tar` crate cannot read back.
const HEX_ATTRIBUTE: &str = "JACO.xattr.";
/// The placeholder for a name that is stored in a separate record.
const LONG_NAME: &str = "@LongLink";
/// The tar block size. An archive ends with two zero blocks.
const TAR_BLOCK: usize = 512;
/// Not every tool can read a sparse entry, so one is written only if it saves at least this much.
const MIN_HOLE_BYTES: u64 = 64 << 20;
/// The PAX record for a timestamp that the header cannot represent.
const MTIME: &str = "mtime";
const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Writes an archive. The output is deterministic.
pub struct Packer<W: Write>(tar::Builder<W>);

impl<W: Write> Packer<W> {
    /// Starts an archive.
    pub fn new(output: W) -> Self {
        Packer(tar::Builder::new(output))
    }

    /// Adds an entry. Content that shrank or grew is padded or truncated to the entry's size, so that the archive stays
    /// readable.
    pub fn add(&mut self, entry: &Entry, content: impl Read) -> io::Result<()> {
        let (mut header, path) = self.begin(entry)?;
        self.0.append_data(&mut header, path, content.chain(io::repeat(0)).take(entry.size))
    }

    /// Adds a regular file without reading its holes.
    fn add_file(&mut self, entry: &Entry, file: &File) -> io::Result<()> {
        let extents = extents(file, entry.size, TAR_BLOCK as u64)?;
        let data_bytes: u64 = extents.iter().map(|extent| extent.end - extent.start).sum();
        if entry.size - data_bytes < MIN_HOLE_BYTES {
            return self.add(entry, sparse_entry::Extents::new(file, vec![Range { start: 0, end: entry.size }]));
        }
        let (mut header, path) = self.begin(entry)?;
        header.set_size(data_bytes);
        let map = sparse_entry::write_map(&mut header, &extents, entry.size)?;
        self.0.append_data(&mut header, path, map.as_slice().chain(sparse_entry::Extents::new(file, extents)))
    }

    /// Writes the records that precede an entry. Returns the entry's header and the path to put in it.
    fn begin<'e>(&mut self, entry: &'e Entry) -> io::Result<(tar::Header, &'e Path)> {
        let mut pax_records: Vec<_> = entry
            .attributes
            .iter()
            .map(|(name, value)| match value.contains(&b'\n') {
                true => (format!("{HEX_ATTRIBUTE}{name}"), hex::encode(value).into_bytes()),
                false => (format!("{ATTRIBUTE}{name}"), value.clone()),
            })
            .collect();
        let exact_time = entry.modified.filter(|(seconds, nanos)| *seconds <= 0 || *nanos != 0);
        pax_records.extend(exact_time.map(|time| (MTIME.to_owned(), format_time(time).into_bytes())));
        self.0.append_pax_extensions(pax_records.iter().map(|(name, value)| (name.as_str(), value.as_slice())))?;
        let (kind, target) = match &entry.kind {
            EntryKind::File => (EntryType::Regular, None),
            EntryKind::Directory => (EntryType::Directory, None),
            EntryKind::Fifo => (EntryType::Fifo, None),
            EntryKind::Link(target) => (EntryType::Symlink, Some(target)),
            EntryKind::HardLink(first) => (EntryType::Link, Some(first)),
        };
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(entry.size);
        header.set_mode(entry.mode);
        header.set_uid(entry.uid.into());
        header.set_gid(entry.gid.into());
        header.set_mtime(entry.modified.map_or(0, |(seconds, _)| seconds.max(1).unsigned_abs()));
        let path = if entry.path.is_empty() { Path::new(".") } else { Path::new(&entry.path) };
        // The `tar` crate would normalize a link target, and fails on a long name that is not UTF-8.
        if let Some(target) = target
            && header.set_link_name_literal(target.as_encoded_bytes()).is_err()
        {
            self.add_long_name(EntryType::GNULongLink, target)?;
        }
        let path = if path.to_str().is_some() {
            path
        } else {
            self.add_long_name(EntryType::GNULongName, &entry.path)?;
            Path::new(LONG_NAME)
        };
        Ok((header, path))
    }

    /// Writes the next entry's name or link target as a separate record.
    fn add_long_name(&mut self, kind: EntryType, name: &std::ffi::OsStr) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        let name = [name.as_encoded_bytes(), b"\0"].concat();
        header.set_entry_type(kind);
        header.set_size(name.len() as u64);
        self.0.append_data(&mut header, LONG_NAME, &name[..])
    }

    /// Finishes the archive.
    pub fn finish(self) -> io::Result<W> {
        self.0.into_inner()
    }
}

/// Archives a directory.
pub(crate) fn pack(root: &Path, output: impl Write) -> io::Result<()> {
    let mut packer = Packer::new(output);
    let mut first_names = HashMap::new();
    walk(root, |path, metadata| {
        let file = if metadata.is_file() { if_present(open(&root.join(path)))? } else { None };
        if metadata.is_file() && file.is_none() {
            return Ok(false);
        }
        match (if_present(Entry::read(root, path, metadata, &mut first_names))?.flatten(), file) {
            (Some(entry), Some(file)) if entry.kind == EntryKind::File => packer.add_file(&entry, &file)?,
            (Some(entry), _) => packer.add(&entry, io::empty())?,
            (None, _) => {}
        }
        Ok(true)
    })?;
    packer.finish().map(drop)
}

pub(crate) fn unpack(root: &Path, input: impl Read) -> io::Result<()> {
    let mut directory = Directory::new(root);
    read_entries(input, |entry, tar_entry| {
        if tar_entry.header().entry_type().is_gnu_sparse() {
            // The `tar` crate seeks over the holes.
            directory.put_with(entry, |path| tar_entry.unpack(path).map(drop))
        } else {
            directory.put(entry, tar_entry)
        }
    })?;
    directory.finish()
}

/// Visits each archive entry with its content. Rejects sparse entries, because a few bytes can expand to any amount of
/// content.
pub(crate) fn read(input: impl Read, mut visit: impl FnMut(&Entry, &mut dyn Read) -> io::Result<()>) -> io::Result<()> {
    read_entries(input, |entry, tar_entry| {
        if tar_entry.header().entry_type().is_gnu_sparse() {
            return Err(invalid("the archive must not contain sparse files"));
        }
        visit(entry, tar_entry)
    })
}

fn read_entries<R: Read>(
    input: R,
    mut visit: impl FnMut(&Entry, &mut tar::Entry<'_, R>) -> io::Result<()>,
) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    archive.set_preserve_mtime(false);
    let mut is_empty = true;
    for tar_entry in archive.entries()? {
        is_empty = false;
        let mut tar_entry = tar_entry.map_err(|_| invalid("the input is not a tar archive, or is truncated"))?;
        let path: PathBuf = tar_entry.path()?.components().filter(|part| *part != Component::CurDir).collect();
        describe(&path, &mut tar_entry).and_then(|entry| visit(&entry, &mut tar_entry)).map_err(at_path(path))?;
    }
    // The `tar` crate accepts input that ends between two entries. It has not read the second end-of-archive block yet.
    let mut rest = archive.into_inner();
    let mut block = [0; TAR_BLOCK];
    rest.read_exact(&mut block).map_err(|_| invalid("the archive is truncated"))?;
    // The `tar` crate also treats any zero block as the end of the archive, such as the start of a disk image.
    while is_zero(&block) && !is_empty {
        if rest.read(&mut block)? == 0 {
            return Ok(());
        }
    }
    Err(invalid("the input is not a tar archive, or is empty or damaged"))
}

fn describe(path: &Path, tar_entry: &mut tar::Entry<'_, impl Read>) -> io::Result<Entry> {
    let target = tar_entry.link_name()?.unwrap_or_default().into_owned().into();
    let kind = match tar_entry.header().entry_type() {
        EntryType::Regular | EntryType::GNUSparse => EntryKind::File,
        EntryType::Directory => EntryKind::Directory,
        EntryType::Fifo => EntryKind::Fifo,
        EntryType::Symlink => EntryKind::Link(target),
        EntryType::Link => EntryKind::HardLink(target),
        _ => return Err(invalid("cannot unpack a device node")),
    };
    let mut attributes = Vec::new();
    let mut exact_time = None;
    for pax in tar_entry.pax_extensions()?.into_iter().flatten().flatten() {
        let Ok(key) = pax.key() else { continue };
        if let Some(name) = key.strip_prefix(HEX_ATTRIBUTE) {
            attributes.extend(hex::decode(pax.value_bytes()).ok().map(|value| (name.to_owned(), value)));
        } else if let Some(name) = key.strip_prefix(ATTRIBUTE) {
            attributes.push((name.to_owned(), pax.value_bytes().to_vec()));
        } else if key == MTIME {
            exact_time = pax.value().ok().and_then(parse_time);
        } else if key.starts_with("GNU.sparse.") {
            // The `tar` crate would return the sparse map as file content.
            return Err(invalid("sparse files in the PAX format are not supported; use `tar --sparse --format=gnu`"));
        }
    }
    let header = tar_entry.header();
    let id = |number: u64| u32::try_from(number).map_err(|_| invalid("the user or group ID is too large"));
    let modified = i64::try_from(header.mtime()?).ok().filter(|seconds| *seconds > 0).map(|seconds| (seconds, 0));
    Ok(Entry {
        path: path.into(),
        kind,
        size: tar_entry.size(),
        mode: header.mode()? & 0o7777,
        uid: id(header.uid()?)?,
        gid: id(header.gid()?)?,
        modified: exact_time.or(modified),
        attributes,
    })
}

/// Formats a timestamp as fractional seconds since the Unix epoch.
fn format_time((seconds, nanos): (i64, i64)) -> String {
    let time = i128::from(seconds) * NANOS_PER_SECOND + i128::from(nanos);
    let sign = if time < 0 { "-" } else { "" };
    format!("{sign}{}.{:09}", time.abs() / NANOS_PER_SECOND, time.abs() % NANOS_PER_SECOND)
}

fn parse_time(text: &str) -> Option<(i64, i64)> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let time: i128 = format!("{seconds}{fraction:0<9.9}").parse().ok()?;
    Some((time.div_euclid(NANOS_PER_SECOND).try_into().ok()?, time.rem_euclid(NANOS_PER_SECOND).try_into().ok()?))
}
