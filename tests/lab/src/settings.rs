//! Reads the environment variables that set the iteration counts and the random seed of tests.

use std::str::FromStr;

use anyhow::Context;

/// Returns whether `JACO_SOAK` is set, as it is in `make soak`.
fn is_soak() -> bool {
    std::env::var_os("JACO_SOAK").is_some_and(|value| !value.is_empty())
}

/// Returns an iteration count: `usual` in `make test`, and `in_soak` in `make soak`.
pub fn repeats<T>(usual: T, in_soak: T) -> T {
    if is_soak() { in_soak } else { usual }
}

/// Returns the random seed: `JACO_SEED`, which `tests/run` derives from the commit hash, or 1.
pub fn seed() -> u64 {
    setting("JACO_SEED", 1).unwrap_or(1)
}

/// Returns the environment variable assignments that reproduce the current run, for use on a command line.
pub(crate) fn reproduction_env() -> String {
    let mut words = vec![format!("JACO_SEED={}", seed())];
    for name in ["JACO_SOAK", "JACO_SOAK_CUTS", "JACO_SOAK_MINUTES", "JACO_SOAK_PULLS", "JACO_RELEASE"] {
        if let Ok(value) = std::env::var(name) {
            words.push(format!("{name}={value}"));
        }
    }
    words.join(" ")
}

/// Parses a number from an environment variable, or returns the default if it is unset.
pub fn setting<T: FromStr>(name: &str, default: T) -> anyhow::Result<T>
where
    T::Err: std::error::Error + Send + Sync + 'static,
{
    match std::env::var(name) {
        Ok(text) => text.parse().with_context(|| format!("{name} is {text:?}")),
        Err(_) => Ok(default),
    }
}
