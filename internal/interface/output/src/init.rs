//! Formats the output of `cluster init`.

use std::path::PathBuf;

use serde::Serialize;

use crate::printable::Printable;
use crate::screen::Screen;

/// A new cluster, with the secrets that are shown only once.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct Initialized {
    pub cluster_id: String,
    pub cluster_name: String,
    pub operator_token: String,
    pub recovery_key: String,
    pub ca_fingerprint: String,
    pub systemd_enabled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context_file: Option<PathBuf>,
    /// A sentence that reports the state of the daemon's systemd unit.
    #[serde(skip)]
    pub unit: String,
}

impl Initialized {
    /// `separator` is inserted in the middle of the advice: a newline for piped output, or a space on a terminal.
    fn text(&self, separator: &str) -> String {
        let mut text = format!(
            "cluster_id: {}\noperator_token: {}\nrecovery_key: {}\ncluster_name: {}\nca_fingerprint: {}\n",
            self.cluster_id, self.operator_token, self.recovery_key, self.cluster_name, self.ca_fingerprint
        );
        text += &format!(
            "\nSave the operator token and the recovery key now; they are not shown again. The token gives an \
             operator remote{separator}access as the identity `bootstrap`. Backups cannot be restored without the \
             recovery key.\n"
        );
        if let Some(path) = &self.context_file {
            text += &format!("Context for remote use: {} (jaco context import)\n", path.display());
        }
        text + &self.unit + "\n"
    }
}

impl Printable for Initialized {
    fn table(&self) -> String {
        self.text("\n")
    }

    fn on_screen(&self, screen: &Screen) -> String {
        screen.wrap(&self.text(" "))
    }

    fn quiet(&self) -> String {
        format!("{}\n{}\n{}\n", self.cluster_id, self.operator_token, self.recovery_key)
    }
}

/// A cluster that was set up over SSH.
#[derive(Serialize)]
pub struct SetUp {
    pub cluster_id: String,
    pub cluster_name: String,
    pub context: String,
    pub recovery_key_file: PathBuf,
    #[serde(flatten)]
    pub nodes: crate::node_list::NodeList,
}

impl Printable for SetUp {
    fn table(&self) -> String {
        format!(
            "{}\nCluster {} is ready, and is the current context. Next: jaco apply\nCopy the recovery key to a safe \
             place; backups cannot be restored without it:\n  {}\n",
            self.nodes.table(),
            self.cluster_name,
            self.recovery_key_file.display()
        )
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.cluster_id)
    }
}
