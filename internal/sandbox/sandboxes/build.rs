//! Compiles the agent as a statically linked binary, which is embedded in the daemon (docs/adr/0035).
//!
//! Cargo cannot link only one binary of a workspace statically. The agent has no dependencies, so rustc can build it
//! directly.

use std::error::Error;
use std::process::Command;

const SOURCE: &str = "../sandbox-agent";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={SOURCE}/src");
    let out = std::env::var("OUT_DIR")?;
    let (library, binary) = (format!("{out}/libjaco_sandbox_agent.rlib"), format!("{out}/agent"));
    compile(&["src/lib.rs", "--crate-name=jaco_sandbox_agent", "--crate-type=rlib", "-o", &library])?;
    compile(&[
        "src/main.rs",
        "-Clto",
        "-Cstrip=symbols",
        &format!("--extern=jaco_sandbox_agent={library}"),
        "-o",
        &binary,
    ])
}

fn compile(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut rustc = Command::new(std::env::var("RUSTC")?);
    rustc.current_dir(SOURCE).args(arguments).args(["--edition=2024", "--target", &std::env::var("TARGET")?]);
    rustc.args(["-Copt-level=s", "-Cpanic=abort", "-Ccodegen-units=1", "-Ctarget-feature=+crt-static"]);
    rustc.arg(format!("--remap-path-prefix={}=/agent", std::fs::canonicalize(SOURCE)?.display()));
    rustc.args(std::env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    if rustc.status()?.success() {
        return Ok(());
    }
    Err("cannot build the sandbox agent; it requires a static C library (libc6-dev or glibc-static)".into())
}
