//! Implements `secret`, which manages secrets that are stored only in the cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jaco_proto::v1::{ListRequest, RemoveRequest, SetSecretRequest};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::read_value;
use crate::view::credentials;
use crate::view::facts::{SecretRemoved, SecretStored};
use crate::view::simple::Sentence;

/// Subcommands of `secret`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Store a value for a secret or config with `external: true`.
    #[command(alias = "create")]
    Set(Value),
    /// Replace a secret's value and update the containers using it.
    Rotate(Value),
    /// List secrets and the deployments that use them.
    #[command(alias = "ls")]
    List,
    /// Remove a secret that no deployment uses.
    #[command(alias = "rm")]
    Remove {
        /// Secret name.
        name: String,
    },
}

/// A secret's name and the source of its value.
#[derive(Debug, Args)]
pub struct Value {
    /// Secret name.
    name: String,
    /// Read the value from this file [default: standard input or a prompt].
    file: Option<PathBuf>,
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match command {
        Command::Set(Value { name, file }) | Command::Rotate(Value { name, file }) => {
            let value = read_value(file.clone(), "Value").await?;
            let request = SetSecretRequest {
                name: name.clone(),
                value,
                must_exist: matches!(command, Command::Rotate(_)),
                request_id: None,
            };
            let restarted = client.secret_set(request, invocation.deadline(NORMAL_TIMEOUT)).await?.restarted;
            let restart_note = if restarted.is_empty() {
                String::new()
            } else {
                format!(" Replacing the containers that use it in {}.", restarted.join(", "))
            };
            let view = SecretStored { secret: name.clone(), restarted };
            invocation.printer().show(&Sentence::new(format!("Stored secret {name}.{restart_note}"), name, &view))
        }
        Command::List => invocation.printer().show(&credentials::secrets(
            client.secret_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?.secrets,
        )),
        Command::Remove { name } => {
            client
                .secret_remove(
                    RemoveRequest { name: name.clone(), request_id: None },
                    invocation.deadline(NORMAL_TIMEOUT),
                )
                .await?;
            let view = SecretRemoved { secret: name.clone() };
            invocation.printer().show(&Sentence::new(format!("Removed secret {name}."), name, &view))
        }
    }
}
