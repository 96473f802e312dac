//! Finds the Debian package for each server: in a local file or directory, or in a signed release.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueHint};
use jaco_types::{ErrorCode, UserError};

use super::server::Server;
use crate::invocation::Invocation;

/// The release that this binary belongs to. A build from source has none.
const OWN_RELEASE: Option<&str> = option_env!("JACO_RELEASE_URL");
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_PACKAGE_BYTES: u64 = 256 << 20;

/// The flag that selects a package.
#[derive(Debug, Args)]
pub struct PackageFlag {
    /// A .deb file, a directory of them, or the URL of a release (or JACO_PACKAGE) [default: this client's release].
    #[arg(long, value_name = "PATH|URL", value_hint = ValueHint::AnyPath)]
    pub package: Option<String>,
}

/// The content of the package for each architecture.
#[derive(Default)]
pub struct Packages(BTreeMap<String, Vec<u8>>);

impl Packages {
    /// Returns the package for a server, or `None` if it keeps what is installed.
    pub fn of(&self, server: &Server) -> Option<&[u8]> {
        self.0.get(&server.architecture).map(Vec::as_slice)
    }
}

impl PackageFlag {
    /// Reads or downloads the packages. Without a source, the servers must have JACO already.
    pub async fn load(&self, servers: &[&Server], invocation: &Invocation<'_>) -> Result<Packages, UserError> {
        let source = self.package.clone().or_else(|| invocation.environment()("JACO_PACKAGE"));
        let source = source.as_deref().or(OWN_RELEASE.filter(|url| !url.is_empty()));
        let mut packages = Packages::default();
        for server in servers {
            let (has_jaco, architecture) = (!server.installed.is_empty(), &server.architecture);
            let content = match source.filter(|_| !architecture.is_empty()) {
                Some(_) if packages.of(server).is_some() => continue,
                Some(url) if url.contains("://") => download(url, architecture, invocation).await,
                Some(path) => read(Path::new(path), architecture),
                None if has_jaco => continue,
                None if architecture.is_empty() => Err(usage("it has no dpkg; install JACO there yourself first")),
                None => Err(usage(
                    "JACO is not installed, and this client was built from source; run `make package`, and pass \
                     --package target/package",
                )),
            };
            packages.0.insert(architecture.clone(), content.map_err(|error| server.error(error.code, error.message))?);
        }
        Ok(packages)
    }
}

async fn download(url: &str, architecture: &str, invocation: &Invocation<'_>) -> Result<Vec<u8>, UserError> {
    invocation.note(&format!("Downloading the package for {architecture}"));
    let key_file = crate::transport::clusters_file(invocation.environment())?.with_file_name("release.pub");
    jaco_upgrade::download_package(url, architecture, &key_file, invocation.deadline(DOWNLOAD_TIMEOUT)).await
}

fn read(path: &Path, architecture: &str) -> Result<Vec<u8>, UserError> {
    let file = if path.is_dir() { find(path, architecture)? } else { path.to_owned() };
    let unreadable = |error: std::io::Error| usage(format!("cannot read the package {}: {error}", file.display()));
    let metadata = std::fs::metadata(&file).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > MAX_PACKAGE_BYTES {
        return Err(usage(format!("{} is not a file of at most {} MiB", file.display(), MAX_PACKAGE_BYTES >> 20)));
    }
    std::fs::read(&file).map_err(unreadable)
}

fn find(directory: &Path, architecture: &str) -> Result<PathBuf, UserError> {
    let suffix = format!("_{architecture}.deb");
    let names =
        std::fs::read_dir(directory).into_iter().flatten().flatten().flat_map(|file| file.file_name().into_string());
    match Vec::from_iter(names.filter(|name| name.starts_with("jaco_") && name.ends_with(&suffix))).as_slice() {
        [only] => Ok(directory.join(only)),
        [] => {
            Err(usage(format!("its architecture is {architecture}, but {} has no jaco_*{suffix}", directory.display())))
        }
        [..] => Err(usage(format!("{} has several versions of jaco_*{suffix}; name one file", directory.display()))),
    }
}

fn usage(text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::Usage, text)
}
