//! Runs a Knot DNS server on loopback.

#![allow(clippy::unwrap_used)] // Only tests call it.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use crate::executables::has_executables;
use crate::ports::dead_address;
use crate::wait::eventually;

const KNOTD: &str = "/usr/sbin/knotd";
/// The name server does not resolve, so nothing that follows the NS record queries another machine.
const APEX: &str = "$TTL 300\n@ SOA ns.invalid. admin.invalid. 1 3600 600 86400 60\n@ NS ns.invalid.\n";

/// The primary server of `shop.example`, which accepts updates signed with [`Knot::KEY`], and of `locked.example`, which
/// refuses all updates. It is killed on drop.
pub struct Knot {
    /// The address for TCP and UDP.
    pub address: SocketAddr,
    process: Child,
    _directory: tempfile::TempDir,
}

impl Knot {
    /// The TSIG key, as `NAME:SECRET`.
    pub const KEY: &str = "jaco:dGhlIFRTSUcgc2VjcmV0";

    /// Starts the server with these zone file lines in both zones. If Knot is not installed, reports the running test
    /// as skipped and returns `None`.
    pub async fn start(records: &str) -> Option<Knot> {
        if !has_executables(&[KNOTD, "kdig"]) {
            return None;
        }
        let (directory, address) = (tempfile::tempdir().unwrap(), dead_address());
        let (port, (key, secret)) = (address.port(), Knot::KEY.split_once(':').unwrap());
        let config = format!(
            "server:\n  rundir: .\n  listen: 127.0.0.1@{port}\n  udp-workers: 1\n  tcp-workers: 1\n\
             database:\n  storage: .\n\
             key:\n  - id: {key}\n    algorithm: hmac-sha256\n    secret: {secret}\n\
             acl:\n  - id: update\n    key: {key}\n    action: update\n\
             template:\n  - id: default\n    storage: .\n    file: zone\n    zonefile-sync: -1\n\
             zone:\n  - domain: shop.example\n    acl: update\n  - domain: locked.example\n"
        );
        std::fs::write(directory.path().join("config"), config).unwrap();
        std::fs::write(directory.path().join("zone"), format!("{APEX}{records}\n")).unwrap();
        let mut command = Command::new(KNOTD);
        command.args(["-c", "config"]).current_dir(directory.path()).stdout(Stdio::null());
        let knot = Knot { address, process: command.spawn().unwrap(), _directory: directory };
        for zone in ["shop.example", "locked.example"] {
            eventually("Knot serves its zones", async || !knot.query(zone, "SOA").is_empty()).await;
        }
        Some(knot)
    }

    /// Returns the content of the records in the response, sorted and separated by spaces.
    pub fn query(&self, name: &str, record_type: &str) -> String {
        let port = self.address.port().to_string();
        let arguments = ["@127.0.0.1", "-p", &port, "+tcp", "+short", name, record_type];
        let output = String::from_utf8(Command::new("kdig").args(arguments).output().unwrap().stdout).unwrap();
        let mut lines = Vec::from_iter(output.lines().filter(|line| !line.is_empty()));
        lines.sort_unstable();
        lines.join(" ")
    }

    /// Returns the serial number of `shop.example`. It starts at 1, and each change increments it.
    pub fn serial(&self) -> u32 {
        self.query("shop.example", "SOA").split(' ').nth(2).unwrap().parse().unwrap()
    }
}

impl Drop for Knot {
    fn drop(&mut self) {
        let _has_exited = self.process.kill().and_then(|()| self.process.wait());
    }
}
