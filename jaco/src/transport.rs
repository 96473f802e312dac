//! Decides which daemon a command connects to, and with which credentials and CA certificate.
//!
//! A context is a saved cluster connection (`jaco context`). Its own credentials, CA and server name take precedence
//! over the environment, which may be meant for another cluster. Only the command line takes precedence over the
//! context.

use std::path::PathBuf;

use jaco_client::{EndpointOptions, RemoteOptions};
use jaco_types::{ErrorCode, UserError};

use crate::contexts::{self, Clusters};
use crate::global::Environment;
use crate::global::Global;
use crate::secret::Secret;

/// Returns the token from `--token-file` or `--token`. Blocks while reading the file.
pub fn given_token(global: &Global) -> Result<Option<Secret>, UserError> {
    match (&global.token_file, &global.token) {
        (Some(_), Some(_)) => Err(UserError::new(ErrorCode::Usage, "--token-file and --token cannot be used together")),
        (Some(path), None) => Secret::read(path).map(Some),
        (None, token) => Ok(token.clone()),
    }
}

/// Returns the path of the clusters file.
pub fn clusters_file(environment: Environment<'_>) -> Result<PathBuf, UserError> {
    contexts::default_path(environment).ok_or_else(|| {
        UserError::new(ErrorCode::Usage, "cannot locate clusters.yaml: neither XDG_CONFIG_HOME nor HOME is set")
    })
}

/// The daemon that a command connects to.
enum Target {
    /// Node addresses as `host:port`, from a flag or the environment.
    Servers(String),
    Context(ContextInUse),
    /// A control socket, or `None` for the default one.
    Socket(Option<PathBuf>),
}

/// The context that a command uses.
pub struct ContextInUse {
    /// The path of the clusters file.
    pub path: PathBuf,
    pub clusters: Clusters,
    /// The context name.
    pub name: String,
}

/// Selects the target from the flags, the environment, the current context or the default socket, in that order.
/// `--server` takes precedence over `--context`, and both take precedence over `--socket`.
fn target(global: &Global, environment: Environment<'_>) -> Result<Target, UserError> {
    let context_target = |name: String| {
        let path = clusters_file(environment)?;
        Ok(Target::Context(ContextInUse { clusters: Clusters::read(&path)?, path, name }))
    };
    if let Some(servers) = &global.server {
        return Ok(Target::Servers(servers.clone()));
    }
    if let Some(name) = &global.context {
        return context_target(name.clone());
    }
    if let Some(path) = &global.socket {
        return Ok(Target::Socket(Some(path.clone())));
    }
    if let Some(servers) = environment("JACO_SERVER") {
        return Ok(Target::Servers(servers));
    }
    if let Some(name) = environment("JACO_CONTEXT") {
        return context_target(name);
    }
    if let Some(path) = environment("JACO_SOCKET") {
        return Ok(Target::Socket(Some(path.into())));
    }
    if let Some(path) = contexts::default_path(environment) {
        let clusters = Clusters::read(&path)?;
        if let Some(name) = clusters.current_context.clone() {
            return Ok(Target::Context(ContextInUse { path, clusters, name }));
        }
    }
    Ok(Target::Socket(None))
}

/// Returns the daemon to connect to, and the credentials for it.
pub fn endpoint_options(
    global: &Global,
    token: Option<&Secret>,
    environment: Environment<'_>,
) -> Result<EndpointOptions, UserError> {
    let base = match target(global, environment)? {
        Target::Servers(servers) => RemoteOptions { servers, ..RemoteOptions::default() },
        Target::Context(context) => context.clusters.find(&context.name, &context.path)?.remote_options(),
        Target::Socket(socket) => {
            reject_token(token)?;
            return Ok(EndpointOptions { socket, remote: None });
        }
    };
    Ok(EndpointOptions { remote: Some(with_credentials(base, global, token, environment)), socket: None })
}

/// Returns the context that this command line uses, if any.
pub fn context_in_use(global: &Global, environment: Environment<'_>) -> Result<Option<ContextInUse>, UserError> {
    match target(global, environment)? {
        Target::Context(context) => Ok(Some(context)),
        Target::Servers(_) | Target::Socket(_) => Ok(None),
    }
}

/// Rejects a token for the control socket. The socket grants broader permissions regardless of the token, which would
/// mislead the user.
fn reject_token(token: Option<&Secret>) -> Result<(), UserError> {
    match token {
        None => Ok(()),
        Some(_) => Err(UserError::new(
            ErrorCode::Usage,
            "--token-file and --token apply only to remote nodes; add --server or --context, or omit the token to \
             use the control socket",
        )),
    }
}

/// Fills in the credentials, CA and server name. Each comes from the command line, the context (`base`) or the
/// environment, in that order.
fn with_credentials(
    base: RemoteOptions,
    global: &Global,
    token: Option<&Secret>,
    environment: Environment<'_>,
) -> RemoteOptions {
    let (certificate, token) = match token {
        Some(token) => (None, Some(token.reveal().to_owned())),
        None if base.certificate.is_some() || base.token.is_some() => (base.certificate, base.token),
        None => (None, environment("JACO_TOKEN")),
    };
    let (ca_cert, ca_fingerprint) = if global.ca_cert.is_some() || global.ca_fingerprint.is_some() {
        (global.ca_cert.as_ref().map(PathBuf::from), global.ca_fingerprint.clone())
    } else if base.ca_cert.is_some() {
        (base.ca_cert, None)
    } else {
        (environment("JACO_CA_CERT").map(PathBuf::from), environment("JACO_CA_FINGERPRINT"))
    };
    let server_name = global.server_name.clone().or(base.server_name).or_else(|| environment("JACO_SERVER_NAME"));
    RemoteOptions { servers: base.servers, ssh: base.ssh, server_name, token, ca_cert, ca_fingerprint, certificate }
}

#[cfg(test)]
#[path = "transport/tests.rs"]
mod tests;
