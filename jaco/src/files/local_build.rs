//! Builds an image with the local Docker daemon, from the same files that a node would receive. All functions here
//! block.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use jaco_project::{BuildFiles, Context};
use jaco_types::{ADDED_DOCKERFILE, BuildContext, BuildSpec, ContextContent, Dockerfile, ErrorCode, UserError};

use super::saved_image::docker_spawn_error;

/// The inputs of a local Docker build.
pub struct LocalBuild {
    pub build: BuildSpec,
    pub files: BuildFiles,
    /// The tags of other services' images that this build needs, keyed by their names in the Dockerfile.
    pub bases: BTreeMap<String, String>,
    /// Build secret values, keyed by ID.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The architecture of the nodes.
    pub architecture: String,
    /// Whether to pull newer base images.
    pub pull: bool,
    /// Whether Docker prints output only on failure.
    pub is_quiet: bool,
}

/// An image with a unique temporary tag. The tag is removed on drop, but the steps stay in Docker's build cache.
pub struct LocalImage {
    pub tag: String,
}

impl Drop for LocalImage {
    fn drop(&mut self) {
        // Ignore errors, because a failed build has no tag.
        drop(Command::new("docker").args(["image", "rm", &self.tag]).stdin(Stdio::null()).output());
    }
}

fn secret_variable(index: usize) -> String {
    format!("JACO_BUILD_SECRET_{index}")
}

impl LocalBuild {
    pub fn run(&self) -> Result<LocalImage, UserError> {
        let built = LocalImage { tag: format!("jaco.invalid/local:{:032x}", rand::random::<u128>()) };
        let invalid = |error: io::Error| UserError::new(ErrorCode::ProjectFileInvalid, error.to_string());
        let temp_dir = tempfile::tempdir().map_err(invalid)?;
        let contexts = self.named_contexts(temp_dir.path()).map_err(invalid)?;
        let mut docker = Command::new("docker");
        docker.args(self.arguments(&built.tag, &contexts)).stdin(Stdio::piped());
        docker.stdout(if self.is_quiet { Stdio::null() } else { io::stderr().into() });
        // Attestations include a timestamp, so identical builds would produce different images.
        docker.env("DOCKER_BUILDKIT", "1").env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        for (index, value) in self.secrets.values().enumerate() {
            docker.env(secret_variable(index), OsStr::from_bytes(value));
        }
        let mut child = docker.spawn().map_err(|error| docker_spawn_error(&error))?;
        let write_result =
            self.files.context.as_ref().zip(child.stdin.take()).map(|(context, input)| write_archive(context, input));
        let status = child.wait().map_err(|error| docker_spawn_error(&error))?;
        // On a broken pipe, Docker itself reports why it stopped reading.
        if let Some(Err(error)) = write_result
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            return Err(invalid(error));
        }
        if !status.success() {
            return Err(UserError::new(ErrorCode::BuildFailed, format!("the local docker build failed with {status}")));
        }
        Ok(built)
    }

    /// Returns the `--build-context` values. Docker receives a copy of each directory, without secret files.
    fn named_contexts(&self, temp_dir: &Path) -> io::Result<BTreeMap<String, String>> {
        let images = self.bases.iter().map(|(name, tag)| (name.clone(), format!("docker-image://{tag}")));
        let mut contexts = BTreeMap::from_iter(images);
        for (index, (name, context)) in self.files.additional.iter().enumerate() {
            let (mut archive, copy) = (tempfile::tempfile()?, temp_dir.join(index.to_string()));
            write_archive(context, &archive)?;
            archive.rewind()?;
            tar::Archive::new(archive).unpack(&copy)?;
            contexts.insert(name.clone(), copy.to_string_lossy().into_owned());
        }
        Ok(contexts)
    }

    fn arguments(&self, tag: &str, contexts: &BTreeMap<String, String>) -> Vec<String> {
        let is_added =
            self.files.context.iter().flat_map(|context| &context.entries).any(|entry| entry.path == ADDED_DOCKERFILE);
        let dockerfile = match &self.build.dockerfile {
            Dockerfile::Path(path) if !is_added => path,
            Dockerfile::Path(_) | Dockerfile::Inline(_) => ADDED_DOCKERFILE,
        };
        let mut arguments = vec!["build".to_owned(), format!("--tag={tag}"), format!("--file={dockerfile}")];
        arguments.extend((!self.architecture.is_empty()).then(|| format!("--platform=linux/{}", self.architecture)));
        arguments.extend(self.is_quiet.then(|| "--quiet".to_owned()));
        arguments
            .extend(self.build.docker_flags(self.pull, contexts, |index| format!("env={}", secret_variable(index))));
        let context = match &self.build.context {
            BuildContext::Directory(_) => "-",
            BuildContext::Url(url) => url,
        };
        arguments.extend(["--".to_owned(), context.to_owned()]);
        arguments
    }
}

fn write_archive(context: &Context, output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(1 << 16, output));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    for entry in &context.entries {
        let mut header = tar::Header::new_gnu();
        header.set_mode(entry.mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now);
        header.set_size(entry.bytes());
        match &entry.content {
            ContextContent::Directory => {
                header.set_entry_type(tar::EntryType::Directory);
                archive.append_data(&mut header, &entry.path, io::empty())?;
            }
            ContextContent::Link(target) => {
                header.set_entry_type(tar::EntryType::Symlink);
                archive.append_link(&mut header, &entry.path, target)?;
            }
            ContextContent::File { bytes, .. } => {
                let mut file =
                    context.open(entry).map_err(jaco_file_copy::at_path(Path::new(&entry.path)))?.take(*bytes);
                archive.append_data(&mut header, &entry.path, &mut file)?;
                if file.limit() > 0 {
                    return Err(io::Error::other(format!("{}: the file changed while it was being read", entry.path)));
                }
            }
        }
    }
    archive.into_inner()?.flush()
}
