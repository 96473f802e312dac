//! Implements `context`, which manages the contexts (saved cluster connections) in the clusters file, `clusters.yaml`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use jaco_client::Server;
use jaco_client::secrets::ClientCertificate;
use jaco_client::ssh::Destination;
use jaco_types::{ErrorCode, UserError};

use crate::contexts::view::{Contexts, Imported, InUse, RemovedContext};
use crate::contexts::{self, Clusters, Context, ContextFile};
use crate::failure::Failure;
use crate::invocation::Invocation;

/// Subcommands of `context`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List contexts.
    #[command(aliases = ["ls", "get-contexts"])]
    List,
    /// Set the current context.
    #[command(alias = "use-context")]
    Use {
        /// Context name.
        name: String,
    },
    /// Change how a context reaches its cluster; --server sets the node addresses.
    Set {
        /// Context name.
        name: String,
        /// Tunnel through these SSH servers, comma-separated.
        #[arg(long, value_name = "USER@HOST", value_delimiter = ',')]
        ssh: Vec<Destination>,
        /// Connect directly.
        #[arg(long, conflicts_with = "ssh")]
        no_ssh: bool,
    },
    /// Remove a context; the cluster is not changed.
    #[command(alias = "rm")]
    Remove {
        /// Context name.
        name: String,
    },
    /// Import a context from a file, or from a node over SSH.
    Import {
        /// The file that `cluster init` or `token issue` wrote with --context-file.
        #[arg(required_unless_present = "ssh")]
        file: Option<PathBuf>,
        /// Get an admin certificate as root on the first of these nodes, and tunnel through them.
        #[arg(long, value_name = "USER@HOST", value_delimiter = ',', conflicts_with = "file")]
        ssh: Vec<Destination>,
        /// Import the context under this name.
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Replace an existing context with this name, even if it differs.
        #[arg(long)]
        replace: bool,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let path = invocation.clusters_file()?;
    match command {
        Command::List => invocation.printer().show(&Contexts::from(Clusters::read(&path)?)),
        Command::Use { name } => {
            let mut clusters = Clusters::read(&path)?;
            clusters.find(name, &path)?;
            clusters.current_context = Some(name.clone());
            clusters.write(&path)?;
            invocation.printer().show(&InUse { current_context: name.clone() })
        }
        Command::Set { name, ssh, no_ssh } => {
            let mut clusters = Clusters::read(&path)?;
            let mut context = clusters.find(name, &path)?.clone();
            change(&mut context, invocation.server_flags(), (*no_ssh || !ssh.is_empty()).then_some(ssh))?;
            clusters.put(context);
            clusters.write(&path)?;
            invocation.printer().show(&Contexts::from(clusters))
        }
        Command::Remove { name } => {
            let mut clusters = Clusters::read(&path)?;
            clusters.find(name, &path)?;
            clusters.contexts.retain(|context| context.name != *name);
            clusters.current_context.take_if(|current| current == name);
            clusters.write(&path)?;
            invocation.printer().show(&RemovedContext { name: name.clone() })
        }
        Command::Import { file, ssh, name, replace } => {
            let mut clusters = Clusters::read(&path)?;
            let imported = match file {
                Some(file) => ContextFile::read(file)?,
                None => {
                    let may_replace = |own: &str| {
                        let name = name.as_deref().unwrap_or(own);
                        contexts::check_name(name).and_then(|()| check_unused(&clusters, name, *replace))
                    };
                    crate::setup::context_from_node(ssh, may_replace, invocation).await?
                }
            };
            let imported = ContextFile { name: name.clone().unwrap_or_else(|| imported.name.clone()), ..imported };
            contexts::check_name(&imported.name)?;
            if !replace {
                check_same_credentials(&clusters, &imported)?;
            }
            let mut context = imported.unpack(path.parent().unwrap_or(Path::new(".")))?;
            context.ssh = ssh.iter().map(Destination::to_string).collect();
            let name = context.name.clone();
            // The first context becomes the current one.
            if clusters.contexts.is_empty() {
                clusters.current_context = Some(name.clone());
            }
            clusters.put(context);
            clusters.write(&path)?;
            let current = clusters.current_context.as_ref() == Some(&name);
            invocation.printer().show(&Imported { name, current, clusters_file: path })
        }
    }
}

fn change(
    context: &mut Context,
    (servers, server_name): (Option<&str>, Option<&str>),
    ssh: Option<&Vec<Destination>>,
) -> Result<(), UserError> {
    if servers.is_none() && server_name.is_none() && ssh.is_none() {
        let text = "nothing to change; pass --server, --server-name, --ssh or --no-ssh";
        return Err(UserError::new(ErrorCode::Usage, text));
    }
    // A server name applies only to the addresses that it was set for.
    if servers.is_some() || server_name.is_some() {
        let servers = servers.map_or_else(|| context.server_addrs.join(","), str::to_owned);
        let parse = |address: &str| Server::new(address.trim(), server_name).map(|server| server.to_string());
        context.server_addrs = servers.split(',').map(parse).collect::<Result<_, _>>()?;
        context.server_name = server_name.map(str::to_owned);
    }
    if let Some(ssh) = ssh {
        context.ssh = ssh.iter().map(Destination::to_string).collect();
    }
    Ok(())
}

fn check_unused(clusters: &Clusters, name: &str, replace: bool) -> Result<(), UserError> {
    if replace || clusters.contexts.iter().all(|context| context.name != name) {
        return Ok(());
    }
    let text = format!("context {name} already exists; choose another name with --name, or pass --replace");
    Err(UserError::new(ErrorCode::Conflict, text).with("context", name))
}

/// Rejects replacing a context with one for a different cluster, identity or token, because the old credentials would
/// be lost.
fn check_same_credentials(clusters: &Clusters, new: &ContextFile) -> Result<(), UserError> {
    let Some(existing) = clusters.contexts.iter().find(|context| context.name == new.name) else { return Ok(()) };
    // A context whose CA file is unreadable no longer works, so it can be replaced.
    let ca_pem = existing.ca_cert_path.as_ref().and_then(|path| std::fs::read_to_string(path).ok());
    let is_same_cluster = ca_pem.is_none_or(|ca_pem| ca_pem.trim() == new.ca_cert.trim());
    let identity = |certificate: Option<ClientCertificate>| certificate.map(|certificate| certificate.identity);
    let old_identity = identity(existing.client_certificate());
    let new_identity = identity(new.client_cert.as_deref().and_then(ClientCertificate::read));
    let has_new_token = existing.token.is_some() && existing.token != new.token;
    let identity_suffix =
        |identity: Option<String>| identity.map(|identity| format!(" for {identity}")).unwrap_or_default();
    let difference = if !is_same_cluster {
        "for a different cluster, or from before the cluster CA was replaced".to_owned()
    } else if old_identity.is_some() && old_identity != new_identity {
        format!(
            "with a client certificate{}, but the imported context is{}",
            identity_suffix(old_identity),
            if new_identity.is_some() { identity_suffix(new_identity) } else { " not certificate-based".to_owned() }
        )
    } else if has_new_token {
        "with a different token".to_owned()
    } else {
        return Ok(());
    };
    let text = format!(
        "context {} already exists {difference}; import this one with --name <another name>, or overwrite the existing \
         one with --replace",
        new.name
    );
    Err(UserError::new(ErrorCode::Conflict, text).with("context", &new.name))
}
