//! Connects an upgrade to this host's systemd, daemon and terminal, and prints its result. `jaco_upgrade` drives every
//! step.

use std::io;
use std::process::Command;
use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{
    BeginUpgradeRequest, ClusterStatusRequest, ClusterStatusResponse, FinishUpgradeRequest, NodeStatusRequest,
    NodeStatusResponse, UpgradeOutcome,
};
use jaco_types::UserError;
use jaco_upgrade::{CommandRunner, Console, Daemon, Outcome, Systemd, UNIT};
use serde::Serialize;

use crate::invocation::Invocation;
use crate::printer::Printable;
use crate::subprocess;
use crate::systemd::{self, systemctl};

/// The result of an upgrade.
#[derive(Debug, Serialize)]
pub struct Upgraded {
    from: String,
    to: String,
    restarted: bool,
    rolled_back: bool,
}

impl From<Outcome> for Upgraded {
    fn from(Outcome { from, to, restarted, rolled_back }: Outcome) -> Self {
        Upgraded { from, to, restarted, rolled_back }
    }
}

impl Printable for Upgraded {
    fn table(&self) -> String {
        let Upgraded { from, to, .. } = self;
        let versions = if from.is_empty() { format!("to {to}") } else { format!("from {from} to {to}") };
        if self.restarted {
            format!("Upgraded {versions}; jacod was restarted.\n")
        } else if from == to {
            format!("This node is already at version {to}.\n")
        } else {
            format!("Upgraded {versions}; {UNIT} is not running, so it was not restarted.\n")
        }
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.to)
    }
}

/// The host that this process runs on.
pub struct LocalHost<'a>(pub &'a Invocation<'a>);

impl Systemd for LocalHost<'_> {
    async fn unit_property(&self, name: &str) -> String {
        systemd::property(UNIT, name).await
    }

    async fn reload_units(&self) -> io::Result<()> {
        systemctl(&["daemon-reload"]).await.map(drop)
    }

    async fn restart_unit(&self, limit: Duration) -> io::Result<()> {
        systemd::systemctl_within(&["restart", UNIT], limit).await.map(drop)
    }

    async fn kill_unit(&self) -> io::Result<()> {
        systemctl(&["kill", "--signal=KILL", "--kill-who=main", UNIT]).await.map(drop)
    }
}

impl Daemon for LocalHost<'_> {
    async fn status(&self, limit: Duration) -> Result<(NodeStatusResponse, ClusterStatusResponse), UserError> {
        let client = self.0.connect_locally().await?;
        let local_node = client.node_status(NodeStatusRequest::default(), Deadline::after(limit)).await?;
        let cluster = client.cluster_status(ClusterStatusRequest {}, Deadline::after(limit)).await?;
        Ok((local_node, cluster))
    }

    async fn acquire_upgrade_lock(&self, id: u64, limit: Duration) -> Result<(), UserError> {
        let client = self.0.connect_locally().await?;
        client.begin_upgrade(BeginUpgradeRequest { id }, Deadline::after(limit)).await.map(drop)
    }

    async fn release_upgrade_lock(&self, id: u64, outcome: UpgradeOutcome, limit: Duration) -> Result<(), UserError> {
        let client = self.0.connect_locally().await?;
        let request = FinishUpgradeRequest { id, outcome: Some(outcome) };
        client.finish_upgrade(request, Deadline::after(limit)).await.map(drop)
    }
}

impl CommandRunner for LocalHost<'_> {
    async fn output(&self, command: Command, limit: Duration) -> io::Result<String> {
        subprocess::output(&mut command.into(), limit).await
    }

    async fn run_package_manager(&self, mut command: Command, limit: Duration) -> io::Result<()> {
        // Tells `packaging/lifecycle.sh` not to restart the daemon, because the upgrade does that itself.
        command.env("JACO_CALLER_RESTARTS", "1");
        self.output(command, limit).await.map(drop)
    }
}

impl Console for LocalHost<'_> {
    fn note(&self, text: &str) {
        self.0.note(text);
    }

    fn warn(&self, text: &str) {
        self.0.warn(text);
    }

    fn ignore_signals(&self) {
        self.0.ignore_signals();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_reports_whether_the_daemon_was_restarted() {
        let table = |from: &str, restarted| {
            Upgraded::from(Outcome { from: from.into(), to: "2".into(), restarted, rolled_back: false }).table()
        };
        assert_eq!(table("1", true), "Upgraded from 1 to 2; jacod was restarted.\n");
        assert_eq!(table("2", true), "Upgraded from 2 to 2; jacod was restarted.\n");
        assert_eq!(table("2", false), "This node is already at version 2.\n");
        assert_eq!(table("1", false), "Upgraded from 1 to 2; jaco.service is not running, so it was not restarted.\n");
        assert_eq!(table("", true), "Upgraded to 2; jacod was restarted.\n");
        assert_eq!(table("", false), "Upgraded to 2; jaco.service is not running, so it was not restarted.\n");
    }
}
