//! Tests the loopback registry as Docker uses it.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::Response;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;

use super::*;
use crate::manifest::Manifest;
use crate::{ImageError, ManifestSource, Registry};

/// Sends a request such as `GET blobs/…`. A path that starts with a slash is used as is.
async fn send(registry: &Registry, line: &str, headers: &[(&str, &str)], body: Bytes) -> Response<Bytes> {
    let (address, (method, path)) = (registry.reference().split('/').next().unwrap(), line.split_once(' ').unwrap());
    let stream = TokioIo::new(tokio::net::TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/v2/jaco/{path}") };
    let mut request = http::Request::builder().method(method).uri(path);
    let login = format!("Basic {}", BASE64_STANDARD.encode(format!("jaco:{}", registry.login().password)));
    for (name, value) in BTreeMap::from_iter([("authorization", &*login)].iter().chain(headers).copied()) {
        request = request.header(name, value);
    }
    let exchange = async move {
        let (head, body) = sender.send_request(request.body(Full::new(body)).unwrap()).await.unwrap().into_parts();
        Response::from_parts(head, body.collect().await.unwrap().to_bytes())
    };
    tokio::join!(exchange, connection).0
}

pub(super) async fn get(registry: &Registry, path: &str) -> Response<Bytes> {
    send(registry, &format!("GET {path}"), &[], Bytes::new()).await
}

async fn begin_upload(registry: &Registry) -> String {
    send(registry, "POST blobs/uploads/", &[], Bytes::new()).await.headers()["location"].to_str().unwrap().to_owned()
}

/// Pulls the configuration and the layers as Docker does.
pub(super) async fn pull(node: &Arc<Images>, image: &Image, form: ManifestSource) -> Result<Vec<Bytes>, ImageError> {
    let registry = node.serve_pull(image, form).await?;
    let digest = registry.reference().split_once('@').unwrap().1;
    let mut manifest = Manifest::parse(get(&registry, &format!("manifests/{digest}")).await.body())?;
    if let Some(child) = manifest.children().last() {
        manifest = Manifest::parse(get(&registry, &format!("manifests/{}", child.digest)).await.body())?;
    }
    let mut blobs = Vec::new();
    for blob in manifest.blobs() {
        blobs.push(get(&registry, &format!("blobs/{}", blob.digest)).await.into_body());
    }
    registry.failure().map_or(Ok(blobs), Err)
}

pub(super) async fn push_to(registry: &Registry, sample: &Sample) {
    for blob in &sample.blobs {
        let upload = begin_upload(registry).await;
        assert_eq!(send(registry, &format!("PATCH {upload}"), &[], blob.clone()).await.status(), 202);
        let end = format!("PUT {upload}?digest=sha256%3A{}", Digest::of(blob).hex());
        assert_eq!(send(registry, &end, &[], Bytes::new()).await.status(), 201);
    }
    assert_eq!(send(registry, "PUT manifests/pushed", &[], sample.manifest.clone()).await.status(), 201);
}

pub(super) async fn push(node: &Arc<Images>, sample: &Sample) -> Image {
    let registry = node.accept_push().await.unwrap();
    push_to(&registry, sample).await;
    let image = registry.into_image().await.unwrap();
    assert_eq!(image.digest, sample.digest().to_string());
    assert_eq!(Vec::from_iter(image.architectures), [local_architecture()]);
    Image { digest: sample.digest(), repository: None }
}

#[tokio::test]
async fn a_pull_needs_its_password_and_reaches_only_its_image() {
    let (fixture, [own, other]) = (Fixture::new(), ["own", "other"].map(Sample::new));
    let image = push(&fixture.nodes[0], &own).await;
    push(&fixture.nodes[0], &other).await;
    let registry = fixture.nodes[0].serve_pull(&image, ManifestSource::Original).await.unwrap();
    let manifest = format!("manifests/{}", image.digest);
    let rejected = send(&registry, &format!("GET {manifest}"), &[("authorization", "Basic eDp5")], Bytes::new()).await;
    assert!(rejected.status() == 401 && rejected.headers().contains_key("www-authenticate"));
    assert_eq!(get(&registry, &manifest).await.status(), 200);
    assert_eq!(get(&registry, &format!("manifests/{}", other.digest())).await.status(), 404);
    assert_eq!(get(&registry, &format!("blobs/{}", Digest::of(b"other"))).await.status(), 404);
    assert_eq!(get(&registry, "blobs/sha256:..").await.status(), 400);
    assert_eq!(send(&registry, "POST blobs/uploads/", &[], Bytes::new()).await.status(), 405);
}

#[tokio::test]
async fn download_can_be_resumed_even_while_the_blob_is_arriving() {
    let (fixture, sample) = (Fixture::new(), Sample::new("one"));
    let image = push(&fixture.nodes[0], &sample).await;
    let registry = fixture.nodes[1].serve_pull(&image, ManifestSource::Original).await.unwrap();
    get(&registry, &format!("manifests/{}", image.digest)).await;
    let (layer, line) = (&sample.blobs[1], format!("GET blobs/{}", Digest::of(&sample.blobs[1])));
    for (range, part) in
        [("bytes=300000-", &layer[300_000..]), ("bytes=2-5", &layer[2..6]), ("bytes=-1", &layer[699_999..])]
    {
        let response = send(&registry, &line, &[("range", range)], Bytes::new()).await;
        assert!(response.status() == 206 && response.body() == part, "{range}");
    }
    assert_eq!(send(&registry, &line, &[("range", "bytes=700000-")], Bytes::new()).await.status(), 416);
}

#[tokio::test]
async fn a_push_that_is_wrong_or_half_done_stores_nothing() {
    let (fixture, sample) = (Fixture::new(), Sample::new("one"));
    let registry = fixture.nodes[0].accept_push().await.unwrap();
    let upload = begin_upload(&registry).await;
    let skipping = send(&registry, &format!("PATCH {upload}"), &[("content-range", "5-7")], "one".into()).await;
    assert_eq!(skipping.status(), 416);
    let wrong = send(&registry, &format!("PUT {upload}?digest={}", Digest::of(b"one")), &[], "two".into()).await;
    assert_eq!(wrong.status(), 400);
    for manifest in [sample.manifest.clone(), "{}".into(), "[".into()] {
        assert_eq!(send(&registry, "PUT manifests/pushed", &[], manifest).await.status(), 400);
    }
    send(&registry, &format!("PATCH {}", begin_upload(&registry).await), &[], "half".into()).await;
    assert!(registry.into_image().await.is_err());
    fixture.nodes[0].stop().await;
    assert_eq!(fixture.nodes[0].stored_bytes().await.unwrap(), 0);
}

/// `make case CASE=conformance` builds the suite and runs this test. The registry does not support deletes, tag lists,
/// referrers or SHA-512.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "it needs the program of the suite"]
async fn the_oci_conformance_suite_passes() {
    let program = std::env::var("JACO_CONFORMANCE").unwrap();
    if !jaco_testkit::has_executables(&[&program]) {
        return;
    }
    let fixture = Fixture::new();
    let registry = fixture.nodes[0].accept_push().await.unwrap();
    let mut suite = tokio::process::Command::new(program);
    suite.current_dir(fixture.dir.path()).env("OCI_TLS", "disabled");
    suite.env("OCI_REGISTRY", registry.reference().split('/').next().unwrap());
    suite.env("OCI_USERNAME", &registry.login().username).env("OCI_PASSWORD", &registry.login().password);
    for part in ["BLOBS_DELETE", "MANIFESTS_DELETE", "TAGS_DELETE", "TAGS_LIST", "REFERRER"] {
        suite.env(format!("OCI_API_{part}"), "false");
    }
    assert!(suite.env("OCI_DATA_SHA512", "false").status().await.unwrap().success());
}
