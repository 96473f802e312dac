//! Parses YAML 1.2 into a tree of [`Node`]s with positions, and serializes trees as YAML.
//!
//! Invariants:
//! - A loaded tree has unique keys in every map, contains no aliases or merge keys, and never exceeds the depth or size
//!   in the [`Budget`].
//! - Scalars keep their source text, so each field determines its own type instead of the parser.
//! - [`load`] parses the output of [`emit`] back to the same values.

mod budget;
mod build;
mod emit;
mod load;
mod node;
mod position;
mod quirks;
mod scalar;

#[cfg(test)]
mod tests;

pub use budget::Budget;
pub use emit::{emit, is_equivalent};
pub use load::load;
pub(crate) use load::with_line_feeds;
pub use node::{Entry, MergeTag, Node, Scalar, Value};
pub use position::Position;
pub use scalar::quote;
