//! Formats the output of `token issue`, `token revoke`, `token list` and `whoami`.

use std::fmt::Display;
use std::path::PathBuf;

use jaco_proto::v1;
use jaco_types::{Role, UserError};
use serde::Serialize;

use super::{newer_daemon_error, out_of_range};
use crate::printable::{Printable, Tabular};
use crate::table::{Table, or_dash};
use crate::text::{timestamp, timestamp_seconds};

/// Decodes a role from its protobuf value.
pub fn role(value: i32) -> Result<Role, UserError> {
    let wire = v1::Role::try_from(value).map_err(|_| out_of_range("role", value))?;
    Role::try_from(wire).map_err(|unknown| newer_daemon_error(&unknown))
}

/// A new token, which is shown only once.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct Issued {
    pub identity: String,
    pub token: String,
    pub issued_at: String,
    pub allows_privileged: bool,
    pub role: Role,
    /// Empty for an unscoped token.
    pub deployments: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_dir: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context_file: Option<PathBuf>,
}

impl Printable for Issued {
    fn table(&self) -> String {
        let text = format!("Token for {} (save this; not recoverable): {}\n", self.identity, self.token);
        let certificate = self.certificate_dir.as_ref().map(|directory| {
            format!("Wrote the client certificate to {}: client.crt, client.key, ca.crt\n", directory.display())
        });
        let context = self.context_file.as_ref().map(|path| {
            let path = path.display();
            format!("Wrote the context to {path}; on the operator's machine, run: jaco context import {path}\n")
        });
        text + &certificate.unwrap_or_default() + &context.unwrap_or_default()
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.token)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Revoked {
    pub identity: String,
    pub revoked_at: String,
}

impl Printable for Revoked {
    fn table(&self) -> String {
        format!("Revoked token for {}\n", self.identity)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.identity)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Operator {
    pub identity: String,
    pub issued_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoked_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    pub allows_privileged: bool,
    pub role: Role,
    /// Empty for an unscoped token.
    pub deployments: Vec<String>,
    #[serde(skip)]
    issued_at_ms: u64,
    #[serde(skip)]
    revoked_at_ms: Option<u64>,
}

/// All operator tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Tokens {
    pub tokens: Vec<Operator>,
}

impl TryFrom<v1::ListTokensResponse> for Tokens {
    type Error = UserError;

    fn try_from(wire: v1::ListTokensResponse) -> Result<Self, UserError> {
        let operator = |wire: v1::OperatorToken| -> Result<Operator, UserError> {
            Ok(Operator {
                role: role(wire.role)?,
                identity: wire.identity,
                issued_at: timestamp(wire.issued_at_ms),
                revoked_at: wire.revoked_at_ms.map(timestamp),
                expires_at: wire.expires_at_ms.map(timestamp),
                allows_privileged: wire.allows_privileged,
                deployments: wire.deployments,
                issued_at_ms: wire.issued_at_ms,
                revoked_at_ms: wire.revoked_at_ms,
            })
        };
        Ok(Tokens { tokens: wire.tokens.into_iter().map(operator).collect::<Result<_, _>>()? })
    }
}

/// Formats a token's scope. `*` means unscoped, and cannot be a deployment name.
pub(crate) fn scope_cell(deployments: &[String]) -> String {
    if deployments.is_empty() { "*".to_owned() } else { deployments.join(",") }
}

impl Tabular for Tokens {
    fn layout(&self) -> Table {
        let mut table = Table::new(&["IDENTITY", "ISSUED", "REVOKED", "PRIVILEGED", "ROLE", "DEPLOYMENTS"]);
        for row in &self.tokens {
            table.row([
                row.identity.clone(),
                timestamp_seconds(row.issued_at_ms),
                or_dash(row.revoked_at_ms.map(timestamp_seconds)),
                if row.allows_privileged { "yes" } else { "no" }.to_owned(),
                super::upper(row.role.as_str()),
                scope_cell(&row.deployments),
            ]);
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.tokens.iter().map(|row| &row.identity)
    }
}

/// The caller's own identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OwnIdentity {
    pub identity: String,
    pub allows_privileged: bool,
    pub role: Role,
    /// Empty for an unscoped token.
    pub deployments: Vec<String>,
}

impl TryFrom<v1::OperatorToken> for OwnIdentity {
    type Error = UserError;

    fn try_from(wire: v1::OperatorToken) -> Result<Self, UserError> {
        let v1::OperatorToken { identity, allows_privileged, deployments, .. } = wire;
        Ok(OwnIdentity { identity, allows_privileged, role: role(wire.role)?, deployments })
    }
}

impl Printable for OwnIdentity {
    fn table(&self) -> String {
        let mut table = Table::new(&["IDENTITY", "PRIVILEGED", "ROLE", "DEPLOYMENTS"]);
        table.row([
            self.identity.clone(),
            if self.allows_privileged { "yes" } else { "no" }.to_owned(),
            super::upper(self.role.as_str()),
            scope_cell(&self.deployments),
        ]);
        table.render()
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.identity)
    }
}
