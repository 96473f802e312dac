//! Detects floating IPs and managed DNS names that may not lead clients to a healthy node. Does no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Node, NodeStatus};

use crate::problem::{Kind, Problem};

pub(crate) fn find(view: &View) -> Vec<Problem> {
    let status = jaco_failover::status(view);
    // An unresponsive node is not listed as a candidate, and is a problem of its own.
    let expects_standby = view.count::<Node>() > 1 && !view.list::<NodeStatus>().any(NodeStatus::is_unresponsive);
    let floating_ips = status.floating_ips.iter().filter_map(|ip| floating_ip(ip, expects_standby));
    floating_ips.chain(status.dns_names.iter().filter_map(dns_name)).collect()
}

fn dns_name(v1::DnsName { name, state, failure, .. }: &v1::DnsName) -> Option<Problem> {
    let (what, advice) = match state.as_str() {
        "paused" => (
            format!("the DNS records of {name} are paused, because the cluster was restored from a backup"),
            format!("to point them at this cluster, run `jaco dns add '{name}'`"),
        ),
        "failed" => (
            format!("cannot update the DNS records of {name}: {failure}"),
            "a failed node stays in DNS until this is fixed; check that the leader can reach the provider, or replace \
             invalid credentials with `jaco dns login`"
                .to_owned(),
        ),
        _ => return None,
    };
    Some(Problem::new(Kind::DnsRecords, name, &what, &advice))
}

fn floating_ip(ip: &v1::FloatingIp, expects_standby: bool) -> Option<Problem> {
    let v1::FloatingIp { address, hostname, failure, .. } = ip;
    let needs = match ip.hook.as_str() {
        "" => "a running interface on the address's network".to_owned(),
        hook => format!("the hook {hook}, with valid credentials"),
    };
    let mut advice = format!("each node needs {needs}; `jaco floating-ip list` shows the nodes that qualify");
    let what = match ip.state.as_str() {
        "paused" => {
            advice = "if the original cluster no longer uses it, run `jaco floating-ip add` for it again".to_owned();
            "is paused, because the cluster was restored from a backup".to_owned()
        }
        "unassigned" => "is not on any responding node".to_owned(),
        "moving" => format!("is moving to {hostname}"),
        _ if !failure.is_empty() => format!("failed on {hostname}: {failure}"),
        _ if expects_standby && ip.candidates.len() < 2 => format!("cannot fail over: only {hostname} can hold it"),
        _ => return None,
    };
    Some(Problem {
        is_critical: matches!(ip.state.as_str(), "unassigned" | "failed"),
        is_expected: ip.state == "moving",
        ..Problem::new(Kind::FloatingIp, address, &format!("floating IP {address} {what}"), &advice)
    })
}
