//! Finds the processes that listen on TCP ports, using `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::facts::{Listener, Port, PortUser};

/// The LISTEN state in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Finds the processes that use these ports. Only root can see the names of other users' processes.
pub fn port_users(ports: &[(Listener, u16)]) -> Vec<Port> {
    let mut sockets: BTreeMap<u16, BTreeSet<u64>> = BTreeMap::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        for (port, inode) in listening(&fs::read_to_string(table).unwrap_or_default()) {
            sockets.entry(port).or_default().insert(inode);
        }
    }
    sockets.retain(|port, _| ports.iter().any(|(_, wanted)| wanted == port));
    let names = processes_by_socket(&sockets.values().flatten().copied().collect());
    let user_of = |port: &u16| {
        let Some(inodes) = sockets.get(port) else { return PortUser::Free };
        let found: BTreeSet<&String> = inodes.iter().filter_map(|inode| names.get(inode)).flatten().collect();
        if found.is_empty() { PortUser::Unknown } else { PortUser::Processes(found.into_iter().cloned().collect()) }
    };
    ports.iter().map(|(listener, port)| Port { listener: *listener, number: *port, user: user_of(port) }).collect()
}

/// Returns the port and inode of each listening socket in one kernel table.
fn listening(table: &str) -> Vec<(u16, u64)> {
    table.lines().skip(1).filter_map(listening_line).collect()
}

fn listening_line(line: &str) -> Option<(u16, u64)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    if state != LISTEN {
        return None;
    }
    let (_, port) = local.rsplit_once(':')?;
    Some((u16::from_str_radix(port, 16).ok()?, inode.parse().ok()?))
}

/// Returns, for each socket, the names of all processes that have it open. There may be several, because systemd holds
/// sockets for its units.
fn processes_by_socket(wanted: &BTreeSet<u64>) -> BTreeMap<u64, BTreeSet<String>> {
    let mut found: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let path = process.path();
        let open: BTreeSet<u64> = open_sockets(&path).filter(|inode| wanted.contains(inode)).collect();
        if open.is_empty() {
            continue;
        }
        let Ok(name) = fs::read_to_string(path.join("comm")) else { continue };
        for inode in open {
            found.entry(inode).or_default().insert(name.trim().to_owned());
        }
    }
    found
}

fn open_sockets(process: &Path) -> impl Iterator<Item = u64> {
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    descriptors.filter_map(|descriptor| {
        let target = fs::read_link(descriptor.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listening_sockets_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
            0: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 0 100 0 0 10 0\n   \
            1: 0100007F:01BB 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 0 20 4 30 10 -1\n   \
            garbage\n";
        assert_eq!(listening(table), [(80, 4711)]);
        assert_eq!(listening(""), []);
    }

    #[test]
    fn all_holders_of_a_port_are_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        // A second process has the same socket open, as systemd does for its units.
        let mut second = std::process::Command::new("sleep");
        let mut second =
            second.arg("60").stdin(std::os::fd::OwnedFd::from(listener.try_clone().unwrap())).spawn().unwrap();
        let own = fs::read_to_string("/proc/self/comm").unwrap().trim().to_owned();
        let found = port_users(&[(Listener::Http, port)]);
        second.kill().unwrap();
        second.wait().unwrap();
        let PortUser::Processes(names) = &found[0].user else { panic!("{found:?}") };
        assert!(names.contains(&own) && names.contains(&"sleep".to_owned()), "{names:?}");
    }
}
