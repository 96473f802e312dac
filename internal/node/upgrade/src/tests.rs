//! Runs complete upgrades against a fake host, with real files in a temporary directory and a paused clock.

mod cluster;
mod files;
mod node;
mod packages;
mod probation;
pub(crate) mod server;
mod turns;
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
    url: server::FOLDER,
    allow_downgrade: false,
    on_package: OnPackage::Refuse,
    without_majority: false,
    download_limit: Duration::from_secs(300),
    requested_as: None,
};
/// `jaco self-upgrade --force`.
const FORCED: Request = Request { on_package: OnPackage::Overwrite, without_majority: true, ..PLAIN };
/// The upgrade helper.
const REQUESTED: Request = Request { on_package: OnPackage::InstallPackage, requested_as: Some(42), ..PLAIN };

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
