//! `cp`: copies files between this machine and a container.

mod untrusted;

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use jaco_archive::at_path;
use jaco_proto::v1::exec_start::Action;
use jaco_types::{ErrorCode, UserError};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{Place, Transfer, local};

/// Arguments of `cp`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  jaco cp shop/db:/tmp/dump.sql .     from the first running replica
  jaco cp logo.png shop-web-1:/www    into one replica")]
pub struct Arguments {
    /// A file or directory: PATH, or REPLICA|DEPLOYMENT[/SERVICE]:PATH.
    source: String,
    /// The same. An existing directory gets the source as a child, or the content of `SOURCE/.`.
    destination: String,
}

/// As in `docker cp`, a path that begins with `.` or `/` is local whatever else it has.
fn remote(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|_| !text.starts_with(['.', '/']))
}

pub async fn run(Arguments { source, destination }: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    copy(Place::Replica, source, destination, invocation).await
}

pub(super) async fn copy(
    place: Place,
    source: &str,
    destination: &str,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let start = async |target, action| {
        Ok::<_, Failure>(
            Transfer::start(&invocation.connect().await?, (place, target), action, source, invocation).await?,
        )
    };
    match (remote(source), remote(destination)) {
        (Some((target, path)), None) => {
            let name = Path::new(path)
                .file_name()
                .ok_or_else(|| UserError::new(ErrorCode::Usage, format!("{path} has no name to copy it by")))?;
            let destination = if Path::new(destination).is_dir() && !path.ends_with("/.") {
                Path::new(destination).join(name)
            } else {
                PathBuf::from(destination)
            };
            let staging = tempfile::Builder::new()
                .prefix(".jaco-cp")
                .tempdir_in(destination.with_file_name(""))
                .map_err(at_path(&destination))
                .map_err(local)?;
            let folder = staging.path().to_owned();
            let mut transfer =
                start(target, Action::CopyFrom(Path::new(path).with_file_name(name).display().to_string())).await?;
            match place {
                Place::Replica => {
                    transfer.receive(move |archive: &mut dyn Read| tar::Archive::new(archive).unpack(folder)).await?
                }
                Place::Sandbox => {
                    let copy = folder.join(name);
                    transfer.receive(move |archive: &mut dyn Read| untrusted::unpack(archive, &folder, &copy)).await?;
                }
            }
            Ok(merge(&staging.path().join(name), &destination).map_err(at_path(&destination)).map_err(local)?)
        }
        (None, Some((target, path))) => {
            let whole = Path::new(source).canonicalize().map_err(at_path(source)).map_err(local)?;
            let mut transfer = start(target, Action::CopyTo(path.to_owned())).await?;
            let asked = transfer
                .next()
                .await?
                .filter(|name| !name.is_empty())
                .map(|name| PathBuf::from(&*String::from_utf8_lossy(&name)));
            let own_name = Path::new(source).file_name().filter(|_| !source.ends_with("/."));
            let name = asked.or(own_name.map(PathBuf::from)).unwrap_or(".".into());
            Ok(transfer.send(move |output| pack(&whole, &name, output)).await?)
        }
        (Some(_), Some(_)) | (None, None) => {
            let text = match place {
                Place::Replica => "exactly one of the two paths must be in a container, as in shop/web:/etc/hosts",
                Place::Sandbox => "exactly one of the two paths must be in a sandbox, as in <id>:notes.txt",
            };
            Err(UserError::new(ErrorCode::Usage, text).into())
        }
    }
}

fn pack(source: &Path, name: &Path, output: impl io::Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    archive.sparse(false);
    if source.is_dir() { archive.append_dir_all(name, source) } else { archive.append_path_with_name(source, name) }?;
    archive.finish()
}

/// Moves the copy into place. Links are never followed, so a container cannot make it write elsewhere.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    if [from, to].iter().all(|path| path.symlink_metadata().is_ok_and(|found| found.is_dir())) {
        return fs::read_dir(from)?
            .try_for_each(|child| child.and_then(|child| merge(&child.path(), &to.join(child.file_name()))));
    }
    crate::transfer::check_replaceable(to)?;
    fs::rename(from, to)
}
