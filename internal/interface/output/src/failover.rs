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

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DnsName {
    pub name: String,
    pub state: String,
    pub ttl_seconds: u32,
    pub addresses: Vec<String>,
    pub foreign_addresses: Vec<String>,
    pub failure: Option<String>,
}

#[derive(Serialize)]
pub struct DnsZone {
    pub name: String,
    pub provider: String,
}

#[derive(Serialize)]
pub struct DnsList {
    pub zones: Vec<DnsZone>,
    pub names: Vec<DnsName>,
}

#[derive(Serialize)]
pub struct RemovedDnsName {
    pub name: String,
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

impl From<v1::DnsName> for DnsName {
    fn from(v1::DnsName { name, ttl, state, addresses, foreign_addresses, failure }: v1::DnsName) -> Self {
        DnsName { name, state, ttl_seconds: ttl, addresses, foreign_addresses, failure: non_empty(failure) }
    }
}

impl From<v1::FailoverStatus> for DnsList {
    fn from(status: v1::FailoverStatus) -> Self {
        let zones = status.dns_zones.into_iter().map(|v1::DnsZone { name, provider }| DnsZone { name, provider });
        DnsList { zones: zones.collect(), names: status.dns_names.into_iter().map(Into::into).collect() }
    }
}

pub(super) fn dns_name_table(rows: &[DnsName], screen: Option<&Screen>) -> String {
    let mut table = Table::new(&["NAME", "STATE", "TTL", "ADDRESSES", "UNMANAGED"]);
    for DnsName { name, state, ttl_seconds, addresses, foreign_addresses, .. } in rows {
        let (own, foreign) = (list_or_dash(addresses), list_or_dash(foreign_addresses));
        table.row([name.clone(), state.clone(), format!("{ttl_seconds}s"), own, foreign]);
    }
    fit(&table, screen)
}

impl DnsList {
    fn text(&self, screen: Option<&Screen>) -> String {
        let mut zones = Table::new(&["ZONE", "PROVIDER"]);
        self.zones.iter().for_each(|zone| zones.row([zone.name.clone(), zone.provider.clone()]));
        let failures = failures(self.names.iter().map(|name| (&name.name, &name.failure)), screen);
        format!("{}\n{}{failures}", fit(&zones, screen), dns_name_table(&self.names, screen))
    }
}

impl Printable for DnsList {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        if self.zones.is_empty() {
            return screen.wrap("No DNS zones. To add one, see: jaco dns login --help\n");
        }
        self.text(Some(screen))
    }

    fn quiet(&self) -> String {
        self.names.iter().map(|name| one_line(&name.name) + "\n").collect()
    }
}

pub fn dns_logged_in(v1::DnsZone { name, provider }: v1::DnsZone) -> Sentence {
    let text = format!("Stored the credentials for {name}.\nTo point a name at the healthy nodes: jaco dns add NAME");
    Sentence::new(text, name.clone(), &DnsZone { name, provider })
}

pub fn dns_logged_out(name: String) -> Sentence {
    Sentence::new(format!("Removed the credentials for {name}."), name.clone(), &RemovedDnsName { name })
}

pub fn dns_name_added(name: v1::DnsName) -> Sentence {
    let text = format!("{} points to {}.", name.name, name.addresses.join(", "));
    Sentence::new(text, name.name.clone(), &DnsName::from(name))
}

pub fn dns_name_removed(name: String) -> Sentence {
    let text = format!("{name} is no longer managed. Its records were left as they are.");
    Sentence::new(text, name.clone(), &RemovedDnsName { name })
}
