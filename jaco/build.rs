//! Passes the commit and the build time to the binary as `JACO_COMMIT` and `JACO_BUILT_AT`.
//!
//! A package build sets `JACO_COMMIT` and `SOURCE_DATE_EPOCH`. Otherwise, the commit comes from git, or is `unknown`
//! without git.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

fn main() {
    println!("cargo:rerun-if-env-changed=JACO_COMMIT");
    println!("cargo:rerun-if-env-changed=SOURCE_DATE_EPOCH");
    // Git writes this file at every commit and checkout. If cargo watched a missing file, it
    // would run this script at every build.
    let log = Path::new("../.git/logs/HEAD");
    if log.exists() && std::env::var_os("JACO_COMMIT").is_none() {
        println!("cargo:rerun-if-changed={}", log.display());
    }
    println!("cargo:rerun-if-changed=build.rs");
    let commit = std::env::var("JACO_COMMIT").ok().or_else(git_commit).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=JACO_COMMIT={commit}");
    let built_at = std::env::var("SOURCE_DATE_EPOCH")
        .ok()
        .and_then(|seconds| seconds.parse().ok())
        .map_or_else(SystemTime::now, |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
    println!("cargo:rustc-env=JACO_BUILT_AT={}", humantime::format_rfc3339_seconds(built_at));
}

fn git_commit() -> Option<String> {
    let output = Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output().ok()?;
    let commit = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !commit.is_empty()).then_some(commit)
}
