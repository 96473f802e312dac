//! Keeps the nftables table `inet jaco` in its desired state, and detects when another process modifies it.

pub(crate) mod accept_rules;
pub(crate) mod conntrack;
pub(crate) mod container;
mod encode;
mod expressions;
mod reset;
mod sandboxes;
mod syn_filter;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;

use crate::netlink::{APPEND, Attribute, CREATE, DUMP, Message, Received, Socket, if_present, text};
use encode::{TABLE, message};
pub use sandboxes::SandboxPolicy;
pub(crate) use syn_filter::SynFilter;
pub(crate) use table::TAILSCALE_PORT;
pub use table::{Bridge, KernelPort, Policy, WorkerAccess};
use table::{COUNTING_CHAINS, ElementChanges, Set, Table};

/// Maximum number of reads before the table counts as modified. A listing can miss entries while another process
/// modifies any nftables table.
const MAX_READ_ATTEMPTS: usize = 3;

/// Why the table could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    /// The kernel rejected the table.
    #[error(
        "the kernel rejected the nftables table `inet jaco`: {0}; jacod requires nftables with nat and fib support, \
         and CAP_NET_ADMIN"
    )]
    Rejected(#[from] io::Error),
    /// The kernel accepted the table, but lists different contents.
    #[error(
        "the nftables table `inet jaco` differs from what jacod just wrote; stop the process that modifies it (find \
         it with `nft monitor`)"
    )]
    SelfTest,
}

impl FirewallError {
    fn is_missing_module(&self) -> bool {
        matches!(self, FirewallError::Rejected(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EOPNOTSUPP)))
    }
}

/// Counts of container connection attempts through the WireGuard mesh, or of DNS queries, since the table was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    /// The attempts that JACO's table accepted.
    pub(crate) allowed: u64,
    /// The attempts that all other tables accepted too.
    pub(crate) forwarded: u64,
}

/// The firewall in the calling thread's network namespace. The table remains when this value is dropped.
#[derive(Debug)]
pub struct Firewall {
    socket: Socket,
    /// The applied policy; `None` initially and after a failure.
    applied: Option<Policy>,
    /// False once the kernel has reported that it lacks the modules for sandbox connection limits.
    can_limit_connections: bool,
}

impl Firewall {
    /// Connects to the kernel.
    pub fn open() -> io::Result<Self> {
        Ok(Firewall { socket: Socket::netfilter()?, applied: None, can_limit_connections: true })
    }

    /// Applies a policy in one transaction. If only bridges and subnets have changed, only their set elements are
    /// written.
    pub fn apply(&mut self, mut policy: Policy) -> Result<(), FirewallError> {
        policy.sandboxes.limits_connections &= self.can_limit_connections;
        if !policy.sandboxes.limits_connections {
            return self.write(policy);
        }
        let mut without_limits = policy.clone();
        without_limits.sandboxes.limits_connections = false;
        let Err(error) = self.write(policy) else { return Ok(()) };
        // Retry without the limits. Otherwise, on a kernel without these modules, one sandbox template would break the
        // firewall for all deployments.
        self.write(without_limits)?;
        tracing::warn!(%error, "cannot limit sandbox connections; the kernel modules nft_connlimit and nft_limit are required");
        self.can_limit_connections = !error.is_missing_module();
        Ok(())
    }

    fn write(&mut self, policy: Policy) -> Result<(), FirewallError> {
        let previous = self.applied.take();
        let changes = previous.as_ref().and_then(|previous| policy.changed_elements(previous));
        let is_applied = changes.is_some_and(|changes| self.change_elements(&changes).is_ok());
        if !is_applied {
            self.replace(&policy.table())?;
            if let Err(error) = conntrack::delete_stale_udp_flows(&self.socket, previous.as_ref(), &policy) {
                tracing::warn!(%error, "cannot delete the conntrack entries of UDP flows to removed replicas; they \
                                        remain until the flows are idle");
            }
        }
        self.applied = Some(policy);
        Ok(())
    }

    /// Whether another process has modified the table. If so, the next [`Firewall::apply`] replaces it.
    pub fn has_drifted(&mut self) -> bool {
        let has_drifted = self.applied.as_ref().is_some_and(|policy| !self.matches_kernel(&policy.table()));
        if has_drifted {
            self.applied = None;
        }
        has_drifted
    }

    /// Deletes the table, if it exists.
    pub(crate) fn remove(self) -> io::Result<()> {
        if_present(self.commit(vec![message(libc::NFT_MSG_DELTABLE, 0, encode::table())])).map(drop)
    }

    /// Whether firewalld is active on this host. firewalld has its own table, where JACO's accept rules have no effect.
    pub(crate) fn has_firewalld(&self) -> bool {
        self.has_table("firewalld")
    }

    /// Whether no daemon has written JACO's table since the host booted.
    pub(crate) fn is_after_boot(&self) -> bool {
        !self.has_table(TABLE)
    }

    fn has_table(&self, name: &str) -> bool {
        self.socket.call(&[message(libc::NFT_MSG_GETTABLE, 0, vec![text(encode::TABLE_NAME, name)])]).is_ok()
    }

    /// Returns the counts for connections from the mesh, connections into the mesh, and DNS queries. Reads the earlier
    /// chains first, so that a packet in transit does not count as dropped.
    pub(crate) fn attempts(&self) -> io::Result<Vec<Attempts>> {
        let [allowed, forwarded] = COUNTING_CHAINS.map(|(chains, _)| {
            let mut rules = Vec::new();
            for chain in chains {
                let filter = vec![text(encode::TABLE_NAME, TABLE), text(encode::RULE_CHAIN, chain)];
                rules.extend(self.socket.call(&[message(libc::NFT_MSG_GETRULE, DUMP, filter)])?);
            }
            io::Result::Ok(Vec::from_iter(rules.iter().map(|rule| encode::read_packets(Received(rule)))))
        });
        Ok(allowed?.into_iter().zip(forwarded?).map(|(allowed, forwarded)| Attempts { allowed, forwarded }).collect())
    }

    fn change_elements(&self, changes: &ElementChanges) -> io::Result<()> {
        let removals = changes.removed.iter().flat_map(|set| encode::elements(libc::NFT_MSG_DELSETELEM, set));
        let additions = changes.added.iter().flat_map(|set| encode::elements(libc::NFT_MSG_NEWSETELEM, set));
        self.commit(removals.chain(additions).collect())
    }

    fn replace(&self, table: &Table) -> Result<(), FirewallError> {
        if self.matches_kernel(table) {
            return Ok(());
        }
        let has_meters = table.sets.iter().any(Set::is_meter);
        if has_meters && self.commit(replace_rules_and_sets(table)).is_ok() && self.matches_kernel(table) {
            return Ok(());
        }
        // The first message ensures that the second has a table to delete.
        let mut messages = vec![
            message(libc::NFT_MSG_NEWTABLE, CREATE, vec![text(encode::TABLE_NAME, TABLE)]),
            message(libc::NFT_MSG_DELTABLE, 0, encode::table()),
            message(libc::NFT_MSG_NEWTABLE, CREATE, encode::table()),
        ];
        messages.extend(new_sets(table.sets.iter()));
        messages.extend(encode::chains(table).map(|chain| message(libc::NFT_MSG_NEWCHAIN, CREATE, chain)));
        messages.extend(new_rules(table));
        self.commit(messages)?;
        if self.matches_kernel(table) { Ok(()) } else { Err(FirewallError::SelfTest) }
    }

    fn commit(&self, messages: Vec<Message>) -> io::Result<()> {
        if messages.is_empty() {
            return Ok(());
        }
        self.socket.call(&encode::transaction(messages)).map(drop)
    }

    /// Whether the kernel has exactly this table: every chain, every rule in order, and every set element.
    fn matches_kernel(&self, table: &Table) -> bool {
        (0..MAX_READ_ATTEMPTS).any(|_| {
            self.dump_matches(libc::NFT_MSG_GETTABLE, [encode::table()].into_iter())
                && self.dump_matches(libc::NFT_MSG_GETCHAIN, encode::chains(table))
                && self.dump_matches(libc::NFT_MSG_GETRULE, encode::rules(table))
                && table.sets.iter().all(|set| set.is_meter() || self.elements_match(set))
        })
    }

    fn dump_matches(&self, request: i32, mut expected: impl Iterator<Item = Vec<Attribute>>) -> bool {
        let Ok(responses) = self.socket.call(&[message(request, DUMP, vec![text(encode::TABLE_NAME, TABLE)])]) else {
            return false;
        };
        let mut found = responses.iter().map(|body| Received(body)).filter(|body| is_about_our_table(*body));
        let is_next =
            |expected: Vec<Attribute>| found.next().is_some_and(|body| body.after(encode::HEADER).has_all(&expected));
        expected.all(is_next) && found.next().is_none()
    }

    fn elements_match(&self, set: &Set) -> bool {
        let Ok(responses) = self.socket.call(&[message(libc::NFT_MSG_GETSETELEM, DUMP, encode::set_name(set))]) else {
            return false;
        };
        let found: BTreeSet<_> = responses.iter().flat_map(|body| encode::read_elements(Received(body))).collect();
        found.iter().eq(set.elements.keys())
    }
}

/// Returns the messages that replace a table's rules and sets, but not its meters, which track the sandboxes' open
/// connections.
fn replace_rules_and_sets(table: &Table) -> Vec<Message> {
    let plain_sets = || table.sets.iter().filter(|set| !set.is_meter());
    let mut messages = vec![message(libc::NFT_MSG_DELRULE, 0, vec![text(encode::TABLE_NAME, TABLE)])];
    messages.extend(plain_sets().map(|set| message(libc::NFT_MSG_DELSET, 0, encode::set_name(set))));
    messages.extend(new_sets(plain_sets()));
    messages.extend(new_rules(table));
    messages
}

fn new_sets<'a>(sets: impl Iterator<Item = &'a Set>) -> Vec<Message> {
    let mut messages = Vec::new();
    for (set, id) in sets.zip(1..) {
        messages.push(message(libc::NFT_MSG_NEWSET, CREATE, encode::set(set, id)));
        messages.extend(encode::elements(libc::NFT_MSG_NEWSETELEM, set));
    }
    messages
}

fn new_rules(table: &Table) -> impl Iterator<Item = Message> {
    encode::rules(table).map(|rule| message(libc::NFT_MSG_NEWRULE, CREATE | APPEND, rule))
}

/// Whether an nftables message refers to JACO's table.
pub(crate) fn is_about_our_table(body: Received<'_>) -> bool {
    body.after(encode::HEADER).get(encode::TABLE_NAME).text() == TABLE
}

/// Whether an nftables message reports the deletion of a table, chain or rule that may have included one of the
/// [`accept_rules`].
pub(crate) fn may_remove_accept_rule(kind: u16, body: Received<'_>) -> bool {
    let chain = body.after(encode::HEADER).get(encode::RULE_CHAIN).text();
    let is_table_deleted = kind == encode::kind(libc::NFT_MSG_DELTABLE);
    let is_rule_deleted = kind == encode::kind(libc::NFT_MSG_DELRULE);
    is_table_deleted || (is_rule_deleted && accept_rules::RULES.iter().any(|rule| rule.chain == chain))
}
