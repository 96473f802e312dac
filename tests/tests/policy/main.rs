//! Checks the workspace rules that the compiler and clippy cannot enforce. Each module covers one subject.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // Tests fail by panicking.

mod budget;
mod dependencies;
mod formatting;
mod guides;
mod imports;
mod licenses;
mod texts;
mod tls;
mod workspace;
