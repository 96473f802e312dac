//! Converts build context entries to and from their wire form.

use jaco_types::{ContextContent, ContextEntry};

use crate::v1;
use crate::v1::context_entry::Content;

impl From<&ContextEntry> for v1::ContextEntry {
    fn from(entry: &ContextEntry) -> Self {
        let content = match &entry.content {
            ContextContent::Directory => None,
            ContextContent::File { digest, .. } => Some(Content::Digest(digest.to_vec())),
            ContextContent::Link(target) => Some(Content::Link(target.clone())),
        };
        v1::ContextEntry { path: entry.path.clone(), mode: entry.mode, bytes: entry.bytes(), content }
    }
}

impl v1::ContextEntry {
    /// Decodes the entry. Returns `None` if its digest has the wrong length.
    pub fn into_domain(self) -> Option<ContextEntry> {
        let content = match self.content {
            None => ContextContent::Directory,
            Some(Content::Digest(digest)) => {
                ContextContent::File { bytes: self.bytes, digest: digest.try_into().ok()? }
            }
            Some(Content::Link(target)) => ContextContent::Link(target),
        };
        Some(ContextEntry { path: self.path, mode: self.mode, content })
    }
}
