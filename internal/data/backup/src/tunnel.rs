//! Serves a directory on this node to restic on another node, by running OpenSSH's SFTP server in a helper container.
//!
//! Any directory can be served, because `backup init` opens one before it is recorded. This gives a node no new access:
//! it can already apply a deployment that bind-mounts any path.

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::v1::RepositoryBytes;
use jaco_types::UserError;
use jaco_volumes::Output;

use crate::address::Address;
use crate::error::ProcessError;
use crate::helper::frames::Kind;
use crate::helper::{HelperRequest, TunnelEnd};
use crate::launch::{HelperResources, Launcher, find_executable, is_missing_path, launch};
use crate::restic::failure;

/// Serves the directory, and returns the last response once everything is synced to disk.
pub(crate) async fn serve(
    launcher: &dyn Launcher,
    mut requests: BoxStream<'static, RepositoryBytes>,
    output: &Output<RepositoryBytes>,
) -> Result<RepositoryBytes, UserError> {
    let first = requests.next().await.unwrap_or_default();
    let address = Address::parse(&first.directory)?;
    let Address::Directory(directory) = &address else { return Err(ProcessError::NoDirectory.into()) };
    let program = find_executable("sftp-server", "openssh-sftp-server")?;
    let mut resources = HelperResources::default();
    resources.mount_repository(directory, true, first.creates);
    resources.mount_read_only(&program);
    // The server refuses to run as a user that has no name.
    resources.mount_read_only("/etc/passwd".as_ref());
    let helper_request =
        HelperRequest { program, tunnel: Some(TunnelEnd::Server(directory.into())), ..HelperRequest::default() };
    let launched = launch(launcher, resources, &helper_request).await;
    let (mut input, mut frames) =
        launched.map_err(|error| if is_missing_path(&error) { failure::missing(directory) } else { error })?;
    let requesting = async {
        loop {
            let request = requests.next().await.ok_or(ProcessError::ClientDisconnected)?;
            if request.is_end {
                return input.send(Kind::TunnelEnd, &[]).await;
            }
            input.send(Kind::Tunnel, &request.data).await?;
        }
    };
    let responding = async {
        loop {
            match frames.next().await? {
                (Kind::Tunnel, data) => output.send(RepositoryBytes { data, ..Default::default() }).await,
                (Kind::Exited, code) if code.iter().all(|byte| *byte == 0) => return Ok(()),
                (Kind::Exited, _) => {
                    return Err(ProcessError::SftpServer { directory: directory.clone() }.into());
                }
                (Kind::Request | Kind::TunnelEnd | Kind::Stdout | Kind::Stderr | Kind::IoCounters, _) => {}
            }
        }
    };
    tokio::try_join!(requesting, responding)?;
    Ok(RepositoryBytes { is_end: true, ..Default::default() })
}
