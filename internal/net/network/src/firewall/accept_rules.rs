//! Adds accept rules for JACO's traffic to the Docker and ufw chains. A packet must pass every table, so accepting it
//! in JACO's table is not enough.
//!
//! The rules are written with the `iptables` command, because Docker would lose its own chains if they contained a rule
//! that `iptables` cannot read back.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

/// The timeout for one `iptables` call, which waits for the legacy backend's lock.
const IPTABLES_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Rule {
    table: &'static str,
    pub(super) chain: &'static str,
    matches: &'static str,
}

/// JACO's own table filters each of these packets, either before or after these rules.
pub(super) const RULES: [Rule; 7] = [
    Rule { table: "filter", chain: "DOCKER-USER", matches: "-i jaco0 -o jaco-+" },
    Rule { table: "filter", chain: "DOCKER-USER", matches: "-o jaco-+ -m conntrack --ctstate DNAT" },
    Rule { table: "filter", chain: "INPUT", matches: "-i jaco-+ -m conntrack --ctstate DNAT --ctorigdstport 53" },
    Rule { table: "filter", chain: "INPUT", matches: "-i jaco0 -p icmp" },
    // `SANDBOX_RELAY_PORT`
    Rule { table: "filter", chain: "INPUT", matches: "-i jaco0 -p tcp -m tcp --dport 654" },
    // DRBD, with one port for each replicated volume.
    Rule { table: "filter", chain: "INPUT", matches: "-i jaco0 -p tcp -m tcp --dport 7800:8055" },
    // Docker 28 and later drops packets for a container that do not come from its bridge.
    Rule { table: "raw", chain: "PREROUTING", matches: "-i jaco0" },
];

impl Rule {
    async fn run(&self, verb: &str) -> io::Result<Output> {
        iptables(&format!("-t {} {verb} {} {} -j ACCEPT", self.table, self.chain, self.matches)).await
    }
}

/// Inserts the rules that are missing.
pub(crate) async fn ensure() -> io::Result<()> {
    for rule in &RULES {
        if rule.run("-C").await?.status.success() {
            continue;
        }
        // This fails if the chain exists. If Docker starts later, it keeps the chain and its rules.
        iptables(&format!("-t {} -N {}", rule.table, rule.chain)).await?;
        let inserted = rule.run("-I").await?;
        if !inserted.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&inserted.stderr).trim().replace('\n', " ")));
        }
    }
    Ok(())
}

/// Whether the `DOCKER` NAT chain exists. Docker adds each new network's rules to this chain, but creates it only at
/// startup.
pub(crate) async fn has_engine_chain() -> io::Result<bool> {
    let listed = iptables("-t nat -S DOCKER").await?;
    match listed.status.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => Err(io::Error::other(String::from_utf8_lossy(&listed.stderr).trim().to_owned())),
    }
}

/// Deletes the rules that exist.
pub(crate) async fn remove() -> io::Result<()> {
    for rule in &RULES {
        let deleted = rule.run("-D").await?;
        // Exit codes 1 and 2 mean that the rule or chain does not exist.
        if !matches!(deleted.status.code(), Some(0..=2)) {
            return Err(io::Error::other(String::from_utf8_lossy(&deleted.stderr).trim().to_owned()));
        }
    }
    Ok(())
}

async fn iptables(arguments: &str) -> io::Result<Output> {
    let mut command = Command::new("iptables");
    command.arg("--wait").args(arguments.split(' ')).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(IPTABLES_TIMEOUT, command.output()).await?;
    output.map_err(|error| io::Error::new(error.kind(), format!("cannot run iptables: {error}")))
}
