//! Connects the floating IP agent to the host's interfaces and to the data plane.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jaco_data_plane::{DataPlane, SocketName, Sockets};
use jaco_failover::{Host, Link};
use jaco_network::{FloatingAddress, Presence};
use jaco_state::BoxFuture;
use jaco_types::FloatingIp;

/// How often a drain checks for open connections.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct LocalHost {
    pub(crate) sockets: Arc<Sockets>,
    pub(crate) data_plane: Arc<DataPlane>,
}

/// Runs blocking calls on the address's interface. Fails with `NetworkDown` if there is none.
fn on_interface<T: Send + 'static>(
    ip: &FloatingIp,
    action: impl FnOnce(FloatingAddress) -> io::Result<T> + Send + 'static,
) -> BoxFuture<'static, io::Result<T>> {
    let (address, interface) = (ip.address, if ip.hook.is_empty() { ip.interface.clone() } else { "lo".to_owned() });
    let call = move || action(FloatingAddress::find(address, &interface)?.ok_or(io::ErrorKind::NetworkDown)?);
    Box::pin(async { tokio::task::spawn_blocking(call).await? })
}

/// An IPv6 wildcard listener also accepts IPv4.
fn accepts(listener: IpAddr, address: IpAddr) -> bool {
    listener.is_unspecified() && (listener.is_ipv6() || address.is_ipv4())
}

impl Host for LocalHost {
    fn inspect(&self, ip: &FloatingIp) -> BoxFuture<'_, io::Result<Link>> {
        let mut listeners =
            [SocketName::Http, SocketName::Https].into_iter().filter_map(|name| self.sockets.address(name));
        let is_served = listeners.any(|listener| accepts(listener.ip(), ip.address));
        let presence = on_interface(ip, |address| Ok(address.presence));
        Box::pin(async move {
            match presence.await {
                Ok(_) if !is_served => Ok(Link::NotServed),
                Ok(Presence::Absent) => Ok(Link::Available),
                Ok(Presence::Assigned) => Ok(Link::Assigned),
                Ok(Presence::Static) => Ok(Link::Static),
                Ok(Presence::Reserved) => Ok(Link::Reserved),
                Err(error) if error.kind() == io::ErrorKind::NetworkDown => Ok(Link::Missing),
                Err(error) => Err(error),
            }
        })
    }

    fn assign(&self, ip: &FloatingIp, lifetime: Duration) -> BoxFuture<'_, io::Result<()>> {
        on_interface(ip, move |address| address.assign(lifetime))
    }

    fn release(&self, ip: &FloatingIp) -> BoxFuture<'_, io::Result<()>> {
        on_interface(ip, |address| address.release())
    }

    fn drain(&self, ip: &FloatingIp, timeout: Duration) -> BoxFuture<'_, io::Result<()>> {
        let (ip, deadline) = (ip.clone(), Instant::now() + timeout);
        let drain = async move {
            let filter = on_interface(&ip, |address| address.hold_new_connections()).await;
            if let Err(error) = &filter {
                tracing::warn!(address = %ip.address, %error, "cannot delay new connections during the move");
            }
            // A handshake that began before the filter was installed must have time to show up.
            let until_closed = async {
                let mut has_connections = true;
                while has_connections {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    has_connections = on_interface(&ip, |address| address.has_connections()).await.unwrap_or(true);
                }
            };
            let _elapsed = tokio::time::timeout_at(deadline.into(), until_closed).await;
            on_interface(&ip, |address| address.release().map(|()| drop(filter))).await
        };
        Box::pin(async move {
            tokio::select! {
                result = drain => result,
                never = self.data_plane.suspend_keep_alive() => match never {},
            }
        })
    }

    fn announce(&self, ip: &FloatingIp) -> BoxFuture<'_, io::Result<()>> {
        on_interface(ip, |address| address.announce())
    }

    fn find_other_owner(&self, ip: &FloatingIp, timeout: Duration) -> BoxFuture<'_, io::Result<Option<String>>> {
        on_interface(ip, move |address| address.find_other_owner(timeout))
    }
}
