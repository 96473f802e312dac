//! Connects the image store to the other nodes, Docker and the registry credentials, and runs its control loops.

use std::sync::Arc;
use std::time::Duration;

use jaco_consensus::ReplicatedStore;
use jaco_controlplane::Sealing;
use jaco_image_store::{
    BlobRequest, Cleanup, Cluster, Digest, Images, Login, Options, Origin, Pieces, Repository, unless_cleanup_can_wait,
};
use jaco_runtime::engine::{EngineImages, Registries};
use jaco_runtime::{DockerEngine, ImageOptions, Runtime, SpecOpener};
use jaco_state::{BoxFuture, Clock, Store};
use jaco_task::{LoopSpec, OnExit, Supervisor, TaskContext, Wake};
use jaco_types::{Node, NodeId, UserError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::config::Config;
use crate::files::spawn_woken;
use crate::other_nodes::OtherDaemons;
use crate::runtime::StoredSpecs;

pub(crate) const IMAGE_TASKS: [&str; 6] =
    [crate::builds::CACHE_TASK, "image-copies", "pulled-images", "engine-images", "image-cleanup", "image-transfers"];
const CLEANUP_TICK: Duration = Duration::from_secs(300);
/// The free disk space, in percent, below which Kubernetes also removes images.
const SHORT_BELOW_PERCENT: u64 = 15;
/// How long Docker's registry settings are cached, so that one query serves all blobs of a pull. The query spawns
/// several processes.
const SETTINGS_KEPT: Duration = Duration::from_secs(10);

struct Surroundings {
    others: OtherDaemons,
    replicated_store: ReplicatedStore,
    logins: Option<StoredSpecs>,
    engine: Arc<DockerEngine>,
    registries: Mutex<Option<(Instant, Registries)>>,
}

impl Surroundings {
    async fn registries(&self) -> Option<Registries> {
        let mut kept = self.registries.lock().await;
        if kept.as_ref().is_none_or(|(asked_at, _)| asked_at.elapsed() > SETTINGS_KEPT) {
            *kept = Some((Instant::now(), self.engine.registries().await.ok()?));
        }
        kept.as_ref().map(|(_, registries)| registries.clone())
    }
}

impl Cluster for Surroundings {
    fn read<'a>(&'a self, node: &'a Node, request: BlobRequest) -> BoxFuture<'a, Result<Pieces, UserError>> {
        Box::pin(jaco_api::read_image_blob(&self.others, node, request))
    }

    fn keep<'a>(&'a self, node: &'a Node, image: Digest) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(jaco_api::keep_image(&self.others, node, image))
    }

    fn whole_images<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<Vec<Digest>, UserError>> {
        Box::pin(jaco_api::whole_images(&self.others, node))
    }

    fn voters(&self) -> Vec<NodeId> {
        self.replicated_store.status().voters
    }

    fn origin<'a>(&'a self, repository: &'a Repository) -> BoxFuture<'a, Option<Origin>> {
        Box::pin(async move {
            let registries = self.registries().await?;
            if registries.is_mirrored(repository.registry()) {
                return None;
            }
            let login = self.logins.as_ref().and_then(|logins| logins.login(&repository.to_string()));
            Some(Origin {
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
    pub(crate) others: OtherDaemons,
    pub(crate) proxies: jaco_http_client::Proxies,
}

pub(crate) fn build(
    config: &Config,
    replicated_store: &ReplicatedStore,
    clock: &Arc<dyn Clock>,
    Outbound { others, proxies }: Outbound,
    sealing: Option<Sealing>,
) -> Arc<Images> {
    let store: Arc<dyn Store> = Arc::new(replicated_store.clone());
    let surroundings = Surroundings {
        others,
        replicated_store: replicated_store.clone(),
        logins: sealing.map(|sealing| StoredSpecs { store: Arc::clone(&store), sealing }),
        engine: config.engine(),
        registries: Mutex::default(),
    };
    Images::new(Options {
        data_dir: config.data_dir.clone(),
        reserve: crate::data_dir::reserve,
        short_below_percent: SHORT_BELOW_PERCENT,
        certs_d: "/etc/docker/certs.d".into(),
        proxies,
        node: replicated_store.node_id(),
        store,
        clock: Arc::clone(clock),
        cluster: Arc::new(surroundings),
    })
}

pub(crate) fn options(config: &Config, images: &Arc<Images>) -> ImageOptions {
    ImageOptions { store: Some(Arc::clone(images)), ledger: Some(config.data_dir.join("images/engine.json")) }
}

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, runtime: &Arc<Runtime>, images: &Arc<Images>) {
    let [_, copies, pulled, engine, cleanup, transfers] = IMAGE_TASKS;
    spawn_woken(supervisor, store, copies, &Arc::new(Arc::clone(images)), |images| Box::pin(images.make_copies()));
    spawn_woken(supervisor, store, engine, runtime, |runtime| {
        Box::pin(async { runtime.clean_up_images(Cleanup::Routine).await.map(drop).or_else(unless_cleanup_can_wait) })
    });
    // This is a service, because pushing a large image takes longer than a control loop pass is allowed to.
    let of_pulled = Arc::clone(runtime);
    supervisor.spawn_service(pulled, OnExit::Restart(Default::default()), move |context| {
        let runtime = Arc::clone(&of_pulled);
        async move {
            context.shutdown.run_until_cancelled(runtime.store_pulled_images()).await;
            Ok::<(), UserError>(())
        }
    });
    let of_cleanup = Arc::clone(images);
    supervisor.spawn_loop(LoopSpec::new(cleanup, CLEANUP_TICK), Wake::new(), move |context: TaskContext| {
        let images = Arc::clone(&of_cleanup);
        let pass = async move { images.clean_up(Cleanup::Routine).await.map(drop).or_else(unless_cleanup_can_wait) };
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
