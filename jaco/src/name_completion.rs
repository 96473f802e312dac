//! Provides shell completion for deployment, service, replica and node names.
//!
//! The names come from the cluster. If it does not respond within a second, there are no completions and no error.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Arg, Args, Command, FromArgMatches};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};
use jaco_client::{Client, Deadline, Endpoint};
use jaco_proto::v1::{GetDeploymentsRequest, GetReplicasRequest, NodeListRequest};
use jaco_types::UserError;

use crate::global::Global;
use crate::transport;

/// The environment variable that the shell script sets to request completions.
pub const VARIABLE: &str = "JACO_COMPLETE";

/// Timeout for querying the cluster. It is short because the user has pressed Tab and is waiting.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The kinds of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Deployment,
    /// `deployment/service`.
    Service,
    Replica,
    Node,
}

/// Adds name completion to every argument whose value name is `<DEPLOYMENT>`, `<DEPLOYMENT[/SERVICE]>`, `<REPLICA>` or
/// `<HOSTNAME>`.
pub fn complete(command: Command) -> Command {
    command.mut_args(with_names).mut_subcommands(complete)
}

/// Returns the command-line definition for completion. Options are offered only after a dash or when nothing else
/// matches, because about fifteen of them would bury the names.
pub fn for_shell(command: Command) -> Command {
    let typed = std::env::args_os().next_back().unwrap_or_default();
    if typed.to_string_lossy().starts_with('-') {
        return command;
    }
    without_options(command).disable_help_flag(true).disable_version_flag(true)
}

fn without_options(command: Command) -> Command {
    let hidden = |argument: Arg| if argument.is_positional() { argument } else { argument.hide(true) };
    command.mut_args(hidden).mut_subcommands(without_options)
}

fn with_names(argument: Arg) -> Arg {
    let kinds = kinds(argument.get_value_names().and_then(<[_]>::first).map(|name| name.as_str()).unwrap_or_default());
    if kinds.is_empty() {
        return argument;
    }
    argument.add(ArgValueCandidates::new(move || candidates(&kinds)))
}

fn kinds(value_name: &str) -> Vec<Kind> {
    let service = value_name.contains("/SERVICE");
    let found = [
        (Kind::Deployment, value_name.starts_with("DEPLOYMENT") && (!service || value_name.contains("[/"))),
        (Kind::Service, service),
        (Kind::Replica, value_name.ends_with("REPLICA")),
        (Kind::Node, value_name == "HOSTNAME"),
    ];
    found.into_iter().filter(|(_, wanted)| *wanted).map(|(kind, _)| kind).collect()
}

fn candidates(kinds: &[Kind]) -> Vec<CompletionCandidate> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return Vec::new() };
    let names = runtime.block_on(async { tokio::time::timeout(QUERY_TIMEOUT, query_names(kinds)).await });
    // On error, offer no completions. A message would appear in the middle of the line that the user is typing.
    names.ok().and_then(Result::ok).unwrap_or_default().into_iter().map(CompletionCandidate::new).collect()
}

async fn query_names(kinds: &[Kind]) -> Result<Vec<String>, UserError> {
    let environment = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let global = parse_global_options(std::env::args_os().skip_while(|word| word != "--").skip(1));
    let token = transport::given_token(&global)?;
    let client =
        Client::connect(Endpoint::from_options(&transport::endpoint_options(&global, token.as_ref(), &environment)?)?)
            .await?;
    let deadline = Deadline::after(QUERY_TIMEOUT);
    let mut names = Vec::new();
    for kind in kinds {
        match kind {
            Kind::Deployment | Kind::Service => {
                for deployment in client.get_deployments(GetDeploymentsRequest {}, deadline).await?.deployments {
                    if *kind == Kind::Deployment {
                        names.push(deployment.name);
                    } else {
                        let name = &deployment.name;
                        names.extend(deployment.services.iter().map(|service| format!("{name}/{service}")));
                    }
                }
            }
            Kind::Replica => {
                let replicas = client.get_replicas(GetReplicasRequest::default(), deadline).await?.replicas;
                names.extend(replicas.into_iter().map(|replica| replica.id));
            }
            Kind::Node => {
                let nodes = client.node_list(NodeListRequest {}, deadline).await?.nodes;
                names.extend(nodes.into_iter().map(|node| node.hostname));
            }
        }
    }
    Ok(names)
}

/// The options that select the cluster. Only these are parsed from an incomplete command line.
const CLUSTER_OPTIONS: [&str; 7] =
    ["--context", "--server", "--server-name", "--token-file", "--ca-cert", "--ca-fingerprint", "--socket"];

fn parse_global_options(words: impl Iterator<Item = OsString>) -> Global {
    let mut kept = vec![OsString::from("jaco")];
    let mut words = words.peekable();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        let (option, value) = text.split_once('=').map_or((&*text, None), |(option, value)| (option, Some(value)));
        if !CLUSTER_OPTIONS.contains(&option) {
            continue;
        }
        // `-` is standard input, which belongs to the shell here.
        let value = value.map(OsString::from).or_else(|| words.next()).filter(|value| value != "-");
        kept.extend(value.into_iter().flat_map(|value| [OsString::from(option), value]));
    }
    let parse = |words: Vec<OsString>| {
        let matches = Global::augment_args(Command::new("jaco")).try_get_matches_from(words).ok()?;
        Global::from_arg_matches(&matches).ok()
    };
    parse(kept).or_else(|| parse(vec!["jaco".into()])).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_names_decide_which_names_are_completed() {
        for (name, expected) in [
            ("DEPLOYMENT", &[Kind::Deployment][..]),
            ("DEPLOYMENT/SERVICE", &[Kind::Service]),
            ("DEPLOYMENT[/SERVICE]", &[Kind::Deployment, Kind::Service]),
            ("DEPLOYMENT[/SERVICE]|REPLICA", &[Kind::Deployment, Kind::Service, Kind::Replica]),
            ("REPLICA", &[Kind::Replica]),
            ("HOSTNAME", &[Kind::Node]),
            ("PATH", &[]),
        ] {
            assert_eq!(kinds(name), expected, "{name}");
        }
    }

    #[test]
    fn an_unfinished_line_selects_the_cluster() {
        let global = |line: &str| parse_global_options(line.split_whitespace().map(OsString::from));
        let meant = global("jaco logs --context prod --tail -f --ca-cert=/ca sh");
        assert_eq!((meant.context.as_deref(), meant.ca_cert.as_deref()), (Some("prod"), Some("/ca")));
        assert!(global("jaco --token-file - logs").token_file.is_none());
        assert!(global("jaco logs --server").server.is_none());
    }
}
