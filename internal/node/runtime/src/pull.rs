//! Pulls images, sharing one pull per image among all replicas that wait for it.
//!
//! A pinned image is pulled by digest, and only if this node does not have it. If the pull of a tag fails, the local
//! image is used if the pull policy allows it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use jaco_types::{ErrorCode, ImageInfo, PullPolicy, RegistryCredential, UserError};
use tokio::time::Instant;

use crate::engine::{Engine, EngineError, ProgressSink, PullProgress, RegistryAuth};
use crate::images::{NodeImages, PinnedError, PinnedImage};

/// The timeout for a pull's first progress message when there is a local image. Without internet access, Docker waits
/// for DNS much longer than a user would.
const FIRST_PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for an entire pull.
const PULL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a successful pull is reused for other replicas, because the replicas of one update do not request it at the
/// same instant.
const SUCCESS_TTL: Duration = Duration::from_secs(5);
/// How long a failed pull is reused for other replicas. This is shorter than the retry delay, because a retry must pull
/// again.
const FAILURE_TTL: Duration = Duration::from_millis(500);

/// Why an image is not on this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PullError {
    /// The policy forbids pulling, and there is no local image.
    #[error(
        "image {image:?} is not on this node, and pull_policy is never; load the image on the node or change \
         pull_policy"
    )]
    Absent {
        /// The image reference.
        image: String,
    },
    /// The registry or Docker rejected the pull.
    #[error("cannot pull image {image:?}: {source}{}", auth_hint(.image, .source))]
    Failed {
        /// The image reference.
        image: String,
        /// Cause.
        source: EngineError,
    },
    /// The image store could not fetch the image.
    #[error("cannot pull image {image:?}: {reason}")]
    NotStored {
        /// The image reference.
        image: String,
        /// Cause.
        reason: String,
    },
}

impl From<PullError> for UserError {
    fn from(error: PullError) -> Self {
        UserError::new(ErrorCode::ImagePullFailed, error.to_string())
    }
}

/// Returns a hint for an authentication failure. Docker's message does not reveal that the node's own `docker login` is
/// not used.
fn auth_hint(image: &str, error: &EngineError) -> String {
    match RegistryCredential::registry_of(image) {
        Some(registry) if error.is_auth_failure() => {
            format!("; if the image is private, store credentials with `jaco registry login {registry}`")
        }
        Some(_) | None => String::new(),
    }
}

impl PullError {
    /// Whether the next pull will fail too, unless a user changes something.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            PullError::Absent { .. } => true,
            PullError::NotStored { .. } => false,
            PullError::Failed { source, .. } => source.is_image_unavailable(),
        }
    }
}

/// The result of a pull. For a tag that was pulled, it contains the digest that the registry returned.
type Outcome = Result<Option<String>, PullError>;

/// A pull that all replicas with the same request share.
#[derive(Clone)]
struct SharedPull {
    result: Shared<BoxFuture<'static, Outcome>>,
    progress: Arc<Mutex<PullProgress>>,
    finished_at: Arc<OnceLock<Instant>>,
}

impl SharedPull {
    /// Whether other replicas may still use the result.
    fn is_recent(&self) -> bool {
        let ttl = match self.result.peek() {
            None => return true,
            Some(Ok(_)) => SUCCESS_TTL,
            Some(Err(_)) => FAILURE_TTL,
        };
        self.finished_at.get().is_some_and(|finished_at| finished_at.elapsed() < ttl)
    }
}

/// An image to pull, with its policy.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PullRequest {
    pub(crate) image: String,
    pub(crate) pinned: Option<PinnedImage>,
    pub(crate) platform: Option<String>,
    pub(crate) policy: PullKind,
}

impl PullRequest {
    pub(crate) fn of(service: &jaco_types::ServiceSpec) -> Self {
        let container = &service.container;
        PullRequest {
            image: container.registry_image(),
            pinned: PinnedImage::of(service),
            platform: container.platform.clone(),
            policy: service.pull_policy.into(),
        }
    }
}

/// A hashable form of [`PullPolicy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum PullKind {
    PreferRemote,
    Always,
    Missing,
    Never,
}

impl From<PullPolicy> for PullKind {
    fn from(policy: PullPolicy) -> Self {
        match policy {
            PullPolicy::PreferRemote => PullKind::PreferRemote,
            PullPolicy::Always => PullKind::Always,
            PullPolicy::Missing => PullKind::Missing,
            PullPolicy::Never => PullKind::Never,
        }
    }
}

/// All pulls that are in progress or have just finished.
pub(crate) struct Pulls {
    images: Arc<NodeImages>,
    pulls: Mutex<HashMap<PullRequest, SharedPull>>,
}

impl Pulls {
    pub(crate) fn new(images: Arc<NodeImages>) -> Self {
        Pulls { images, pulls: Mutex::new(HashMap::new()) }
    }

    /// Ensures that the image is on this node, joining a pull that is in progress or has just finished. Calls
    /// `on_begin` if it starts a new pull, and `on_progress` twice per second until the pull finishes.
    pub(crate) async fn ensure(
        &self,
        request: PullRequest,
        auth: Option<RegistryAuth>,
        on_progress: impl Fn(PullProgress),
        on_begin: impl FnOnce(),
    ) -> Outcome {
        let pull = {
            let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
            pulls.retain(|_, pull| pull.is_recent());
            pulls
                .entry(request.clone())
                .or_insert_with(|| {
                    on_begin();
                    self.begin(request, auth)
                })
                .clone()
        };
        let mut result = pull.result;
        let mut ticks = tokio::time::interval(Duration::from_millis(500));
        loop {
            tokio::select! {
                outcome = &mut result => return outcome,
                _ = ticks.tick() => on_progress(*pull.progress.lock().unwrap_or_else(PoisonError::into_inner)),
            }
        }
    }

    fn begin(&self, request: PullRequest, auth: Option<RegistryAuth>) -> SharedPull {
        let progress = Arc::new(Mutex::new(PullProgress::default()));
        let progressed = Arc::new(tokio::sync::Notify::new());
        let sink: ProgressSink = {
            let (progress, progressed) = (Arc::clone(&progress), Arc::clone(&progressed));
            Arc::new(move |latest| {
                *progress.lock().unwrap_or_else(PoisonError::into_inner) = latest;
                progressed.notify_one();
            })
        };
        let images = Arc::clone(&self.images);
        let finished_at = Arc::new(OnceLock::new());
        let finish_time = Arc::clone(&finished_at);
        let result = async move {
            let outcome = match &request.pinned {
                Some(pinned) => pull_pinned(&images, &request, pinned, auth, sink).await.map(|()| None),
                None => pull_by_policy(&images, request, auth, sink, progressed).await,
            };
            finish_time.get_or_init(Instant::now);
            outcome
        };
        SharedPull { result: result.boxed().shared(), progress, finished_at }
    }
}

async fn pull_pinned(
    images: &NodeImages,
    request: &PullRequest,
    pinned: &PinnedImage,
    auth: Option<RegistryAuth>,
    sink: ProgressSink,
) -> Result<(), PullError> {
    let image = || request.image.clone();
    if images.has_image(pinned).await.map_err(|source| PullError::Failed { image: image(), source })? {
        return Ok(());
    }
    if !pinned.may_be_pulled {
        return Err(PullError::Absent { image: image() });
    }
    let timed_out = |_| {
        Err(EngineError::Timeout { operation: format!("pull {}", image()), seconds: PULL_TIMEOUT.as_secs() }.into())
    };
    let fetched =
        tokio::time::timeout(PULL_TIMEOUT, Box::pin(images.fetch(pinned, request.platform.as_deref(), auth, sink)));
    fetched.await.unwrap_or_else(timed_out).map_err(|error| match error {
        PinnedError::Engine(source) => PullError::Failed { image: image(), source },
        PinnedError::Store(reason) => PullError::NotStored { image: image(), reason },
    })
}

async fn pull_by_policy(
    images: &NodeImages,
    request: PullRequest,
    auth: Option<RegistryAuth>,
    sink: ProgressSink,
    progressed: Arc<tokio::sync::Notify>,
) -> Outcome {
    let image = request.image.clone();
    let failed = |source| PullError::Failed { image: image.clone(), source };
    let has_local_image = match request.policy {
        PullKind::Always => false,
        PullKind::PreferRemote | PullKind::Missing | PullKind::Never => {
            images.engine.image(&request.image).await.map_err(failed)?.is_some()
        }
    };
    match (request.policy, has_local_image) {
        (PullKind::Missing | PullKind::Never, true) => return Ok(None),
        (PullKind::Never, false) => return Err(PullError::Absent { image }),
        (PullKind::Always | PullKind::PreferRemote, _) | (PullKind::Missing, false) => {}
    }
    let reference = with_tag(&request.image);
    let pull =
        tokio::time::timeout(PULL_TIMEOUT, images.pull(&reference, None, request.platform.as_deref(), auth, sink));
    let timed_out = |timeout_duration: Duration| EngineError::Timeout {
        operation: format!("pull {}", request.image),
        seconds: timeout_duration.as_secs(),
    };
    let no_progress = async {
        if tokio::time::timeout(FIRST_PROGRESS_TIMEOUT, progressed.notified()).await.is_ok() || !has_local_image {
            std::future::pending::<()>().await;
        }
    };
    let result = tokio::select! {
        result = pull => result.unwrap_or_else(|_| Err(timed_out(PULL_TIMEOUT))),
        () = no_progress => Err(timed_out(FIRST_PROGRESS_TIMEOUT)),
    };
    match result {
        Err(error) if has_local_image && !error.is_unreachable() => {
            tracing::warn!(image = %request.image, %error, "the image was not pulled; the local copy is used");
            Ok(None)
        }
        Err(error) => Err(failed(error)),
        Ok(()) => {
            let pulled = images.engine.image(&reference).await.map_err(failed)?;
            Ok(pulled.and_then(|pulled| digest_at_registry(&reference, &pulled.digests)))
        }
    }
}

/// Returns the digest in the tag's own repository. Docker also lists the image's digests in other repositories.
fn digest_at_registry(tag: &str, names: &[String]) -> Option<String> {
    let repository = RegistryCredential::repository_of(tag);
    let name = names.iter().find(|name| RegistryCredential::repository_of(name) == repository)?;
    Some(name.split_once('@')?.1.to_owned())
}

/// Resolves a tag in its registry. The error is a message for users.
pub(crate) async fn look_up(engine: &dyn Engine, tag: &str, auth: Option<RegistryAuth>) -> Result<ImageInfo, String> {
    engine.look_up(&with_tag(tag), auth).await.map_err(|error| format!("{error}{}", auth_hint(tag, &error)))
}

/// Appends `:latest` to a reference without a tag or digest, because Docker would otherwise pull every tag of the
/// repository.
fn with_tag(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    if last.contains(':') || last.contains('@') { image.to_owned() } else { format!("{image}:latest") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_auth_failure_suggests_registry_login() {
        let text = |image: &str, message: &str| {
            let source = EngineError::Rejected { status: 500, message: message.to_owned() };
            PullError::Failed { image: image.to_owned(), source }.to_string()
        };
        assert!(
            text("r.test:5000/team/web:1", "no basic auth credentials").ends_with("`jaco registry login r.test:5000`")
        );
        assert!(text("team/web", "pull access denied for team/web").ends_with("`jaco registry login docker.io`"));
        assert!(!text("r.test/web:2", "manifest unknown").contains("login"));
    }
}
