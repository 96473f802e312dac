//! Turns an ordinary test into a fuzz target, so that a private parser can be fuzzed where it is defined.
//!
//! `cargo test` checks the seeds and a fixed set of mutations. `tests/fuzz/run` builds the same test with coverage
//! instrumentation, and passes it to libFuzzer. The test must be named `fuzz_NAME`, and have a `fuzz::NAME` row in
//! `tests/catalogue`.

#[cfg_attr(fuzzing, path = "libfuzzer.rs")]
#[cfg_attr(not(fuzzing), path = "replay.rs")]
mod engine;

/// Panics, or aborts the process, on an input for which `property` panics. Add such an input to the seeds once the bug
/// is fixed.
pub fn fuzz(seeds: impl IntoIterator<Item: AsRef<[u8]>>, property: fn(&[u8])) {
    let seeds = Vec::from_iter(seeds.into_iter().map(|seed| seed.as_ref().to_vec()));
    assert!(!seeds.is_empty(), "a fuzz target needs a seed");
    engine::run(&seeds, property);
}
