//! Stores what containers print, keeps a copy on a second node, and searches both (docs/adr/0030).
//!
//! The lines that one service prints on one node are a *series*. Each line has a number there, and a *cursor* is such a number for each
//! series. The way of a line:
//!
//! 1. The `collector` follows the engine's log of each container, and reads it to its end before the container is removed.
//! 2. The `disk` stores the line together with the *position* in the engine's log, and deletes the oldest lines of the largest service when
//!    the room is used up.
//! 3. `copies` sends it to another node, which stores it under the same series and number.
//! 4. `search` asks all nodes. Each `scan`s its own series, and its copies of those nodes that do not answer.
//!
//! Invariants:
//! - a crash of the daemon loses no line and stores none twice, as long as the engine still has its log;
//! - where lines are known to be missing a *gap* is stored in their place, which a search turns into a warning;
//! - nothing goes through raft, and no container waits for its log to be stored, except before its removal.

// The search will use the rest.
#![allow(dead_code)]

mod block;
mod disk;
mod part;
mod series;
mod shared_disk;

pub use disk::{Options, Space};
