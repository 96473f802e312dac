//! Formats the output of the `context` commands.

use std::fmt::Display;
use std::path::PathBuf;

use serde::Serialize;

use crate::contexts::Clusters;
use crate::printer::Printable;
use crate::table::Table;
use crate::text::timestamp_seconds;
use crate::view::printable::Tabular;

/// A context, without its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Context {
    pub name: String,
    pub current: bool,
    pub server_addrs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ssh: Vec<String>,
    /// `token`, `certificate` or `none`.
    pub login: &'static str,
    /// When the client certificate expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_ends_at: Option<String>,
}

/// All contexts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Contexts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_context: Option<String>,
    pub contexts: Vec<Context>,
}

impl From<Clusters> for Contexts {
    fn from(clusters: Clusters) -> Self {
        let current = clusters.current_context;
        let contexts = clusters
            .contexts
            .into_iter()
            .map(|context| Context {
                current: current.as_ref() == Some(&context.name),
                login: context.credential_type(),
                certificate_ends_at: context.client_certificate().map(|found| timestamp_seconds(found.not_after_ms)),
                name: context.name,
                server_addrs: context.server_addrs,
                ssh: context.ssh,
            })
            .collect();
        Contexts { current_context: current, contexts }
    }
}

impl Tabular for Contexts {
    fn layout(&self) -> Table {
        let mut table = Table::new(&["CONTEXT", "SERVERS", "LOGIN", "ENDS"]);
        for row in &self.contexts {
            let marker = if row.current { "*" } else { "" };
            let expiry_date = row.certificate_ends_at.as_deref().and_then(|at| at.split('T').next()).unwrap_or("-");
            let via = if row.ssh.is_empty() { String::new() } else { format!(" via {}", row.ssh.join(",")) };
            table.row([
                format!("{}{marker}", row.name),
                row.server_addrs.join(",") + &via,
                row.login.to_owned(),
                expiry_date.to_owned(),
            ]);
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.contexts.iter().map(|row| &row.name)
    }
}

/// The new current context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct InUse {
    pub current_context: String,
}

impl Printable for InUse {
    fn table(&self) -> String {
        format!("Using context {}\n", self.current_context)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.current_context)
    }
}

/// An imported context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Imported {
    pub name: String,
    /// Whether it is the current context, which is used when none is specified.
    pub current: bool,
    pub clusters_file: PathBuf,
}

impl Printable for Imported {
    fn table(&self) -> String {
        let text = format!("Imported context {} into {}\n", self.name, self.clusters_file.display());
        if self.current { text } else { format!("{text}Use it with: jaco context use {}\n", self.name) }
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.name)
    }
}

/// A removed context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemovedContext {
    pub name: String,
}

impl Printable for RemovedContext {
    fn table(&self) -> String {
        format!("Removed context {}; its certificates and recovery key were kept\n", self.name)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.name)
    }
}
