//! Implements `cluster init`, which creates a cluster, and `cluster status`. The other subcommands have their own
//! files.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jaco_client::secrets;
use jaco_proto::v1::{ClusterStatusRequest, InitRequest, InitResponse};
use jaco_types::ErrorCode;

use super::{BOOTSTRAP_TIMEOUT, SHORT_TIMEOUT};
use crate::contexts::{IssuedCertificates, PendingContext};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::systemd;
use crate::view::cluster::Cluster;
use crate::view::init::Initialized;
use crate::wait::daemon_ready;

/// Subcommands of `cluster`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a cluster on this server, or on other servers over SSH.
    Init(InitArguments),
    /// Show the leader, the Raft log and the nodes.
    Status,
    /// Change cluster-wide settings.
    Set(super::settings::Arguments),
    /// Show cluster-wide settings.
    Settings,
    /// Recover from permanent quorum loss by making this node the only member; temporarily stops jacod.
    Recover(super::recover::Arguments),
    /// Reconnect the nodes after all their addresses changed; run on any one node.
    Readdress(super::readdress::Arguments),
    /// Upgrade all nodes, one at a time.
    Upgrade(super::cluster_upgrade::Arguments),
    /// Re-encrypt all secrets with a new data key.
    RotateKey,
    /// Replace the key that decrypts backups; earlier backups still need the old key.
    RotateRecoveryKey(super::backup::repository::RotateArguments),
    /// Replace the cluster CA after a node's disk, or a copy of it, may have leaked.
    RotateCa(super::rotate_ca::Arguments),
}

/// Flags of `cluster init`.
#[derive(Debug, Args)]
pub struct InitArguments {
    /// Install JACO on these servers, comma-separated, and save a context for them.
    #[arg(long, value_name = "USER@HOST", value_delimiter = ',', conflicts_with_all = ["context_file", "no_systemd_enable"])]
    ssh: Vec<jaco_client::ssh::Destination>,
    #[command(flatten)]
    package: crate::setup::PackageFlag,
    /// Cluster name [default: the cluster ID; with --ssh, the first hostname].
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// Write a file for `jaco context import` with the server address, CA and a client certificate.
    #[arg(long, value_name = "PATH")]
    context_file: Option<PathBuf>,
    /// Do not enable jacod to start at boot.
    #[arg(long)]
    no_systemd_enable: bool,
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    match command {
        Command::Init(InitArguments { ssh, name, package, .. }) if !ssh.is_empty() => {
            Box::pin(crate::setup::init(ssh, name, package, invocation)).await
        }
        Command::Init(arguments) if arguments.package.package.is_some() => {
            Err(jaco_types::UserError::new(ErrorCode::Usage, "--package requires --ssh").into())
        }
        Command::Init(arguments) => init(arguments, invocation).await,
        Command::Status => status(invocation).await,
        Command::Recover(arguments) => super::recover::run(arguments, invocation).await,
        Command::Readdress(arguments) => super::readdress::run(arguments, invocation).await,
        Command::Set(arguments) => super::settings::set(arguments, invocation).await,
        Command::Settings => super::settings::show(invocation).await,
        Command::Upgrade(arguments) => Box::pin(super::cluster_upgrade::run(arguments, invocation)).await,
        Command::RotateRecoveryKey(arguments) => {
            super::backup::repository::rotate_recovery_key(arguments, invocation).await
        }
        Command::RotateKey => super::rotate_key::run(invocation).await,
        Command::RotateCa(arguments) => super::rotate_ca::run(arguments, invocation).await,
    }
}

async fn init(arguments: &InitArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(BOOTSTRAP_TIMEOUT);
    let client = invocation.connect_locally().await?;
    let token = secrets::new_token()?;
    let recovery_key = secrets::new_recovery_key()?;
    let pending_context = arguments.context_file.as_deref().map(PendingContext::prepare).transpose()?;
    let request = InitRequest {
        name: arguments.name.clone(),
        operator_token_hash: token.hash().to_string(),
        recovery_public_key: recovery_key.public().to_string(),
        operator_certificate_request: pending_context.as_ref().map(PendingContext::request).unwrap_or_default(),
    };
    let (response, ready) = match client.cluster_init(request, deadline).await {
        Ok(response) => (response, daemon_ready::until_initialized(invocation, deadline).await.map(|_| ())),
        // The token and the recovery key exist only in this process, so they must still be printed if the cluster was
        // created.
        Err(error) if error.code == ErrorCode::OutcomeUnknown => {
            let Ok(status) = daemon_ready::until_initialized(invocation, deadline).await else {
                return Err(error.into());
            };
            invocation.warn(
                "the daemon's response was lost, but the cluster exists; the values below are the ones that this \
                 command requested",
            );
            let response = InitResponse {
                cluster_id: status.cluster_id,
                cluster_name: status.cluster_name,
                ..InitResponse::default()
            };
            (response, Ok(()))
        }
        Err(error) => return Err(error.into()),
    };
    if !response.address_note.is_empty() {
        invocation.note(&response.address_note);
    }
    let unit = if arguments.no_systemd_enable { systemd::Enabled::skipped() } else { systemd::enable().await };
    let context = pending_context.map(|pending_context| pending_context.write(signed(&response)));
    let written_path = matches!(context, Some(Ok(()))).then(|| arguments.context_file.clone()).flatten();
    let view = Initialized {
        cluster_id: response.cluster_id,
        cluster_name: response.cluster_name,
        operator_token: token.reveal().to_string(),
        recovery_key: recovery_key.reveal().to_string(),
        ca_fingerprint: response.ca_fingerprint,
        systemd_enabled: unit.enabled,
        context_file: written_path,
        unit: unit.text,
    };
    invocation.printer().show(&view)?;
    if let Some(Err(error)) = context {
        invocation.warn(&format!("the cluster was created, but the context file was not written: {}", error.message));
    }
    Ok(ready?)
}

fn signed(response: &InitResponse) -> IssuedCertificates {
    IssuedCertificates {
        cluster_id: response.cluster_id.clone(),
        cluster_name: response.cluster_name.clone(),
        // Use the node's own API address, because its certificate is valid for that address.
        servers: vec![response.grpc_address.clone()],
        ca_certificate: response.ca_certificate.clone(),
        certificate: response.operator_certificate.clone(),
    }
}

async fn status(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let response = client.cluster_status(ClusterStatusRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
    invocation.printer().show(&Cluster::try_from(response)?)
}
