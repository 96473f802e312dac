//! Implements `certificate`, which lists TLS certificates, adds and removes custom ones, and creates the internal CA.

use std::path::PathBuf;

use clap::Subcommand;
use jaco_proto::v1::{
    AddCertificateRequest, ChangeCertificateRequest, CreateAuthorityRequest, GetAuthorityRequest,
    ListCertificatesRequest,
};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::read_file;
use crate::view::certificate::{Action, Changed, List, Root};

/// Subcommands of `certificate`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show each domain's certificate, or why it has none.
    #[command(alias = "ls")]
    List,
    /// Add or replace a custom certificate for its domains.
    Add {
        /// PEM file with the certificate, followed by its intermediates.
        chain: PathBuf,
        /// PEM private key file, or - for standard input [default: CHAIN].
        key: Option<PathBuf>,
    },
    /// Remove a custom certificate.
    #[command(alias = "rm")]
    Remove {
        /// The certificate's first domain.
        domain: String,
    },
    /// Retry a failed certificate order now, after fixing it.
    Retry {
        /// The domain.
        domain: String,
    },
    /// Create the CA for `tls: internal` and print its certificate.
    Authority {
        /// Domains the CA may sign for, including subdomains: lan,home.arpa. If omitted, print the current root
        /// certificate.
        #[arg(long, value_delimiter = ',')]
        domains: Vec<String>,
        /// Replace the current CA; all clients then need the new certificate.
        #[arg(long, requires = "domains")]
        replace: bool,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = invocation.deadline(NORMAL_TIMEOUT);
    let mut printer = invocation.printer();
    let change = |domain: &String| ChangeCertificateRequest { domain: domain.clone(), request_id: None };
    match command {
        Command::List => {
            printer.show(&List::from(client.certificate_list(ListCertificatesRequest {}, deadline).await?.certificates))
        }
        Command::Add { chain, key } => {
            let chain = read_file(chain)?;
            let key = key.as_deref().map_or_else(|| Ok(chain.clone()), read_file)?;
            let added =
                client.certificate_add(AddCertificateRequest { chain, key, request_id: None }, deadline).await?;
            printer.show(&Changed { action: Action::Added, domains: added.domains })
        }
        Command::Remove { domain } => {
            client.certificate_remove(change(domain), deadline).await?;
            printer.show(&Changed { action: Action::Removed, domains: vec![domain.clone()] })
        }
        Command::Retry { domain } => {
            client.certificate_retry(change(domain), deadline).await?;
            printer.show(&Changed { action: Action::Retried, domains: vec![domain.clone()] })
        }
        Command::Authority { domains, replace } => {
            let authority = if domains.is_empty() {
                client.get_authority(GetAuthorityRequest {}, deadline).await?
            } else {
                client
                    .create_authority(
                        CreateAuthorityRequest { domains: domains.clone(), replace: *replace, request_id: None },
                        deadline,
                    )
                    .await?
            };
            let root = Root { domains: authority.domains, root: authority.root };
            printer.show(&root)?;
            if invocation.is_text_output() {
                invocation.note(&root.advice());
            }
            Ok(())
        }
    }
}
