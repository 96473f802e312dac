//! Selects the daemon and the transport from the user's connection options.

use std::path::PathBuf;

use jaco_identity::{Fingerprint, NodeName, OperatorToken};
use jaco_types::{ErrorCode, UserError};

use crate::ssh::{Destination, Tunnel};
use crate::transport::InProcessServices;

/// Default path of the daemon's control socket.
pub const DEFAULT_SOCKET: &str = "/var/run/jaco/jaco.sock";

const DEFAULT_PORT: u16 = 7000;

/// Default path of the cluster CA certificate on a node.
pub const DEFAULT_CA_CERT: &str = "/var/lib/jaco/node/ca.crt";

/// The user's connection options, merged from flags, environment variables and the context (`jaco context`).
#[derive(Debug, Clone, Default)]
pub struct EndpointOptions {
    /// The control socket, or `None` for the default. Ignored if `remote` is set.
    pub socket: Option<PathBuf>,
    /// Remote nodes to connect to instead of the socket.
    pub remote: Option<RemoteOptions>,
}

/// The user's options for connecting to remote nodes.
#[derive(Clone, Default)]
pub struct RemoteOptions {
    /// Comma-separated list of `host:port`. The first server that responds is used.
    pub servers: String,
    /// The SSH servers through which `servers` are reached. Empty for direct connections.
    pub ssh: Vec<String>,
    /// The name or address expected in the node certificate, if it differs from the host in `servers`.
    pub server_name: Option<String>,
    /// The operator's bearer token. Ignored if a client certificate is set, which is safer because a server cannot
    /// reuse it.
    pub token: Option<String>,
    /// Path of the CA certificate. An empty path is treated as a missing file, not as the default.
    pub ca_cert: Option<PathBuf>,
    /// SHA-256 fingerprint of the CA certificate. If `ca_cert` is also set, the file must match.
    pub ca_fingerprint: Option<String>,
    /// Paths of the client certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// Omits the token.
impl std::fmt::Debug for RemoteOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let RemoteOptions { servers, ssh, server_name, token, ca_cert, ca_fingerprint, certificate } = self;
        f.debug_struct("RemoteOptions")
            .field("servers", servers)
            .field("ssh", ssh)
            .field("server_name", server_name)
            .field("has_token", &token.is_some())
            .field("ca_cert", ca_cert)
            .field("ca_fingerprint", ca_fingerprint)
            .field("certificate", certificate)
            .finish()
    }
}

/// A daemon's address.
#[derive(Debug, Clone)]
pub enum Endpoint {
    /// The control socket of the daemon on this machine.
    Socket(PathBuf),
    /// Remote daemons.
    Remote(Remote),
    /// The control socket of a daemon on another machine.
    Tunnel(Tunnel),
    /// The daemon in the same process as this client.
    InProcess(InProcessServices),
}

/// Remote daemons: their addresses, the expected CA, and the user's credentials.
#[derive(Debug, Clone)]
pub struct Remote {
    pub(crate) servers: Vec<Server>,
    pub(crate) ssh: Vec<Destination>,
    pub(crate) trust: RemoteTrust,
    pub(crate) credentials: Credentials,
}

/// A node's API address, and the name expected in its certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    pub(crate) address: String,
    pub(crate) name: NodeName,
}

/// The CA to trust.
#[derive(Debug, Clone)]
pub(crate) enum RemoteTrust {
    /// The CA in this file. If a fingerprint is given, it must match.
    File(PathBuf, Option<Fingerprint>),
    /// The CA with this fingerprint.
    Fingerprint(Fingerprint),
}

/// The credentials that authenticate the user to the daemon.
#[derive(Debug, Clone)]
pub(crate) enum Credentials {
    /// Sufficient only for logging in.
    Anonymous,
    /// A bearer token.
    Token(OperatorToken),
    /// A client certificate with its key.
    Certificate {
        /// Path of the certificate.
        certificate: PathBuf,
        /// Path of the key.
        key: PathBuf,
    },
}

impl Endpoint {
    /// Selects the transport without reading any file.
    ///
    /// # Errors
    /// `usage` if a server is not `host:port` or the fingerprint is invalid; `token_invalid` if the token is invalid,
    /// or neither a token nor a client certificate is set.
    pub fn from_options(options: &EndpointOptions) -> Result<Endpoint, UserError> {
        match &options.remote {
            None => Ok(Endpoint::Socket(options.socket.clone().unwrap_or_else(|| PathBuf::from(DEFAULT_SOCKET)))),
            Some(remote) => Remote::new(remote, Credentials::of).map(Endpoint::Remote),
        }
    }

    /// Like [`Self::from_options`], but ignores the credentials, which may be missing or have expired.
    ///
    /// # Errors
    /// `usage`.
    pub fn anonymous(options: &RemoteOptions) -> Result<Endpoint, UserError> {
        Remote::new(options, |_| Ok(Credentials::Anonymous)).map(Endpoint::Remote)
    }
}

impl Credentials {
    fn of(options: &RemoteOptions) -> Result<Credentials, UserError> {
        Ok(match (&options.certificate, &options.token) {
            (Some((certificate, key)), _) => {
                Credentials::Certificate { certificate: certificate.clone(), key: key.clone() }
            }
            (None, Some(token)) => Credentials::Token(OperatorToken::parse(token).map_err(|error| error.user_error())?),
            (None, None) => {
                return Err(UserError::new(
                    ErrorCode::TokenInvalid,
                    "connecting to a remote node requires an operator token; pass it with --token-file or \
                     JACO_TOKEN, or use a context with a client certificate or a token",
                ));
            }
        })
    }
}

impl Remote {
    fn new(
        options: &RemoteOptions,
        credentials: fn(&RemoteOptions) -> Result<Credentials, UserError>,
    ) -> Result<Remote, UserError> {
        let servers =
            options.servers.split(',').map(|server| Server::new(server.trim(), options.server_name.as_deref()));
        let servers = servers.collect::<Result<_, _>>()?;
        let credentials = credentials(options)?;
        let fingerprint = options.ca_fingerprint.as_deref().map(fingerprint).transpose()?;
        let trust = match (&options.ca_cert, fingerprint) {
            (Some(file), fingerprint) => RemoteTrust::File(file.clone(), fingerprint),
            (None, Some(fingerprint)) => RemoteTrust::Fingerprint(fingerprint),
            (None, None) => RemoteTrust::File(DEFAULT_CA_CERT.into(), None),
        };
        let ssh = options.ssh.iter().map(|destination| destination.parse()).collect::<Result<_, _>>()?;
        Ok(Remote { servers, ssh, trust, credentials })
    }
}

impl Server {
    /// Parses a `host:port` address, or a host with the default port. The node certificate must contain `name` if
    /// given, otherwise the host.
    ///
    /// # Errors
    /// `usage` if the address is not `host:port`, or the name is neither a hostname nor an IP address.
    pub fn new(address: &str, name: Option<&str>) -> Result<Server, UserError> {
        let has_port = address.contains(':') && !address.ends_with(']');
        let address = &if has_port { address.to_owned() } else { format!("{address}:{DEFAULT_PORT}") };
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let is_unbracketed_ipv6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
        if host.is_empty() || is_unbracketed_ipv6 || port.parse::<u16>().is_err() {
            return Err(UserError::new(
                ErrorCode::Usage,
                format!(
                    "invalid server {address:?}: expected host:port, or [address]:port for IPv6 (the default API \
                     port is {DEFAULT_PORT})"
                ),
            ));
        }
        let name = match name {
            Some(name) => name.parse().map_err(|error| format!("invalid --server-name: {error}")),
            None => NodeName::of_server(address).map_err(|error| format!("invalid server {address:?}: {error}")),
        };
        let name = name.map_err(|message| UserError::new(ErrorCode::Usage, message))?;
        Ok(Server { address: address.to_owned(), name })
    }
}

impl std::fmt::Display for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.address)
    }
}

impl std::fmt::Display for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let servers: Vec<&str> = self.servers.iter().map(|server| server.address.as_str()).collect();
        f.write_str(&servers.join(","))
    }
}

fn fingerprint(text: &str) -> Result<Fingerprint, UserError> {
    text.trim().parse().map_err(|error| {
        UserError::new(
            ErrorCode::Usage,
            format!("invalid CA fingerprint (--ca-fingerprint or JACO_CA_FINGERPRINT): {error}"),
        )
    })
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Endpoint::Socket(path) => write!(f, "{}", path.display()),
            Endpoint::Remote(remote) => remote.fmt(f),
            Endpoint::Tunnel(tunnel) => tunnel.destination.fmt(f),
            Endpoint::InProcess(_) => f.write_str("this node"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(servers: &str) -> RemoteOptions {
        RemoteOptions { servers: servers.into(), token: Some("ab".repeat(32)), ..RemoteOptions::default() }
    }

    fn chosen(options: RemoteOptions) -> Result<Remote, UserError> {
        match Endpoint::from_options(&EndpointOptions { remote: Some(options), socket: Some("/s".into()) })? {
            Endpoint::Remote(remote) => Ok(remote),
            other @ (Endpoint::Socket(_) | Endpoint::Tunnel(_) | Endpoint::InProcess(_)) => panic!("{other}"),
        }
    }

    #[test]
    fn the_socket_is_the_default_one_unless_given() {
        assert_eq!(Endpoint::from_options(&EndpointOptions::default()).unwrap().to_string(), DEFAULT_SOCKET);
        let options = EndpointOptions { socket: Some("/tmp/a.sock".into()), ..EndpointOptions::default() };
        assert_eq!(Endpoint::from_options(&options).unwrap().to_string(), "/tmp/a.sock");
    }

    #[test]
    fn a_server_needs_a_host_and_has_a_default_port() {
        assert_eq!(chosen(remote("a,[::1]")).unwrap().to_string(), "a:7000,[::1]:7000");
        assert_eq!(chosen(remote("a:7000, [::1]:7000")).unwrap().to_string(), "a:7000,[::1]:7000");
        for wrong in ["a:", ":7000", "a:70000", "::1:7000", "a:7000,", "a b:7000", "127.1:7000", ""] {
            assert_eq!(chosen(remote(wrong)).unwrap_err().code, ErrorCode::Usage, "{wrong:?}");
        }
    }

    #[test]
    fn the_server_name_defaults_to_the_dialed_host() {
        let names = |options: RemoteOptions| -> Vec<String> {
            chosen(options).unwrap().servers.iter().map(|server| server.name.to_string()).collect()
        };
        assert_eq!(names(remote("a:7000,10.0.0.1:7000,[fd00::1]:7000")), ["a", "10.0.0.1", "fd00::1"]);
        let named = RemoteOptions { server_name: Some("n1".into()), ..remote("localhost:1,localhost:2") };
        assert_eq!(names(named), ["n1", "n1"]);
        let wrong = RemoteOptions { server_name: Some(String::new()), ..remote("a:1") };
        let error = chosen(wrong).unwrap_err();
        assert!(error.code == ErrorCode::Usage && error.message.contains("--server-name"), "{error}");
    }

    #[test]
    fn a_remote_daemon_needs_a_token_or_a_client_certificate() {
        let error = chosen(RemoteOptions { token: None, ..remote("a:1") }).unwrap_err();
        assert_eq!(error.code, ErrorCode::TokenInvalid);
        assert!(error.message.contains("--token") && error.message.contains("JACO_TOKEN"));
        let error = chosen(RemoteOptions { token: Some("secret".into()), ..remote("a:1") }).unwrap_err();
        assert!(error.code == ErrorCode::TokenInvalid && !error.message.contains("secret"), "{error}");
        let certificate = Some(("c".into(), "k".into()));
        let by_certificate = RemoteOptions { token: None, certificate: certificate.clone(), ..remote("a:1") };
        assert!(matches!(chosen(by_certificate).unwrap().credentials, Credentials::Certificate { .. }));
        let both = RemoteOptions { certificate, ..remote("a:1") };
        assert!(!format!("{both:?}").contains("abab"), "{both:?}");
        assert!(
            matches!(chosen(both).unwrap().credentials, Credentials::Certificate { .. }),
            "nothing can be stolen from it"
        );
    }

    #[test]
    fn a_remote_daemon_is_always_verified_against_a_ca() {
        let file = |remote: Remote| match remote.trust {
            RemoteTrust::File(path, fingerprint) => (path.display().to_string(), fingerprint.is_some()),
            RemoteTrust::Fingerprint(_) => panic!("a fingerprint"),
        };
        assert_eq!(file(chosen(remote("a:1")).unwrap()), (DEFAULT_CA_CERT.to_owned(), false));
        let empty = RemoteOptions { ca_cert: Some("".into()), ..remote("a:1") };
        assert_eq!(file(chosen(empty).unwrap()), (String::new(), false));
        let pinned = RemoteOptions { ca_fingerprint: Some("cd".repeat(32)), ..remote("a:1") };
        assert!(matches!(chosen(pinned.clone()).unwrap().trust, RemoteTrust::Fingerprint(_)));
        let both = RemoteOptions { ca_cert: Some("/ca".into()), ..pinned };
        assert_eq!(file(chosen(both).unwrap()), ("/ca".to_owned(), true));
        let wrong = RemoteOptions { ca_fingerprint: Some("cd".into()), ..remote("a:1") };
        assert_eq!(chosen(wrong).unwrap_err().code, ErrorCode::Usage);
    }
}
