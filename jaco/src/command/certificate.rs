//! `certificate`: lists the certificates of domains, adds and removes custom ones, and makes the internal authority.

use std::path::PathBuf;

use clap::Subcommand;
use jaco_proto::v1::{
    AddCertificateRequest, ChangeCertificateRequest, CreateAuthorityRequest, GetAuthorityRequest,
    ListCertificatesRequest,
};

use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::read_whole;
use crate::view::certificate::{Action, Changed, List, Root};

/// The commands below `certificate`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// The certificate of each domain, or why it has none.
    #[command(alias = "ls")]
    List,
    /// Serve a certificate of your own for the domains in it, or replace it.
    Add {
        /// PEM file with the certificate, followed by its intermediates.
        chain: PathBuf,
        /// PEM file with the private key; - is standard input [default: in CHAIN].
        key: Option<PathBuf>,
    },
    /// Remove a certificate that was added.
    #[command(alias = "rm")]
    Remove {
        /// Its first domain.
        domain: String,
    },
    /// Order again now, after the cause of a failure is mended.
    Retry {
        /// The domain.
        domain: String,
    },
    /// Make the authority for `tls: internal`, and print its root.
    Authority {
        /// The domains that it may sign for, with all names below them: lan,home.arpa. Without this, the present root is printed.
        #[arg(long, value_delimiter = ',')]
        domains: Vec<String>,
        /// Replace the present authority. Every client then needs the new root.
        #[arg(long, requires = "domains")]
        replace: bool,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = invocation.deadline(NORMAL);
    let mut printer = invocation.printer();
    let change = |domain: &String| ChangeCertificateRequest { domain: domain.clone(), request_id: None };
    match command {
        Command::List => {
            printer.show(&List::from(client.certificate_list(ListCertificatesRequest {}, deadline).await?.certificates))
        }
        Command::Add { chain, key } => {
            let chain = read_whole(chain)?;
            let key = key.as_deref().map_or_else(|| Ok(chain.clone()), read_whole)?;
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
            if invocation.speaks_text() {
                invocation.note(&root.advice());
            }
            Ok(())
        }
    }
}
