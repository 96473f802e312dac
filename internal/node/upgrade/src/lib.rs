//! Upgrades a node's binaries, and rolls back if the new daemon fails.
//!
//! The daemon can neither replace its own binaries nor monitor its successor, so `jaco` does both, as root
//! (docs/adr/0021).
//!
//! | Command | Run by | Calls |
//! |---|---|---|
//! | `self-upgrade` | An operator on the node | [`install`] |
//! | `upgrade-helper` | systemd, when the cluster requests an upgrade of this node | [`install`] |
//! | `upgrade-restart` | A package script, after the package has replaced the binaries | [`restart_after_package`] |
//! | `upgrade-recover` | systemd, before it starts a daemon that has not passed its health check | [`roll_back_interrupted`] |
//! | `cluster upgrade` | An operator anywhere | [`ClusterUpgrade`], which requests the upgrade of one node at a time |
//!
//! # Steps
//!
//! ```text
//! lock files → verify signature → check versions → download, verify digest → acquire upgrade lock
//!      → write `.new` files → run `jacod.new config` → link `.prev` files → rename → restart → health check
//!                                                                                                │
//!                 report, release upgrade lock ← replace man pages ←────────────── passed ───────┤
//!                 report, release upgrade lock ← restart ← restore `.prev` files ← failed ───────┘
//! ```
//!
//! The *upgrade lock* is cluster-wide. An upgrade that the cluster requested acquires it before all other steps, and
//! renews it at the step shown above. If the binaries belong to a package, the package manager performs the steps from
//! "write" to "rename". A daemon that systemd is not running is not started, so it needs neither the upgrade lock nor a
//! health check.
//!
//! In the *post-upgrade health check*, the new daemon has 60 s to stay healthy for 5 s without interruption: as the
//! same process, with the installed version, and as a ready node if its predecessor was ready.
//!
//! # Invariants
//!
//! - A release stays in memory, and nothing is written, until its signature and digest are verified. Otherwise the
//!   release server, or a cluster admin who specifies one, could run code as root.
//! - The version and the feature level (the newest stored format that the release supports) come from the signature's
//!   trusted comment, and a downgrade must be explicitly allowed. An old release's signature stays valid forever, so a
//!   server could offer a release with a known bug.
//! - A release that does not support the cluster's feature level is rejected, because it could not read the cluster
//!   state.
//! - Only one node holds the upgrade lock at a time, because two simultaneous restarts may break the quorum. A node
//!   proceeds without the lock in only four cases: its daemon is stopped or unresponsive; its cluster does not support
//!   the lock; `--force` is set and the cluster cannot respond; or a package script has timed out waiting for the lock.
//! - The previous binaries and units are kept as hard links with the extension `.prev`, so a rollback copies nothing to
//!   a disk that may be full. Existing `.prev` files are kept while the daemon is unresponsive, has failed, or runs a
//!   version other than the installed one. Otherwise a rollback would restore untested binaries.
//! - Once the first file is written, Ctrl-C, SIGTERM and SIGHUP are ignored. Otherwise untested binaries would stay
//!   installed.
//!
//! # If the process is killed, or the power fails
//!
//! | When | What remains | What the next upgrade to that release does |
//! |---|---|---|
//! | Before the first rename | The old binaries, and possibly `.new` files | Overwrites the `.new` files |
//! | Between two renames | Some new files, and the old `jacod`, which is renamed last | Restores the `.prev` files and reinstalls |
//! | Before the restart | The new binaries; the old daemon keeps running until a reboot | Keeps the `.prev` files, reinstalls and restarts |
//! | During the health check | The new binaries and a marker, so that the next start of the unit restores the `.prev` files | After that rollback, installs the release again |
//!
//! The file lock is released when the process exits. The leader releases an abandoned upgrade lock after 10 minutes.
//! That may raise the feature level, after which the previous release could not read the state. A new daemon that keeps
//! running therefore removes the marker itself, well before that time.
//!
//! # Modules
//!
//! | Module | Responsibility |
//! |---|---|
//! | `upgrader` | Runs the steps in order and holds the upgrade lock |
//! | `release`, `curl` | Download a release and verify its signature and digests |
//! | `rules` | Decides whether the node may switch from its version to the release |
//! | `layout`, `installation`, `staging` | Locate, lock and replace the files, and restore the previous ones |
//! | `package` | Delegates a package's files to its package manager |
//! | `status`, `health_check` | Query the daemon's status, restart it, and check its health |
//! | `cluster` | Upgrades all nodes, the leader last |
//! | `machine` | Traits that abstract systemd, the daemon, external commands, downloads and the terminal |
//! | `error` | All errors, with their messages and codes |

mod cluster;
mod curl;
mod error;
mod health_check;
mod installation;
mod layout;
mod machine;
mod package;
mod release;
mod rules;
mod staging;
mod status;
#[cfg(test)]
mod tests;
mod upgrader;

pub use cluster::{Cluster, ClusterUpgrade, wait_until_all_ready};
pub use curl::Curl;
pub use error::{ClusterError, DownloadError};
pub use layout::Layout;
pub use machine::{CommandRunner, Console, Daemon, Download, Machine, Systemd, UNIT};
pub use release::download_package;
pub use upgrader::{OnPackage, Outcome, Request, install, restart_after_package, roll_back_interrupted};
