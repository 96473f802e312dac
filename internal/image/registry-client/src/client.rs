//! Implements the two OCI distribution API calls that a pull needs.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue};

use jaco_http_client::{Proxies, printable};

use crate::download::{self, Download};
use crate::error::OriginError;
use crate::failure::Failure;
use crate::origin::Origin;
use crate::repository::{is_digest, is_tag};
use crate::requests::{Requests, Resource};

const MAX_MANIFEST_BYTES: usize = 4 * 1024 * 1024;
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
                              application/vnd.oci.image.manifest.v1+json, \
                              application/vnd.docker.distribution.manifest.list.v2+json, \
                              application/vnd.docker.distribution.manifest.v2+json";

/// A client for all registries. A daemon should use only one, because it caches tokens, rate limits and unreachable
/// registries.
pub struct OriginClient {
    requests: Arc<Requests>,
}

impl OriginClient {
    /// Creates a client that trusts the system CAs and `<certs_d>/<host[:port]>/*.crt`. Neither is read until the first
    /// connection.
    pub fn new(certs_d: PathBuf, proxies: Proxies) -> Self {
        OriginClient { requests: Arc::new(Requests::new(certs_d, proxies)) }
    }

    /// Downloads a manifest or index in OCI or Docker format, exactly as the registry sends it. The size limit is 4
    /// MiB.
    pub async fn manifest(&self, origin: &Origin, digest_or_tag: &str) -> Result<Bytes, OriginError> {
        let kind = if is_digest(digest_or_tag) {
            "manifest"
        } else if is_tag(digest_or_tag) {
            "tag"
        } else {
            return Err(invalid(origin, digest_or_tag, "tag or digest"));
        };
        self.requests.check_reachable(origin)?;
        let manifest = Resource { path: format!("manifests/{digest_or_tag}"), name: format!("{kind} {digest_or_tag}") };
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))]);
        let attempt = || async {
            let mut answer = self.requests.get(origin, &manifest, &headers).await?;
            answer.read(MAX_MANIFEST_BYTES).await.map_err(|error| Failure::of_body(origin, &error))
        };
        self.requests.retry(origin, attempt).await
    }

    /// Starts downloading a layer or configuration. An interrupted download is resumed up to five times, and times out
    /// after a minute without data.
    pub async fn blob(&self, origin: &Origin, digest: &str) -> Result<Download, OriginError> {
        if !is_digest(digest) {
            return Err(invalid(origin, digest, "digest"));
        }
        self.requests.check_reachable(origin)?;
        let blob = Resource { path: format!("blobs/{digest}"), name: format!("blob {digest}") };
        download::start(self.requests.clone(), origin.clone(), blob).await
    }
}

fn invalid(origin: &Origin, reference: &str, expected: &str) -> OriginError {
    OriginError::Other {
        registry: origin.registry(),
        reason: format!("`{}` is not a {expected}", printable(reference)),
    }
}
