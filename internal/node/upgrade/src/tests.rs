//! Runs complete upgrades against a fake host, with real files in a temporary directory and a paused clock.

mod cluster;
mod files;
mod health_check;
mod node;
mod packages;
pub(crate) mod server;
mod upgrade_lock;
mod verification;
mod versions;

use std::time::Duration;

use jaco_types::{ErrorCode, UserError};

use crate::{OnPackage, Outcome, Request};

const OLD: &str = "0.2.0";
const NEW: &str = "0.2.1";
/// The feature level of the cluster, and of both versions.
const LEVEL: u32 = 7;

/// `jaco self-upgrade`.
const PLAIN: Request = Request {
    url: server::RELEASE_URL,
    allow_downgrade: false,
    on_package: OnPackage::Reject,
    without_quorum: false,
    download_timeout: Duration::from_secs(300),
    request_id: None,
};
/// `jaco self-upgrade --force`.
const FORCED: Request = Request { on_package: OnPackage::Overwrite, without_quorum: true, ..PLAIN };
/// The upgrade helper.
const REQUESTED: Request = Request { on_package: OnPackage::InstallPackage, request_id: Some(42), ..PLAIN };

fn restarted(from: &str, to: &str) -> Result<Outcome, UserError> {
    Ok(Outcome { from: from.into(), to: to.into(), restarted: true, rolled_back: false })
}

fn not_restarted(from: &str, to: &str) -> Result<Outcome, UserError> {
    Ok(Outcome { from: from.into(), to: to.into(), restarted: false, rolled_back: false })
}

#[track_caller]
fn assert_error(error: &UserError, code: ErrorCode, message: &str) {
    assert_eq!((error.code, error.message.as_str()), (code, message));
}
