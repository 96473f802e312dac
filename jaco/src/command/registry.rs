//! Implements `registry`, which manages the credentials that nodes use to pull images.

use std::io::IsTerminal;

use clap::Subcommand;
use jaco_proto::v1::{ListRequest, LoginRequest, RemoveRequest};
use jaco_types::{ErrorCode, UserError};

use super::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::read_value;
use crate::text::timestamp;
use crate::view::credentials;
use crate::view::facts::{Login, Logout};
use crate::view::simple::Sentence;

/// Subcommands of `registry`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Store or replace registry credentials for all nodes.
    Login {
        /// Registry host, optionally with a namespace: ghcr.io/acme.
        registry: String,
        /// Username.
        #[arg(short, long)]
        username: String,
        /// Read the password from standard input.
        #[arg(long)]
        password_stdin: bool,
    },
    /// Remove registry credentials.
    Logout {
        /// The registry, as passed to `jaco registry login`.
        registry: String,
    },
    /// List registry credentials, without passwords.
    #[command(alias = "ls")]
    List,
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match command {
        Command::Login { registry, username, password_stdin } => {
            if !password_stdin && !std::io::stdin().is_terminal() {
                return Err(UserError::new(
                    ErrorCode::Usage,
                    "cannot prompt for the password without a terminal; use --password-stdin",
                )
                .into());
            }
            let password =
                String::from_utf8_lossy(&read_value(None, "Password").await?).trim_end_matches(['\r', '\n']).to_owned();
            let request =
                LoginRequest { registry: registry.clone(), username: username.clone(), password, request_id: None };
            let login = client.registry_login(request, invocation.deadline(SHORT_TIMEOUT)).await?;
            let text = format!("Stored credential for {} (user {username})", login.registry);
            let updated_at = timestamp(login.updated_at_ms);
            let view = Login { registry: login.registry, username: login.username, updated_at };
            invocation.printer().show(&Sentence::new(text, &view.registry, &view))
        }
        Command::Logout { registry } => {
            let response = client
                .registry_logout(
                    RemoveRequest { name: registry.clone(), request_id: None },
                    invocation.deadline(SHORT_TIMEOUT),
                )
                .await?;
            let text = format!(
                "{} credential for {}",
                if response.removed { "Removed" } else { "There is no" },
                response.name
            );
            let view = Logout { registry: response.name, removed: response.removed };
            invocation.printer().show(&Sentence::new(text, &view.registry, &view))
        }
        Command::List => invocation.printer().show(&credentials::logins(
            client.registry_list(ListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?.logins,
        )),
    }
}
