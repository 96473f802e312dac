//! Records which replica last used each address, so that an address is reassigned to another replica as late as
//! possible. Does no I/O.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

/// Enough for the addresses of 64 full subnets.
const MAX_ENTRIES: usize = 4096;

/// Addresses and the replicas that they were assigned to, oldest first.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct History(VecDeque<(Ipv4Addr, String)>);

impl History {
    /// Picks a free address: one that the replica used before, else a never-used one, else the least recently assigned
    /// one.
    pub(super) fn take(&mut self, replica: &str, free: &[Ipv4Addr]) -> Option<Ipv4Addr> {
        let free_entries: Vec<&(Ipv4Addr, String)> =
            self.0.iter().filter(|(address, _)| free.contains(address)).collect();
        let previous = free_entries.iter().find(|(_, owner)| owner == replica).map(|(address, _)| address);
        let never_used = || free.iter().find(|address| free_entries.iter().all(|(other, _)| other != *address));
        let address = *previous.or_else(never_used).or(free_entries.first().map(|(address, _)| address))?;
        self.0.retain(|(other, _)| *other != address);
        self.0.push_back((address, replica.to_owned()));
        if self.0.len() > MAX_ENTRIES {
            self.0.pop_front();
        }
        Some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_reuses_its_own_addresses_and_takes_those_of_others_last() {
        let mut history = History::default();
        let mut take = |replica, free: &[u8]| {
            let free: Vec<Ipv4Addr> = free.iter().map(|last| [10, 0, 0, *last].into()).collect();
            history.take(replica, &free).map(|address| address.octets()[3])
        };
        assert_eq!([take("web", &[1, 2, 3]), take("web", &[2, 3])], [Some(1), Some(2)]);
        assert_eq!([take("db", &[1, 3]), take("web", &[4, 1])], [Some(3), Some(1)]);
        assert_eq!([take("job", &[1, 2]), take("job", &[])], [Some(2), None]);
    }
}
