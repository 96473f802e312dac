//! Connects the image store to the other nodes, Docker and the registry credentials, and runs its control loops.

use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::Encryption;
use jaco_image_store::{
    BlobRequest, BlobStream, Cleanup, Cluster, Digest, Images, Login, Options, Repository, Upstream,
    ignore_transient_cleanup_error,
};
use jaco_runtime::engine::{EngineImages, Registries};
use jaco_runtime::{DockerEngine, ImageOptions, Runtime, SpecDecryptor};
use jaco_state::{BoxFuture, Clock, Store};
use jaco_task::{LoopSpec, OnExit, Supervisor, TaskContext, Wake};
use jaco_types::{Node, NodeId, UserError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::config::Config;
use crate::files::spawn_woken;
use crate::node_store::NodeStore;
use crate::other_nodes::OtherDaemons;
use crate::runtime::StoredSpecs;

pub(crate) const IMAGE_TASKS: [&str; 6] =
    [crate::builds::CACHE_TASK, "image-copies", "pulled-images", "engine-images", "image-cleanup", "image-transfers"];
const CLEANUP_INTERVAL: Duration = Duration::from_secs(300);
/// A disk with less free space than this, in percent, counts as low. Kubernetes removes images at the same threshold.
const LOW_DISK_PERCENT: u64 = 15;
/// How long Docker's registry settings are cached, so that one query serves all blobs of a pull. The query spawns
/// several processes.
const REGISTRY_SETTINGS_TTL: Duration = Duration::from_secs(10);

struct ClusterAccess {
    peers: OtherDaemons,
    node_store: NodeStore,
    credentials: Option<StoredSpecs>,
    engine: Arc<DockerEngine>,
    registries: Mutex<Option<(Instant, Registries)>>,
}

impl ClusterAccess {
    async fn registries(&self) -> Option<Registries> {
        let mut cached = self.registries.lock().await;
        if cached.as_ref().is_none_or(|(queried_at, _)| queried_at.elapsed() > REGISTRY_SETTINGS_TTL) {
            *cached = Some((Instant::now(), self.engine.registries().await.ok()?));
        }
        cached.as_ref().map(|(_, registries)| registries.clone())
    }
}

impl Cluster for ClusterAccess {
    fn read<'a>(&'a self, node: &'a Node, request: BlobRequest) -> BoxFuture<'a, Result<BlobStream, UserError>> {
        Box::pin(jaco_api::read_image_blob(&self.peers, node, request))
    }

    fn keep<'a>(&'a self, node: &'a Node, image: Digest) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(jaco_api::keep_image(&self.peers, node, image))
    }

    fn complete_images<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<Vec<Digest>, UserError>> {
        Box::pin(jaco_api::complete_images(&self.peers, node))
    }

    fn voters(&self) -> Vec<NodeId> {
        self.node_store.raft().map(|raft| raft.status().voters).unwrap_or_default()
    }

    fn upstream<'a>(&'a self, repository: &'a Repository) -> BoxFuture<'a, Option<Upstream>> {
        Box::pin(async move {
            let registries = self.registries().await?;
            if registries.is_mirrored(repository.registry()) {
                return None;
            }
            let login =
                self.credentials.as_ref().and_then(|credentials| credentials.registry_auth(&repository.to_string()));
            Some(Upstream {
                repository: repository.clone(),
                login: login
                    .map(|login| Login { username: login.username, password: login.password.reveal().to_owned() }),
                is_insecure: registries.is_insecure(repository.registry()),
            })
        })
    }
}

/// How the image store reaches other nodes and registries.
pub(crate) struct Outbound {
    pub(crate) peers: OtherDaemons,
    pub(crate) proxies: jaco_http_client::Proxies,
}

pub(crate) fn build(
    config: &Config,
    (node, node_store): (NodeId, &NodeStore),
    clock: &Arc<dyn Clock>,
    Outbound { peers, proxies }: Outbound,
    encryption: Option<Encryption>,
) -> Arc<Images> {
    let store = node_store.shared();
    let access = ClusterAccess {
        peers,
        node_store: node_store.clone(),
        credentials: encryption.map(|encryption| StoredSpecs { store: Arc::clone(&store), encryption }),
        engine: config.engine(),
        registries: Mutex::default(),
    };
    Images::new(Options {
        data_dir: config.data_dir.clone(),
        reserve: crate::data_dir::reserve,
        low_disk_percent: LOW_DISK_PERCENT,
        certs_d: "/etc/docker/certs.d".into(),
        proxies,
        node,
        store,
        clock: Arc::clone(clock),
        cluster: Arc::new(access),
    })
}

pub(crate) fn options(config: &Config, images: &Arc<Images>) -> ImageOptions {
    ImageOptions { store: Some(Arc::clone(images)), inventory: Some(config.data_dir.join("images/engine.json")) }
}

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, runtime: &Arc<Runtime>, images: &Arc<Images>) {
    let [_, copies, pulled, engine, cleanup, transfers] = IMAGE_TASKS;
    spawn_woken(supervisor, store, copies, &Arc::new(Arc::clone(images)), |images| {
        Box::pin(images.fetch_missing_copies())
    });
    spawn_woken(supervisor, store, engine, runtime, |runtime| {
        Box::pin(async {
            runtime.clean_up_images(Cleanup::Routine).await.map(drop).or_else(ignore_transient_cleanup_error)
        })
    });
    // This is a long-running task (a supervisor service), because pushing a large image takes longer than a control
    // loop pass is allowed to.
    let pulled_runtime = Arc::clone(runtime);
    supervisor.spawn_service(pulled, OnExit::Restart(Default::default()), move |context| {
        let runtime = Arc::clone(&pulled_runtime);
        async move {
            context.shutdown.run_until_cancelled(runtime.store_pulled_images()).await;
            Ok::<(), UserError>(())
        }
    });
    let cleanup_images = Arc::clone(images);
    supervisor.spawn_loop(LoopSpec::new(cleanup, CLEANUP_INTERVAL), Wake::new(), move |context: TaskContext| {
        let images = Arc::clone(&cleanup_images);
        let pass =
            async move { images.clean_up(Cleanup::Routine).await.map(drop).or_else(ignore_transient_cleanup_error) };
        async move { context.shutdown.run_until_cancelled(pass).await.unwrap_or(Ok(())) }
    });
    let images = Arc::clone(images);
    supervisor.spawn_service(transfers, OnExit::StopNode, move |context| {
        let images = Arc::clone(&images);
        async move {
            context.shutdown.cancelled().await;
            images.stop().await;
            Ok::<(), UserError>(())
        }
    });
}
