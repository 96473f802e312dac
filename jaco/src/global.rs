//! Defines the flags that every command accepts.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::printer::Format;
use crate::secret::Secret;
use crate::text::parse_duration;

/// Looks up an environment variable; unset and empty are the same.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Flags accepted before and after the command.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// table, json or yaml.
    #[arg(
        short,
        long,
        global = true,
        visible_alias = "format",
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        hide_possible_values = true,
        hide_default_value = true
    )]
    pub output: Format,
    /// A cluster of the clusters file (or JACO_CONTEXT).
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "server")]
    pub context: Option<String>,
    /// Remote nodes, with commas (or JACO_SERVER).
    #[arg(long, global = true, value_name = "HOST:PORT")]
    pub server: Option<String>,
    /// Name in the node's certificate, for tunnels.
    #[arg(long, global = true, value_name = "NAME")]
    pub server_name: Option<String>,
    /// File with the token, - for stdin (or JACO_TOKEN).
    #[arg(long, global = true, value_name = "PATH")]
    pub token_file: Option<PathBuf>,
    /// The token itself, which others here can see.
    #[arg(long, global = true)]
    pub token: Option<Secret>,
    /// The cluster's CA in PEM (or JACO_CA_CERT).
    #[arg(long, global = true, value_name = "PATH")]
    pub ca_cert: Option<String>,
    /// Its SHA-256 instead (or JACO_CA_FINGERPRINT).
    #[arg(long, global = true, value_name = "HEX")]
    pub ca_fingerprint: Option<String>,
    /// Local control socket (or JACO_SOCKET).
    #[arg(long, global = true, value_name = "PATH", value_parser = not_empty_path)]
    pub socket: Option<PathBuf>,
    /// How long it may take, for example 30s or 5m.
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// Only the essential value on standard output.
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Debug log on standard error.
    #[arg(short, long, global = true)]
    pub verbose: bool,
    /// debug, info, warn or error (or JACO_LOG).
    #[arg(long, global = true, value_name = "LEVEL")]
    pub log_level: Option<String>,
}

fn not_empty_path(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() { Err("an empty path names nothing".to_owned()) } else { Ok(text.into()) }
}
