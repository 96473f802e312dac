//! Implements `version`, which prints the version. JSON and YAML output also include the commit and the build time.

use clap::Args;
use serde::Serialize;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Printable;

/// The version, without the commit.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// `version` has no arguments.
#[derive(Debug, Args)]
pub struct Arguments {}

/// Build information for this binary.
#[derive(Debug, Serialize)]
struct Version {
    version: &'static str,
    commit: &'static str,
    built_at: &'static str,
}

impl Printable for Version {
    fn table(&self) -> String {
        format!("{}\n", self.version)
    }

    fn quiet(&self) -> String {
        self.table()
    }
}

pub fn run(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let version = Version { version: VERSION, commit: env!("JACO_COMMIT"), built_at: env!("JACO_BUILT_AT") };
    invocation.printer().show(&version)
}
