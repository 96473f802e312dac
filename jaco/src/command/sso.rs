//! Implements `sso`, which manages the identity providers and the rules for logging in through them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use jaco_proto::v1::{self, AddSsoProviderRequest, ListRequest, RemoveRequest, SsoAllowRequest, SsoDisallowRequest};
use jaco_types::{DeploymentLimit, ErrorCode, UserError};

use super::NORMAL_TIMEOUT;
use super::token::RoleArgument;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::{read_file, read_value};
use crate::view::simple::Sentence;
use crate::view::sso::{self, RemovedSsoProvider, SsoProvider};

/// Longer than the node waits for the provider's two documents.
const ADD_TIMEOUT: Duration = Duration::from_secs(50);

/// Subcommands of `sso`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add or update an OpenID Connect provider.
    Add(AddArguments),
    /// Let those with certain claims log in.
    #[command(after_help = "\
\
Examples:
  jaco sso allow corp --group ops --role admin
  jaco sso allow corp --group shop-team --role deployer --deployment shop
  jaco sso allow github --claim repository_id=1234 \\
    --claim ref=refs/heads/main --role deployer --deployment shop")]
    Allow {
        #[command(flatten)]
        selector: Selector,
        /// The role to grant: viewer, deployer or admin.
        #[arg(long, value_enum, hide_possible_values = true)]
        role: RoleArgument,
        /// Restrict the login to this deployment (repeatable).
        #[arg(long = "deployment", value_name = "NAME")]
        deployments: Vec<String>,
        /// Restrict the login to this deployment's previews (repeatable).
        #[arg(long, value_name = "NAME")]
        previews_of: Vec<String>,
        /// Allow privileged services and all other host access settings.
        #[arg(long)]
        allow_privileged: bool,
    },
    /// Remove a rule, and end all logins through its provider.
    Disallow(Selector),
    /// List the providers and their rules.
    #[command(alias = "ls")]
    List,
    /// Remove a provider, and end its logins.
    #[command(alias = "rm")]
    Remove {
        /// The provider's name.
        name: String,
    },
}

/// Arguments of `sso add`.
#[derive(Debug, Args)]
pub struct AddArguments {
    /// A name for the provider, shown on the login page.
    name: String,
    /// The provider's issuer URL.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// The client ID that the provider assigned to the cluster.
    #[arg(long, value_name = "ID", required_unless_present = "ci", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// Read the client secret from this file; - reads stdin.
    #[arg(long, value_name = "PATH")]
    client_secret_file: Option<PathBuf>,
    /// Also request this scope (repeatable).
    #[arg(long, value_name = "NAME")]
    scope: Vec<String>,
    /// The provider is a CI system, whose jobs have ID tokens.
    #[arg(long, conflicts_with_all = ["client_id", "client_secret_file", "scope"])]
    ci: bool,
    /// Also trust the CA certificates in this file for the provider.
    #[arg(long, value_name = "PATH")]
    issuer_ca: Option<PathBuf>,
}

/// The provider and the claims of a rule.
#[derive(Debug, Args)]
pub struct Selector {
    /// The provider's name.
    provider: String,
    /// Require membership in this group.
    #[arg(long, value_name = "NAME", required_unless_present = "claim")]
    group: Option<String>,
    /// Require this claim (repeatable).
    #[arg(long, value_name = "NAME=VALUE")]
    claim: Vec<String>,
}

impl Selector {
    fn claims(&self) -> Result<BTreeMap<String, String>, UserError> {
        let mut claims = BTreeMap::from_iter(self.group.clone().map(|group| ("groups".to_owned(), group)));
        for claim in &self.claim {
            let invalid = |text: String| UserError::new(ErrorCode::Usage, text);
            let (name, value) =
                claim.split_once('=').ok_or_else(|| invalid(format!("--claim {claim}: use NAME=VALUE")))?;
            if claims.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(invalid(format!("the claim {name} is given twice; add one rule for each value")));
            }
        }
        Ok(claims)
    }
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = invocation.deadline(NORMAL_TIMEOUT);
    let changed = |text: &str, provider: v1::SsoProvider| {
        let provider = SsoProvider::try_from(provider)?;
        invocation.printer().show(&Sentence::new(text.to_owned(), &provider.name, &provider))
    };
    match command {
        Command::Add(arguments) => {
            let provider = client.sso_add(arguments.request().await?, invocation.deadline(ADD_TIMEOUT)).await?;
            invocation.printer().show(&sso::added(&provider.try_into()?))
        }
        Command::Allow { selector, role, deployments, previews_of, allow_privileged } => {
            let previews = previews_of.iter().map(|name| DeploymentLimit::entry_for_previews(name));
            let rule = v1::SsoRule {
                claims: selector.claims()?,
                role: v1::Role::from(*role).into(),
                allows_privileged: *allow_privileged,
                deployments: deployments.iter().cloned().chain(previews).collect(),
            };
            let request = SsoAllowRequest { provider: selector.provider.clone(), rule: Some(rule), request_id: None };
            changed("Stored the rule. It applies from the next login on.", client.sso_allow(request, deadline).await?)
        }
        Command::Disallow(selector) => {
            let (provider, claims) = (selector.provider.clone(), selector.claims()?);
            let provider =
                client.sso_disallow(SsoDisallowRequest { provider, claims, request_id: None }, deadline).await?;
            changed("Removed the rule, and ended all logins through the provider.", provider)
        }
        Command::List => invocation.printer().show(&sso::list(client.sso_list(ListRequest {}, deadline).await?)?),
        Command::Remove { name } => {
            client.sso_remove(RemoveRequest { name: name.clone(), request_id: None }, deadline).await?;
            let text = format!("Removed the identity provider {name}, and ended its logins.");
            invocation.printer().show(&Sentence::new(text, name, &RemovedSsoProvider { name: name.clone() }))
        }
    }
}

impl AddArguments {
    async fn request(&self) -> Result<AddSsoProviderRequest, UserError> {
        let secret = match &self.client_secret_file {
            Some(file) => read_value(Some(file.clone()), "Client secret").await?,
            None => Vec::new(),
        };
        Ok(AddSsoProviderRequest {
            name: self.name.clone(),
            issuer: self.issuer.clone(),
            client_id: self.client_id.clone().unwrap_or_default(),
            client_secret: String::from_utf8_lossy(&secret).trim().to_owned(),
            scopes: self.scope.clone(),
            ca_certificates: self.issuer_ca.as_deref().map(read_file).transpose()?.unwrap_or_default(),
            request_id: None,
        })
    }
}
