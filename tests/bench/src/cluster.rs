//! Runs three-member JACO and etcd clusters on this machine, behind a common interface.
//!
//! Both run under the same conditions: TLS for clients and peers, loopback addresses, data on the same disk, and one
//! process per member.

mod etcd;
mod member;
mod ours;
mod sessions;
mod trust;

use std::time::Duration;

pub(crate) use etcd::Etcd;
pub(crate) use member::run as run_member;
pub(crate) use ours::{Installed, Ours, Single};

use crate::process::Process;

/// Size of a written value, in bytes.
pub(crate) const VALUE: usize = 256;
/// Number of members in a cluster.
pub(crate) const MEMBERS: usize = 3;
/// Timeout for a cluster to start, or for a member to catch up.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for a write. It is longer than the internal timeouts of both JACO and etcd.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// A cluster of three members, which are identified by their index, 0 to 2.
pub(crate) trait Cluster {
    /// Returns the name shown in the result table.
    fn name(&self) -> &'static str;

    /// Returns the leader, as reported by the members.
    fn leader(&self) -> anyhow::Result<usize>;

    /// Returns the index of the last entry in the replicated log.
    fn last_index(&self) -> anyhow::Result<u64>;

    /// Kills a member with SIGKILL, and waits for it to exit.
    fn kill(&mut self, which: usize) -> anyhow::Result<()>;

    /// Restarts a killed member, and waits for it to catch up.
    fn restart(&mut self, which: usize) -> anyhow::Result<()>;

    /// Creates a client with a dedicated connection to one member.
    fn writer(&self, which: usize) -> anyhow::Result<Writer>;

    /// Returns the processes of the running members.
    fn processes(&self) -> Vec<&Process>;
}

/// A client of one member. Clones share its connection.
#[derive(Clone)]
pub(crate) enum Writer {
    /// A JACO client.
    Ours(Box<ours::Writer>),
    /// An etcd client.
    Etcd(etcd::Writer),
}

impl Writer {
    /// Writes one value, and waits for the acknowledgment.
    pub(crate) async fn write(&self, sequence: u64) -> anyhow::Result<()> {
        let value = format!("{sequence:0VALUE$}");
        match self {
            Writer::Ours(writer) => writer.write(value).await,
            Writer::Etcd(writer) => writer.write(value).await,
        }
    }
}
