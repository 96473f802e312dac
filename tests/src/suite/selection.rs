//! Selects cases by the command line and the environment.
//!
//! A word on the command line selects the cases whose `suite::name` contains it. Flags of the usual harness are accepted and have no effect,
//! except `--list`. `JACO_CASES` narrows the selection to `timed` or `untimed` cases, or to `none`.

use anyhow::bail;

use crate::settings::is_soak;

/// When a case runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// In `make test`, beside other suites.
    Usual,
    /// In `make test`, while nothing else runs: it holds the product to a time, which a busy machine would spoil.
    Timed,
    /// In `make soak` alone; otherwise it counts as skipped.
    Soak,
}

/// The cases that one run is about.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) words: Vec<String>,
    pub(super) kinds: &'static [Kind],
    pub(super) only_lists: bool,
    pub(super) is_soak: bool,
}

impl Selection {
    pub(super) fn of_this_process() -> anyhow::Result<Selection> {
        Ok(Selection {
            words: words(std::env::args().skip(1)),
            kinds: kinds(&std::env::var("JACO_CASES").unwrap_or_default())?,
            only_lists: std::env::args().any(|argument| argument == "--list"),
            is_soak: is_soak(),
        })
    }

    pub(super) fn includes(&self, name: &str, kind: Kind) -> bool {
        let is_named = self.words.is_empty() || self.words.iter().any(|word| name.contains(word));
        is_named && self.kinds.contains(&kind)
    }
}

pub(super) fn kinds(setting: &str) -> anyhow::Result<&'static [Kind]> {
    Ok(match setting {
        "" => &[Kind::Usual, Kind::Timed, Kind::Soak],
        "timed" => &[Kind::Timed],
        "untimed" => &[Kind::Usual, Kind::Soak],
        "none" => &[],
        other => bail!("JACO_CASES is timed, untimed or none, not {other:?}"),
    })
}

/// The words of a command line that are neither flags nor values of flags.
fn words(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut words = Vec::new();
    let mut value_follows = false;
    for argument in arguments {
        let is_flag = argument.starts_with('-');
        if !is_flag && !value_follows {
            words.push(argument.clone());
        }
        value_follows = matches!(argument.as_str(), "--test-threads" | "--color" | "--format" | "--skip");
    }
    words
}
