//! Builds the components that only a cluster member has. All of them need the node's key to decrypt the cluster's
//! secrets.

use std::io;
use std::sync::Arc;

use jaco_alerts::{Alerts, NetworkNotifier};
use jaco_backup::{Backups, ResticBinary};
use jaco_controlplane::{Encryption, Enrollment};
use jaco_failover::Failover;
use jaco_problems::ProblemDetector;
use jaco_sandboxes::Sandboxes;

use super::base::Membership;
use super::node::NodeParts;
use crate::backups::{HelperContainers, LocalFiles};
use crate::daemon::parts::ClusterParts;
use crate::floating_ips::LocalHost;
use crate::runtime::StoredSpecs;
use crate::sandboxes::machine::LocalMachine;

pub(super) fn sandboxes(node: &NodeParts, membership: &Membership) -> io::Result<Sandboxes> {
    let NodeParts { base, data, workload, .. } = node;
    let machine = Arc::new(LocalMachine {
        runtime: Arc::clone(&workload.runtime),
        discovery: Arc::clone(&workload.discovery),
        specs: StoredSpecs { store: Arc::clone(&base.store), encryption: membership.encryption.clone() },
        logs: Arc::clone(&data.local_logs),
        cluster_id: membership.trust.record.cluster_id.clone(),
        directory: std::path::absolute(base.config.data_dir.join("sandboxes"))?,
    });
    Ok(Sandboxes::new(jaco_sandboxes::Parts {
        node: base.node,
        store: Arc::clone(&base.store),
        clock: Arc::clone(&base.clock),
        encryption: membership.encryption.clone(),
        machine,
        peers: Arc::new(base.peers.clone()),
    }))
}

pub(super) fn build(
    node: &NodeParts,
    membership: Membership,
    sandboxes: Sandboxes,
    detector: &Arc<ProblemDetector>,
    host: LocalHost,
) -> io::Result<ClusterParts> {
    let Membership { trust, node_client, encryption } = membership;
    let base = &node.base;
    let enrollment = Enrollment::new(Arc::clone(&base.store), Arc::clone(&base.clock), encryption.clone())
        .with_certificate_validity(base.config.certificate_validity);
    let alerts = Alerts::new(jaco_alerts::Parts {
        hostname: base.config.hostname.clone(),
        store: Arc::clone(&base.store),
        encryption: encryption.clone(),
        clock: Arc::clone(&base.clock),
        detector: Arc::clone(detector),
        notifier: Arc::new(NetworkNotifier(base.proxies.clone())),
    });
    let failover = Failover::new(jaco_failover::Parts {
        node: base.node,
        store: Arc::clone(&base.store),
        encryption: encryption.clone(),
        proxies: base.proxies.clone(),
        host: Arc::new(host),
        hooks: jaco_defaults::HOOKS_DIRECTORY.into(),
    });
    let git = Arc::new(jaco_git::GitSources::new(jaco_git::Parts {
        store: Arc::clone(&base.store),
        encryption: encryption.clone(),
        clock: Arc::clone(&base.clock),
        directory: base.config.data_dir.join("git"),
        applier: Arc::new(crate::delivery::applier(&base.config)),
    }));
    let sso = Arc::new(jaco_sso::Sso::new(jaco_sso::Parts {
        store: Arc::clone(&base.store),
        encryption: encryption.clone(),
        clock: Arc::clone(&base.clock),
        proxies: base.proxies.clone(),
    }));
    let backups = backups(node, encryption)?;
    Ok(ClusterParts { trust, node_client, enrollment, sandboxes, alerts, failover, git, sso, backups })
}

fn backups(node: &NodeParts, encryption: Encryption) -> io::Result<Backups> {
    let NodeParts { base, data, workload, control_plane, .. } = node;
    let launcher = Arc::new(HelperContainers(Arc::clone(&workload.runtime)));
    let files = Arc::new(LocalFiles {
        blobs: Arc::clone(&data.blobs),
        images: Arc::clone(&data.images),
        encryption: encryption.clone(),
        hostname: base.config.hostname.to_string(),
    });
    Ok(Backups::new(jaco_backup::Parts {
        node: base.node,
        store: Arc::clone(&base.store),
        deployments: control_plane.deployments.clone(),
        volumes: workload.volumes.clone(),
        restic: Arc::new(ResticBinary { launcher: launcher.clone(), tunnels: Some(Arc::new(base.peers.clone())) }),
        launcher,
        peers: Arc::new(base.peers.clone()),
        files,
        encryption,
        work_dir: std::path::absolute(base.config.data_dir.join("backup"))?,
    }))
}
