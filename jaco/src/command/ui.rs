//! `ui`: opens the dashboard. It relays from a port of this machine to a node, with the login of the context.

mod browser;
mod domain;
mod gate;
mod relay;

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::pin::pin;

use clap::Args;
use jaco_client::Body;
use jaco_proto::v1::GetOwnTokenRequest;
use jaco_types::{ErrorCode, UserError};
use rustix::io::Errno;
use tokio::net::TcpListener;

use super::SHORT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::facts::DashboardLink;
use crate::view::simple::Sentence;
use relay::Relay;

/// Arguments of `ui`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  jaco ui                 opens it in your browser
  jaco ui --port 7080     on a server, after ssh -L 7080:localhost:7080
  jaco ui --link          logs a browser in at the dashboard's domain")]
pub struct Arguments {
    /// The port of this machine [default: a free one].
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Only print the link.
    #[arg(long)]
    no_browser: bool,
    /// Print a link to the dashboard's domain, which logs one browser in within a minute.
    #[arg(long, conflicts_with = "port")]
    link: bool,
    /// End all logins of your identity at that domain.
    #[arg(long, conflicts_with_all = ["port", "link"])]
    log_out: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    if arguments.link {
        return domain::link(&client, invocation).await;
    }
    if arguments.log_out {
        return domain::log_out(&client, invocation).await;
    }
    // A wrong login or an older node must show here, and not in the browser.
    client.own_token(GetOwnTokenRequest {}, invocation.deadline(SHORT)).await?;
    client.ask_dashboard(http::Request::new(Body::empty())).await?;
    let (listeners, port) = listen(arguments.port).await.map_err(|error| {
        let text =
            format!("port {} of this machine cannot be opened: {error}; choose another with --port", arguments.port);
        UserError::new(ErrorCode::PortConflict, text)
    })?;
    let relay = Relay::new(client);
    let mut links = relay.links();
    let mut show_link = |introduction: &str| {
        let url = links.borrow_and_update().link(port);
        invocation.note(introduction);
        let shown = invocation.printer().item(&Sentence::new(url.clone(), &url, &DashboardLink { url: url.clone() }));
        shown.map(|()| url)
    };
    let first = show_link("This link opens the dashboard, once. Ctrl-C ends the login.")?;
    let _opened = if arguments.no_browser { None } else { browser::open(&first, invocation.environment()) };
    let mut serving = pin!(relay.serve(&listeners));
    let mut logins = relay.links();
    loop {
        tokio::select! {
            error = &mut serving => return Err(UserError::internal("the port takes no connections", error).into()),
            _ = logins.changed() => drop(show_link("A browser has logged in. For another one:")?),
        }
    }
}

/// A browser tries both addresses of a name below `localhost`. If one were left free, another user of this machine could take it, and
/// would get the link.
async fn listen(port: u16) -> io::Result<(Vec<TcpListener>, u16)> {
    let first = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let port = first.local_addr()?.port();
    match TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await {
        Ok(second) => Ok((vec![first, second], port)),
        Err(error) if lacks_ipv6(&error) => Ok((vec![first], port)),
        Err(error) => Err(error),
    }
}

fn lacks_ipv6(error: &io::Error) -> bool {
    error.kind() == ErrorKind::AddrNotAvailable || Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT)
}
