//! Tests which layers an upload requests, and which it trusts.

use std::io::Write;

use futures_util::stream;
use jaco_state::View;

use super::registry::pull;
use super::*;
use crate::{ImageError, ManifestSource, Upload};

fn packed(layer: &str) -> Bytes {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(layer.as_bytes()).unwrap();
    encoder.finish().unwrap().into()
}

fn configuration(layers: &[&str]) -> Bytes {
    let diff_ids = Vec::from_iter(layers.iter().map(|layer| Digest::of(layer.as_bytes()).to_string()));
    json!({"architecture": local_architecture(), "os": "linux", "rootfs": {"diff_ids": diff_ids}}).to_string().into()
}

async fn send(upload: &mut Upload, layer: &str, bytes: Bytes) -> Result<(), ImageError> {
    upload.receive(Digest::of(layer.as_bytes()), stream::iter([Ok(bytes)]).boxed()).await
}

/// Returns the image, and the layers that were sent.
async fn upload<'a>(node: &Arc<Images>, known: &View, layers: &[&'a str]) -> (Image, Vec<&'a str>) {
    let (mut upload, mut sent) = (node.begin_upload(configuration(layers), known).await.unwrap(), Vec::new());
    for layer in layers {
        if upload.wanted().contains(&Digest::of(layer.as_bytes())) {
            send(&mut upload, layer, packed(layer)).await.unwrap();
            sent.push(*layer);
        }
    }
    (Image { digest: upload.finish().await.unwrap().digest.parse().unwrap(), repository: None }, sent)
}

#[tokio::test]
async fn only_layers_that_no_known_image_on_any_node_has_are_uploaded() {
    let fixture = Fixture::new();
    let (first, sent) = upload(&fixture.nodes[0], &fixture.store.store.view(), &["base", "one", "base"]).await;
    assert_eq!(sent, ["base", "one"]);
    fixture.deploy("shop", &first);
    let view = fixture.store.store.view();
    assert_eq!(upload(&fixture.nodes[1], &view, &["base", "one", "base"]).await, (first, vec![]));
    let (second, sent) = upload(&fixture.nodes[3], &view, &["base", "two"]).await;
    assert_eq!(sent, ["two"]);
    let pulled = pull(&fixture.nodes[2], &second, ManifestSource::Original).await.unwrap();
    assert_eq!(pulled, [configuration(&["base", "two"]), packed("base"), packed("two")]);
    let of_blog = view.scoped_to(&jaco_types::DeploymentLimit::to(&["blog"]).unwrap());
    assert_eq!(upload(&fixture.nodes[0], &of_blog, &["base"]).await.1, ["base"]);
}

#[tokio::test]
async fn image_with_false_diff_ids_does_not_poison_an_upload() {
    let fixture = Fixture::new();
    let blobs = [configuration(&["base", "one"]), packed("evil"), packed("one")];
    let [config, base, own] = blobs.each_ref().map(|blob| descriptor(blob));
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": [base, own]}).to_string().into();
    fixture.deploy("shop", &super::registry::push(&fixture.nodes[0], &Sample { blobs, manifest }).await);
    assert_eq!(upload(&fixture.nodes[0], &fixture.store.store.view(), &["base", "one"]).await.1, ["base"]);
}

#[tokio::test]
async fn wrong_truncated_and_oversized_layers_leave_nothing_behind() {
    let (fixture, zeros) = (Fixture::new(), "0".repeat(1 << 20));
    let node = &fixture.nodes[0];
    let mut upload = node.begin_upload(configuration(&["one", &zeros]), &fixture.store.store.view()).await.unwrap();
    upload.max_unpacked_bytes = 100_000;
    for (layer, bytes, code) in [
        ("one", packed("two"), ErrorCode::DigestMismatch),
        ("one", packed("one").slice(..12), ErrorCode::DigestMismatch),
        (&zeros, packed(&zeros), ErrorCode::RequestTooLarge),
    ] {
        assert_eq!(UserError::from(send(&mut upload, layer, bytes).await.unwrap_err()).code, code);
    }
    assert!(upload.finish().await.is_err());
    assert_eq!(node.stored_bytes().await.unwrap(), 0);
    assert_eq!(std::fs::read_dir(fixture.dir.path().join("1/images/partial")).unwrap().count(), 0);
}
