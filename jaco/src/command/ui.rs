//! Implements `ui`, which opens the dashboard by proxying a local port to a node with the user's CLI credentials.

pub(super) mod browser;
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

use super::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::facts::DashboardLink;
use crate::view::simple::Sentence;
use relay::Relay;

/// Arguments of `ui`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco ui                 open the dashboard in your browser
  jaco ui --port 7080     run on a server, after ssh -L 7080:localhost:7080
  jaco ui --link          print a login link for the dashboard domain")]
pub struct Arguments {
    /// Local port to listen on [default: a free port].
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Print the link without opening a browser.
    #[arg(long)]
    no_browser: bool,
    /// Print a one-time login link for the dashboard domain (valid for 1m).
    #[arg(long, conflicts_with = "port")]
    link: bool,
    /// End all your login sessions on the dashboard domain.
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
    // Report invalid credentials or an outdated node here rather than in the browser.
    client.own_token(GetOwnTokenRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
    client.forward_to_dashboard(http::Request::new(Body::empty())).await?;
    let (listeners, port) = listen(arguments.port).await.map_err(|error| {
        let text = format!("cannot listen on local port {}: {error}; choose another port with --port", arguments.port);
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
    let first = show_link("This one-time link opens the dashboard. Press Ctrl-C to end the session.")?;
    let _redirect_file = if arguments.no_browser { None } else { browser::open(&first, invocation.environment()) };
    let mut serving = pin!(relay.serve(&listeners));
    let mut logins = relay.links();
    loop {
        tokio::select! {
            error = &mut serving => return Err(UserError::internal("cannot accept connections on the local port", error).into()),
            _ = logins.changed() => drop(show_link("A browser logged in. To log in another one, use this link:")?),
        }
    }
}

/// Listens on both loopback addresses, because a browser tries both for a `localhost` subdomain. If one were left free,
/// another local user could bind it and receive the link.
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
