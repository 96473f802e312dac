//! Implements `logs purge`, which removes a string, or all lines, from the stored logs on all nodes.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jaco_proto::v1::PurgeLogsRequest;
use jaco_types::{ErrorCode, UserError};

use crate::command::{ServiceReference, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::one_line;
use crate::view::facts::PurgedLogs;
use crate::view::simple::Sentence;

/// Default timeout. It is long because each node decompresses all of the deployment's logs twice.
const PURGE_TIMEOUT: Duration = Duration::from_secs(3600);
const MIN_LINE_BYTES: usize = 4;

/// Arguments of `logs purge`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco logs purge shop                     prompt for the text, without echo
  jaco logs purge shop --file leaked.key   purge each line of the file
  jaco logs purge shop/web --all")]
pub struct Arguments {
    /// A deployment or one of its services, even if it was deleted.
    #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    target: ServiceReference,
    /// Read the text to purge from this file [default: standard input].
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Delete all log lines.
    #[arg(long, conflicts_with = "file")]
    all: bool,
}

pub(super) async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let mut texts = Vec::new();
    if !arguments.all {
        let text = crate::secret::read_value(arguments.file.clone(), "Text to purge").await?;
        if text.len() > jaco_types::MAX_SECRET_BYTES {
            return Err(UserError::new(ErrorCode::Usage, "the text is too long; purge it in parts").into());
        }
        let text = String::from_utf8_lossy(&text);
        texts.extend(text.lines().map(str::trim).map(str::to_owned));
        // Short lines such as brackets and blank lines are not secret. If all lines are short, the daemon rejects the
        // request.
        if texts.iter().any(|line| line.len() >= MIN_LINE_BYTES) {
            texts.retain(|line| line.len() >= MIN_LINE_BYTES);
        }
    }
    let ServiceReference { deployment, service, .. } = arguments.target.clone();
    let name = if service.is_empty() { deployment.clone() } else { format!("{deployment}/{service}") };
    let request = PurgeLogsRequest { deployment, service, texts, all_lines: arguments.all };
    let nodes = invocation.connect().await?.purge_logs(request, invocation.deadline(PURGE_TIMEOUT)).await?.nodes;
    for node in &nodes {
        for warning in &node.warnings {
            invocation.warn(&one_line(&format!("{}: {warning}; retry the purge later", node.hostname)));
        }
    }
    let failed = Vec::from_iter(nodes.iter().filter(|node| !node.error.is_empty()));
    if let Some(first) = failed.first() {
        let hosts = Vec::from_iter(failed.iter().map(|node| node.hostname.as_str())).join(", ");
        let text =
            format!("the purge failed on {hosts} ({}) and succeeded on all other nodes; retry it later", first.error);
        return Err(UserError::new(ErrorCode::Unreachable, one_line(&text)).with("hostname", &first.hostname).into());
    }
    let lines = (!arguments.all).then(|| nodes.iter().map(|node| node.lines).sum());
    let text = match lines {
        None => format!("Deleted the stored logs of {name}."),
        Some(0) => format!("No stored log line of {name} contains that text."),
        Some(1) => format!("Purged the text from 1 log line of {name}."),
        Some(lines) => format!("Purged the text from {lines} log lines of {name}."),
    };
    invocation.printer().show(&Sentence::new(text, &name, &PurgedLogs { lines }))?;
    invocation.note("Note: Docker keeps its own copy of a container's log until the container is replaced.");
    Ok(())
}
