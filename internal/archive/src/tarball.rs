//! Writes and reads tar archives.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::path::{Component, Path, PathBuf};

use tar::EntryType;

use crate::directory::{Directory, is_zero};
use crate::entry::{Entry, EntryKind, at_path, if_present, invalid, open, walk};

const ATTRIBUTE: &str = "SCHILY.xattr.";
/// For values with a line break, which the library cannot read back.
const HEX_ATTRIBUTE: &str = "JACO.xattr.";
/// The placeholder for a name that is in a record of its own.
const LONG_NAME: &str = "@LongLink";
/// An archive ends with two blocks of zeros of this size.
const TAR_BLOCK: usize = 512;

/// Writes an archive. Equal entries give equal bytes.
pub struct Packer<W: Write>(tar::Builder<W>);

impl<W: Write> Packer<W> {
    /// Begins an archive.
    pub fn new(output: W) -> Self {
        Packer(tar::Builder::new(output))
    }

    /// Adds an entry. Content that has shrunk or grown is padded or cut to the entry's size, so the archive stays readable.
    pub fn add(&mut self, entry: &Entry, content: impl Read) -> io::Result<()> {
        let named: Vec<_> = entry
            .attributes
            .iter()
            .map(|(name, value)| match value.contains(&b'\n') {
                true => (format!("{HEX_ATTRIBUTE}{name}"), hex::encode(value).into_bytes()),
                false => (format!("{ATTRIBUTE}{name}"), value.clone()),
            })
            .collect();
        self.0.append_pax_extensions(named.iter().map(|(name, value)| (name.as_str(), value.as_slice())))?;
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
        // The library would tidy the target of a link, and fails on a long name that is not UTF-8.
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
        self.0.append_data(&mut header, path, content.chain(io::repeat(0)).take(entry.size))
    }

    /// Writes the name or the link target of the next entry as a record of its own.
    fn add_long_name(&mut self, kind: EntryType, name: &std::ffi::OsStr) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        let name = [name.as_encoded_bytes(), b"\0"].concat();
        header.set_entry_type(kind);
        header.set_size(name.len() as u64);
        self.0.append_data(&mut header, LONG_NAME, &name[..])
    }

    /// Ends the archive.
    pub fn finish(self) -> io::Result<W> {
        self.0.into_inner()
    }
}

/// Writes a directory as an archive.
pub(crate) fn pack(root: &Path, output: impl Write) -> io::Result<()> {
    let mut packer = Packer::new(output);
    let mut first_names = HashMap::new();
    walk(root, |path, metadata| {
        let content: Box<dyn Read> = if !metadata.is_file() {
            Box::new(io::empty())
        } else if let Some(file) = if_present(open(&root.join(path)))? {
            Box::new(file)
        } else {
            return Ok(false);
        };
        let entry = if_present(Entry::read(root, path, metadata, &mut first_names))?.flatten();
        entry.map_or(Ok(()), |entry| packer.add(&entry, content)).map(|()| true)
    })?;
    packer.finish().map(drop)
}

pub(crate) fn unpack(root: &Path, input: impl Read) -> io::Result<()> {
    let mut directory = Directory::new(root);
    read(input, |entry, content| directory.put(entry, content))?;
    directory.finish()
}

/// Visits each entry of an archive with its content.
pub(crate) fn read(input: impl Read, mut visit: impl FnMut(&Entry, &mut dyn Read) -> io::Result<()>) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    let mut is_empty = true;
    for found in archive.entries()? {
        is_empty = false;
        let mut found = found.map_err(|_| invalid("this is no tar archive, or it is cut off"))?;
        let path: PathBuf = found.path()?.components().filter(|part| *part != Component::CurDir).collect();
        describe(&path, &mut found).and_then(|entry| visit(&entry, &mut found)).map_err(at_path(path))?;
    }
    // The library takes an input that ends between two entries for a whole archive. It has not read the second block of the end.
    let mut rest = archive.into_inner();
    let mut block = [0; TAR_BLOCK];
    rest.read_exact(&mut block).map_err(|_| invalid("the archive is cut off"))?;
    // It also takes any block of zeros for the end, such as the start of a disk image.
    while is_zero(&block) && !is_empty {
        if rest.read(&mut block)? == 0 {
            return Ok(());
        }
    }
    Err(invalid("this is no tar archive, or it is empty or damaged"))
}

fn describe(path: &Path, found: &mut tar::Entry<'_, impl Read>) -> io::Result<Entry> {
    let target = found.link_name()?.unwrap_or_default().into_owned().into();
    let kind = match found.header().entry_type() {
        EntryType::Regular => EntryKind::File,
        EntryType::Directory => EntryKind::Directory,
        EntryType::Fifo => EntryKind::Fifo,
        EntryType::Symlink => EntryKind::Link(target),
        EntryType::Link => EntryKind::HardLink(target),
        _ => return Err(invalid("devices and the entries of `tar --sparse` are not unpacked")),
    };
    let attribute = |pax: tar::PaxExtension<'_>| match pax.key().ok()?.strip_prefix(HEX_ATTRIBUTE) {
        Some(name) => Some((name.to_owned(), hex::decode(pax.value_bytes()).ok()?)),
        None => Some((pax.key().ok()?.strip_prefix(ATTRIBUTE)?.to_owned(), pax.value_bytes().to_vec())),
    };
    let attributes = found.pax_extensions()?.into_iter().flatten().flatten().filter_map(attribute).collect();
    let header = found.header();
    let id = |number: u64| u32::try_from(number).map_err(|_| invalid("the owner's number is too large"));
    let modified = i64::try_from(header.mtime()?).ok().filter(|seconds| *seconds > 0).map(|seconds| (seconds, 0));
    Ok(Entry {
        path: path.into(),
        kind,
        size: found.size(),
        mode: header.mode()? & 0o7777,
        uid: id(header.uid()?)?,
        gid: id(header.gid()?)?,
        modified,
        attributes,
    })
}
