//! `completions`: prints the script by which a shell completes `jaco` commands.

use clap::{Args, ValueEnum};
use clap_complete::env::{Bash, EnvCompleter, Fish, Zsh};
use serde::Serialize;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::names::VARIABLE;
use crate::printer::Printable;
use crate::terminal::Screen;

/// Arguments of `completions`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

/// Shells with a script.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    /// Put it into /etc/bash_completion.d/jaco.
    Bash,
    /// Put it into a directory of $fpath as _jaco.
    Zsh,
    /// Put it into ~/.config/fish/completions/jaco.fish.
    Fish,
}

/// The completion script of a shell.
#[derive(Debug, Serialize)]
struct Script {
    shell: String,
    script: String,
}

impl Printable for Script {
    fn table(&self) -> String {
        self.script.clone()
    }

    /// A break would change the script.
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
    // The script calls this program whenever the user presses Tab. So it can also complete the
    // names of deployments and nodes.
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "jaco", "jaco", "jaco", &mut script)?;
    let script = String::from_utf8_lossy(&script).into_owned();
    invocation.printer().item(&Script { shell: shell.name().to_owned(), script })
}
