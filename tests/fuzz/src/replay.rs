//! Checks the seeds of a fuzz target and mutations of them, without coverage guidance.

use std::time::{Duration, Instant};

/// A small random number generator with a fixed seed, so that failures are reproducible (xorshift64, Marsaglia 2003).
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % limit.max(1) as u64) as usize
    }
}

/// Mutates seed `a` by deleting ranges, and by splicing in pieces of seed `b` and special bytes.
fn mutate(random: &mut Random, a: &[u8], b: &[u8]) -> Vec<u8> {
    let mut data = a.to_vec();
    for _ in 0..=random.below(4) {
        let at = random.below(data.len() + 1);
        let end = at + random.below(data.len() - at + 1).min(40);
        let from = random.below(b.len() + 1);
        let piece = &b[from..from + random.below(b.len() - from + 1).min(40)];
        let special = b"$${}[]:-?+\n \t\"'\\#&*!|>=,\x00\xff";
        match random.below(4) {
            0 => drop(data.drain(at..end)),
            1 => drop(data.splice(at..end, piece.iter().copied())),
            2 => drop(data.splice(at..at, piece.iter().copied())),
            _ => data.insert(at, special[random.below(special.len())]),
        }
    }
    data
}

pub(crate) fn run(seeds: &[Vec<u8>], property: fn(&[u8])) {
    let check = |data: &[u8]| {
        assert!(std::panic::catch_unwind(|| property(data)).is_ok(), "this input failed: b\"{}\"", data.escape_ascii());
    };
    for (number, seed) in seeds.iter().enumerate() {
        let begin = Instant::now();
        check(seed);
        assert!(begin.elapsed() < Duration::from_secs(5), "seed {number} took {:?}", begin.elapsed());
    }
    let mut random = Random(0x9E37_79B9_7F4A_7C15);
    for _ in 0..2000 {
        let (a, b) = (&seeds[random.below(seeds.len())], &seeds[random.below(seeds.len())]);
        check(&mutate(&mut random, a, b));
    }
}
