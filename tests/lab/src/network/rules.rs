//! Generates the switch's rules as `nft` scripts. Each bridge port is named after its host.
//!
//! Rules match ports rather than addresses, so they also drop ARP and everything else that a host sends.

use std::fmt::Write;

use crate::state::host_name;

/// The bridge-family table that contains all rules.
pub(crate) const TABLE: &str = "lab";

/// Replaces the whole table with one that has no faults.
pub(crate) fn table(hosts: usize) -> String {
    let mut text = format!(
        "table bridge {TABLE}\ndelete table bridge {TABLE}\ntable bridge {TABLE} {{\n\
         \x20 set cut {{ type ifname . ifname; }}\n\
         \x20 set isolated {{ type ifname; }}\n\
         \x20 chain forward {{\n    type filter hook forward priority 0;\n    iifname . oifname @cut drop\n    \
         iifname @isolated drop\n    oifname @isolated drop\n  }}\n\
         \x20 chain input {{ type filter hook input priority 0; iifname @isolated drop; }}\n\
         \x20 chain output {{ type filter hook output priority 0; oifname @isolated drop; }}\n"
    );
    for number in 1..=hosts {
        let host = host_name(number);
        let _ = writeln!(text, "  chain from_{host} {{ type filter hook prerouting priority 0; }}");
        let _ = writeln!(text, "  chain to_{host} {{ type filter hook postrouting priority 0; }}");
    }
    text + "}\n"
}

/// Drops all frames from one port to another.
pub(crate) fn cut(from: &str, to: &str) -> String {
    format!("add element bridge {TABLE} cut {{ \"{from}\" . \"{to}\" }}\n")
}

/// Reverts [`cut`], and succeeds even if the link is not cut. Adds the element first, because `nft` cannot delete a
/// missing one.
pub(crate) fn restore_link(from: &str, to: &str) -> String {
    cut(from, to) + &format!("delete element bridge {TABLE} cut {{ \"{from}\" . \"{to}\" }}\n")
}

/// Drops all frames from and to a port.
pub(crate) fn isolate(host: &str) -> String {
    format!("add element bridge {TABLE} isolated {{ \"{host}\" }}\n")
}

/// Reverts [`isolate`], and succeeds even if the host is not isolated.
pub(crate) fn plug_in(host: &str) -> String {
    isolate(host) + &format!("delete element bridge {TABLE} isolated {{ \"{host}\" }}\n")
}

/// Drops frames at random. Replaces any earlier loss rate of the same host.
pub(crate) fn loss(host: &str, percent: u8) -> String {
    let mut text = format!("flush chain bridge {TABLE} from_{host}\nflush chain bridge {TABLE} to_{host}\n");
    if percent > 0 {
        let random = format!("numgen random mod 100 < {percent} drop");
        let _ = writeln!(text, "add rule bridge {TABLE} from_{host} iifname \"{host}\" {random}");
        let _ = writeln!(text, "add rule bridge {TABLE} to_{host} oifname \"{host}\" {random}");
    }
    text
}

#[cfg(test)]
mod tests;
