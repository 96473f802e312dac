//! Defines backup sets as they are stored, and decides which of them stay.

mod retention;
pub mod set;

pub use retention::remove_old;
