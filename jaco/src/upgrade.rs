//! Upgrades the programs of this node, and goes back if the new daemon does not work.
//!
//! `self-upgrade`, the upgrade helper and the scripts of the packages all end in [`Upgrader::restart`].
//!
//! Invariants:
//! - nothing is written before signature and digest are checked;
//! - the old programs and units stay as `.prev`, and going back needs no room on the disk;
//! - from the first replaced file on, no signal but SIGKILL ends this program.

mod installation;
mod release;
mod rules;
mod trial;

use std::path::Path;
use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{BeginUpgradeRequest, FinishUpgradeRequest, UpgradeOutcome};
use jaco_types::{ClusterMeta, ErrorCode, UserError};
use serde::Serialize;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Printable;
use crate::systemd::{self, UNIT};
use installation::Installation;
use release::Release;
use trial::DaemonStatus;
pub use trial::works;

/// Default deadline of all downloads together.
const DOWNLOAD_LIMIT: Duration = Duration::from_secs(300);
const CALL_LIMIT: Duration = Duration::from_secs(20);

/// The release to install.
pub struct UpgradeRequest<'a> {
    pub url: &'a str,
    pub allow_downgrade: bool,
    pub on_package: OnPackage,
    /// Go on without the turn if the cluster cannot give one.
    pub without_majority: bool,
}

/// The treatment of programs that belong to a package manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnPackage {
    Refuse,
    /// The package manager installs the release's package.
    InstallPackage,
    /// The files are replaced behind its back.
    Overwrite,
}

/// The result of an upgrade.
#[derive(Debug, Default, Serialize)]
pub struct Upgraded {
    from: String,
    to: String,
    restarted: bool,
    rolled_back: bool,
}

impl Printable for Upgraded {
    fn table(&self) -> String {
        let Upgraded { from, to, .. } = self;
        match (self.restarted, from == to) {
            (true, _) => format!("Upgraded from {from} to {to}; jacod was restarted.\n"),
            (false, true) => format!("This node has {to} already.\n"),
            (false, false) => format!("Upgraded from {from} to {to}; {UNIT} does not run, and was not restarted.\n"),
        }
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.to)
    }
}

/// One upgrade of this node. It holds the lock of the installation.
pub struct Upgrader<'a> {
    invocation: &'a Invocation<'a>,
    installation: Installation,
    /// The daemon before the upgrade, if it answered.
    daemon: Option<DaemonStatus>,
    /// Whether systemd runs the daemon, or tries to.
    is_started: bool,
    /// The id of the upgrade, while this node has the cluster's turn.
    turn: Option<u64>,
    result: Upgraded,
}

impl<'a> Upgrader<'a> {
    /// Locks the programs in this directory, or else those beside this one.
    pub async fn open(directory: Option<&Path>, invocation: &'a Invocation<'a>) -> Result<Self, UserError> {
        let installation = Installation::lock(directory)?;
        // A question to a stopped daemon would start it.
        let is_started = matches!(systemd::property(UNIT, "ActiveState").await.as_str(), "active" | "activating");
        let daemon = if is_started { DaemonStatus::ask_patiently(invocation).await } else { None };
        let from = daemon.as_ref().map(|daemon| daemon.version.clone()).unwrap_or_default();
        Ok(Upgrader {
            invocation,
            installation,
            daemon,
            is_started,
            turn: None,
            result: Upgraded { from, ..Upgraded::default() },
        })
    }

    /// Takes the cluster's turn, or renews it. Does nothing for a daemon that is stopped, or whose cluster has no turns.
    ///
    /// Errors: `conflict` while another node has it; those of a cluster without a majority.
    pub async fn take_turn(&mut self, id: u64) -> Result<(), UserError> {
        if self.feature_level().is_none_or(|level| level < ClusterMeta::UPGRADES_LEVEL) {
            return Ok(());
        }
        let client = self.invocation.connect_locally().await?;
        let id = self.turn.unwrap_or(id);
        client.begin_upgrade(BeginUpgradeRequest { id }, Deadline::after(CALL_LIMIT)).await?;
        self.turn = Some(id);
        // The wait for the turn may have been long.
        self.daemon = DaemonStatus::ask(self.invocation).await.ok().or(self.daemon.take());
        Ok(())
    }

    fn feature_level(&self) -> Option<u32> {
        self.daemon.as_ref().and_then(|daemon| daemon.feature_level)
    }

    /// Downloads, checks and installs a release, and restarts the daemon.
    pub async fn install(&mut self, request: &UpgradeRequest<'_>) -> Result<(), UserError> {
        let manager = self.installation.package_manager().await.filter(|_| request.on_package != OnPackage::Overwrite);
        if let (Some(manager), OnPackage::Refuse) = (manager, request.on_package) {
            return Err(manager.refusal());
        }
        let deadline = self.invocation.deadline(DOWNLOAD_LIMIT);
        let release = Release::open(request.url, deadline).await?;
        let installed = self.installation.version().await?;
        if self.daemon.is_none() {
            self.result.from = installed.clone();
        }
        self.result.to = release.version.clone();
        // An earlier upgrade may have been cut off before its restart or its verdict. Its `.prev` files are then the way back.
        let runs_installed = self.result.from == installed && (self.daemon.is_some() || !self.is_started);
        if runs_installed && installed == release.version {
            return Ok(());
        }
        // With --force, the trial shows whether an older release can read the state of a daemon that does not answer.
        let level = self.feature_level().or((request.without_majority && self.is_started).then_some(0));
        rules::check(&self.result.from, level, &release, request.allow_downgrade)?;
        let name = manager.map_or_else(|| release.tarball(), |manager| manager.package(&release.version));
        self.invocation.note(&format!("Downloading {name}"));
        let file = release.download(&name, deadline).await?;
        match self.take_turn(rand::random()).await {
            // A release may be the very thing that brings the majority back.
            Err(error) if error.code != ErrorCode::Conflict && request.without_majority => {
                self.invocation.warn(&format!("going on without the cluster's turn: {}", error.message));
            }
            taken => taken?,
        }
        self.invocation.ignore_signals();
        match manager {
            Some(manager) => {
                let installed_package = manager.install(&name, &file).await;
                // Untried programs must not stay for the next boot.
                if installed_package.is_err() && self.installation.version().await.ok() != Some(installed) {
                    self.installation.go_back().ok();
                }
                installed_package?;
            }
            None => self.installation.replace(&file, &release.version, runs_installed).await?,
        }
        self.restart().await?;
        if manager.is_none()
            && let Err(error) = self.installation.replace_documents(&file)
        {
            self.invocation.warn(&format!("the man pages and completions are still the old ones: {error}"));
        }
        Ok(())
    }

    /// Restarts the daemon with the installed programs, and watches it. If it does not work, the `.prev` files come back.
    pub async fn restart(&mut self) -> Result<(), UserError> {
        self.invocation.ignore_signals();
        if !self.is_started {
            systemd::systemctl(&["daemon-reload"]).await.ok();
            return Ok(());
        }
        let tried = match self.installation.version().await {
            Ok(version) => {
                self.invocation.note(&format!("Restarting jacod as {version}; containers keep running"));
                (self.result.to, self.result.restarted) = (version, true);
                trial::restart_and_watch(self.invocation, &self.result.to, self.daemon.as_ref()).await
            }
            Err(error) => Err(error.message),
        };
        let Err(reason) = tried else { return Ok(()) };
        self.invocation.note("The new daemon does not work; going back");
        let to = self.result.to.clone();
        let back = match self.installation.go_back() {
            Ok(()) => trial::restart_previous(self.invocation).await,
            Err(error) => Err(error),
        };
        self.result.rolled_back = back.is_ok();
        let state = back
            .map_or_else(|error| format!("Going back failed too: {error}"), |version| format!("{version} runs again"));
        let text = format!("{to} does not work: {reason}. {state}; `journalctl -u jaco` on that node shows more");
        Err(UserError::new(ErrorCode::UpgradeFailed, text))
    }

    /// Gives the turn back, and prints the result.
    pub async fn finish(self, ended: Result<(), UserError>) -> Result<(), Failure> {
        let Upgraded { from, to, restarted, rolled_back } = &self.result;
        if let Some(id) = self.turn {
            let failure = ended.as_ref().err();
            let (code, message) =
                failure.map(|error| (error.code.to_string(), error.message.clone())).unwrap_or_default();
            let outcome = Some(UpgradeOutcome { from: from.clone(), to: to.clone(), code, message });
            let reported = async {
                let client = self.invocation.connect_locally().await?;
                client.finish_upgrade(FinishUpgradeRequest { id, outcome }, Deadline::after(CALL_LIMIT)).await
            };
            if let Err(error) = reported.await {
                self.invocation.warn(&format!("other nodes get their turn only in 10 minutes: {}", error.message));
            }
        }
        ended.map_err(|error| {
            error.with("from", from).with("to", to).with("restarted", restarted).with("rolled_back", rolled_back)
        })?;
        self.invocation.printer().show(&self.result)
    }
}
