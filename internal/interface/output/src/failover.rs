//! Formats the output of the `floating-ip` and `dns` subcommands, and their sections in `status`.

use jaco_proto::v1;
use serde::Serialize;

use super::simple::{Sentence, list_or_dash, notes};
use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;
use crate::text::one_line;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FloatingIp {
    pub address: String,
    pub state: String,
    pub hostname: Option<String>,
    pub candidates: Vec<String>,
    pub interface: Option<String>,
    pub hook: Option<String>,
    pub failure: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FloatingIps {
    pub floating_ips: Vec<FloatingIp>,
}

#[derive(Serialize)]
pub struct RemovedFloatingIp {
    pub address: String,
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

fn fit(table: &Table, screen: Option<&Screen>) -> String {
    screen.map_or_else(|| table.render(), |screen| table.fit(screen))
}

fn failures<'a>(rows: impl Iterator<Item = (&'a String, &'a Option<String>)>, screen: Option<&Screen>) -> String {
    let failed = rows.filter_map(|(subject, failure)| Some((true, format!("{subject}: {}", failure.as_ref()?))));
    notes(&Vec::from_iter(failed), screen)
}

impl From<v1::FloatingIp> for FloatingIp {
    fn from(v1::FloatingIp { address, interface, hook, state, hostname, candidates, failure }: v1::FloatingIp) -> Self {
        let [hostname, interface, hook, failure] = [hostname, interface, hook, failure].map(non_empty);
        FloatingIp { address, state, hostname, candidates, interface, hook, failure }
    }
}

pub(super) fn floating_ip_table(rows: &[FloatingIp], screen: Option<&Screen>) -> String {
    let mut table = Table::new(&["ADDRESS", "STATE", "NODE", "CANDIDATES", "METHOD"]);
    for ip in rows {
        let protocol = if ip.address.contains(':') { "NDP" } else { "ARP" };
        let method = match (&ip.hook, &ip.interface) {
            (Some(hook), _) => format!("hook {hook}"),
            (None, Some(interface)) => format!("{protocol} on {interface}"),
            (None, None) => protocol.to_owned(),
        };
        let (node, candidates) = (list_or_dash(&ip.hostname), list_or_dash(&ip.candidates));
        table.row([ip.address.clone(), ip.state.clone(), node, candidates, method]);
    }
    fit(&table, screen)
}

impl FloatingIps {
    fn text(&self, screen: Option<&Screen>) -> String {
        let rows = &self.floating_ips;
        floating_ip_table(rows, screen) + &failures(rows.iter().map(|ip| (&ip.address, &ip.failure)), screen)
    }
}

impl Printable for FloatingIps {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        if self.floating_ips.is_empty() {
            return screen.wrap("No floating IPs. To add one: jaco floating-ip add ADDRESS\n");
        }
        self.text(Some(screen))
    }

    fn quiet(&self) -> String {
        self.floating_ips.iter().map(|ip| one_line(&ip.address) + "\n").collect()
    }
}

pub fn floating_ip_active(ip: v1::FloatingIp) -> Sentence {
    let text = one_line(&format!("Floating IP {} is on node {}.", ip.address, ip.hostname));
    let ip = FloatingIp::from(ip);
    Sentence::new(text, &ip.address, &ip)
}

pub fn floating_ip_removed(address: String) -> Sentence {
    let view = RemovedFloatingIp { address };
    Sentence::new(format!("Removed floating IP {}.", view.address), &view.address, &view)
}
