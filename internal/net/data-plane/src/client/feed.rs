//! Sends tables and heartbeats to the attached processes, receives their events, and drains the replaced ones.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_ingress::{AccessLogTarget, Table, VersionedTable};
use jaco_types::Protocol;
use tokio_util::sync::CancellationToken;

use super::process::{Attached, Process};
use super::{CALL_TIMEOUT, DataPlane, Session, Startup};
use crate::dashboard::DashboardConnection;
use crate::frame::{self, NO_DESCRIPTORS};
use crate::protocol::{Event, Request, Routes};
use crate::sockets::SocketName;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the access log is reopened, so that it can be rotated.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);
/// How long a replaced process waits for its successor to serve DNS. It receives no tables in the meantime.
const DNS_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of draining processes. Older ones are stopped, so that repeated upgrades cannot exhaust the memory.
const MAX_DRAINING: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Current,
    Replaced,
}

impl DataPlane {
    /// Keeps the processes of a session up to date. Returns the reason when the current one fails, after which the
    /// caller should connect again.
    pub async fn run(&self, session: Session, startup: &Startup) -> io::Error {
        let Session { current, replaced } = &session;
        let serves_dns = CancellationToken::new();
        let retire_all = async {
            let mut retirements = Vec::new();
            for (position, old) in replaced.iter().enumerate() {
                retirements.push(self.retire(old, position < MAX_DRAINING, &serves_dns));
            }
            join_all(retirements).await;
            pending().await
        };
        let Err(error): io::Result<Infallible> = tokio::select! {
            failed = self.follow(current, Role::Current) => failed,
            failed = self.send_routes(&current.process, Role::Current) => failed,
            failed = self.send_names(&current.process, &serves_dns) => failed,
            never = self.reopen_access_log(startup.access_log.as_ref()) => never,
            never = retire_all => never,
        };
        io::Error::other(format!("the data plane (PID {}) failed: {error}", current.process.pid))
    }

    /// Drains or stops a replaced process once its successor serves everything that it does, and follows it until it
    /// exits.
    async fn retire(&self, old: &Attached, may_drain: bool, successor_serves_dns: &CancellationToken) {
        let drain = async {
            if old.status.serves_dns {
                let _elapsed = tokio::time::timeout(DNS_TIMEOUT, successor_serves_dns.cancelled()).await;
            }
            if !may_drain || old.process.call::<()>(Request::Drain, NO_DESCRIPTORS).await.is_err() {
                return;
            }
            // The tables tell it which nodes are lost. It can drain without them, if it cannot read a newer format.
            let _unsupported = self.send_routes(&old.process, Role::Replaced).await;
            pending().await
        };
        tokio::select! {
            _failed = self.follow(old, Role::Replaced) => {}
            () = drain => {}
        }
        // It has usually exited by now. If not, it must not keep accepting without tables.
        old.process.stop().await;
        let others = self.processes().into_iter().filter(|process| process.generation != old.process.generation);
        self.set_processes(others.collect());
    }

    /// Sends heartbeats and receives events, until the process exits or hangs.
    async fn follow(&self, attached: &Attached, role: Role) -> io::Result<Infallible> {
        let Attached { process, events, .. } = attached;
        let heartbeats = async {
            loop {
                let heartbeat = Request::Heartbeat { log_level: (self.channels.log_level)() };
                process.kill_if_hung(self.sample(process, heartbeat)).await?;
                if role == Role::Current {
                    self.has_responded.notify_one();
                }
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        let events = async {
            loop {
                let frame = frame::receive(events).await?;
                if let Ok(event) = frame.parse() {
                    self.handle(event, frame.descriptors, role).await;
                }
            }
        };
        tokio::select! {
            failed = heartbeats => failed,
            failed = events => failed,
        }
    }

    async fn handle(&self, event: Event, mut descriptors: Vec<OwnedFd>, role: Role) {
        let channels = &self.channels;
        match event {
            Event::Sockets(name) if name.is_port() && role == Role::Current => channels.sockets.set(name, descriptors),
            Event::UnavailablePorts(ports) if role == Role::Current => {
                let ports = ports.into_iter().collect();
                self.unavailable_ports.send_if_modified(|known| std::mem::replace(known, ports) != *known);
            }
            Event::Sockets(_) | Event::UnavailablePorts(_) | Event::Attached(_) => {}
            Event::Resolved(resolved) => channels.resolver.record(resolved),
            Event::Failed(failed) => drop(channels.failed_requests.try_send(*failed)),
            Event::Dashboard(client) => {
                // If the queue is full, the socket closes and the ingress responds with 503.
                let connection = descriptors.pop().map(|socket| DashboardConnection { socket, client });
                drop(connection.map(|connection| channels.dashboard.try_send(connection)));
            }
            Event::Waiting => self.refresh_stats().await,
            Event::Log(record) => (channels.log)(record),
        }
    }

    /// Sends each table from the cluster state. The cached table is never sent, because a running process has the same
    /// one or a newer one.
    async fn send_routes(&self, process: &Process, role: Role) -> io::Result<Infallible> {
        let mut tables = self.channels.routes.clone();
        let mut sent: Option<Arc<Table>> = None;
        loop {
            let latest = tables.borrow_and_update().clone();
            if let Some(latest @ VersionedTable { index: Some(_), .. }) = latest {
                if !sent.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &latest.table)) {
                    process.call::<()>(Request::Routes(Routes::of(&latest.table)), NO_DESCRIPTORS).await?;
                    sent = Some(Arc::clone(&latest.table));
                }
                if role == Role::Current {
                    self.applied.send_replace(latest);
                }
            }
            if tables.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    async fn send_names(&self, process: &Process, serves_dns: &CancellationToken) -> io::Result<Infallible> {
        let mut updates = self.channels.resolver.subscribe();
        loop {
            let update = updates.next().await;
            let mut sockets = self.channels.sockets.get(SocketName::Dns(Protocol::Udp))?;
            sockets.extend(self.channels.sockets.get(SocketName::Dns(Protocol::Tcp))?);
            updates.confirm(process.call(Request::Dns(update), &sockets).await?);
            serves_dns.cancel();
        }
    }

    /// The data plane runs as another user, so it cannot open the file itself.
    async fn reopen_access_log(&self, target: Option<&AccessLogTarget>) -> io::Result<Infallible> {
        let Some(target) = target else { return pending().await };
        loop {
            let target = target.clone();
            // After a failure, the processes keep writing to the file that they have.
            if let Ok(Ok(file)) = tokio::task::spawn_blocking(move || target.open()).await {
                let file = [file];
                for process in self.processes() {
                    drop(tokio::time::timeout(CALL_TIMEOUT, process.call::<()>(Request::AccessLog, &file)).await);
                }
            }
            tokio::time::sleep(REOPEN_INTERVAL).await;
        }
    }
}
