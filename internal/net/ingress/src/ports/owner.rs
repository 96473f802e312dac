//! Uses the kernel's socket tables to identify the process that is using an unavailable port.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use jaco_types::Protocol;

use super::port::PortKey;

const IN_USE: &str = "port in use by another process";
/// State LISTEN in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Maximum number of ports whose owners are looked up. Each lookup scans all processes, and a deployment may publish a
/// thousand ports.
const MAX_LOOKUPS: usize = 4;
/// How long the owner of a port is cached.
const OWNER_TTL: Duration = Duration::from_secs(60);

/// A socket that is bound to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Socket {
    inode: u64,
    user: u32,
}

/// Caches the port owners. Ports are retried every second, which is too often for a new lookup.
#[derive(Default)]
pub(super) struct PortOwners {
    cache: BTreeMap<PortKey, (Instant, String)>,
}

impl PortOwners {
    /// Explains why a port cannot be opened, and names the process that uses it if that process is visible.
    pub(super) fn explain(&mut self, key: PortKey, error: &io::Error) -> String {
        if error.kind() != io::ErrorKind::AddrInUse {
            return format!("failed to open the port: {error}");
        }
        let now = Instant::now();
        match self.cache.get(&key) {
            Some((since, text)) if now.duration_since(*since) < OWNER_TTL => text.clone(),
            None if self.cache.len() >= MAX_LOOKUPS => IN_USE.to_owned(),
            Some(_) | None => {
                let text = describe_owner(key);
                self.cache.insert(key, (now, text.clone()));
                text
            }
        }
    }

    /// Forgets ports that have been opened or are no longer published.
    pub(super) fn retain(&mut self, is_unavailable: impl Fn(&PortKey) -> bool) {
        self.cache.retain(|key, _| is_unavailable(key));
    }
}

fn describe_owner(key: PortKey) -> String {
    let Some(socket) = find_socket(key) else { return IN_USE.to_owned() };
    match find_process(socket) {
        Some(name) => format!("{IN_USE} ({name})"),
        None => format!("{IN_USE} (owned by user ID {})", socket.user),
    }
}

fn find_socket((protocol, port): PortKey) -> Option<Socket> {
    let tables = match protocol {
        Protocol::Tcp => ["/proc/net/tcp", "/proc/net/tcp6"],
        Protocol::Udp => ["/proc/net/udp", "/proc/net/udp6"],
    };
    tables.iter().find_map(|table| find_socket_in(&fs::read_to_string(table).ok()?, protocol, port))
}

fn find_socket_in(table: &str, protocol: Protocol, port: u16) -> Option<Socket> {
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (_, local) = fields.get(1)?.rsplit_once(':')?;
        let is_open = protocol == Protocol::Udp || *fields.get(3)? == LISTEN;
        if !is_open || u16::from_str_radix(local, 16).ok()? != port {
            return None;
        }
        Some(Socket { user: fields.get(7)?.parse().ok()?, inode: fields.get(9)?.parse().ok()? })
    })
}

/// Returns the name of the process that has the socket open, or `None` if its user's processes are not visible to this
/// process.
fn find_process(socket: Socket) -> Option<String> {
    let socket_link = format!("socket:[{}]", socket.inode);
    let process =
        fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path()).find(|path| has_open(path, &socket_link))?;
    fs::read_to_string(process.join("comm")).ok().map(|name| name.trim().to_owned())
}

fn has_open(process: &Path, socket_link: &str) -> bool {
    let Ok(descriptors) = fs::read_dir(process.join("fd")) else { return false };
    descriptors
        .flatten()
        .any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|to| to.as_os_str() == socket_link))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_that_has_a_port_is_found() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
            0: 0100007F:1F90 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 0 20 4 30 10 -1\n   \
            1: 00000000:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000    33        0 4711 1 0 100 0 0 10 0\n   \
            garbage\n";
        assert_eq!(find_socket_in(table, Protocol::Tcp, 8080), Some(Socket { inode: 4711, user: 33 }));
        assert_eq!(find_socket_in(table, Protocol::Tcp, 8081), None);
    }

    #[test]
    fn process_of_the_same_user_is_named() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let key = (Protocol::Tcp, listener.local_addr().unwrap().port());
        let text = PortOwners::default().explain(key, &io::ErrorKind::AddrInUse.into());
        let own = fs::read_to_string("/proc/self/comm").unwrap();
        assert_eq!(text, format!("port in use by another process ({})", own.trim()));
    }

    #[test]
    fn only_a_few_of_a_thousand_busy_ports_are_looked_up() {
        let mut owners = PortOwners::default();
        for port in 1..=1_000 {
            owners.explain((Protocol::Tcp, port), &io::ErrorKind::AddrInUse.into());
        }
        assert_eq!(owners.cache.len(), MAX_LOOKUPS);
        owners.retain(|_| false);
        assert!(owners.cache.is_empty());
    }
}
