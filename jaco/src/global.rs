//! Defines the flags that every command accepts.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::printer::Format;
use crate::secret::Secret;
use crate::text::parse_duration;

/// Looks up an environment variable. An empty value is treated as unset.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Flags accepted before and after the command.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Output format: table, json or yaml.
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
    /// Context to use (or JACO_CONTEXT).
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "server")]
    pub context: Option<String>,
    /// Remote nodes, comma-separated (or JACO_SERVER).
    #[arg(long, global = true, value_name = "HOST:PORT")]
    pub server: Option<String>,
    /// Name in the node certificate, for tunnels.
    #[arg(long, global = true, value_name = "NAME")]
    pub server_name: Option<String>,
    /// Token file, - for stdin (or JACO_TOKEN).
    #[arg(long, global = true, value_name = "PATH")]
    pub token_file: Option<PathBuf>,
    /// Token value; visible in the process list.
    #[arg(long, global = true)]
    pub token: Option<Secret>,
    /// Cluster CA PEM file (or JACO_CA_CERT).
    #[arg(long, global = true, value_name = "PATH")]
    pub ca_cert: Option<String>,
    /// SHA-256 of the CA (or JACO_CA_FINGERPRINT).
    #[arg(long, global = true, value_name = "HEX")]
    pub ca_fingerprint: Option<String>,
    /// Local control socket (or JACO_SOCKET).
    #[arg(long, global = true, value_name = "PATH", value_parser = not_empty_path)]
    pub socket: Option<PathBuf>,
    /// Command timeout, such as 30s or 5m.
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// Print only the essential value.
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Write debug logs to standard error.
    #[arg(short, long, global = true)]
    pub verbose: bool,
    /// debug, info, warn or error (or JACO_LOG).
    #[arg(long, global = true, value_name = "LEVEL")]
    pub log_level: Option<String>,
}

fn not_empty_path(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() { Err("the path must not be empty".to_owned()) } else { Ok(text.into()) }
}
