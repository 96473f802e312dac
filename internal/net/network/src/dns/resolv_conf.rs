//! Reads the host's `resolv.conf`, and writes the containers' `resolv.conf` files.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use jaco_types::ContainerSpec;

use super::table::DOMAIN;

/// Docker's embedded DNS server, which exists only inside containers.
pub(crate) const DOCKER_DNS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Maximum number of search domains, and of options, in a container's file.
const MAX_WORDS: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostResolver {
    pub(crate) servers: Vec<IpAddr>,
    pub(crate) search: Vec<String>,
}

impl HostResolver {
    pub(crate) fn read() -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        HostResolver::of(&read("/etc/resolv.conf"), &read("/run/systemd/resolve/resolv.conf"))
    }

    /// Parses the host's configuration. `stub_upstreams` is the file in which systemd-resolved lists its own upstream
    /// servers. It is only a fallback, because only the stub resolves VPN names.
    pub(super) fn of(text: &str, stub_upstreams: &str) -> Self {
        let primary = HostResolver::parse(text);
        let stub_upstreams = HostResolver::parse(stub_upstreams);
        if primary.servers.is_empty() && !stub_upstreams.servers.is_empty() { stub_upstreams } else { primary }
    }

    fn parse(text: &str) -> Self {
        let mut found = HostResolver::default();
        for mut words in text.lines().map(str::split_whitespace) {
            match words.next() {
                Some("nameserver") => found.servers.extend(
                    words.next().and_then(|word| word.parse::<IpAddr>().ok()).filter(|server| *server != DOCKER_DNS),
                ),
                Some("search" | "domain") => found.search = words.map(str::to_owned).collect(),
                _ => {}
            }
        }
        found
    }
}

/// Renders a container's `resolv.conf`. With `ndots:0`, a service name is tried before any search domain. With a custom
/// `ndots`, the cluster domain is the first search domain.
pub(crate) fn text(gateway: Ipv4Addr, container: &ContainerSpec, host: &HostResolver) -> String {
    let words = |texts: &[String]| -> String {
        let words =
            texts.iter().flat_map(|text| text.split_whitespace()).filter(|word| *word != "." && word.len() < 256);
        words.take(MAX_WORDS).map(|word| format!(" {word}")).collect()
    };
    let search = words(if container.dns_search.is_empty() { &host.search } else { &container.dns_search });
    let options = words(&container.dns_options);
    let has_ndots = options.contains(" ndots:");
    let search = match (search.is_empty(), has_ndots) {
        (true, _) => search,
        (false, true) => format!("search {DOMAIN}{search}\n"),
        (false, false) => format!("search{search}\n"),
    };
    let ndots = if has_ndots { "" } else { " ndots:0" };
    format!("nameserver {gateway}\n{search}options{ndots}{options}\n")
}

/// Writes a file in place, because running containers have its inode mounted.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|found| found == text) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_resolv_conf() {
        jaco_fuzz::fuzz(
            ["nameserver 192.0.2.1\nnameserver 127.0.0.11\nsearch a.test . b.test\n", "domain a.test"],
            |data| {
                let host = HostResolver::parse(&String::from_utf8_lossy(data));
                assert!(!host.servers.contains(&DOCKER_DNS.into()));
                let gateway = Ipv4Addr::new(10, 0, 0, 1);
                let container = HostResolver::parse(&text(gateway, &ContainerSpec::default(), &host));
                assert_eq!(container.servers, [gateway]);
                assert!(container.search.len() <= MAX_WORDS);
            },
        );
    }
}
