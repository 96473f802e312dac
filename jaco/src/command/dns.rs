//! Implements `dns`, which manages the credentials for DNS zones and the names that point to the healthy nodes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use jaco_proto::v1::{AddDnsNameRequest, DnsLoginRequest, ListRequest, RemoveRequest};
use jaco_types::{ErrorCode, UserError};

use super::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::{Secret, read_value};
use crate::text::parse_duration;
use crate::view::failover::{DnsList, dns_logged_in, dns_logged_out, dns_name_added, dns_name_removed};

/// The default timeout for commands that make several requests to a provider.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(60);

/// Subcommands of `dns`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Store a zone's credentials, from a prompt or a pipe.
    Login(LoginArguments),
    /// Delete a zone's credentials.
    Logout {
        /// The zone.
        zone: String,
    },
    /// Keep a name's A and AAAA records pointed at the healthy nodes.
    Add {
        /// A name in a zone that has credentials; may start with `*.`.
        name: String,
        /// How long resolvers may cache the records.
        #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_ttl)]
        ttl: u32,
    },
    /// List the zones and the managed names.
    #[command(alias = "ls")]
    List,
    /// Stop managing a name; its records stay.
    #[command(alias = "rm")]
    Remove {
        /// The managed name.
        name: String,
    },
}

/// Arguments of `dns login`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("provider").required(true))]
#[command(override_usage = "jaco dns login <ZONE> --rfc2136 <HOST[:PORT]> [--file <PATH>]\n       \
                            jaco dns login <ZONE> --cloudflare [--file <PATH>]\n       \
                            jaco dns login <ZONE> --hook <NAME>")]
pub struct LoginArguments {
    /// The zone, such as example.org.
    zone: String,
    /// Catches a credential passed as an argument, which the parser's error would otherwise echo.
    #[arg(hide = true)]
    misplaced_secret: Option<Secret>,
    /// Send dynamic updates to this server, with a TSIG key.
    #[arg(long, value_name = "HOST[:PORT]", group = "provider")]
    rfc2136: Option<String>,
    /// Use Cloudflare's API, with an API token.
    #[arg(long, group = "provider")]
    cloudflare: bool,
    /// Run this hook in /etc/jaco/hooks.
    #[arg(long, value_name = "NAME", group = "provider")]
    hook: Option<String>,
    /// Read the key or token from this file.
    #[arg(long, value_name = "PATH", conflicts_with = "hook")]
    file: Option<PathBuf>,
}

/// Zone files and providers give a TTL as a bare number of seconds.
fn parse_ttl(text: &str) -> Result<u32, String> {
    text.parse().or_else(|_| Ok(u32::try_from(parse_duration(text)?.as_secs()).unwrap_or(u32::MAX)))
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let removal = |name: &String| RemoveRequest { name: name.clone(), request_id: None };
    let result = match command {
        Command::Login(arguments) => {
            let request = login_request(arguments).await?;
            dns_logged_in(client.dns_login(request, invocation.deadline(PROVIDER_TIMEOUT)).await?)
        }
        Command::Logout { zone } => {
            dns_logged_out(client.dns_logout(removal(zone), invocation.deadline(SHORT_TIMEOUT)).await?.name)
        }
        Command::Add { name, ttl } => {
            let request = AddDnsNameRequest { name: name.clone(), ttl: *ttl, request_id: None };
            let added = client.dns_add(request, invocation.deadline(PROVIDER_TIMEOUT)).await?;
            if !added.foreign_addresses.is_empty() {
                invocation.warn(&format!(
                    "{} also has addresses that belong to no node, which are left as they are: {}",
                    added.name,
                    added.foreign_addresses.join(", ")
                ));
            }
            dns_name_added(added)
        }
        Command::List => {
            let status = client.failover_list(ListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
            return invocation.printer().show(&DnsList::from(status));
        }
        Command::Remove { name } => {
            dns_name_removed(client.dns_remove(removal(name), invocation.deadline(SHORT_TIMEOUT)).await?.name)
        }
    };
    invocation.printer().show(&result)
}

async fn login_request(arguments: &LoginArguments) -> Result<DnsLoginRequest, UserError> {
    if arguments.misplaced_secret.is_some() {
        let text =
            "specify only the zone; a key or token is a secret, so enter it at the prompt, or use a pipe or --file";
        return Err(UserError::new(ErrorCode::Usage, text));
    }
    let read = async |prompt| read_value(arguments.file.clone(), prompt).await;
    let (provider, endpoint, secret) = match (&arguments.rfc2136, &arguments.hook) {
        (Some(server), _) => ("rfc2136", server.clone(), read("TSIG key ([ALGORITHM:]NAME:SECRET)").await?),
        (None, Some(hook)) => ("hook", hook.clone(), Vec::new()),
        (None, None) => ("cloudflare", String::new(), read("API token").await?),
    };
    let (zone, secret) = (arguments.zone.clone(), String::from_utf8_lossy(&secret).into_owned());
    Ok(DnsLoginRequest { zone, provider: provider.to_owned(), endpoint, secret, request_id: None })
}
