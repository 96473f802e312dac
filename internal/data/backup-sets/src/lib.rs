//! Defines the on-disk format of backup sets, and their retention.

mod error;
mod names;
mod retention;
pub mod set;
#[cfg(test)]
mod tests;

pub use retention::remove_old;
