//! Defines the on-disk format and the retention of backup sets: directories that each contain a full backup.

mod error;
mod names;
mod retention;
pub mod set;
#[cfg(test)]
mod tests;

pub use retention::remove_old;
