//! Implements `cp`, which copies files between the local host and a container.

mod untrusted;

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use jaco_file_copy::at_path;
use jaco_proto::v1::exec_start::Action;
use jaco_types::{ErrorCode, UserError};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{TargetKind, Transfer, local_error};

/// Arguments of `cp`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco cp shop/db:/tmp/dump.sql .     copy from the first running replica
  jaco cp logo.png shop-web-1:/www    copy to a specific replica")]
pub struct Arguments {
    /// File or directory: PATH, or REPLICA|DEPLOYMENT[/SERVICE]:PATH.
    source: String,
    /// Same format. If it is an existing directory, the source is copied into it; `SOURCE/.` copies only the contents.
    destination: String,
}

/// The source suffix that selects a directory's contents rather than the directory itself.
const CONTENTS_SUFFIX: &str = "/.";

/// A path in a container.
#[derive(Debug, PartialEq, Eq)]
struct Remote<'a> {
    /// A replica, a service or a sandbox.
    target: &'a str,
    path: &'a str,
}

/// Parses a container path. As in `docker cp`, a path that starts with `.` or `/` is always local.
fn parse_remote(text: &str) -> Option<Remote<'_>> {
    if text.starts_with(['.', '/']) {
        return None;
    }
    let (target, path) = text.split_once(':')?;
    Some(Remote { target, path })
}

pub async fn run(Arguments { source, destination }: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    copy(TargetKind::Replica, source, destination, invocation).await
}

pub(super) async fn copy(
    target_kind: TargetKind,
    source: &str,
    destination: &str,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    match (parse_remote(source), parse_remote(destination)) {
        (Some(from), None) => download(target_kind, from, Path::new(destination), invocation).await,
        (None, Some(to)) => upload(target_kind, source, to, invocation).await,
        (Some(_), Some(_)) | (None, None) => {
            let text = match target_kind {
                TargetKind::Replica => "exactly one of the two paths must be in a container, as in shop/web:/etc/hosts",
                TargetKind::Sandbox => "exactly one of the two paths must be in a sandbox, as in <id>:notes.txt",
            };
            Err(UserError::new(ErrorCode::Usage, text).into())
        }
    }
}

/// Extracts into a staging directory next to the destination, so that an interrupted copy overwrites nothing.
async fn download(
    target_kind: TargetKind,
    from: Remote<'_>,
    destination: &Path,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let Remote { target, path } = from;
    let no_name_error = || {
        UserError::new(
            ErrorCode::Usage,
            format!("cannot copy {path}: the path does not end in a file or directory name"),
        )
    };
    let name = Path::new(path).file_name().ok_or_else(no_name_error)?;
    let copies_into_directory = destination.is_dir() && !path.ends_with(CONTENTS_SUFFIX);
    let destination = if copies_into_directory { destination.join(name) } else { destination.to_owned() };
    let staging = tempfile::Builder::new()
        .prefix(".jaco-cp")
        .tempdir_in(destination.with_file_name(""))
        .map_err(at_path(&destination))
        .map_err(local_error)?;
    let dir = staging.path().to_owned();
    let action = Action::CopyFrom(Path::new(path).with_file_name(name).display().to_string());
    let subject = format!("{target}:{path}");
    let mut transfer =
        Transfer::start(&invocation.connect().await?, (target_kind, target), action, &subject, invocation).await?;
    match target_kind {
        TargetKind::Replica => {
            transfer.receive(move |archive: &mut dyn Read| tar::Archive::new(archive).unpack(dir)).await?;
        }
        TargetKind::Sandbox => {
            let copy = dir.join(name);
            transfer.receive(move |archive: &mut dyn Read| untrusted::unpack(archive, &dir, &copy)).await?;
        }
    }
    Ok(merge(&staging.path().join(name), &destination).map_err(at_path(&destination)).map_err(local_error)?)
}

async fn upload(
    target_kind: TargetKind,
    source: &str,
    to: Remote<'_>,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let absolute = Path::new(source).canonicalize().map_err(at_path(source)).map_err(local_error)?;
    let action = Action::CopyTo(to.path.to_owned());
    let mut transfer =
        Transfer::start(&invocation.connect().await?, (target_kind, to.target), action, source, invocation).await?;
    let requested_name = transfer.next().await?.unwrap_or_default();
    let name = if !requested_name.is_empty() {
        PathBuf::from(&*String::from_utf8_lossy(&requested_name))
    } else if !source.ends_with(CONTENTS_SUFFIX)
        && let Some(source_name) = Path::new(source).file_name()
    {
        PathBuf::from(source_name)
    } else {
        PathBuf::from(".")
    };
    Ok(transfer.send(move |output| pack(&absolute, &name, output)).await?)
}

fn pack(source: &Path, name: &Path, output: impl io::Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    archive.sparse(false);
    if source.is_dir() { archive.append_dir_all(name, source) } else { archive.append_path_with_name(source, name) }?;
    archive.finish()
}

/// Moves the copied files from the staging directory to the destination. Symlinks are never followed, so a container
/// cannot redirect the writes.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    let is_real_directory = |path: &Path| path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
    if is_real_directory(from) && is_real_directory(to) {
        for child in fs::read_dir(from)? {
            let child = child?;
            merge(&child.path(), &to.join(child.file_name()))?;
        }
        return Ok(());
    }
    crate::transfer::check_replaceable(to)?;
    fs::rename(from, to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_makes_a_path_remote_unless_it_begins_as_a_local_one() {
        assert_eq!(parse_remote("shop/web:/a:b"), Some(Remote { target: "shop/web", path: "/a:b" }));
        assert_eq!(["./a:b", "/a:b", "plain"].map(parse_remote), [None, None, None]);
    }

    #[test]
    fn a_copy_joins_a_directory_and_replaces_a_link_without_following_it() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for dir in ["from", "to"] {
            fs::create_dir(path(dir)).unwrap();
        }
        for (name, text) in [("from/link", "new"), ("to/other", "stays"), ("outside", "stays")] {
            fs::write(path(name), text).unwrap();
        }
        std::os::unix::fs::symlink(path("outside"), path("to/link")).unwrap();
        merge(&path("from"), &path("to")).unwrap();
        let texts = ["to/link", "to/other", "outside"].map(|name| fs::read_to_string(path(name)).unwrap());
        assert_eq!(texts, ["new", "stays", "stays"]);
    }
}
