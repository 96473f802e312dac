//! Adds, moves and removes floating IPs.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_controlplane::{accepts_traffic, move_floating_ip, next_holder};
use jaco_proto::v1;
use jaco_state::{Growth, Transaction, View, WatchFrom, update_once};
use jaco_types::{Actor, FloatingIp, Node, NodeId, UserError};
use tokio::time::timeout;

use super::{FloatingIps, Link};
use crate::error::FailoverError;
use crate::hook::{Hook, PROVIDER_TIMEOUT};
use crate::records::{changed, changing, view_for};
use crate::{Caller, status};

const MAX_FLOATING_IPS: usize = 16;
/// How long another machine has to respond for a new address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a holder to activate an address, not counting its hook.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping daemon waits for its addresses to move. systemd kills it after 30 s.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(15);

impl FloatingIps {
    /// Adds an address, or resumes a paused one, and waits until its first holder has succeeded or failed.
    ///
    /// Errors: `validation_failed`, `name_conflict`, `provider_failed`, `request_too_large`, `version_incompatible`.
    pub async fn add(
        &self,
        request: v1::AddFloatingIpRequest,
        caller: Caller<'_>,
    ) -> Result<v1::FloatingIp, UserError> {
        let ip = FloatingIp::new(parse(&request.address)?, request.interface, request.hook);
        if let Some(view) = view_for(&*self.store, caller).await?
            && !plan_add(&view, &ip, self.node, caller.identity)?.is_empty()
        {
            self.check(&view, &ip).await?;
            update_once(&*self.store, caller.request, |view| Ok(plan_add(view, &ip, self.node, caller.identity)?))
                .await?;
        }
        self.settled(ip.address).await
    }

    /// Moves an address to the named node or, without a name, to the best other candidate.
    ///
    /// Errors: `floating_ip_not_found`, `node_not_found`, `conflict`.
    pub async fn move_to(
        &self,
        address: &str,
        hostname: &str,
        caller: Caller<'_>,
    ) -> Result<v1::FloatingIp, UserError> {
        let address = parse(address)?;
        let plan = |view: &View| {
            let ip = find(view, address)?;
            let named = view.list::<Node>().find(|node| node.hostname.as_str().eq_ignore_ascii_case(hostname));
            let target = match named.map(|node| node.id) {
                Some(node) if ip.holder == Some(node) => return Ok(Transaction::new(caller.identity)),
                Some(node) if ip.candidates.contains(&node) && accepts_traffic(view, node) => Ok(node),
                Some(_) => Err(FailoverError::CannotMove { address, target: hostname.to_owned() }),
                None if hostname.is_empty() => next_holder(view, ip, |node| accepts_traffic(view, node))
                    .ok_or(FailoverError::NoOtherCandidate(address)),
                None => Err(FailoverError::NoSuchNode(jaco_http_client::printable(hostname))),
            }?;
            Ok(move_floating_ip(view, ip.moved_to(target), caller.identity, "requested"))
        };
        update_once(&*self.store, caller.request, plan).await?;
        self.settled(address).await
    }

    /// Removes an address, which the nodes then release. A provider's route is left as it is.
    ///
    /// Errors: `floating_ip_not_found`.
    pub async fn remove(&self, address: &str, caller: Caller<'_>) -> Result<(), UserError> {
        let address = parse(address)?;
        let plan = |view: &View| {
            let key = find(view, address)?.address.to_string();
            let mut transaction = changing::<FloatingIp>(view, &key, caller.identity);
            transaction.audit("floating_ip_remove", [("address", key.as_str())]).delete::<FloatingIp>(key);
            Ok(transaction)
        };
        update_once(&*self.store, caller.request, plan).await
    }

    /// Moves this node's addresses to other nodes before its daemon stops. Any address that does not move in time fails
    /// over once the daemon is gone.
    pub async fn hand_over(&self) {
        let is_own = |ip: &&FloatingIp| ip.holder == Some(self.node);
        let own = Vec::from_iter(self.store.view().list::<FloatingIp>().filter(is_own).map(|ip| ip.address));
        let moves = own.into_iter().map(|address| async move {
            let plan = |view: &View| {
                let ip = Some(find(view, address)?).filter(is_own);
                let next = |ip: &FloatingIp| next_holder(view, ip, |node| accepts_traffic(view, node));
                Ok(match ip.and_then(|ip| Some(ip.moved_to(next(ip)?))) {
                    Some(moved) => move_floating_ip(view, moved, Actor::System, "shutdown"),
                    None => Transaction::new(Actor::System),
                })
            };
            update_once(&*self.store, None, plan).await?;
            self.settled(address).await
        });
        match timeout(HANDOVER_TIMEOUT, join_all(moves)).await {
            Ok(results) if results.iter().all(Result::is_ok) => {}
            Ok(_) | Err(_) => tracing::warn!("stopping before all floating IPs have moved to other nodes"),
        }
    }

    /// Checks that this node could hold a new address, and that no other machine has it.
    async fn check(&self, view: &View, ip: &FloatingIp) -> Result<(), FailoverError> {
        let address = ip.address;
        let hook = if ip.hook.is_empty() { None } else { Some(Hook::named(&self.hooks, &ip.hook)?) };
        let hostname = view.hostname(self.node).map(ToString::to_string).unwrap_or_default();
        // A /128 from DHCPv6 looks like a floating IP, but none has been assigned yet.
        let link = Some(self.host.inspect(ip).await?).filter(|link| *link != Link::Assigned).unwrap_or(Link::Static);
        if let Some(reason) = link.obstacle(ip) {
            return Err(FailoverError::UnusableAddress { address, reason: format!("on {hostname}, {reason}") });
        }
        if let Some(hook) = hook {
            let checked = hook.output(&["check", &address.to_string(), &hostname]).await;
            return checked.map(drop).map_err(FailoverError::HookFailed);
        }
        match self.host.find_other_owner(ip, PROBE_TIMEOUT).await {
            Ok(Some(mac)) => Err(FailoverError::AddressInUse { address, mac }),
            Ok(None) => Ok(()),
            Err(error) => {
                let reason = format!("on {hostname}, ARP or NDP fails on its interface ({error}); choose another one");
                Err(FailoverError::UnusableAddress { address, reason })
            }
        }
    }

    /// Returns the state of an address once its holder has succeeded or failed, or after a timeout.
    async fn settled(&self, address: IpAddr) -> Result<v1::FloatingIp, UserError> {
        let mut watcher = self.store.watch(WatchFrom::Now);
        let has_hook = !find(&self.store.view(), address)?.hook.is_empty();
        let is_moving = || find(&self.store.view(), address).is_ok_and(|ip| !ip.is_active && ip.failure.is_none());
        let wait = async {
            while is_moving() {
                changed(&mut watcher).await;
            }
        };
        let _elapsed = timeout(if has_hook { MOVE_TIMEOUT + PROVIDER_TIMEOUT } else { MOVE_TIMEOUT }, wait).await;
        let view = self.store.view();
        Ok(status::floating_ip(&view, find(&view, address)?))
    }
}

fn parse(address: &str) -> Result<IpAddr, FailoverError> {
    let invalid = |_| FailoverError::InvalidAddress(jaco_http_client::printable(address));
    address.parse().map(|address: IpAddr| address.to_canonical()).map_err(invalid)
}

fn find(view: &View, address: IpAddr) -> Result<&FloatingIp, FailoverError> {
    view.get(&address.to_string()).ok_or(FailoverError::NoSuchAddress(address))
}

/// Returns an empty transaction if the address exists with the same options. `node` becomes the first candidate.
fn plan_add(view: &View, ip: &FloatingIp, node: NodeId, identity: &str) -> Result<Transaction, FailoverError> {
    let (address, key) = (ip.address, ip.address.to_string());
    match find(view, address) {
        Ok(existing) if existing.is_paused => {}
        Ok(existing) if (&existing.interface, &existing.hook) == (&ip.interface, &ip.hook) => {
            return Ok(Transaction::new(identity));
        }
        Ok(_) => return Err(FailoverError::AddressExists(address)),
        Err(_) if view.count::<FloatingIp>() >= MAX_FLOATING_IPS => {
            return Err(FailoverError::TooMany { what: "floating IPs", limit: MAX_FLOATING_IPS });
        }
        Err(_) => {}
    }
    if let Some(reason) = unusable_reason(view, ip) {
        return Err(FailoverError::UnusableAddress { address, reason });
    }
    let mut transaction = changing::<FloatingIp>(view, &key, identity);
    transaction.within_quota(Growth::default()).audit("floating_ip_add", [("address", key)]);
    transaction.put(FloatingIp { candidates: [node].into(), ..ip.clone() });
    Ok(transaction)
}

fn unusable_reason(view: &View, ip: &FloatingIp) -> Option<String> {
    let (is_reserved, pool) = match ip.address {
        IpAddr::V4(address) => {
            let pool = view.cluster().and_then(|cluster| cluster.pools().find(|pool| pool.contains(&address)));
            (address.is_broadcast() || address.is_link_local(), pool)
        }
        IpAddr::V6(address) => (address.is_unicast_link_local(), None),
    };
    if is_reserved || ip.address.is_loopback() || ip.address.is_multicast() || ip.address.is_unspecified() {
        return Some("it is not a routable unicast address".to_owned());
    }
    if !ip.interface.is_empty() && !ip.hook.is_empty() {
        return Some("specify either an interface or a hook, not both".to_owned());
    }
    let owner = view.list::<Node>().find(|node| node.address.parse() == Ok(ip.address));
    let of_node = owner.map(|node| format!("it is the address of node {}; choose an unused address", node.hostname));
    of_node.or_else(|| pool.map(|pool| format!("it is in the container address pool {pool}")))
}
