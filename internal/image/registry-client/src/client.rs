//! Implements the OCI distribution API calls that a pull and a check for updates need.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, Method};

use jaco_http_client::{Proxies, printable};

use crate::download::{self, Download};
use crate::error::RegistryError;
use crate::failure::Failure;
use crate::repository::{is_digest, is_tag};
use crate::requests::{Requests, Resource};
use crate::upstream::Upstream;

const MAX_MANIFEST_BYTES: usize = 4 * 1024 * 1024;
const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
                              application/vnd.oci.image.manifest.v1+json, \
                              application/vnd.docker.distribution.manifest.list.v2+json, \
                              application/vnd.docker.distribution.manifest.v2+json";

/// A client for all registries. A daemon should use only one, because it caches tokens, rate limits and unreachable
/// registries.
pub struct RegistryClient {
    requests: Arc<Requests>,
}

impl RegistryClient {
    /// Creates a client that trusts the system CAs and `<certs_d>/<host[:port]>/*.crt`. Neither is read until the first
    /// connection.
    pub fn new(certs_d: PathBuf, proxies: Proxies) -> Self {
        RegistryClient { requests: Arc::new(Requests::new(certs_d, proxies)) }
    }

    /// Downloads a manifest or index in OCI or Docker format, exactly as the registry sends it. The size limit is 4
    /// MiB.
    pub async fn manifest(&self, upstream: &Upstream, digest_or_tag: &str) -> Result<Bytes, RegistryError> {
        let kind = if is_digest(digest_or_tag) {
            "manifest"
        } else if is_tag(digest_or_tag) {
            "tag"
        } else {
            return Err(invalid(upstream, digest_or_tag, "tag or digest"));
        };
        self.requests.check_reachable(upstream)?;
        let manifest = Resource {
            method: Method::GET,
            path: format!("manifests/{digest_or_tag}"),
            name: format!("{kind} {digest_or_tag}"),
        };
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))]);
        let attempt = || async {
            let mut response = self.requests.get(upstream, &manifest, &headers).await?;
            response.read(MAX_MANIFEST_BYTES).await.map_err(|error| Failure::from_body_error(upstream, &error))
        };
        self.requests.retry(upstream, attempt).await
    }

    /// Returns the digest that a tag points to, or `None` if the registry does not state it. Uses a HEAD request, which
    /// does not count toward Docker Hub's pull limit.
    pub async fn digest(&self, upstream: &Upstream, tag: &str) -> Result<Option<String>, RegistryError> {
        if !is_tag(tag) {
            return Err(invalid(upstream, tag, "tag"));
        }
        self.requests.check_reachable(upstream)?;
        let manifest = Resource { method: Method::HEAD, path: format!("manifests/{tag}"), name: format!("tag {tag}") };
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))]);
        let response = self.requests.retry(upstream, || self.requests.get(upstream, &manifest, &headers)).await?;
        let digest = response.headers.get("docker-content-digest").and_then(|digest| digest.to_str().ok());
        Ok(digest.filter(|digest| is_digest(digest)).map(str::to_owned))
    }

    /// Starts downloading a layer or configuration. An interrupted download is resumed up to five times, and times out
    /// after a minute without data.
    pub async fn blob(&self, upstream: &Upstream, digest: &str) -> Result<Download, RegistryError> {
        if !is_digest(digest) {
            return Err(invalid(upstream, digest, "digest"));
        }
        self.requests.check_reachable(upstream)?;
        let blob = Resource { method: Method::GET, path: format!("blobs/{digest}"), name: format!("blob {digest}") };
        download::start(self.requests.clone(), upstream.clone(), blob).await
    }
}

fn invalid(upstream: &Upstream, reference: &str, expected: &str) -> RegistryError {
    RegistryError::Other {
        registry: upstream.registry(),
        reason: format!("`{}` is not a {expected}", printable(reference)),
    }
}
