//! Implements `doctor`, which checks that the local host meets the requirements for a node.

use std::path::{Path, PathBuf};

use clap::Args;
use jaco_proto::v1::{CheckMeshRequest, CheckMeshResponse};
use jaco_types::UserError;

use crate::doctor::{DEFAULT_PATH, Paths, Report, evaluate, gather, mesh_checks};
use crate::failure::Failure;
use crate::invocation::Invocation;

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// jacod config file (or JACO_CONFIG) [default: /etc/jaco/jacod.yaml].
    #[arg(long, value_name = "PATH")]
    config: Option<PathBuf>,
    /// jacod data directory [default: from the config file].
    #[arg(long, value_name = "PATH")]
    data_dir: Option<PathBuf>,
    /// Docker socket [default: from the config file].
    #[arg(long, value_name = "PATH")]
    docker_socket: Option<PathBuf>,
}

/// The exit code when a requirement is not met.
const EXIT_CODE_MISSING: u8 = 1;

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("doctor")?;
    let config = arguments.config.clone().or_else(|| invocation.daemon_config()).unwrap_or_else(|| DEFAULT_PATH.into());
    let paths = Paths { config, data_dir: arguments.data_dir.clone(), docker_socket: arguments.docker_socket.clone() };
    let mut checks = evaluate(&gather(&paths).await);
    checks.extend(mesh_checks(test_mesh(invocation).await, Path::new("/sys/class/net/jaco0").exists()));
    let report = Report::new(checks);
    invocation.printer().show(&report)?;
    if report.healthy { Ok(()) } else { Err(Failure::Code(EXIT_CODE_MISSING)) }
}

/// Requests a connectivity test of the WireGuard mesh from the local daemon.
async fn test_mesh(invocation: &Invocation<'_>) -> Result<CheckMeshResponse, UserError> {
    let unreachable = |_| {
        UserError::new(
            jaco_types::ErrorCode::Unreachable,
            "check `systemctl status jaco`, and run this command as root",
        )
    };
    let client = invocation.connect_locally().await.map_err(unreachable)?;
    client.check_mesh(CheckMeshRequest::default(), invocation.deadline(super::NORMAL_TIMEOUT)).await
}
