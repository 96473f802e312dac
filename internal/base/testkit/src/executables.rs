//! Skips tests whose required executables are not installed.

/// Returns whether all executables exist, by path or in `PATH`. If not, reports the running test as skipped, and the
/// caller should return.
#[allow(clippy::print_stdout)] // The test runner counts this line.
pub fn has_executables(executables: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let missing =
        executables.iter().find(|program| !std::env::split_paths(&path).any(|dir| dir.join(program).is_file()));
    if let Some(program) = missing {
        // libtest names the thread after the test.
        println!("SKIPPED {}: {program} is not installed", std::thread::current().name().unwrap_or_default());
    }
    missing.is_none()
}
