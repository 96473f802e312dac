//! Tests the order in which an image's layers are fetched.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;

use super::registry::get;
use super::upstream::MockUpstream;
use super::*;
use crate::{ManifestSource, Registry};

/// Returns a sample with two large layers, and their digests.
fn large_sample() -> (Sample, [Digest; 2]) {
    let blobs = [Sample::new("one").blobs[0].clone(), vec![1; 16 << 20].into(), vec![2; 16 << 20].into()];
    let [config, lower, upper] = blobs.each_ref().map(|blob| descriptor(blob));
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": [lower, upper]}).to_string().into();
    let layers = [1, 2].map(|index| Digest::of(&blobs[index]));
    (Sample { blobs, manifest }, layers)
}

async fn offer(node: &Arc<Images>, image: &Image, sample: &Sample) -> Registry {
    let registry = node.serve_pull(image, ManifestSource::Original).await.unwrap();
    for manifest in [image.digest, sample.digest()] {
        get(&registry, &format!("manifests/{manifest}")).await;
    }
    registry
}

#[tokio::test]
async fn large_layer_is_requested_only_after_the_one_below_it_has_arrived() {
    for is_engine in [false, true] {
        let (fixture, upstream, (sample, [lower, upper])) =
            (Fixture::new(), MockUpstream::start().await, large_sample());
        let (image, node) = (upstream.add(&sample), &fixture.nodes[0]);
        let fetch = async {
            if !is_engine {
                return node.fetch_tree(&image).await.unwrap();
            }
            let (registry, paths) =
                (offer(node, &image, &sample).await, [lower, upper].map(|layer| format!("blobs/{layer}")));
            let (first, second) = tokio::join!(get(&registry, &paths[0]), get(&registry, &paths[1]));
            assert!([first.into_body(), second.into_body()] == sample.blobs[1..]);
        };
        let has_lower = async {
            while !upstream.content.lock().unwrap().sent.contains(&upper) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            node.disk.size(lower).is_some()
        };
        let both = tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(fetch, has_lower) });
        assert!(both.await.unwrap().1, "for the engine: {is_engine}");
    }
}

#[tokio::test]
async fn unavailable_later_layer_aborts_its_response_and_the_cause_is_recorded() {
    let (fixture, upstream, (sample, [_, upper])) = (Fixture::new(), MockUpstream::start().await, large_sample());
    let registry = offer(&fixture.nodes[0], &upstream.add(&sample), &sample).await;
    upstream.content.lock().unwrap().blobs.remove(&upper);
    assert!(AssertUnwindSafe(get(&registry, &format!("blobs/{upper}"))).catch_unwind().await.is_err());
    assert!(registry.failure().is_some());
}
