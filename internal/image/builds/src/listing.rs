//! Validates the file listing of a build context as it arrives. Does no I/O.

use std::path::Path;

use jaco_proto::v1;
use jaco_types::{ContextContent, ContextEntry, MAX_CONTEXT_BYTES, MAX_CONTEXT_ENTRIES};

use crate::error::{ContextError, EntryProblem};

/// The maximum total length of all paths and link targets, which the node holds in memory.
const MAX_NAME_BYTES: usize = 32 << 20;
/// The same limit as on Linux.
const MAX_PATH_BYTES: usize = 4096;

/// The entries received so far. Each is in a listed directory, so none can be unpacked through a link or outside the
/// context.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<ContextEntry>,
    pub(crate) used: Usage,
}

/// The totals that count toward the limits.
#[derive(Default, Clone, Copy)]
pub(crate) struct Usage {
    bytes: u64,
    entries: usize,
    name_bytes: usize,
}

impl Listing {
    pub(crate) fn add(&mut self, entry: v1::ContextEntry) -> Result<(), ContextError> {
        let shown = format!("{:.200}", entry.path);
        let invalid = |problem| ContextError::InvalidEntry { path: shown.clone(), problem };
        let entry = entry.into_domain().ok_or_else(|| invalid(EntryProblem::Digest))?;
        self.check(&entry).map_err(invalid)?;
        self.used.bytes = self.used.bytes.saturating_add(entry.bytes());
        self.used.name_bytes += entry.path.len() + target(&entry).map_or(0, str::len);
        self.used.entries += 1;
        self.entries.push(entry);
        let limits = [
            (self.used.bytes, MAX_CONTEXT_BYTES, "bytes"),
            (self.used.entries as u64, MAX_CONTEXT_ENTRIES as u64, "files"),
            (self.used.name_bytes as u64, MAX_NAME_BYTES as u64, "bytes of names"),
        ];
        let Some((_, limit, unit)) = limits.into_iter().find(|(count, limit, _)| count > limit) else { return Ok(()) };
        Err(ContextError::TooLarge { limit, unit })
    }

    /// Returns the content of the entry with this path.
    pub(crate) fn find(&self, path: &str) -> Option<&ContextContent> {
        let position = self.entries.binary_search_by(|entry| Path::new(&entry.path).cmp(Path::new(path))).ok()?;
        self.entries.get(position).map(|entry| &entry.content)
    }

    fn check(&self, entry: &ContextEntry) -> Result<(), EntryProblem> {
        let is_name = |text: &str| !text.is_empty() && text.len() < MAX_PATH_BYTES && !text.contains('\0');
        let is_plain = is_name(&entry.path) && entry.path.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if !is_plain || !target(entry).is_none_or(is_name) || entry.mode > 0o7777 {
            return Err(EntryProblem::Invalid);
        }
        if self.entries.last().is_some_and(|last| Path::new(&last.path) >= Path::new(&entry.path)) {
            return Err(EntryProblem::Order);
        }
        if let Some((parent, _)) = entry.path.rsplit_once('/')
            && self.find(parent) != Some(&ContextContent::Directory)
        {
            return Err(EntryProblem::NoParent);
        }
        Ok(())
    }
}

fn target(entry: &ContextEntry) -> Option<&str> {
    if let ContextContent::Link(target) = &entry.content { Some(target) } else { None }
}

#[cfg(test)]
mod tests {
    use jaco_types::{ErrorCode, UserError};

    use super::*;

    fn add_all(entries: &[(&str, ContextContent)]) -> Result<(), ErrorCode> {
        let mut listing = Listing::default();
        entries.iter().try_for_each(|(path, content)| {
            let entry = ContextEntry { path: (*path).to_owned(), mode: 0o644, content: content.clone() };
            listing.add((&entry).into()).map_err(|error| UserError::from(error).code)
        })
    }

    #[test]
    fn only_entries_inside_the_context_and_within_the_limits_are_accepted() {
        let file = |bytes| ContextContent::File { bytes, digest: [0; 32] };
        let (directory, link) = (ContextContent::Directory, ContextContent::Link("/etc".into()));
        assert_eq!(add_all(&[("a", directory.clone()), ("a/b", link.clone()), ("a.txt", file(1))]), Ok(()));
        for path in ["", "/a", "../a", ".", "a/", "a/b", "a\0"] {
            assert_eq!(add_all(&[(path, file(1))]), Err(ErrorCode::ProjectFileInvalid), "{path}");
        }
        for entries in [[("a", link.clone()), ("a/b", file(1))], [("a", directory), ("a", link)]] {
            assert_eq!(add_all(&entries), Err(ErrorCode::ProjectFileInvalid), "{entries:?}");
        }
        assert_eq!(add_all(&[("a", file(1)), ("b", file(u64::MAX))]), Err(ErrorCode::RequestTooLarge));
    }
}
