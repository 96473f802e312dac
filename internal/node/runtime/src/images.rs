//! Pulls images into Docker, pushes them to the cluster's image store, and removes them from Docker when they are
//! unused.
//!
//! An image that is pinned to a digest is tagged `jaco.internal/<name>:sha256-<hex>` in Docker (see
//! [`jaco_types::ContainerSpec::engine_image`]). It is pulled through the image store. If the store cannot fetch it,
//! Docker pulls it directly from the registry and then pushes it to the store.
//!
//! Every image name that JACO adds to Docker is listed in the [`inventory`], and no other name is ever removed.

mod cleanup;
mod inventory;
mod pinned;

use std::path::PathBuf;
use std::sync::Arc;

use jaco_image_store::Images;
use jaco_state::{Clock, Store};
use tokio::sync::Notify;

use crate::engine::Engine;
use inventory::Inventory;
pub(crate) use pinned::{PinnedError, PinnedImage};

/// A node's image storage settings.
#[derive(Clone, Default)]
pub struct ImageOptions {
    /// The image store. Without it, Docker pulls directly from the registries.
    pub store: Option<Arc<Images>>,
    /// The file that lists the image names that JACO added to Docker. Without it, a restart forgets them and they are
    /// never removed.
    pub inventory: Option<PathBuf>,
}

/// Manages the Docker images on this node.
pub(crate) struct NodeImages {
    pub(crate) engine: Arc<dyn Engine>,
    /// The cluster state.
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    /// The image store.
    images: Option<Arc<Images>>,
    inventory: Inventory,
    /// Notified when an image is waiting to be pushed to the image store.
    pub(crate) push_pending: Notify,
}

impl NodeImages {
    pub(crate) fn new(
        options: ImageOptions,
        engine: Arc<dyn Engine>,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        NodeImages {
            engine,
            store,
            clock,
            images: options.store,
            inventory: Inventory::open(options.inventory),
            push_pending: Notify::new(),
        }
    }
}
