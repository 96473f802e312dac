//! Runs the real programs on a real engine for end-to-end tests.
//!
//! [`Engine`] is a separate Docker engine, so that a test can stop and restart it under running containers; `Daemon` is a real `jacod` in
//! a folder of its own; [`Cli`] is the real `jaco`. All of them clean up when they are dropped.

mod cli;
mod engine;
mod http;
mod image;
mod project;
mod settings;
mod suite;
mod traffic;
mod wait;

pub use cli::{Answer, Cli};
pub use engine::Engine;
pub use http::{Reply, get, try_get};
pub use image::{WEB_IMAGE, WEB_IMAGE_CHANGES, build_web_image, pack_web_image};
pub use project::{Project, web_compose, web_jaco};
pub use settings::{repeats, seed, setting};
pub use suite::{Case, Run, Shared, skip};
pub use traffic::Traffic;
pub use wait::{eventually, pause};

use std::path::PathBuf;

/// Path of a program under test, in `JACO_BIN_DIR` or, without it, where cargo builds programs beside this test.
pub fn program(name: &str) -> PathBuf {
    if let Some(folder) = std::env::var_os("JACO_BIN_DIR") {
        return PathBuf::from(folder).join(name);
    }
    let test = std::env::current_exe().unwrap_or_default();
    let folder = test.parent().and_then(|deps| deps.parent()).map(PathBuf::from).unwrap_or_default();
    folder.join(name)
}

/// Ends with an error of [`skip`] unless this machine can run an engine of its own, and build the web image.
pub fn need_engine() -> anyhow::Result<()> {
    if !nix::unistd::Uid::effective().is_root() {
        return Err(skip("it needs root for an engine of its own"));
    }
    if std::process::Command::new("dockerd").arg("--version").output().is_err() {
        return Err(skip("there is no dockerd"));
    }
    if !std::path::Path::new("/bin/busybox").exists() {
        return Err(skip("there is no static busybox to build an image from"));
    }
    Ok(())
}

/// Prints a line for the user who runs the tests.
#[allow(clippy::print_stderr)] // A test harness reports on the terminal.
pub fn announce(text: &str) {
    eprintln!("{text}");
}
