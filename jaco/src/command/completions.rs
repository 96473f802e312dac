//! Implements `completions`, which prints a shell completion script.

use clap::{Args, ValueEnum};
use clap_complete::env::{Bash, EnvCompleter, Fish, Zsh};
use serde::Serialize;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::name_completion::VARIABLE;
use crate::printer::Printable;
use crate::terminal::Screen;

/// Arguments of `completions`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The shell to generate the script for.
    #[arg(value_enum)]
    shell: Shell,
}

/// The supported shells.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    /// Install as /etc/bash_completion.d/jaco.
    Bash,
    /// Install as _jaco in a directory on $fpath.
    Zsh,
    /// Install as ~/.config/fish/completions/jaco.fish.
    Fish,
}

/// A shell completion script.
#[derive(Debug, Serialize)]
struct Script {
    shell: String,
    script: String,
}

impl Printable for Script {
    fn table(&self) -> String {
        self.script.clone()
    }

    /// Returns the script unwrapped, because a line break would change its meaning.
    fn on_screen(&self, _screen: &Screen) -> String {
        self.table()
    }

    fn quiet(&self) -> String {
        self.script.clone()
    }
}

pub fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let shell: &dyn EnvCompleter = match arguments.shell {
        Shell::Bash => &Bash,
        Shell::Zsh => &Zsh,
        Shell::Fish => &Fish,
    };
    // The script runs `jaco` whenever the user presses Tab, so it can also complete deployment and node names.
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "jaco", "jaco", "jaco", &mut script)?;
    let script = String::from_utf8_lossy(&script).into_owned();
    invocation.printer().item(&Script { shell: shell.name().to_owned(), script })
}
