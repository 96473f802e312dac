//! Reads the host's IPv4 routes from the kernel routing table.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::facts::{NetworkUser, UsedNetwork};

/// The flag of a route that is up.
const UP: u32 = 1;
/// The flag of a route that rejects packets. JACO installs one for its address pool.
const REJECT: u32 = 0x200;

/// Returns all routes except the default route, which covers every address and so reserves none.
pub fn routes() -> Vec<UsedNetwork> {
    parse(&std::fs::read_to_string("/proc/net/route").unwrap_or_default())
}

fn parse(table: &str) -> Vec<UsedNetwork> {
    table.lines().skip(1).filter_map(parse_line).filter(|used| used.network.prefix_len() > 0).collect()
}

fn parse_line(line: &str) -> Option<UsedNetwork> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [interface, destination, _, flags, _, _, _, mask, ..] = fields[..] else { return None };
    if u32::from_str_radix(flags, 16).ok()? & (UP | REJECT) != UP {
        return None;
    }
    // Addresses are in host byte order.
    let address = |text: &str| u32::from_str_radix(text, 16).ok().map(|number| Ipv4Addr::from(number.to_ne_bytes()));
    let network = Ipv4Net::with_netmask(address(destination)?, address(mask)?).ok()?;
    Some(UsedNetwork { network, user: NetworkUser::Route(interface.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_endian = "little")]
    #[test]
    fn networks_and_their_interfaces_are_read() {
        let table = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
            eth0\t00000000\t0100A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
            wg0\t0000000A\t00000000\t0001\t0\t0\t0\t000000FF\t0\t0\t0\n\
            gone\t0000A8C0\t00000000\t0000\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
            garbage\n";
        let by = NetworkUser::Route("wg0".to_owned());
        assert_eq!(parse(table), [UsedNetwork { network: "10.0.0.0/8".parse().unwrap(), user: by }]);
    }
}
