//! Tests a cluster's image stores in one process, with a mock upstream registry on loopback.

mod order;
mod registry;
mod replication;
mod upload;
mod upstream;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use futures_util::StreamExt;
use jaco_registry_client::{Repository, Upstream};
use jaco_state::{BoxFuture, Store};
use jaco_testkit::{TestStore, cluster_store, deployed, deployment_spec, ready_node, service};
use jaco_types::{DeploymentRevision, ErrorCode, ImageSource, Node, NodeId, NodeState, UserError, local_architecture};
use serde_json::json;

use crate::{BlobRequest, BlobStream, Cluster, Digest, Image, Images, Options};
use upstream::MockUpstream;

/// The links between the nodes.
#[derive(Default)]
struct Links {
    nodes: Mutex<BTreeMap<NodeId, Weak<Images>>>,
    down: Mutex<BTreeSet<NodeId>>,
    /// The nodes that send corrupted data.
    lying: Mutex<BTreeSet<NodeId>>,
}

impl Links {
    fn reach(&self, node: &Node) -> Result<Arc<Images>, UserError> {
        if self.down.lock().unwrap().contains(&node.id) {
            return Err(UserError::new(ErrorCode::Unreachable, "it is down"));
        }
        Ok(self.nodes.lock().unwrap()[&node.id].upgrade().unwrap())
    }
}

impl Cluster for Links {
    fn read<'a>(&'a self, node: &'a Node, request: BlobRequest) -> BoxFuture<'a, Result<BlobStream, UserError>> {
        Box::pin(async move {
            let chunks = self.reach(node)?.serve(request).await?;
            let lies = self.lying.lock().unwrap().contains(&node.id);
            Ok(chunks
                .map(move |chunk| chunk.map(|chunk| if lies { vec![0; chunk.len()].into() } else { chunk }))
                .boxed())
        })
    }

    fn keep<'a>(&'a self, node: &'a Node, image: Digest) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(async move { Ok(self.reach(node)?.keep_for_apply(image).await?) })
    }

    fn complete_images<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<Vec<Digest>, UserError>> {
        Box::pin(async move { Ok(self.reach(node)?.complete_images().await?) })
    }

    fn voters(&self) -> Vec<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    fn upstream<'a>(&'a self, repository: &'a Repository) -> BoxFuture<'a, Option<Upstream>> {
        Box::pin(async { Some(Upstream { repository: repository.clone(), login: None, is_insecure: true }) })
    }
}

/// Three voters and a learner.
struct Fixture {
    store: TestStore,
    links: Arc<Links>,
    nodes: Vec<Arc<Images>>,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Fixture::with_disk(|_| 0, 0)
    }

    fn with_disk(reserve: fn(u64) -> u64, low_disk_percent: u64) -> Self {
        let (store, links) = (cluster_store(&["n1", "n2", "n3", "n4"]), Arc::new(Links::default()));
        let dir = tempfile::tempdir().unwrap();
        let nodes = Vec::from_iter((1..=4).map(|number| {
            let data_dir = dir.path().join(number.to_string());
            std::fs::create_dir(&data_dir).unwrap();
            let images = Images::new(Options {
                certs_d: data_dir.join("certs.d"),
                proxies: Default::default(),
                data_dir,
                reserve,
                low_disk_percent,
                node: NodeId(number),
                store: store.store.clone(),
                clock: store.clock.clone(),
                cluster: links.clone(),
            });
            links.nodes.lock().unwrap().insert(NodeId(number), Arc::downgrade(&images));
            images
        }));
        Fixture { store, links, nodes, dir }
    }

    fn deploy(&self, name: &str, image: &Image) {
        let mut web = service(&image.repository.as_ref().map_or("built".to_owned(), ToString::to_string), 1);
        web.container.digest = Some(image.digest.to_string());
        web.image_source = if image.repository.is_some() { ImageSource::Registry } else { ImageSource::Cluster };
        self.store.write(|transaction| deployed(deployment_spec(name, [("web", web)])).put_into(transaction)).unwrap();
    }

    fn delete(&self, name: &str) {
        let key = DeploymentRevision::key_of(&name.parse().unwrap(), 1);
        self.store.write(|transaction| _ = transaction.delete::<DeploymentRevision>(key)).unwrap();
    }

    fn lose(&self, node: NodeId) {
        self.links.down.lock().unwrap().insert(node);
        let status = jaco_types::NodeStatus { state: NodeState::Down, ..ready_node(node.0, "lost").status };
        self.store.write(|transaction| _ = transaction.put(status)).unwrap();
    }

    fn live_nodes(&self) -> Vec<&Arc<Images>> {
        self.nodes.iter().filter(|node| !self.links.down.lock().unwrap().contains(&node.node)).collect()
    }

    /// Runs a replication pass on each live node, and returns the nodes that have a complete copy.
    async fn copies(&self, image: Digest) -> Vec<NodeId> {
        let mut copies = Vec::new();
        for node in self.live_nodes() {
            node.fetch_missing_copies().await.unwrap();
            if node.complete_images().await.unwrap().contains(&image) {
                copies.push(node.node);
            }
        }
        copies
    }

    fn path(&self, node: NodeId, blob: Digest) -> std::path::PathBuf {
        self.dir.path().join(format!("{}/images/sha256/{}", node.0, blob.hex()))
    }
}

/// An image with one layer that all samples share, and one of its own.
struct Sample {
    /// The configuration and the layers.
    blobs: [Bytes; 3],
    manifest: Bytes,
}

impl Sample {
    fn new(text: &str) -> Self {
        let settings = json!({"Env": [format!("TEXT={text}")], "Volumes": {"/data": {}}});
        let config = json!({"architecture": local_architecture(), "os": "linux", "config": settings}).to_string();
        let base = Vec::from_iter((0..700_000u32).map(|number| (number % 251) as u8));
        let blobs = [Bytes::from(config), base.into(), text.to_owned().into()];
        let [config, base, own] = blobs.each_ref().map(|blob| descriptor(blob));
        let manifest = json!({"schemaVersion": 2, "config": config, "layers": [base, own]}).to_string().into();
        Sample { blobs, manifest }
    }

    fn digest(&self) -> Digest {
        Digest::of(&self.manifest)
    }
}

fn descriptor(blob: &[u8]) -> serde_json::Value {
    json!({"digest": Digest::of(blob).to_string(), "size": blob.len()})
}
