//! Implements `login`, which gets a temporary token through the cluster's identity provider.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jaco_client::secrets::new_token;
use jaco_client::{Client, RemoteOptions};
use jaco_proto::v1::{BeginSsoLoginRequest, SsoLogin, SsoLoginRequest};
use jaco_types::{ErrorCode, UserError};
use tokio::net::TcpListener;

use super::NORMAL_TIMEOUT;
use super::ui::browser;
use crate::contexts::{self, Clusters, ContextFile};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::read_value;
use crate::terminal::write_stderr_verbatim;
use crate::text::one_line;
use crate::view::sso::logged_in;

const BROWSER_TIMEOUT: Duration = Duration::from_mins(10);
/// Longer than the node waits for the provider.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(55);
const MAX_CONNECTIONS: usize = 16;

/// Arguments of `login`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco login --server HOST --ca-fingerprint HEX   log in for the first time
  jaco login                                      log in again
  JACO_TOKEN=$(jaco login --id-token-file -)      log in as a CI job")]
pub struct Arguments {
    /// The identity provider, if there are several.
    provider: Option<String>,
    /// Save the login as this context [default: CLUSTER-PROVIDER].
    #[arg(long)]
    name: Option<String>,
    /// Print the link without opening a browser.
    #[arg(long)]
    no_browser: bool,
    /// Exchange this CI job's ID token, and print the token; - reads stdin.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["name", "no_browser"])]
    id_token_file: Option<PathBuf>,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    arguments.name.as_deref().map(contexts::check_name).transpose()?;
    let (client, remote) = invocation.connect_anonymously().await?;
    // The name and the provider of the context in use, if it is from an earlier login.
    let earlier = invocation.context()?.and_then(|in_use| {
        let provider = in_use.clusters.find(&in_use.name, &in_use.path).ok()?.sso_provider.clone()?;
        arguments.id_token_file.is_none().then_some((in_use.name, provider))
    });
    let token = new_token()?;
    let mut request = SsoLoginRequest {
        provider: arguments.provider.clone().or(earlier.clone().map(|(_, provider)| provider)).unwrap_or_default(),
        token_hash: token.hash().to_string(),
        ..SsoLoginRequest::default()
    };
    match &arguments.id_token_file {
        Some(file) => {
            let id_token = read_value(Some(file.clone()), "ID token").await?;
            request.id_token = String::from_utf8_lossy(&id_token).trim().to_owned();
        }
        None => authorize(&client, &mut request, !arguments.no_browser, invocation).await?,
    }
    let provider = request.provider.clone();
    let login = client.sso_log_in(request, invocation.deadline(LOGIN_TIMEOUT)).await?;
    let (token, own) = (token.reveal().to_string(), login.token.clone().unwrap_or_default());
    if arguments.id_token_file.is_some() {
        return invocation.printer().show(&logged_in(own, None, Some(token))?);
    }
    let default_name = format!("{:.31}-{provider}", contexts::default_name(&login.cluster_name, "cluster"));
    let name = arguments.name.clone().or(earlier.map(|(name, _)| name)).unwrap_or(default_name);
    save(&invocation.clusters_file()?, (&name, &provider), remote, login, token)?;
    invocation.printer().show(&logged_in(own, Some(name), None)?)
}

/// Sends the user's browser to the provider, and adds the provider's response to the request.
async fn authorize(
    client: &Client,
    request: &mut SsoLoginRequest,
    opens_browser: bool,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    let verifier = new_token()?;
    let begin = BeginSsoLoginRequest { provider: request.provider.clone(), verifier_hash: verifier.hash().to_string() };
    let begun = client.sso_begin_login(begin, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let redirect: Uri =
        begun.redirect_uri.parse().map_err(|error| UserError::internal("invalid redirect URI", error))?;
    let port = redirect.port_u16().unwrap_or_default();
    let listener = TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        let text = format!("cannot listen on local port {port}, to which the provider sends the browser: {error}");
        UserError::new(ErrorCode::PortConflict, text)
    })?;
    write_stderr_verbatim(&format!(
        "To log in, open this link in a browser on this machine:\n{}",
        one_line(&begun.url)
    ));
    let _redirect_file = opens_browser.then(|| browser::open(&begun.url, invocation.environment()));
    let timed_out = || UserError::new(ErrorCode::WaitTimeout, "the browser did not return from the provider in time");
    let query = invocation.deadline(BROWSER_TIMEOUT).limit(callback_query(&listener, redirect.path())).await;
    (request.callback_query, request.verifier) = (query.ok_or_else(timed_out)??, verifier.reveal().to_string());
    request.provider = begun.provider;
    Ok(())
}

/// Serves the browser until it requests this path, and returns the query. Browsers also open connections that they
/// never use.
async fn callback_query(listener: &TcpListener, path: &str) -> Result<String, UserError> {
    let serve = async |stream| {
        let query = std::cell::Cell::new(None);
        let respond = |request: Request<Incoming>| {
            let mut response = Response::new("You can close this page, and return to the terminal.".to_owned());
            if request.uri().path() == path {
                query.set(request.uri().query().map(str::to_owned));
            } else {
                *response.status_mut() = StatusCode::NOT_FOUND;
            }
            std::future::ready(Ok::<_, Infallible>(response))
        };
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).keep_alive(false);
        server.serve_connection(TokioIo::new(stream), service_fn(respond)).await.ok();
        query.take()
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                let (stream, _) = accepted.map_err(|error| UserError::internal("cannot accept a connection", error))?;
                connections.push(serve(stream));
            }
            Some(query) = connections.next() => if let Some(query) = query {
                return Ok(query);
            },
        }
    }
}

/// Saves a login as the current context. It replaces only an earlier login, never credentials that cannot be renewed.
fn save(
    path: &Path,
    (name, provider): (&str, &str),
    remote: RemoteOptions,
    login: SsoLogin,
    token: String,
) -> Result<(), UserError> {
    let mut clusters = Clusters::read(path)?;
    if clusters.contexts.iter().any(|context| context.name == name && context.sso_provider.is_none()) {
        let text = format!("context {name} has other credentials; log in again with --name");
        return Err(UserError::new(ErrorCode::Conflict, text).with("context", name));
    }
    let file = ContextFile {
        name: name.to_owned(),
        server_addrs: remote.servers.split(',').map(|server| server.trim().to_owned()).collect(),
        server_name: remote.server_name,
        ca_cert: login.ca_certificate,
        token: Some(token),
        client_cert: None,
        client_key: None,
    };
    let context = file.unpack(path.parent().unwrap_or(Path::new(".")))?;
    clusters.put(contexts::Context { ssh: remote.ssh, sso_provider: Some(provider.to_owned()), ..context });
    clusters.current_context = Some(name.to_owned());
    clusters.write(path)
}
