//! Serves a directory on this node to restic on another node, by running OpenSSH's SFTP server in a helper.
//!
//! Any directory can be served, because `backup init` opens one before it is recorded. This gives a node no new access:
//! it can already apply a deployment that bind-mounts any path.

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::v1::RepositoryBytes;
use jaco_types::UserError;
use jaco_volumes::Output;

use crate::address::Address;
use crate::error::ProgramError;
use crate::helper::frames::Kind;
use crate::helper::{Order, TunnelEnd};
use crate::launch::{Launcher, Needs, find_program, is_missing_path, launch};
use crate::restic::failure;

/// Serves the directory, and returns the last response once everything is synced to disk.
pub(crate) async fn serve(
    launcher: &dyn Launcher,
    mut requests: BoxStream<'static, RepositoryBytes>,
    output: &Output<RepositoryBytes>,
) -> Result<RepositoryBytes, UserError> {
    let first = requests.next().await.unwrap_or_default();
    let address = Address::parse(&first.directory)?;
    let Address::Directory(directory) = &address else { return Err(ProgramError::NoDirectory.into()) };
    let program = find_program("sftp-server", "openssh-sftp-server")?;
    let mut needs = Needs::default();
    needs.directory(directory, true, first.creates);
    needs.read(&program);
    // The server refuses to run as a user that has no name.
    needs.read("/etc/passwd".as_ref());
    let order = Order { program, tunnel: Some(TunnelEnd::Server(directory.into())), ..Order::default() };
    let launched = launch(launcher, needs, &order).await;
    let (mut input, mut frames) =
        launched.map_err(|error| if is_missing_path(&error) { failure::missing(directory) } else { error })?;
    let requesting = async {
        loop {
            let request = requests.next().await.ok_or(ProgramError::CallerGone)?;
            if request.is_end {
                return input.send(Kind::TunnelEnd, &[]).await;
            }
            input.send(Kind::Tunnel, &request.data).await?;
        }
    };
    let answering = async {
        loop {
            match frames.next().await? {
                (Kind::Tunnel, data) => output.send(RepositoryBytes { data, ..Default::default() }).await,
                (Kind::Ended, code) if code.iter().all(|byte| *byte == 0) => return Ok(()),
                (Kind::Ended, _) => {
                    return Err(ProgramError::SftpServer { directory: directory.clone() }.into());
                }
                (Kind::Order | Kind::TunnelEnd | Kind::Output | Kind::Errors | Kind::Traffic, _) => {}
            }
        }
    };
    tokio::try_join!(requesting, answering)?;
    Ok(RepositoryBytes { is_end: true, ..Default::default() })
}
