//! Starts the leader's tasks that deploy without an operator: those for Git sources, and for `auto_update`.

use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use jaco_api::Api;
use jaco_git::{GitSources, JacoApply};
use jaco_task::{Backoff, OnExit, Supervisor};

use crate::config::Config;
use crate::stop_order::{GIT, IMAGE_UPDATES};

/// Schedules have a resolution of one minute.
const IMAGE_UPDATE_INTERVAL: Duration = Duration::from_secs(20);

pub(crate) fn applier(config: &Config) -> JacoApply {
    let mut server = config.listen_addr;
    if server.ip().is_unspecified() {
        server.set_ip(if server.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    // The client next to the daemon has the same version.
    let sibling = std::env::current_exe().ok().map(|jacod| jacod.with_file_name("jaco")).filter(|jaco| jaco.exists());
    JacoApply { program: sibling.unwrap_or_else(|| "jaco".into()), server, hostname: config.hostname.clone() }
}

pub(crate) fn spawn(supervisor: &Supervisor, git: &Arc<GitSources>, api: &Api) {
    let (git, api) = (Arc::clone(git), api.clone());
    supervisor.spawn_service(GIT, OnExit::Restart(Backoff::default()), move |context| {
        let git = Arc::clone(&git);
        async move {
            context.shutdown.run_until_cancelled(Box::pin(git.run())).await;
            Ok::<(), Infallible>(())
        }
    });
    // A service, because a control loop that waits for a slow registry would count as stalled.
    supervisor.spawn_service(IMAGE_UPDATES, OnExit::Restart(Backoff::default()), move |context| {
        let (api, mut checked_at_ms) = (api.clone(), 0);
        async move {
            let updates = async {
                loop {
                    tokio::time::sleep(IMAGE_UPDATE_INTERVAL).await;
                    api.update_images(&mut checked_at_ms).await;
                }
            };
            context.shutdown.run_until_cancelled(Box::pin(updates)).await;
            Ok::<(), Infallible>(())
        }
    });
}
