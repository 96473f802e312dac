//! Runs the steps of one node's upgrade in order, while holding the cluster's upgrade lock.

use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::UpgradeOutcome;
use jaco_types::{ClusterMeta, ErrorCode, UserError};

use crate::error::{HealthCheckError, InstallationError, RollbackError, UpgradeError};
use crate::health_check::{self, HealthCheck};
use crate::installation::{Installation, Installed};
use crate::layout::Layout;
use crate::machine::{Download, Machine};
use crate::package::PackageManager;
use crate::release::{Release, VerifiedFile};
use crate::rules::{self, StoredLevel};
use crate::status::DaemonStatus;

/// The timeout for a call that acquires or releases the upgrade lock.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a package upgrade waits for a quorum, which another node's restart may briefly break.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(90);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The release to install, and how.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The URL of the release directory or of its tarball.
    pub url: &'a str,
    /// Whether the release may be older than the node's version.
    pub allow_downgrade: bool,
    /// How to handle binaries that belong to a package.
    pub on_package: OnPackage,
    /// Whether to proceed if the cluster can neither grant the upgrade lock nor report its feature level.
    pub without_quorum: bool,
    /// The total timeout for all downloads.
    pub download_timeout: Duration,
    /// The ID of the cluster's request for this upgrade, if any. The upgrade lock is then acquired first, so that every
    /// failure is reported to the cluster.
    pub request_id: Option<u64>,
}

/// How to handle binaries that belong to a package.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnPackage {
    /// The upgrade is rejected.
    Reject,
    /// The package manager installs the release's package.
    InstallPackage,
    /// The files are replaced, bypassing the package manager.
    Overwrite,
}

/// How far an upgrade got.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The previously running version, or else the previously installed one. Empty if unknown.
    pub from: String,
    /// The release version. Empty if unknown.
    pub to: String,
    /// Whether the daemon was restarted with the release.
    pub restarted: bool,
    /// Whether the release failed the health check and the previous daemon is running again.
    pub rolled_back: bool,
}

/// Downloads, verifies and installs a release, and restarts the daemon if systemd is running it.
///
/// # Errors
/// `conflict` while this or another node is being upgraded, or if the binaries belong to a package; `unreachable` if a
/// download fails; `upgrade_verification_failed`; `version_incompatible`; `upgrade_failed`; the errors of a cluster
/// without a quorum. Once the upgrade has started, the error details contain the fields of the [`Outcome`].
pub async fn install(
    request: &Request<'_>,
    layout: &Layout,
    machine: &impl Machine,
    download: &impl Download,
) -> Result<Outcome, UserError> {
    let mut upgrader = Upgrader::open(layout, machine).await?;
    if let Some(id) = request.request_id {
        upgrader.acquire_lock(id).await?;
    }
    let result = upgrader.install(request, download).await;
    upgrader.finish(result).await
}

/// Restarts the daemon after a package has replaced the binaries, and rolls back if the daemon fails.
///
/// The upgrade lock serializes servers that upgrade automatically at the same hour. A package manager must not hang
/// forever, so after `lock_timeout` the daemon is restarted without the lock.
///
/// # Errors
/// `conflict` while another process is upgrading this node; `upgrade_failed`.
pub async fn restart_after_package(
    lock_timeout: Duration,
    layout: &Layout,
    machine: &impl Machine,
) -> Result<Outcome, UserError> {
    let mut upgrader = Upgrader::open(layout, machine).await?;
    upgrader.find_package_versions().await;
    if let Err(error) = upgrader.wait_for_lock(lock_timeout).await {
        machine.warn(&format!("restarting jacod without the upgrade lock: {}", error.message));
    }
    let result = upgrader.restart().await;
    upgrader.finish(result).await
}

/// Restores the previous files if an upgrade was interrupted during its health check, as by a power failure. The unit
/// calls this before it starts the daemon.
///
/// # Errors
/// `upgrade_failed` if the files cannot be restored.
pub async fn roll_back_interrupted(layout: &Layout, machine: &impl Machine) -> Result<(), UserError> {
    let installation = match Installation::lock(layout) {
        // The upgrade is still running, and has restarted the daemon itself.
        Err(InstallationError::Locked) => return Ok(()),
        locked => locked?,
    };
    if !layout.unverified_marker.is_dir() {
        return Ok(());
    }
    machine.warn("the last upgrade was interrupted before it passed its health check; rolling back");
    installation.roll_back().map_err(InstallationError::Recovery)?;
    machine.reload_units().await.ok();
    Ok(())
}

/// One upgrade of this node. Holds the installation's file lock.
struct Upgrader<'a, M> {
    machine: &'a M,
    installation: Installation<'a>,
    initial_state: InitialState,
    /// The upgrade ID, while this node holds the cluster's upgrade lock.
    lock_id: Option<u64>,
    outcome: Outcome,
}

/// The state of the daemon before the upgrade.
enum InitialState {
    /// systemd is not running the daemon.
    Stopped,
    /// The daemon failed, and systemd has stopped restarting it.
    Failed,
    /// systemd is running or starting the daemon, but it does not respond.
    Unresponsive,
    Responsive(DaemonStatus),
}

impl InitialState {
    async fn find(machine: &impl Machine) -> InitialState {
        // Ask systemd first, because querying a stopped daemon would start it.
        match machine.unit_property("ActiveState").await.as_str() {
            "active" | "activating" => {}
            "failed" => return InitialState::Failed,
            _ => return InitialState::Stopped,
        }
        match DaemonStatus::query_with_retries(machine).await {
            Ok(daemon) => InitialState::Responsive(daemon),
            // Continue, because the upgrade may repair the daemon.
            Err(error) => {
                warn_without_lock(machine, &error);
                InitialState::Unresponsive
            }
        }
    }

    fn status(&self) -> Option<&DaemonStatus> {
        match self {
            InitialState::Responsive(daemon) => Some(daemon),
            InitialState::Stopped | InitialState::Failed | InitialState::Unresponsive => None,
        }
    }

    fn is_stopped(&self) -> bool {
        matches!(self, InitialState::Stopped | InitialState::Failed)
    }

    fn feature_level(&self) -> Option<u32> {
        self.status()?.feature_level
    }

    fn stored_level(&self, without_quorum: bool) -> StoredLevel {
        match self.feature_level() {
            Some(level) => StoredLevel::Known(level),
            None if without_quorum && !self.is_stopped() => StoredLevel::DeferToHealthCheck,
            None => StoredLevel::Unknown,
        }
    }

    fn classify_installed(&self, installed_version: &str) -> Installed {
        match self {
            InitialState::Stopped => Installed::InUse,
            InitialState::Responsive(daemon) if daemon.version == installed_version => Installed::InUse,
            InitialState::Responsive(_) | InitialState::Failed | InitialState::Unresponsive => Installed::Unproven,
        }
    }
}

impl<'a, M: Machine> Upgrader<'a, M> {
    async fn open(layout: &'a Layout, machine: &'a M) -> Result<Self, InstallationError> {
        let installation = Installation::lock(layout)?;
        let initial_state = InitialState::find(machine).await;
        let from = initial_state.status().map(|daemon| daemon.version.clone()).unwrap_or_default();
        Ok(Upgrader {
            machine,
            installation,
            initial_state,
            lock_id: None,
            outcome: Outcome { from, ..Outcome::default() },
        })
    }

    async fn install(&mut self, request: &Request<'_>, download: &impl Download) -> Result<(), UpgradeError> {
        let package_manager = self.package_manager(request.on_package).await?;
        let deadline = Deadline::after(request.download_timeout);
        let release = Release::open(request.url, &self.installation.layout.key_file, download, deadline).await?;
        let version = &release.metadata.version;
        let installed_version = self.installation.version(self.machine).await?;
        if self.initial_state.status().is_none() {
            self.outcome.from = installed_version.clone();
        }
        self.outcome.to = version.clone();

        let installed = self.initial_state.classify_installed(&installed_version);
        if installed == Installed::InUse && installed_version == *version {
            return Ok(());
        }
        let stored_level = self.initial_state.stored_level(request.without_quorum);
        rules::check(&self.outcome.from, stored_level, &release.metadata, request.allow_downgrade)?;

        let name = package_manager.map_or_else(|| release.tarball(), |manager| manager.package(version));
        self.machine.note(&format!("Downloading {name}"));
        let file = release.download(name, download, deadline).await?;
        self.require_lock(request.without_quorum).await?;

        self.machine.ignore_signals();
        match package_manager {
            Some(manager) => self.install_package(manager, &file, &installed_version).await,
            None => self.install_tarball(&file, version, installed).await,
        }
    }

    /// Determines the old and new versions after a package has replaced the files.
    async fn find_package_versions(&mut self) {
        if self.initial_state.status().is_none() {
            self.outcome.from = self.installation.previous_version(self.machine).await.unwrap_or_default();
        }
        // The package also installed this binary, so its version stands in for that of a `jacod` that cannot run.
        let installed = self.installation.version(self.machine).await;
        self.outcome.to = installed.unwrap_or_else(|_| env!("CARGO_PKG_VERSION").to_owned());
    }

    /// Returns the package manager that must install the release, or `None` if the files come from the tarball.
    async fn package_manager(&self, on_package: OnPackage) -> Result<Option<PackageManager>, InstallationError> {
        let Some(owner) = PackageManager::owner(self.installation.layout, self.machine).await else { return Ok(None) };
        match on_package {
            OnPackage::Reject => Err(InstallationError::Packaged { package_manager: owner.as_str() }),
            OnPackage::InstallPackage => Ok(Some(owner)),
            OnPackage::Overwrite => Ok(None),
        }
    }

    async fn install_package(
        &mut self,
        manager: PackageManager,
        package: &VerifiedFile,
        version_before: &str,
    ) -> Result<(), UpgradeError> {
        if let Err(error) = manager.install(package, self.installation.layout, self.machine).await {
            let is_untouched = self.installation.version(self.machine).await.is_ok_and(|found| found == version_before);
            // Roll back if the failed installation replaced the binaries, so that the next boot does not run untested
            // ones.
            if !is_untouched {
                self.installation.roll_back().ok();
            }
            return Err(error.into());
        }
        self.restart().await
    }

    async fn install_tarball(
        &mut self,
        tarball: &VerifiedFile,
        version: &str,
        installed: Installed,
    ) -> Result<(), UpgradeError> {
        self.installation.replace(tarball, version, installed, self.machine).await?;
        self.restart().await?;
        if let Err(error) = self.installation.replace_docs_and_completions(tarball) {
            self.machine.warn(&format!("cannot update the man pages and shell completions: {error}"));
        }
        Ok(())
    }

    /// Restarts the daemon with the installed binaries and checks its health. Rolls back to the `.prev` files if the
    /// check fails.
    async fn restart(&mut self) -> Result<(), UpgradeError> {
        self.machine.ignore_signals();
        if self.initial_state.is_stopped() {
            self.machine.reload_units().await.ok();
            return Ok(());
        }
        if let Err(error) = self.installation.set_unverified(true) {
            self.machine.warn(&format!("a power failure during the health check would not be rolled back: {error}"));
        }
        let Err(reason) = self.check_health().await else {
            if let Err(error) = self.installation.set_unverified(false) {
                self.machine.warn(&format!("remove this directory, or the next start rolls the upgrade back: {error}"));
            }
            return Ok(());
        };
        self.machine.note("The new daemon failed the post-upgrade health check; rolling back");
        let rollback = self.roll_back().await;
        self.outcome.rolled_back = rollback.is_ok();
        let version = self.outcome.to.clone();
        Err(UpgradeError::HealthCheck { version, reason: Box::new(reason), rollback: Box::new(rollback) })
    }

    async fn check_health(&mut self) -> Result<(), HealthCheckError> {
        let version = self.installation.version(self.machine).await.map_err(HealthCheckError::Binary)?;
        self.machine.note(&format!("Restarting jacod with version {version}; containers keep running"));
        self.outcome.to = version;
        self.outcome.restarted = true;
        let was_ready = self.initial_state.status().is_some_and(|daemon| daemon.is_ready);
        HealthCheck { version: &self.outcome.to, must_be_ready: was_ready }.run(self.machine).await
    }

    /// Returns the version that is running after the rollback.
    async fn roll_back(&self) -> Result<String, RollbackError> {
        self.installation.roll_back().map_err(RollbackError::Files)?;
        health_check::restart_previous(self.machine).await
    }

    /// Acquires or renews the cluster's upgrade lock. Does nothing if the daemon did not respond, or if its cluster
    /// does not support the lock.
    async fn acquire_lock(&mut self, id: u64) -> Result<(), UserError> {
        let supports_lock =
            self.initial_state.feature_level().is_some_and(|level| level >= ClusterMeta::UPGRADES_LEVEL);
        if !supports_lock {
            return Ok(());
        }
        let id = self.lock_id.unwrap_or(id);
        self.machine.acquire_upgrade_lock(id, CALL_TIMEOUT).await?;
        self.lock_id = Some(id);
        // Refresh the status, because the wait for the lock may have been long.
        if let Ok(daemon) = DaemonStatus::query(self.machine).await {
            self.initial_state = InitialState::Responsive(daemon);
        }
        Ok(())
    }

    /// Acquires the upgrade lock. With `without_quorum`, continues without the lock if the cluster cannot respond, but
    /// never if another node holds it.
    async fn require_lock(&mut self, without_quorum: bool) -> Result<(), UserError> {
        let Err(error) = self.acquire_lock(rand::random()).await else { return Ok(()) };
        let is_held_elsewhere = error.code == ErrorCode::Conflict;
        if is_held_elsewhere || !without_quorum {
            return Err(error);
        }
        // Continue, because the upgrade may restore the quorum.
        warn_without_lock(self.machine, &error);
        Ok(())
    }

    async fn wait_for_lock(&mut self, timeout: Duration) -> Result<(), UserError> {
        let id = rand::random();
        let deadline = Deadline::after(timeout);
        let quorum_deadline = Deadline::after(QUORUM_TIMEOUT);
        let mut has_waited = false;
        while let Err(error) = self.acquire_lock(id).await {
            let is_held_elsewhere = error.code == ErrorCode::Conflict;
            let quorum_may_return = error.code.retryable() && !quorum_deadline.has_passed();
            let may_wait = is_held_elsewhere || quorum_may_return;
            if !may_wait || deadline.has_passed() {
                return Err(error);
            }
            if !has_waited {
                self.machine.note("Waiting for another node to finish upgrading");
                has_waited = true;
            }
            tokio::time::sleep(LOCK_RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Reports the outcome to the cluster, which releases the upgrade lock.
    async fn finish(self, result: Result<(), UpgradeError>) -> Result<Outcome, UserError> {
        let failure = result.err().map(UserError::from);
        if let Some(id) = self.lock_id {
            let report = self.outcome.report(failure.as_ref());
            if let Err(error) = self.machine.release_upgrade_lock(id, report, CALL_TIMEOUT).await {
                self.machine.warn(&format!(
                    "cannot release the upgrade lock, so other nodes must wait up to 10 minutes for it: {}",
                    error.message
                ));
            }
        }
        match failure {
            None => Ok(self.outcome),
            Some(error) => Err(self.outcome.add_details(error)),
        }
    }
}

impl Outcome {
    /// Builds the report for the cluster, which treats an empty error code as success.
    fn report(&self, failure: Option<&UserError>) -> UpgradeOutcome {
        UpgradeOutcome {
            from: self.from.clone(),
            to: self.to.clone(),
            code: failure.map(|error| error.code.to_string()).unwrap_or_default(),
            message: failure.map(|error| error.message.clone()).unwrap_or_default(),
        }
    }

    fn add_details(&self, error: UserError) -> UserError {
        let Outcome { from, to, restarted, rolled_back } = self;
        error.with("from", from).with("to", to).with("restarted", restarted).with("rolled_back", rolled_back)
    }
}

fn warn_without_lock(machine: &impl Machine, cause: &UserError) {
    machine.warn(&format!("continuing without the upgrade lock: {}", cause.message));
}
