//! Tests in which order the layers of an image are fetched.

use std::time::Duration;

use super::origin::MockOrigin;
use super::registry::pull;
use super::*;
use crate::Form;

#[tokio::test]
async fn a_large_layer_is_asked_for_only_when_the_one_below_it_has_arrived() {
    let (fixture, origin) = (Fixture::new(), MockOrigin::start().await);
    let blobs = [Sample::new("one").blobs[0].clone(), vec![1; 16 << 20].into(), vec![2; 16 << 20].into()];
    let [config, lower, upper] = blobs.each_ref().map(|blob| descriptor(blob));
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": [lower, upper]}).to_string().into();
    let sample = Sample { blobs, manifest };
    let (image, node) = (origin.add(&sample), &fixture.nodes[0]);
    let [lower, upper] = [1, 2].map(|index| Digest::of(&sample.blobs[index]));
    let has_lower = async {
        while !origin.content.lock().unwrap().sent.contains(&upper) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        node.disk.size(lower).is_some()
    };
    let (fetched, has_lower) = tokio::join!(node.fetch_tree(&image), has_lower);
    assert!(fetched.is_ok() && has_lower, "{fetched:?}");
    assert_eq!(pull(&fixture.nodes[1], &image, Form::Original).await.unwrap(), sample.blobs);
}
