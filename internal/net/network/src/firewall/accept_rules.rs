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

/// Before version 27, Docker has no IPv6 rules, so the `FORWARD` chain needs its own under ufw.
const IPV6_RULES: [Rule; 5] = [
    Rule { table: "filter", chain: "DOCKER-USER", matches: "-i jaco0 -o jaco-+" },
    Rule { table: "filter", chain: "DOCKER-USER", matches: "-o jaco-+ -m conntrack --ctstate DNAT" },
    Rule { table: "filter", chain: "FORWARD", matches: "-i jaco+" },
    Rule { table: "filter", chain: "FORWARD", matches: "-o jaco-+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT" },
    Rule { table: "raw", chain: "PREROUTING", matches: "-i jaco0" },
];

impl Rule {
    async fn run(&self, program: &str, verb: &str) -> io::Result<Output> {
        run(program, &format!("-t {} {verb} {} {} -j ACCEPT", self.table, self.chain, self.matches)).await
    }
}

/// Inserts the IPv4 rules that are missing.
pub(crate) async fn ensure() -> io::Result<()> {
    ensure_all("iptables", &RULES).await
}

/// Inserts the IPv6 rules that are missing.
pub(crate) async fn ensure_ipv6() -> io::Result<()> {
    ensure_all("ip6tables", &IPV6_RULES).await
}

async fn ensure_all(program: &str, rules: &[Rule]) -> io::Result<()> {
    for rule in rules {
        if rule.run(program, "-C").await?.status.success() {
            continue;
        }
        // This fails if the chain exists. If Docker starts later, it keeps the chain and its rules.
        run(program, &format!("-t {} -N {}", rule.table, rule.chain)).await?;
        // In `FORWARD`, override only the policy, and not the rules that protect Docker's other networks.
        let inserted = rule.run(program, if rule.chain == "FORWARD" { "-A" } else { "-I" }).await?;
        if !inserted.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&inserted.stderr).trim().replace('\n', " ")));
        }
    }
    Ok(())
}

/// Whether the `DOCKER` NAT chain exists. Docker adds each new network's rules to this chain, but creates it only at
/// startup.
pub(crate) async fn has_engine_chain() -> io::Result<bool> {
    let listed = run("iptables", "-t nat -S DOCKER").await?;
    match listed.status.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => Err(io::Error::other(String::from_utf8_lossy(&listed.stderr).trim().to_owned())),
    }
}

/// Deletes the rules that exist.
pub(crate) async fn remove() -> io::Result<()> {
    for rule in &IPV6_RULES {
        // Most hosts have none of these rules, and some have no `ip6tables`.
        drop(rule.run("ip6tables", "-D").await);
    }
    for rule in &RULES {
        let deleted = rule.run("iptables", "-D").await?;
        // Exit codes 1 and 2 mean that the rule or chain does not exist.
        if !matches!(deleted.status.code(), Some(0..=2)) {
            return Err(io::Error::other(String::from_utf8_lossy(&deleted.stderr).trim().to_owned()));
        }
    }
    Ok(())
}

async fn run(program: &str, arguments: &str) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.arg("--wait").args(arguments.split(' ')).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(IPTABLES_TIMEOUT, command.output()).await?;
    output.map_err(|error| io::Error::new(error.kind(), format!("cannot run {program}: {error}")))
}
