//! Runs a property under libFuzzer, which exits the process. `tests/fuzz/run` sets the environment variables.

#![allow(unsafe_code)] // libfuzzer-sys has no entry point for a binary with its own `main`.

use std::ffi::{CString, c_char, c_int};
use std::sync::OnceLock;

/// libFuzzer's callback takes no context.
static PROPERTY: OnceLock<fn(&[u8])> = OnceLock::new();

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    // libFuzzer's own timeout works only on the main thread, and a test runs on another.
    let begin = std::time::Instant::now();
    PROPERTY.wait()(data);
    assert!(begin.elapsed().as_secs() < 60, "this input took {:?}", begin.elapsed());
});

type Callback = unsafe extern "C" fn(*const u8, usize) -> c_int;

unsafe extern "C" {
    fn LLVMFuzzerTestOneInput(data: *const u8, size: usize) -> c_int;
    fn LLVMFuzzerRunDriver(argc: *mut c_int, argv: *mut *const *const c_char, callback: Callback) -> c_int;
}

pub(crate) fn run(seeds: &[Vec<u8>], property: fn(&[u8])) {
    PROPERTY.set(property).expect("one target for each process");
    let [corpus, flags] = ["JACO_FUZZ_CORPUS", "JACO_FUZZ_FLAGS"].map(|name| std::env::var(name).expect(name));
    for (number, seed) in seeds.iter().enumerate() {
        std::fs::write(format!("{corpus}/seed-{number}"), seed).expect("a writable corpus");
    }
    let artifacts = format!("-artifact_prefix={corpus}-");
    let words = ["fuzz", &corpus, &artifacts].into_iter().chain(flags.split(' '));
    let words = Vec::from_iter(words.map(|word| CString::new(word).expect("no NUL in a variable")));
    let pointers = Vec::from_iter(words.iter().map(|word| word.as_ptr()).chain([std::ptr::null()]));
    // SAFETY: `pointers` is a null-terminated argument vector whose strings outlive the call.
    let code =
        unsafe { LLVMFuzzerRunDriver(&mut (words.len() as c_int), &mut pointers.as_ptr(), LLVMFuzzerTestOneInput) };
    assert_eq!(code, 0);
}
