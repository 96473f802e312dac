//! Implements `token`, which issues, revokes and lists operator tokens and client certificates.

use std::path::{Path, PathBuf};

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand, ValueEnum};
use jaco_client::secrets::{self, PendingCertificate};
use jaco_proto::v1::{
    self, ClusterStatusRequest, IssueTokenRequest, IssueTokenResponse, ListTokensRequest, RevokeTokenRequest,
    TokenLimit,
};
use jaco_types::{DeploymentLimit, ErrorCode, UserError};

use super::SHORT_TIMEOUT;
use crate::contexts::{IssuedCertificates, PendingContext};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::private_file;
use crate::text::timestamp;
use crate::view::token::{Issued, Revoked, Tokens, role};

/// Subcommands of `token`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create an operator token and an optional client certificate.
    Issue(IssueArguments),
    /// Revoke an operator's token and client certificates.
    Revoke {
        /// The operator's name.
        #[arg(value_name = "ID")]
        identity: String,
    },
    /// List operators.
    List,
}

/// Flags of `token issue`.
#[derive(Debug, Args)]
pub struct IssueArguments {
    /// The operator's name, as shown in the audit log.
    #[arg(long, value_name = "ID")]
    name: String,
    /// The operator's role; a scoped token defaults to deployer.
    #[arg(long, value_enum, default_value_t, default_value_ifs([
        ("deployments", ArgPredicate::IsPresent, "deployer"),
        ("previews_of", ArgPredicate::IsPresent, "deployer"),
    ]))]
    role: RoleArgument,
    /// Restrict the token to this deployment (repeatable).
    #[arg(long = "deployment", value_name = "NAME")]
    deployments: Vec<String>,
    /// Restrict the token to this deployment's previews, the temporary copies that `apply --preview` creates
    /// (repeatable).
    #[arg(long, value_name = "NAME")]
    previews_of: Vec<String>,
    /// Allow privileged services and all other host access settings.
    #[arg(long)]
    allow_privileged: bool,
    /// Also write a client certificate and its key to this directory.
    #[arg(long, value_name = "DIR")]
    certificate: Option<PathBuf>,
    /// Write a file for `jaco context import` with the node addresses, CA and a client certificate.
    #[arg(long, value_name = "PATH", conflicts_with = "certificate")]
    context_file: Option<PathBuf>,
}

/// Roles, from least to most privileged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum RoleArgument {
    /// Use its own sandboxes, with no other access.
    Sandbox,
    /// Read-only access.
    Viewer,
    /// Read access, and change deployments.
    Deployer,
    /// Full access.
    #[default]
    Admin,
}

impl From<RoleArgument> for v1::Role {
    fn from(role: RoleArgument) -> v1::Role {
        match role {
            RoleArgument::Sandbox => v1::Role::Sandbox,
            RoleArgument::Viewer => v1::Role::Viewer,
            RoleArgument::Deployer => v1::Role::Deployer,
            RoleArgument::Admin => v1::Role::Admin,
        }
    }
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    match command {
        Command::Issue(arguments) => issue(arguments, invocation).await,
        Command::Revoke { identity } => {
            let request = RevokeTokenRequest { identity: identity.clone(), request_id: None };
            let response =
                invocation.connect().await?.token_revoke(request, invocation.deadline(SHORT_TIMEOUT)).await?;
            let revoked_at = timestamp(response.revoked_at_ms);
            invocation.printer().show(&Revoked { identity: response.identity, revoked_at })
        }
        Command::List => {
            let response = invocation
                .connect()
                .await?
                .token_list(ListTokensRequest {}, invocation.deadline(SHORT_TIMEOUT))
                .await?;
            invocation.printer().show(&Tokens::try_from(response)?)
        }
    }
}

/// A client certificate that is not signed yet. Its key is written first, so that no certificate is issued for a key
/// that cannot be saved.
struct PendingCertificateFiles<'a> {
    directory: &'a Path,
    pending_request: PendingCertificate,
}

impl<'a> PendingCertificateFiles<'a> {
    fn prepare(directory: &'a Path) -> Result<Self, UserError> {
        let key = directory.join("client.key");
        if key.exists() {
            let text = format!("{} already exists; move it or choose another directory", key.display());
            return Err(UserError::new(ErrorCode::Usage, text).with("path", key.display()));
        }
        private_file::create_directory(directory)?;
        let pending_request = PendingCertificate::new()?;
        private_file::write(&key, pending_request.key_pem())?;
        Ok(PendingCertificateFiles { directory, pending_request })
    }

    fn finish(&self, response: &IssueTokenResponse) -> Result<(), UserError> {
        private_file::write(&self.directory.join("client.crt"), &response.certificate)?;
        private_file::write(&self.directory.join("ca.crt"), &response.ca_certificate)
    }

    /// Deletes the key after the daemon rejected the certificate request.
    fn undo(&self) {
        // Ignore errors: a key without a certificate grants no access.
        std::fs::remove_file(self.directory.join("client.key")).ok();
    }
}

async fn issue(arguments: &IssueArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let for_previews = arguments.previews_of.iter().map(|original| DeploymentLimit::entry_for_previews(original));
    let limit = DeploymentLimit::try_from(Vec::from_iter(arguments.deployments.iter().cloned().chain(for_previews)))?;
    let deployments = limit.entries();
    let wire_role = v1::Role::from(arguments.role).into();
    let client = invocation.connect().await?;
    let token = secrets::new_token()?;
    let pending = arguments.certificate.as_deref().map(PendingCertificateFiles::prepare).transpose()?;
    let context = match arguments.context_file.as_deref() {
        None => None,
        Some(path) => {
            let pending_request = PendingContext::prepare(path)?;
            let cluster = client.cluster_status(ClusterStatusRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
            Some((pending_request, cluster))
        }
    };
    let certificate_request = pending.as_ref().map(|pending| pending.pending_request.request());
    let certificate_request =
        certificate_request.or_else(|| context.as_ref().map(|(pending_request, _)| pending_request.request()));
    let request = IssueTokenRequest {
        identity: arguments.name.clone(),
        token_hash: token.hash().to_string(),
        allows_privileged: arguments.allow_privileged,
        role: if limit.is_limited() { v1::Role::Unspecified.into() } else { wire_role },
        limit: limit.is_limited().then(|| TokenLimit { role: wire_role, deployments: deployments.clone() }),
        certificate_request: certificate_request.unwrap_or_default(),
        request_id: None,
    };
    let response = match client.token_issue(request, invocation.deadline(SHORT_TIMEOUT)).await {
        Ok(response) => response,
        Err(error) => {
            let may_be_issued = error.code == ErrorCode::OutcomeUnknown;
            if !may_be_issued && let Some(pending) = pending {
                pending.undo();
            }
            if limit.is_limited() && error.details.get("field").is_some_and(|field| field == "role") {
                let text = "the daemon does not support --deployment, so no token was issued; upgrade all nodes first";
                return Err(UserError::new(ErrorCode::VersionIncompatible, text).into());
            }
            return Err(error.into());
        }
    };
    let write_result = pending.map_or(Ok(()), |pending| pending.finish(&response));
    let write_result = write_result.and(context.map_or(Ok(()), |(pending_request, cluster)| {
        pending_request.write(IssuedCertificates::of_token(cluster, &response))
    }));
    let view = Issued {
        identity: response.identity,
        token: token.reveal().to_string(),
        issued_at: timestamp(response.issued_at_ms),
        allows_privileged: arguments.allow_privileged,
        role: role(response.role)?,
        deployments,
        certificate_dir: arguments.certificate.clone(),
        context_file: if write_result.is_ok() { arguments.context_file.clone() } else { None },
    };
    invocation.printer().show(&view)?;
    if limit.is_limited() {
        invocation.note(&format!("{} has the {} role, restricted to {limit}", view.identity, view.role));
    } else {
        invocation.note(&format!("{} {}", view.identity, describe_permissions(arguments.role)));
    }
    Ok(write_result?)
}

/// Describes a role's permissions to the user who just assigned it.
fn describe_permissions(role: RoleArgument) -> &'static str {
    match role {
        RoleArgument::Sandbox => "has the sandbox role: it can use its own sandboxes and nothing else",
        RoleArgument::Viewer => "has the viewer role: it can read everything except secrets, but cannot make changes",
        RoleArgument::Deployer => "has the deployer role: it can change deployments, but not nodes or operators",
        RoleArgument::Admin => {
            "has the admin role: it has full access (use --role deployer or --role viewer to restrict it)"
        }
    }
}
