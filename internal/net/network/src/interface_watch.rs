//! Watches this host's network interfaces and their IPv4 addresses for changes.

use std::io;

use crate::netlink::events::Events;
use crate::netlink::links::is_floating_ip_event;

/// Detects the first change after [`InterfaceWatch::begin`].
pub struct InterfaceWatch(Events);

impl InterfaceWatch {
    /// Subscribes to the kernel's netlink notifications.
    ///
    /// # Errors
    /// Fails if the netlink socket cannot be opened.
    pub fn begin() -> io::Result<Self> {
        Events::routing().map(InterfaceWatch)
    }

    /// Completes when a change occurs or may have been missed.
    pub async fn changed(mut self) {
        let is_route = |kind| matches!(kind, libc::RTM_NEWROUTE | libc::RTM_DELROUTE);
        let _missed = self.0.next(|kind, body| !is_route(kind) && !is_floating_ip_event(kind, body)).await;
    }
}

#[cfg(test)]
mod tests;
