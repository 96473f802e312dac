//! Writes test manifests into temporary directories.

use std::path::{Path, PathBuf};

use crate::WEB_IMAGE;

/// A temporary directory with a `jaco.yaml` and a `compose.yml`.
pub struct Project {
    dir: tempfile::TempDir,
}

impl Project {
    /// Creates a project from the contents of the two files.
    pub fn new(jaco: &str, compose: &str) -> anyhow::Result<Project> {
        let project = Project { dir: tempfile::Builder::new().prefix("jaco-project-").tempdir()? };
        project.write("jaco.yaml", jaco)?;
        project.write("compose.yml", compose)?;
        Ok(project)
    }

    /// Writes or replaces a file in the project directory.
    pub fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        Ok(std::fs::write(self.dir.path().join(name), text)?)
    }

    /// Returns the path of `jaco.yaml`.
    pub fn jaco(&self) -> String {
        self.dir.path().join("jaco.yaml").display().to_string()
    }

    /// Returns the path of a file in the project directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the project directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }
}

/// Returns a `jaco.yaml` with one service, `web`, and a route to it.
pub fn web_jaco(deployment: &str, replicas: u32) -> String {
    format!(
        "deployment: {deployment}\nservices:\n  - name: web\n    replicas: {replicas}\nroutes:\n  - domain: {deployment}.test\n    service: web\n    \
         port: 8080\n    tls: off\n"
    )
}

/// Returns a compose file with one service, `web`, which serves VALUE at `/cgi-bin/show`. The service is healthy unless
/// `/tmp/sick` exists.
pub fn web_compose(value: &str) -> String {
    format!(
        "services:\n  web:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    tmpfs: [/tmp]\n    environment:\n      VALUE: {value}\n    \
         healthcheck:\n      test: [\"CMD-SHELL\", \"[ ! -e /tmp/sick ] && wget -q -O /dev/null http://127.0.0.1:8080/\"]\n      \
         interval: 1s\n      timeout: 2s\n      retries: 2\n"
    )
}
