//! Reads the variables that say how often a test repeats one path, and with which seed.

use std::str::FromStr;

use anyhow::Context;

/// Whether `JACO_SOAK` is set, as `make soak` does.
fn is_soak() -> bool {
    std::env::var_os("JACO_SOAK").is_some_and(|value| !value.is_empty())
}

/// How often a path is repeated: `usual` times in `make test`, and `in_soak` times in `make soak`.
pub fn repeats<T>(usual: T, in_soak: T) -> T {
    if is_soak() { in_soak } else { usual }
}

/// The start of everything random: `JACO_SEED`, which `tests/run` takes from the commit's hash, or 1.
pub fn seed() -> u64 {
    setting("JACO_SEED", 1).unwrap_or(1)
}

/// The variables with which a case runs as it does now, for a command line.
pub(crate) fn variables() -> String {
    let mut words = vec![format!("JACO_SEED={}", seed())];
    for name in ["JACO_SOAK", "JACO_SOAK_CUTS", "JACO_SOAK_MINUTES", "JACO_SOAK_PULLS", "JACO_RELEASE"] {
        if let Ok(value) = std::env::var(name) {
            words.push(format!("{name}={value}"));
        }
    }
    words.join(" ")
}

/// A number from the environment, or its default.
pub fn setting<T: FromStr>(name: &str, default: T) -> anyhow::Result<T>
where
    T::Err: std::error::Error + Send + Sync + 'static,
{
    match std::env::var(name) {
        Ok(text) => text.parse().with_context(|| format!("{name} is {text:?}")),
        Err(_) => Ok(default),
    }
}
