//! Lists the files in a build context, so that the client and a node can compare contexts without transferring the
//! files.

use sha2::{Digest, Sha256};

/// Maximum size of a context, as counted by [`ContextEntry::bytes`].
pub const MAX_CONTEXT_BYTES: u64 = 2 << 30;
/// Maximum number of files, directories and links of a context.
pub const MAX_CONTEXT_ENTRIES: usize = 200_000;
/// The name under which a Dockerfile is uploaded if it is not part of the context.
pub const ADDED_DOCKERFILE: &str = ".jaco.Dockerfile";

/// A file, directory or link of a context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContextEntry {
    /// The path relative to the context, without `.` or `..`.
    pub path: String,
    /// The permission bits.
    pub mode: u32,
    /// The entry's type and content.
    pub content: ContextContent,
}

/// The content of a [`ContextEntry`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContextContent {
    /// A directory.
    Directory,
    /// A regular file.
    File {
        /// The file size.
        bytes: u64,
        /// SHA-256 of the content.
        digest: [u8; 32],
    },
    /// A symbolic link, with its target.
    Link(String),
}

impl ContextEntry {
    /// Returns the file size, or 0 for other entries.
    pub fn bytes(&self) -> u64 {
        match self.content {
            ContextContent::File { bytes, .. } => bytes,
            ContextContent::Directory | ContextContent::Link(_) => 0,
        }
    }
}

/// Hashes the paths, modes and contents. Timestamps and owners are ignored, so that a fresh clone has the same digest.
pub fn context_digest(entries: &[ContextEntry]) -> String {
    let mut hash = Sha256::new();
    for ContextEntry { path, mode, content } in entries {
        let (kind, content): (u8, &[u8]) = match content {
            ContextContent::Directory => (b'd', &[]),
            ContextContent::File { digest, .. } => (b'f', digest),
            ContextContent::Link(target) => (b'l', target.as_bytes()),
        };
        for part in [path.as_bytes(), &mode.to_be_bytes(), &[kind], content] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
    }
    hex::encode(hash.finalize())
}

/// Returns a digest of all files in a build: the [`context_digest`] of its context, which is empty for a URL, followed
/// by those of its additional directories in name order.
pub fn files_digest<'a>(context: &'a str, additional: impl IntoIterator<Item = &'a str>) -> String {
    Vec::from_iter([context].into_iter().chain(additional)).join(" ")
}
