//! Runs `jacod network-helper` and `jacod clean-network`.

use std::time::Duration;

use anyhow::Context;
use jaco_network::{DnsSockets, remove_from_host, serve_helper};

use crate::config::Config;
use crate::data_plane;
use crate::sockets::Inherited;

/// A socket-activated helper exits after this long without a request. This is longer than the daemon's resync interval.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn helper(config: &Config) -> anyhow::Result<()> {
    let mut inherited = Inherited::take()?;
    crate::logging::start_for_helper(config)?;
    let (listener, idle) = match inherited.helper() {
        Some(listener) => (listener, IDLE_TIMEOUT),
        None => (crate::sockets::bind_control(&config.helper_socket())?, Duration::MAX),
    };
    listener.set_nonblocking(true)?;
    block_on(async { serve_helper(listener.try_into()?, config.engine(), idle).await })
}

pub(crate) fn clean(config: &Config) -> anyhow::Result<()> {
    // A daemon that has crashed leaves its data plane running.
    block_on(jaco_data_plane::stop_orphans(&data_plane::directory(config)))
        .context("cannot stop the data plane; run this command as root")?;
    // Bind the DNS port as a lock: a daemon that manages this host's network holds it.
    let port = config.dns_port;
    let _lock = DnsSockets::bind(port)
        .with_context(|| format!("cannot bind port {port}; stop jacod first, and run this command as root"))?;
    block_on(remove_from_host(config.engine(), config.helper_socket()))
}

fn block_on(work: impl Future<Output = std::io::Result<()>>) -> anyhow::Result<()> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)?)
}
