//! Handles the requests of a push.

use futures_util::{StreamExt, TryStreamExt};
use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::shared::{DIGEST_HEADER, ErrorResponse, HandlerResult, Shared, empty, parse_digest, random_token};
use crate::cluster::BlobStream;
use crate::digest::Digest;
use crate::disk::{Writer, blocking};
use crate::error::ImageError;
use crate::manifest::{MAX_MANIFEST_BYTES, Manifest};
use crate::transfer::{collect, write_all};

/// An image has at most 127 layers.
const MAX_UPLOADS: usize = 256;

fn body_chunks(request: Request<Incoming>) -> BlobStream {
    request.into_body().into_data_stream().map_err(|error| ImageError::Interrupted(error.to_string())).boxed()
}

/// Parses the digest in a query parameter. The colon is the only character in it that clients encode.
fn digest_in(uri: &Uri, name: &str) -> Option<Result<Digest, ErrorResponse>> {
    let value = uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(parse_digest(&value.replace("%3A", ":").replace("%3a", ":")))
}

/// Returns the path up to and including the repository name.
fn repository_path(uri: &Uri, marker: &str) -> String {
    uri.path().rsplit_once(marker).unwrap_or_default().0.to_owned()
}

fn created(location: &str, digest: Digest) -> HandlerResult {
    let response = Response::builder().status(StatusCode::CREATED).header(DIGEST_HEADER, digest.to_string());
    empty(response.header(header::LOCATION, format!("{location}/{digest}")))
}

pub(super) async fn manifest(shared: &Shared, reference: &str, request: Request<Incoming>) -> HandlerResult {
    let location = repository_path(request.uri(), "/manifests/") + "/manifests";
    let bytes =
        collect(body_chunks(request), MAX_MANIFEST_BYTES).await.map_err(|error| shared.record_failure(error))?;
    let is_tag = !reference.contains(':');
    if !is_tag && parse_digest(reference)? != Digest::of(&bytes) {
        return Err(shared.record_failure(ImageError::Mismatch(format!("{reference:.19}"))));
    }
    let manifest = Manifest::parse(&bytes).map_err(|error| shared.record_failure(error))?;
    let disk = &shared.images.disk;
    if let Some(blob) =
        manifest.blobs().chain(manifest.children()).find(|blob| disk.size(blob.digest) != Some(blob.size))
    {
        let text = format!("blob {} ({} bytes) was not pushed", blob.digest, blob.size);
        return Err(ErrorResponse::new(StatusCode::BAD_REQUEST, "MANIFEST_BLOB_UNKNOWN", text));
    }
    let size = bytes.len() as u64;
    let digest = shared.images.store_manifest(bytes).await.map_err(|error| shared.record_failure(error))?;
    shared.state().sizes.insert(digest, size);
    if is_tag {
        shared.state().tags.insert(reference.to_owned(), digest);
    }
    created(&location, digest)
}

/// Starts an upload. A request with a digest contains the entire blob, and mounting a blob that is present needs no
/// upload.
pub(super) async fn begin(shared: &Shared, request: Request<Incoming>) -> HandlerResult {
    let images = &shared.images;
    let blobs_path = repository_path(request.uri(), "/blobs/") + "/blobs";
    if let Some(Ok(digest)) = digest_in(request.uri(), "mount")
        && images.disk.use_blob(digest, images.now()).is_some()
    {
        return created(&blobs_path, digest);
    }
    if shared.state().uploads.len() >= MAX_UPLOADS {
        return Err(ErrorResponse::new(
            StatusCode::TOO_MANY_REQUESTS,
            "TOOMANYREQUESTS",
            "too many uploads in progress",
        ));
    }
    let writer = images.on_disk(|disk| disk.writer(0)).await.map_err(|error| shared.record_failure(error))?;
    if let Some(digest) = digest_in(request.uri(), "digest") {
        return finish(shared, writer, digest?, request).await;
    }
    let id = random_token().map_err(|error| shared.record_failure(error))?;
    keep_open(shared, &blobs_path, (&id, writer), StatusCode::ACCEPTED)
}

/// Handles a subsequent request of an upload. A request that fails midway aborts the upload.
pub(super) async fn continue_upload(shared: &Shared, id: &str, request: Request<Incoming>) -> HandlerResult {
    let blobs_path = repository_path(request.uri(), "/blobs/") + "/blobs";
    let unknown = || ErrorResponse::new(StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN", "no such upload in progress");
    let writer = shared.state().uploads.remove(id).ok_or_else(unknown)?;
    let start = |range: &http::HeaderValue| range.to_str().ok()?.split_once('-')?.0.parse::<u64>().ok();
    if request.headers().get(header::CONTENT_RANGE).is_some_and(|range| start(range) != Some(writer.written())) {
        return keep_open(shared, &blobs_path, (id, writer), StatusCode::RANGE_NOT_SATISFIABLE);
    }
    match (request.method().clone(), digest_in(request.uri(), "digest")) {
        (Method::PUT, Some(digest)) => finish(shared, writer, digest?, request).await,
        (Method::PATCH, _) => {
            let writer = append(shared, writer, request).await?;
            keep_open(shared, &blobs_path, (id, writer), StatusCode::ACCEPTED)
        }
        (Method::GET, _) => keep_open(shared, &blobs_path, (id, writer), StatusCode::NO_CONTENT),
        (Method::DELETE, _) => empty(Response::builder().status(StatusCode::NO_CONTENT)),
        _ => Err(ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            "BLOB_UPLOAD_INVALID",
            "an upload must end with a PUT request that has a digest",
        )),
    }
}

fn keep_open(shared: &Shared, blobs_path: &str, (id, writer): (&str, Writer), status: StatusCode) -> HandlerResult {
    let response = Response::builder()
        .status(status)
        .header(header::LOCATION, format!("{blobs_path}/uploads/{id}"))
        .header(header::RANGE, format!("0-{}", writer.written().saturating_sub(1)));
    shared.state().uploads.insert(id.to_owned(), writer);
    empty(response)
}

/// Only disk space limits the size of a layer.
async fn append(shared: &Shared, writer: Writer, request: Request<Incoming>) -> Result<Writer, ErrorResponse> {
    write_all(writer, body_chunks(request), u64::MAX, |_| ()).await.map_err(|error| shared.record_failure(error))
}

async fn finish(shared: &Shared, writer: Writer, digest: Digest, request: Request<Incoming>) -> HandlerResult {
    let blobs_path = repository_path(request.uri(), "/blobs/") + "/blobs";
    let writer = append(shared, writer, request).await?;
    let now = shared.images.now();
    blocking(move || writer.finish(digest, now)).await.map_err(|error| shared.record_failure(error))?;
    created(&blobs_path, digest)
}
