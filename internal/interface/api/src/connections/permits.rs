//! Limits the open connections on a port: in total, per address and per identity.
//!
//! Every connection takes a permit. Until its caller is authenticated, the permit is only *borrowed*: if none is free,
//! a new connection evicts the oldest connection with a borrowed permit. In a flood, idle connections therefore evict
//! each other and lock nobody out. Once the caller is authenticated by a certificate or token, the connection owns its
//! permit, which then counts against that identity. An identity that has reached its limit borrows any additional
//! permits. Some permits are reserved for peers with a certificate.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_identity::RemoteIdentity;
use jaco_types::{NodeId, client_network};
use tokio_util::sync::CancellationToken;

/// The address or identity whose limit a connection counts against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A client without a certificate, identified by its IP address, or by its /64 for IPv6.
    Address(IpAddr),
    /// An operator, by name.
    Operator(Arc<str>),
    /// A node, even with an expired certificate, which it can renew here.
    Node(NodeId),
}

impl Holder {
    /// Returns the holder of a connection whose handshake succeeded.
    pub(crate) fn of(identity: &RemoteIdentity, address: IpAddr) -> Holder {
        match identity {
            RemoteIdentity::None => Holder::Address(client_network(address)),
            RemoteIdentity::Operator { identity, .. } => Holder::Operator(identity.as_str().into()),
            RemoteIdentity::Node { node_id, .. } => Holder::Node(*node_id),
        }
    }
}

/// The maximum numbers of permits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PermitLimits {
    /// The total. Nodes are excluded, so that neither operators nor anonymous callers can lock a node out.
    pub(crate) total: usize,
    /// The part of the total that peers without a certificate can use.
    pub(crate) uncertified: usize,
    /// Per address.
    pub(crate) per_address: usize,
    /// Per operator or node.
    pub(crate) per_identity: usize,
}

/// The permits of one port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ConnectionPermits {
    limits: PermitLimits,
    table: Arc<Mutex<PermitTable>>,
}

/// The connections that have a permit, oldest first.
#[derive(Default)]
struct PermitTable {
    next_id: u64,
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    /// The holder when the connection was opened.
    initial_holder: Holder,
    /// The authenticated holder that owns the permit; `None` while it is borrowed.
    owner: Option<Holder>,
    /// Closes the connection when another one evicts it.
    close_token: CancellationToken,
}

impl Entry {
    /// Returns the holder that the permit currently counts against.
    fn holder(&self) -> &Holder {
        self.owner.as_ref().unwrap_or(&self.initial_holder)
    }
}

/// Whether a new connection gets a permit, and which connection it evicts.
#[derive(Debug, PartialEq, Eq)]
enum PermitDecision {
    Free,
    Evict(u64),
    Full,
}

impl ConnectionPermits {
    pub(crate) fn new(limits: PermitLimits) -> ConnectionPermits {
        ConnectionPermits { limits, table: Arc::default() }
    }

    fn table(&self) -> MutexGuard<'_, PermitTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a permit for a new connection, or returns `None` if none is available. The connection must close when the
    /// permit's `close_token` is canceled, which happens at the latest when `server` is canceled.
    pub(crate) fn take(&self, holder: Holder, server: &CancellationToken) -> Option<ConnectionPermit> {
        let mut table = self.table();
        match table.decide(&self.limits, &holder) {
            PermitDecision::Free => {}
            PermitDecision::Evict(id) => {
                if let Some(entry) = table.entries.remove(&id) {
                    entry.close_token.cancel();
                }
            }
            PermitDecision::Full => return None,
        }
        let id = table.next_id;
        table.next_id += 1;
        let close_token = server.child_token();
        let owner = (!matches!(holder, Holder::Address(_))).then(|| holder.clone());
        table.entries.insert(id, Entry { initial_holder: holder, owner, close_token: close_token.clone() });
        Some(ConnectionPermit { permits: self.clone(), id, close_token })
    }
}

impl PermitTable {
    fn decide(&self, limits: &PermitLimits, holder: &Holder) -> PermitDecision {
        let count = |predicate: &dyn Fn(&Holder) -> bool| self.count(predicate);
        let holder_count = count(&|other| other == holder);
        let (max, is_uncertified) = match holder {
            Holder::Address(_) => (limits.per_address, true),
            Holder::Operator(_) => (limits.per_identity, false),
            Holder::Node(_) if holder_count < limits.per_identity => return PermitDecision::Free,
            Holder::Node(_) => return PermitDecision::Full,
        };
        if holder_count >= max {
            return self.oldest_borrowed(|other| other == holder);
        }
        let uncertified = count(&|other| matches!(other, Holder::Address(_)));
        let total = uncertified + count(&|other| matches!(other, Holder::Operator(_)));
        if total >= limits.total || (is_uncertified && uncertified >= limits.uncertified) {
            return self.oldest_borrowed(|_| true);
        }
        PermitDecision::Free
    }

    fn count(&self, predicate: impl Fn(&Holder) -> bool) -> usize {
        self.entries.values().filter(|entry| predicate(entry.holder())).count()
    }

    fn oldest_borrowed(&self, predicate: impl Fn(&Holder) -> bool) -> PermitDecision {
        let oldest = self.entries.iter().find(|(_, entry)| entry.owner.is_none() && predicate(entry.holder()));
        oldest.map_or(PermitDecision::Full, |(id, _)| PermitDecision::Evict(*id))
    }
}

/// A connection's permit, which is released when dropped.
pub(crate) struct ConnectionPermit {
    permits: ConnectionPermits,
    id: u64,
    /// Canceled when another connection evicts this one, or when the server stops.
    pub(crate) close_token: CancellationToken,
}

impl ConnectionPermit {
    /// Assigns the permit to this authenticated caller, so that the connection cannot be evicted. Has no effect if the
    /// caller has already reached its limit.
    pub(crate) fn assign_to(&self, caller: Holder) {
        let mut table = self.permits.table();
        let held_count = table.count(|holder| *holder == caller);
        if let Some(entry) = table.entries.get_mut(&self.id)
            && entry.owner.as_ref() != Some(&caller)
            && held_count < self.permits.limits.per_identity
        {
            entry.owner = Some(caller);
        }
    }

    /// Marks the permit as borrowed again, for example after a revocation.
    pub(crate) fn mark_borrowed(&self) {
        if let Some(entry) = self.permits.table().entries.get_mut(&self.id) {
            entry.owner = None;
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.permits.table().entries.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: PermitLimits = PermitLimits { total: 4, uncertified: 3, per_address: 2, per_identity: 2 };

    fn address(text: &str) -> Holder {
        Holder::of(&RemoteIdentity::None, text.parse().unwrap())
    }

    fn operator(name: &str) -> Holder {
        Holder::Operator(name.into())
    }

    #[test]
    fn a_new_connection_evicts_the_oldest_of_its_address_then_the_oldest_overall() {
        let permits = ConnectionPermits::new(LIMITS);
        let server = CancellationToken::new();
        let take = |holder| permits.take(holder, &server).unwrap();
        let (first, second) = (take(address("192.0.2.1")), take(address("192.0.2.1")));
        let third = take(address("192.0.2.1"));
        assert!(first.close_token.is_cancelled() && !second.close_token.is_cancelled(), "an address has two permits");
        let fourth = take(address("192.0.2.2"));
        let _fifth = take(address("192.0.2.3"));
        assert!(second.close_token.is_cancelled(), "strangers have three");
        assert!(!third.close_token.is_cancelled() && !fourth.close_token.is_cancelled());
        drop((first, second));
        assert_eq!(permits.table().entries.len(), 3, "a permit that was given on is not freed twice");
    }

    #[test]
    fn an_authenticated_connection_is_never_evicted() {
        let permits = ConnectionPermits::new(LIMITS);
        let server = CancellationToken::new();
        let take = |holder| permits.take(holder, &server);
        let [eve, kim] = [(); 2].map(|()| take(address("192.0.2.1")).unwrap());
        eve.assign_to(operator("eve"));
        kim.assign_to(operator("kim"));
        let borrowed = [(); 2].map(|()| take(address("192.0.2.1")).unwrap());
        assert!(
            !eve.close_token.is_cancelled() && !kim.close_token.is_cancelled(),
            "nor does it count for its address"
        );
        let _fifth = take(address("192.0.2.2")).unwrap();
        assert!(borrowed[0].close_token.is_cancelled(), "there are four in all");
        let node = || take(Holder::Node(NodeId(7)));
        let _nodes = [node().unwrap(), node().unwrap()];
        assert!(node().is_none(), "each node has its own");
        borrowed[1].assign_to(operator("eve"));
        assert!(take(operator("eve")).is_none(), "eve has two");
    }

    #[test]
    fn an_identity_keeps_permits_up_to_its_limit_and_none_after_revocation() {
        let permits = ConnectionPermits::new(LIMITS);
        let server = CancellationToken::new();
        let take = |host| permits.take(address(&format!("192.0.2.{host}")), &server).unwrap();
        let held = [1, 2, 3, 4].map(|host| {
            let permit = take(host);
            permit.assign_to(operator("eve"));
            permit
        });
        let ended = || held.each_ref().map(|permit| permit.close_token.is_cancelled());
        let _new = take(9);
        assert_eq!(ended(), [false, false, true, false], "eve keeps two");
        held[0].mark_borrowed();
        let _other = take(8);
        assert_eq!(ended(), [true, false, true, false]);
    }
}
