//! Replaces the operating system's random numbers in this process with numbers derived from the seed.
//!
//! Tokio's `select!` and the standard library's hash maps use OS randomness directly, so this is the only place to make
//! them deterministic. Each thread has its own sequence.

#![allow(unsafe_code)] // The symbol below must have the C library's name and signature.

use std::cell::Cell;

thread_local! {
    static STATE: Cell<u64> = const { Cell::new(0) };
}

/// Seeds this thread's sequence. Must be called on a new thread, because libraries cache the random numbers that they
/// obtained earlier.
pub(crate) fn seed(seed: u64) {
    STATE.set(seed);
}

fn next() -> u64 {
    // SplitMix64 (Steele, Lea, Flood 2014).
    let state = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Replaces the C library's function of this name.
///
/// # Safety
/// As for the original: `buffer` must be writable for `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    for offset in 0..length {
        // SAFETY: within the caller's buffer.
        unsafe { buffer.add(offset).write(next().to_le_bytes()[0]) };
    }
    length as isize
}
