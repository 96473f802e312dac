//! Runs a temporary registry on loopback for a single Docker pull or push.
//!
//! Each registry has its own port and password, and closes when it is dropped. An idle node therefore has no open port,
//! and other users of the machine cannot read images.

mod pull;
mod push;
mod shared;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jaco_registry_client::Login;
use jaco_types::{ImageInfo, local_architecture};
use tokio::net::TcpListener;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::digest::Digest;
use crate::error::ImageError;
use crate::images::Images;
use crate::manifest::{Manifest, Platform};
use crate::needs::Image;
use shared::{ErrorResponse, HandlerResult, Shared, random_token};

/// Docker opens one connection per layer transfer, three to five by default.
const MAX_CONNECTIONS: usize = 64;
/// A connection that sends no request for this long is closed to free up its slot.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const REPOSITORY: &str = "jaco";
const TAG: &str = "pushed";

/// Which manifest of an image Docker receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ManifestSource {
    /// The manifest with the image's digest.
    Original,
    /// A manifest that Docker produced after pulling the image itself. It has the same content, but often a different
    /// digest.
    Substitute,
}

/// A running loopback registry.
pub struct Registry {
    reference: String,
    shared: Arc<Shared>,
    _open: DropGuard,
    _arriving: Option<OwnedRwLockReadGuard<()>>,
}

impl Images {
    /// Opens a registry that Docker can pull the image from. Fails if the image's manifest is unavailable.
    pub async fn serve_pull(self: &Arc<Self>, image: &Image, source: ManifestSource) -> Result<Registry, ImageError> {
        let image = match source {
            ManifestSource::Original => image.clone(),
            ManifestSource::Substitute => {
                Image { digest: self.substitute(image.digest, local_architecture()).await?, repository: None }
            }
        };
        self.manifest(image.digest, image.repository.as_ref()).await?;
        Registry::open(self, &format!("@{}", image.digest), Some(image)).await
    }

    /// Opens a registry that Docker can push an image to.
    pub async fn accept_push(self: &Arc<Self>) -> Result<Registry, ImageError> {
        let arriving = Arc::clone(&self.arriving).read_owned().await;
        Ok(Registry { _arriving: Some(arriving), ..Registry::open(self, &format!(":{TAG}"), None).await? })
    }
}

impl Registry {
    async fn open(images: &Arc<Images>, version: &str, pull_image: Option<Image>) -> Result<Registry, ImageError> {
        // Not `localhost`, which Docker may resolve to `::1`.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let login = Login { username: "jaco".to_owned(), password: random_token()? };
        let shared = Arc::new(Shared::new(Arc::clone(images), login, pull_image));
        let open = CancellationToken::new();
        let served = open.clone().run_until_cancelled_owned(serve(listener, Arc::clone(&shared)));
        images.spawn(async move { served.await.unwrap_or_default() });
        let reference = format!("{address}/{REPOSITORY}{version}");
        Ok(Registry { reference, shared, _open: open.drop_guard(), _arriving: None })
    }

    /// Returns the image reference to pull from or push to.
    pub fn reference(&self) -> &str {
        &self.reference
    }

    /// Returns the credentials that Docker needs.
    pub fn login(&self) -> &Login {
        &self.shared.login
    }

    /// Returns the first image store error during a request. It is more informative than Docker's message.
    pub fn failure(&self) -> Option<ImageError> {
        self.shared.state().failure.clone()
    }

    fn pushed_digest(&self) -> Result<Digest, ImageError> {
        let digest = self.shared.state().tags.get(TAG).copied();
        digest.ok_or_else(|| ImageError::Invalid("Docker did not push a manifest".to_owned()))
    }

    /// Returns the image that Docker pushed, and reserves it for the apply that will reference it.
    pub async fn into_image(self) -> Result<ImageInfo, ImageError> {
        let images = &self.shared.images;
        let digest = self.pushed_digest()?;
        let (top, _) = images.manifest(digest, None).await?;
        let mut manifests = vec![top];
        for child in manifests.iter().flat_map(Manifest::children).map(|child| child.digest).collect::<Vec<_>>() {
            manifests.push(images.manifest(child, None).await?.0);
        }
        let mut architectures = BTreeSet::new();
        for config in manifests.into_iter().filter_map(|manifest| manifest.config) {
            let bytes = images.on_disk(move |disk| disk.read_small(config.digest).ok_or(ImageError::Missing)).await?;
            architectures.insert(serde_json::from_slice::<Platform>(&bytes).unwrap_or_default().architecture);
        }
        // Attestations report their architecture as `unknown`.
        architectures.retain(|name| !["", "unknown"].contains(&name.as_str()));
        images.reserve(digest);
        Ok(ImageInfo { digest: digest.to_string(), architectures })
    }

    /// Records the pushed manifest as the substitute for this image. Docker verified the digest when it pulled the
    /// image.
    pub async fn into_substitute(self, image: Digest) -> Result<(), ImageError> {
        let manifest = self.pushed_digest()?;
        self.shared.images.on_disk(move |disk| disk.set_substitute(image, local_architecture(), manifest)).await
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                shared.record_failure(error.into());
                return;
            }
        };
        // Otherwise the last segment of a small response waits for Docker's TCP acknowledgment.
        let _ = stream.set_nodelay(true);
        let shared = Arc::clone(&shared);
        let service = service_fn(move |request| {
            let shared = Arc::clone(&shared);
            async move { handle(&shared, request).await.or_else(ErrorResponse::into_response) }
        });
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        connections.spawn(server.serve_connection(TokioIo::new(stream), service));
    }
}

/// Routes a request. The repository name is ignored, because the password determines what a client can access.
async fn handle(shared: &Arc<Shared>, request: Request<Incoming>) -> HandlerResult {
    shared.check_credentials(request.headers())?;
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let accepts_uploads = shared.pull_image.is_none();
    match (method, Vec::from_iter(path.split('/')).as_slice()) {
        (Method::GET | Method::HEAD, ["", "v2", ""]) => shared::empty(http::Response::builder()),
        (Method::GET | Method::HEAD, ["", "v2", _, .., "manifests", reference]) => {
            pull::manifest(shared, reference).await
        }
        (Method::HEAD, ["", "v2", _, .., "blobs", digest]) => pull::blob_size(shared, digest),
        (Method::GET, ["", "v2", _, .., "blobs", digest]) => pull::blob(shared, digest, request.headers()).await,
        (Method::PUT, ["", "v2", _, .., "manifests", reference]) if accepts_uploads => {
            push::manifest(shared, reference, request).await
        }
        (Method::POST, ["", "v2", _, .., "blobs", "uploads", ""]) if accepts_uploads => {
            push::begin(shared, request).await
        }
        (_, ["", "v2", _, .., "blobs", "uploads", id]) if accepts_uploads => {
            push::continue_upload(shared, id, request).await
        }
        (Method::GET, _) => Err(ErrorResponse::new(StatusCode::NOT_FOUND, "UNSUPPORTED", "no such endpoint")),
        _ => Err(ErrorResponse::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "UNSUPPORTED",
            "this registry does not support the operation",
        )),
    }
}
