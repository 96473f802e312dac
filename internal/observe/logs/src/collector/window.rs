//! Chooses which part of the Docker log a read requests. Does no I/O.

use crate::block::Position;

/// A read first searches this many trailing lines for the last stored line. Docker finds them without reading the whole
/// log, and the first line shows whether the tail is long enough. If not, the tail is just doubled, because reading
/// lines before the stored one is wasted work.
const INITIAL_TAIL: u32 = 1000;
const MAX_TAIL: u32 = 5_000_000;
/// A read with a longer tail does not use follow mode, because it would soon risk skipping lines and have to restart.
const MAX_FOLLOWED_TAIL: u32 = 16_000;

#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) tail: Option<u32>,
    /// Whether earlier lines are available.
    pub(super) can_widen: bool,
    /// Whether to use follow mode. Otherwise the read ends after the existing lines, none of which Docker skips or
    /// repeats.
    pub(super) follows: bool,
}

impl Window {
    pub(super) const ALL: Window = Window { tail: None, can_widen: false, follows: false };

    pub(super) fn at(stored: Option<Position>, follows: bool) -> Window {
        Window { tail: stored.map(|_| INITIAL_TAIL), can_widen: stored.is_some(), follows }
    }

    pub(super) fn widened(self) -> Window {
        let tail = self.tail.map(|tail| tail * 2).filter(|tail| *tail <= MAX_TAIL);
        let follows = self.follows && tail.is_some_and(|tail| tail <= MAX_FOLLOWED_TAIL);
        Window { tail, can_widen: tail.is_some(), follows }
    }

    /// Shrinks the window, so that the read starts after a corrupt spot.
    pub(super) fn narrowed(self) -> Window {
        Window { tail: Some(self.tail.map_or(INITIAL_TAIL, |tail| tail / 2)), can_widen: false, ..self }
    }
}
