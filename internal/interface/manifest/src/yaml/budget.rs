//! Limits the size of a YAML document.

/// The size limits of a document, before and after its aliases are expanded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Maximum size of the source text, in bytes.
    pub text_bytes: usize,
    /// Maximum number of values in the tree. Each use of an alias counts all the values that it expands to.
    pub nodes: usize,
    /// Maximum total size of the scalars and keys in the tree, in bytes, with aliases expanded.
    pub scalar_bytes: usize,
    /// Maximum nesting depth of maps and lists.
    pub depth: usize,
}

impl Default for Budget {
    /// Allows 1 MiB of text, 200,000 values, 8 MiB of scalars and 64 levels. That is about 50 times the largest known
    /// real file, and still parses in a fraction of a second.
    fn default() -> Self {
        Budget { text_bytes: 1 << 20, nodes: 200_000, scalar_bytes: 8 << 20, depth: 64 }
    }
}
