//! Implements `context`, which lists, selects and imports the contexts (saved cluster connections) in the clusters
//! file, `clusters.yaml`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use jaco_client::secrets::ClientCertificate;
use jaco_types::{ErrorCode, UserError};

use crate::contexts::view::{Contexts, Imported, InUse};
use crate::contexts::{self, Clusters, ContextFile};
use crate::failure::Failure;
use crate::invocation::Invocation;

/// Subcommands of `context`. None of them contacts a daemon.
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
    /// Import a context written by `cluster init` or `token issue`.
    Import {
        /// The file that was written with --context-file.
        file: PathBuf,
        /// Import the context under this name.
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Replace an existing context with this name, even if it differs.
        #[arg(long)]
        replace: bool,
    },
}

pub fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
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
        Command::Import { file, name, replace } => {
            let mut clusters = Clusters::read(&path)?;
            let directory = path.parent().unwrap_or(Path::new("."));
            let imported = ContextFile::read(file)?;
            let imported = ContextFile { name: name.clone().unwrap_or_else(|| imported.name.clone()), ..imported };
            check_name(&imported.name, &path)?;
            if !replace {
                check_same_credentials(&clusters, &imported)?;
            }
            let context = imported.unpack(directory)?;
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

/// Rejects an unusable name. The context's certificates are stored in a directory with this name, next to the clusters
/// file.
fn check_name(name: &str, clusters_file: &Path) -> Result<(), UserError> {
    if contexts::is_valid_name(name) && clusters_file.file_name().is_none_or(|file| file != name) {
        return Ok(());
    }
    let text = format!(
        "invalid context name {name:?}; use --name to choose one that contains only letters, digits, `-`, `_` and `.`"
    );
    Err(UserError::new(ErrorCode::Usage, text))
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
