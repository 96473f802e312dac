//! Tests floating IPs on two hosts that share a cable.

use std::net::{TcpListener, TcpStream};

use super::*;
use crate::testing::Namespace;

const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(200);
const MAC: &str = "02:00:00:00:00:01";

fn hosts(test: &str) -> Option<[Namespace; 2]> {
    let hosts = [Namespace::new(test)?, Namespace::new(test)?];
    hosts[0].shell(&format!("ip link add eth0 address {MAC} type veth peer name eth0 netns {}", hosts[1].path()));
    for (host, number) in hosts.iter().zip(1..) {
        host.shell(&format!(
            "ip link set eth0 up; ip address add 192.0.2.{number}/24 dev eth0
             for prefix in 2001:db8 fe80; do ip address add $prefix::{number}/64 dev eth0 nodad; done"
        ));
    }
    // The kernel reports the carrier asynchronously.
    hosts.iter().for_each(|host| _ = host.shell("until ip link show eth0 | grep -q 'state UP'; do sleep 0.05; done"));
    Some(hosts)
}

fn find(address: IpAddr) -> FloatingAddress {
    FloatingAddress::find(address, "").unwrap().unwrap()
}

#[test]
fn an_assigned_address_responds_to_probes_and_its_announcement_replaces_a_cached_mac() {
    let Some([holder, other]) = hosts("an_assigned_address_responds_to_probes") else { return };
    for address in ["192.0.2.100", "2001:db8::100"].map(|text| text.parse().unwrap()) {
        let probe = |timeout| other.inside(|| find(address).find_other_owner(timeout).unwrap());
        assert_eq!(probe(SHORT), None);
        holder.inside(|| find(address).assign(LONG).and_then(|()| find(address).assign(LONG))).unwrap();
        assert_eq!(holder.inside(|| find(address).presence), Presence::Assigned);
        assert_eq!(probe(LONG).as_deref(), Some(MAC));
        assert_eq!(holder.inside(|| find(address).find_other_owner(SHORT).unwrap()), None, "{address}");

        other.shell(&format!("ip neighbor replace {address} dev eth0 lladdr 02:00:00:00:00:99 nud stale"));
        holder.inside(|| find(address).announce()).unwrap();
        other.shell(&format!("timeout 20 sh -c 'until ip neighbor show {address} | grep {MAC}; do sleep 0.05; done'"));

        holder.inside(|| find(address).release().and_then(|()| find(address).release())).unwrap();
        assert_eq!(holder.inside(|| find(address).presence), Presence::Absent);
    }
}

#[test]
fn the_owner_is_found_although_the_first_probe_is_lost() {
    let Some([holder, other]) = hosts("the_owner_is_found_although_the_first_probe_is_lost") else { return };
    holder.shell(
        "nft 'table netdev t { chain c {
            type filter hook ingress device eth0 priority 0
            arp daddr ip 192.0.2.100 numgen inc mod 2 0 drop
            icmpv6 type nd-neighbor-solicit ip6 daddr ff02::1:ff00:100 numgen inc mod 2 0 drop
         }; }'",
    );
    for address in ["192.0.2.100", "2001:db8::100"].map(|text| text.parse().unwrap()) {
        holder.inside(|| find(address).assign(LONG)).unwrap();
        let owner = other.inside(|| find(address).find_other_owner(LONG / 6).unwrap());
        assert_eq!(owner.as_deref(), Some(MAC), "{address}");
    }
}

#[test]
fn an_address_that_is_not_renewed_expires() {
    let Some([holder, _other]) = hosts("an_address_that_is_not_renewed_expires") else { return };
    for address in ["192.0.2.100", "2001:db8::100"] {
        holder.inside(|| find(address.parse().unwrap()).assign(Duration::from_secs(2))).unwrap();
    }
    assert_eq!(holder.shell("ip address | grep -c '100/.*scope global'"), "2\n");
    holder.shell("timeout 20 sh -c 'while ip address | grep 100/; do sleep 0.1; done'");
}

#[test]
fn only_a_running_interface_in_the_subnet_is_found_and_a_static_address_is_never_released() {
    let Some([host, other]) = hosts("only_a_running_interface_in_the_subnet_is_found") else { return };
    let presence = |address: &str, interface: &str| {
        host.inside(|| FloatingAddress::find(address.parse().unwrap(), interface).unwrap().map(|found| found.presence))
    };
    assert_eq!([presence("198.51.100.1", ""), presence("192.0.2.9", "eth1")], [None; 2]);
    assert_eq!([presence("192.0.2.0", ""), presence("192.0.2.255", "eth0")], [Some(Presence::Reserved); 2]);
    assert_eq!(presence("198.51.100.1", "eth0"), Some(Presence::Absent));
    host.inside(|| find([192, 0, 2, 1].into()).release()).unwrap();
    assert_eq!(presence("192.0.2.1", ""), Some(Presence::Static));
    other.shell("ip link set eth0 down");
    host.shell("while ip link show eth0 | grep -q 'state UP'; do sleep 0.05; done");
    assert_eq!(presence("192.0.2.9", ""), None);
}

#[test]
fn new_connections_wait_while_they_are_held_and_open_ones_are_counted() {
    let Some([holder, client]) = hosts("new_connections_wait_while_they_are_held") else { return };
    let listener = holder.inside(|| TcpListener::bind("[::]:80").unwrap());
    for address in ["192.0.2.100", "2001:db8::100"].map(|text| text.parse().unwrap()) {
        let floating = holder.inside(|| find(address));
        let connect = |timeout| client.inside(|| TcpStream::connect_timeout(&(address, 80).into(), timeout));
        let has_connections = || holder.inside(|| floating.has_connections().unwrap());
        holder.inside(|| floating.assign(LONG)).unwrap();
        let mut open = connect(LONG).unwrap();
        let (accepted, _) = listener.accept().unwrap();

        let filter = holder.inside(|| floating.hold_new_connections().unwrap());
        assert_eq!(connect(SHORT).unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(has_connections());
        drop(accepted);
        assert_eq!(io::Read::read(&mut open, &mut [0]).unwrap(), 0);
        drop(open);
        holder.shell("timeout 20 sh -c 'while ss -Htn | grep .; do sleep 0.05; done'");
        assert!(!has_connections());

        drop(filter);
        let _open = connect(LONG).unwrap();
        listener.accept().unwrap();
    }
}

#[test]
fn a_connection_that_the_kernel_forwards_is_counted_until_both_sides_close_it() {
    let Some([holder, client]) = hosts("a_connection_that_the_kernel_forwards") else { return };
    let (address, listener) =
        (IpAddr::from([192, 0, 2, 100]), holder.inside(|| TcpListener::bind("0.0.0.0:80").unwrap()));
    let floating = holder.inside(|| find(address));
    holder.inside(|| floating.assign(LONG)).unwrap();
    holder.shell("nft 'table ip t { chain c { type nat hook prerouting priority 0; dnat to 192.0.2.1; }; }'");
    let open = client.inside(|| TcpStream::connect((address, 80))).unwrap();
    let accepted = listener.accept().unwrap();
    assert!(holder.inside(|| floating.has_connections().unwrap()));
    drop((accepted, open));
    holder.shell("timeout 20 sh -c 'while ss -Htn | grep .; do sleep 0.05; done'");
    assert!(!holder.inside(|| floating.has_connections().unwrap()));
}
