//! Opens the published ports in the routing table, and forwards their connections and datagrams to replicas.
//!
//! One thread owns the sockets of all ports, and distributes their TCP connections among itself and additional threads.
//! A port that is removed from the table closes immediately, and its TCP connections may stay open for a limited time.
//! A port that cannot be opened is reported and retried. A socket inherited from the previous process is adopted once a
//! table lists its port, and closed if the first table from the cluster state does not list it.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::routes::table::PortAddresses;
use crate::shared::Shared;
use inherited::Unclaimed;
use owner::PortOwners;
use port::{Port, PortKey, PortUsage};

mod flows;
mod inherited;
mod owner;
mod packet_info;
mod port;
mod tcp;
mod threads;
mod udp;

pub(crate) use inherited::NoKeeper;
pub use inherited::{PortKeeper, PortSocket};
pub(crate) use threads::RelayThreads;

/// Interval between attempts to open unavailable ports.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Options for opening the ports.
pub(crate) struct Setup {
    /// Address that ports listen on by default.
    pub(crate) address: IpAddr,
    /// Sockets inherited from the previous process.
    pub(crate) inherited: Vec<PortSocket>,
    pub(crate) keeper: Arc<dyn PortKeeper>,
    pub(crate) threads: Arc<RelayThreads>,
}

/// Runs until the ingress has shut down and the last connection has closed, or until a forced stop.
pub(crate) async fn run(shared: Arc<Shared>, setup: Setup) {
    let mut changed = shared.changed.subscribe();
    let mut listeners = Listeners::new(Arc::clone(&shared), setup);
    loop {
        changed.mark_unchanged();
        listeners.reconcile();
        tokio::select! {
            // A draining process must not open another port.
            biased;
            () = shared.stop.draining.cancelled() => break,
            _change = changed.changed() => {}
            () = tokio::time::sleep(RETRY_INTERVAL), if !shared.unavailable_ports.borrow().is_empty() => {}
        }
        while listeners.tasks.try_join_next().is_some() {}
    }
    let mut tasks = listeners.stop();
    let finished = async { while tasks.join_next().await.is_some() {} };
    tokio::select! {
        () = finished => {}
        () = shared.stop.killed.cancelled() => {}
    }
}

/// An open port.
struct OpenPort {
    closed: CancellationToken,
    addresses: PortAddresses,
    /// Shared with the listeners' tasks; empty for UDP.
    listeners: Vec<Arc<TcpListener>>,
}

struct Listeners {
    shared: Arc<Shared>,
    usage: Arc<PortUsage>,
    address: IpAddr,
    keeper: Arc<dyn PortKeeper>,
    threads: Arc<RelayThreads>,
    unclaimed: Unclaimed,
    owners: PortOwners,
    open: BTreeMap<PortKey, OpenPort>,
    /// Owns the task of each listener, which owns its connections.
    tasks: JoinSet<()>,
}

impl Listeners {
    fn new(shared: Arc<Shared>, setup: Setup) -> Self {
        let Setup { address, inherited, keeper, threads } = setup;
        let unclaimed = Unclaimed::new(inherited, keeper.as_ref());
        let usage = Arc::new(PortUsage::new(&shared.limits));
        Listeners {
            shared,
            usage,
            address,
            keeper,
            threads,
            unclaimed,
            owners: PortOwners::default(),
            open: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    fn reconcile(&mut self) {
        // Read this before the table: if it is true, the table below comes from the cluster state, not from the cache.
        let is_from_cluster_state = self.shared.is_confirmed();
        let table = self.shared.table.load_full();
        let keeper = &self.keeper;
        self.open.retain(|key, open| {
            let is_published = table.ports.contains_key(key) && table.port_addresses.get(key) == Some(&open.addresses);
            if !is_published {
                open.closed.cancel();
                open.listeners.iter().for_each(|listener| inherited::stop_listening(listener.as_ref()));
                keeper.forget(key.0, key.1);
            }
            is_published
        });
        let mut unavailable = BTreeMap::new();
        for key in table.ports.keys() {
            if self.open.contains_key(key) {
                continue;
            }
            match self.listen(*key, table.port_addresses.get(key).cloned().unwrap_or_default()) {
                Ok(open) => {
                    self.open.insert(*key, open);
                }
                Err(error) => {
                    unavailable.insert(*key, self.owners.explain(*key, &error));
                }
            }
        }
        self.owners.retain(|key| unavailable.contains_key(key));
        if is_from_cluster_state {
            self.unclaimed.close(self.keeper.as_ref());
        }
        self.shared.unavailable_ports.send_if_modified(|current| {
            let is_new = *current != unavailable;
            *current = unavailable;
            is_new
        });
    }

    fn listen(&mut self, key: PortKey, addresses: PortAddresses) -> io::Result<OpenPort> {
        let everywhere = vec![self.address];
        let bind = |all: &[IpAddr]| -> io::Result<Vec<PortSocket>> {
            all.iter().map(|own| PortSocket::bind_with_fallback(key, *own, addresses.forwarding)).collect()
        };
        let wanted = addresses.served().unwrap_or_else(|| everywhere.clone());
        let sockets = match self.unclaimed.take(key, &wanted, self.keeper.as_ref()) {
            Some(inherited) => inherited,
            None if addresses.forwarding == jaco_types::Forwarding::DirectOnly => {
                // The kernel's rule would take the traffic of a process that already has the port on another address.
                drop(bind(if addresses.addresses.is_empty() { &everywhere } else { &addresses.addresses })?);
                bind(&wanted)?
            }
            None => bind(&wanted)?,
        };
        // Nothing is served until every socket is ready, because a failure would leave the others open.
        let (mut listeners, mut datagram_sockets) = (Vec::new(), Vec::new());
        for socket in sockets {
            match socket {
                PortSocket::Tcp(listener) => listeners.push(Arc::new(TcpListener::from_std(listener)?)),
                PortSocket::Udp(socket) => {
                    packet_info::enable(&socket)?;
                    datagram_sockets.push(UdpSocket::from_std(socket)?);
                }
            }
        }
        let descriptors = listeners.iter().map(AsFd::as_fd).chain(datagram_sockets.iter().map(AsFd::as_fd));
        self.keeper.keep(key.0, key.1, &Vec::from_iter(descriptors));
        let closed = CancellationToken::new();
        let port =
            Port { shared: Arc::clone(&self.shared), usage: Arc::clone(&self.usage), key, closed: closed.clone() };
        for listener in &listeners {
            self.tasks.spawn(tcp::serve(port.clone(), Arc::clone(listener), Arc::clone(&self.threads)));
        }
        for socket in datagram_sockets {
            self.tasks.spawn(udp::serve(port.clone(), socket));
        }
        Ok(OpenPort { closed, addresses, listeners })
    }

    /// Closes this process's sockets. The duplicates that the [`PortKeeper`] (such as systemd) holds continue to queue
    /// connections. Returns the tasks of the connections that are still open.
    fn stop(self) -> JoinSet<()> {
        for open in self.open.into_values() {
            open.closed.cancel();
        }
        self.tasks
    }
}
