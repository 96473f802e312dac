//! Tests where blobs come from, which nodes keep them, and when they are deleted.

use std::time::Duration;

use futures_util::future::join_all;

use super::registry::{get, pull, push};
use super::*;
use crate::{Cleanup, Form, ImageError};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_pull_at_once_and_each_blob_leaves_the_origin_once() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let image = origin.add(&sample);
    for pulled in join_all(fixture.nodes.iter().map(|node| pull(node, &image, Form::Original))).await {
        assert_eq!(pulled.unwrap(), sample.blobs);
    }
    let sent = origin.content.lock().unwrap().sent.clone();
    assert_eq!((sent.len(), BTreeSet::from_iter(&sent).len()), (5, 5), "{sent:?}");
}

#[tokio::test]
async fn two_nodes_keep_an_image_and_a_lost_copy_is_made_up_without_the_origin() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let image = origin.add(&sample);
    fixture.deploy("shop", &image);
    fixture.copies(image.digest).await;
    drop(origin);
    fixture.store.clock.advance(HOUR);
    for node in &fixture.nodes {
        node.clean_up(Cleanup::Routine).await.unwrap();
    }
    let keepers = fixture.copies(image.digest).await;
    assert_eq!(keepers.len(), 2);
    for lost in keepers {
        fixture.lose(lost);
        assert_eq!(fixture.copies(image.digest).await.len(), 2);
    }
    assert_eq!(pull(fixture.living()[0], &image, Form::Original).await.unwrap(), sample.blobs);
}

#[tokio::test]
async fn an_origin_that_sends_other_or_more_bytes_leaves_nothing_on_any_disk() {
    for wrong in ["two", "one and more"] {
        let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
        let (image, layer) = (origin.add(&sample), Digest::of(b"one"));
        origin.content.lock().unwrap().blobs.insert(layer, wrong.into());
        let failure = fixture.nodes[0].make_copy(&crate::Needed { image, is_active: true }).await.unwrap_err();
        assert_eq!(UserError::from(failure).code, ErrorCode::DigestMismatch);
        assert!(fixture.nodes.iter().all(|node| !fixture.path(node.node, layer).exists()));
    }
}

#[tokio::test]
async fn a_node_that_lies_or_has_a_damaged_disk_is_passed_over() {
    let (fixture, sample) = (Fixture::new(), Sample::new("one"));
    let image = push(&fixture.nodes[0], &sample).await;
    for node in &fixture.nodes[1..3] {
        node.keep_for_apply(image.digest).await.unwrap();
    }
    let damaged = fixture.path(NodeId(1), Digest::of(&sample.blobs[1]));
    std::fs::write(&damaged, vec![1; 700_000]).unwrap();
    fixture.links.lying.lock().unwrap().insert(NodeId(2));
    fixture.links.down.lock().unwrap().insert(NodeId(3));
    assert!(matches!(fixture.nodes[3].keep_for_apply(image.digest).await, Err(ImageError::Mismatch(_))));
    assert!(!damaged.exists());
    fixture.links.down.lock().unwrap().clear();
    for node in [0, 3] {
        fixture.nodes[node].keep_for_apply(image.digest).await.unwrap();
        assert_eq!(pull(&fixture.nodes[node], &image, Form::Original).await.unwrap(), sample.blobs);
    }
}

#[tokio::test]
async fn an_image_without_an_origin_needs_a_majority_of_the_voters_and_then_reaches_all_of_them() {
    let fixture = Fixture::new();
    let image = push(&fixture.nodes[3], &Sample::new("one")).await;
    fixture.links.down.lock().unwrap().extend([NodeId(2), NodeId(3)]);
    let refusal = fixture.nodes[3].replicate(image.digest).await.unwrap_err().message;
    assert!(refusal.contains("on 2 of the voters") && refusal.contains("n3: it is down"), "{refusal}");
    fixture.links.down.lock().unwrap().remove(&NodeId(2));
    fixture.nodes[3].replicate(image.digest).await.unwrap();
    fixture.deploy("shop", &image);
    fixture.links.down.lock().unwrap().clear();
    fixture.lose(NodeId(4));
    assert_eq!(fixture.copies(image.digest).await, [1, 2, 3].map(NodeId));
}

#[tokio::test]
async fn a_prune_keeps_shared_layers_and_the_image_of_an_apply_under_way() {
    let (fixture, [old, new]) = (Fixture::new(), ["old", "new"].map(Sample::new));
    let node = &fixture.nodes[0];
    fixture.deploy("old", &push(node, &old).await);
    let coming = push(node, &new).await;
    assert_eq!(node.clean_up(Cleanup::Prune).await.unwrap().blobs, 0);
    fixture.delete("old");
    assert_eq!(node.clean_up(Cleanup::Routine).await.unwrap().blobs, 0);
    let previewed = node.clean_up(Cleanup::Preview).await.unwrap();
    assert_eq!((previewed.blobs, node.clean_up(Cleanup::Prune).await.unwrap()), (3, previewed));
    assert_eq!(pull(node, &coming, Form::Original).await.unwrap(), new.blobs);
    // The apply never finishes.
    fixture.store.clock.advance(HOUR);
    node.clean_up(Cleanup::Routine).await.unwrap();
    fixture.store.clock.advance(HOUR);
    node.clean_up(Cleanup::Routine).await.unwrap();
    assert_eq!(node.stored_bytes().await.unwrap(), 0);
}

#[tokio::test]
async fn nothing_is_deleted_while_the_manifest_of_a_needed_image_cannot_be_read() {
    let (fixture, sample) = (Fixture::new(), Sample::new("one"));
    let node = &fixture.nodes[0];
    let image = push(node, &sample).await;
    fixture.deploy("shop", &image);
    let (file, aside) = (fixture.path(NodeId(1), image.digest), tempfile::NamedTempFile::new().unwrap());
    std::fs::copy(&file, &aside).unwrap();
    std::fs::remove_file(&file).unwrap();
    // Not even root can read a directory as a file.
    std::fs::create_dir(&file).unwrap();
    node.clean_up(Cleanup::Prune).await.unwrap_err();
    std::fs::remove_dir(&file).unwrap();
    std::fs::copy(&aside, &file).unwrap();
    assert_eq!(pull(node, &image, Form::Original).await.unwrap(), sample.blobs);
}

#[tokio::test]
async fn on_a_short_disk_an_unused_blob_goes_after_ten_minutes_and_a_needed_one_stays() {
    for (short_below_percent, deleted) in [(0, 0), (101, 3)] {
        let (fixture, [old, new]) = (Fixture::with_disk(|_| 0, short_below_percent), ["old", "new"].map(Sample::new));
        let node = &fixture.nodes[0];
        fixture.deploy("old", &push(node, &old).await);
        let needed = push(node, &new).await;
        fixture.deploy("new", &needed);
        node.clean_up(Cleanup::Routine).await.unwrap();
        fixture.delete("old");
        for (minutes, blobs) in [(9, 0), (1, deleted)] {
            fixture.store.clock.advance(Duration::from_mins(minutes));
            assert_eq!(node.clean_up(Cleanup::Routine).await.unwrap().blobs, blobs, "{short_below_percent}");
        }
        assert_eq!(pull(node, &needed, Form::Original).await.unwrap(), new.blobs);
    }
}

#[tokio::test]
async fn nothing_is_deleted_while_an_image_arrives() {
    let fixture = Fixture::new();
    push(&fixture.nodes[0], &Sample::new("one")).await;
    let _open = fixture.nodes[0].accept().await.unwrap();
    assert_eq!(fixture.nodes[0].clean_up(Cleanup::Prune).await.unwrap_err().code, ErrorCode::Conflict);
}

#[tokio::test]
async fn what_one_engine_has_pulled_by_itself_serves_all_nodes() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let image = origin.add(&sample);
    drop(origin);
    fixture.deploy("shop", &image);
    assert!(pull(&fixture.nodes[1], &image, Form::StandIn).await.is_err());
    let registry = fixture.nodes[0].accept().await.unwrap();
    super::registry::push_to(&registry, &sample).await;
    registry.into_stand_in(image.digest).await.unwrap();
    assert!(fixture.copies(image.digest).await.len() >= 2);
    fixture.lose(NodeId(1));
    for node in fixture.living() {
        assert_eq!(pull(node, &image, Form::StandIn).await.unwrap(), sample.blobs);
    }
}

#[tokio::test]
async fn no_blob_takes_the_reserve_of_the_disk() {
    let (fixture, origin) = (Fixture::with_disk(|size| size, 0), MockOrigin::start().await);
    let failure = pull(&fixture.nodes[0], &origin.add(&Sample::new("one")), Form::Original).await.unwrap_err();
    assert_eq!(UserError::from(failure).code, ErrorCode::DiskFull);
}

#[tokio::test]
async fn every_node_tries_the_origin_of_an_image_that_a_replica_has_failed_to_pull() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let image = origin.add(&sample);
    fixture.deploy("shop", &image);
    let view = fixture.store.store.view();
    let (revision, node) = (view.list().next().unwrap(), view.list().next().unwrap());
    let desired = jaco_testkit::replica_desired(revision, "web", 0, node);
    let mut observed = jaco_testkit::replica_observed(&desired, jaco_types::ReplicaState::Pending);
    observed.code = Some(ErrorCode::ImagePullFailed);
    fixture.store.write(|transaction| _ = transaction.put(observed)).unwrap();
    assert_eq!(fixture.copies(image.digest).await.len(), 4);
}

#[tokio::test]
async fn an_export_of_any_node_restores_the_image_and_a_damaged_one_is_refused() {
    let (fixture, sample, folder) = (Fixture::new(), Sample::new("one"), tempfile::tempdir().unwrap());
    let image = push(&fixture.nodes[0], &sample).await;
    let (mut files, base) = (Vec::new(), Digest::of(&sample.blobs[1]));
    for part in fixture.nodes[3].export(image.digest, [base].into()).collect::<Vec<_>>().await {
        match part.unwrap() {
            crate::Exported::Blob(digest) => files.push((folder.path().join(digest.hex()), Vec::new())),
            crate::Exported::Data(data) => files.last_mut().unwrap().1.extend(data),
        }
    }
    files.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let restored = Fixture::new();
    let restore = || crate::restore_blobs(folder.path(), &restored.folder.path().join("1"));
    assert!(matches!(restore(), Err(ImageError::Mismatch(_))), "the known blob came without its bytes");
    std::fs::write(folder.path().join(base.hex()), &sample.blobs[1]).unwrap();
    restore().unwrap();
    assert_eq!(pull(&restored.nodes[1], &image, Form::Original).await.unwrap(), sample.blobs);
}

#[tokio::test]
async fn a_node_holds_on_to_an_image_until_its_keepers_have_it() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let (image, view) = (origin.add(&sample), fixture.store.store.view());
    fixture.deploy("shop", &image);
    let other = fixture.nodes.iter().find(|node| !crate::needs::is_keeper(&view, node.node, &[], &image)).unwrap();
    pull(other, &image, Form::Original).await.unwrap();
    // A pull receives its last byte before the nodes that relay it have stored it.
    for node in &fixture.nodes {
        let transfers = node.memory().transfers.clone();
        for transfer in transfers.into_values() {
            transfer.end().await.unwrap();
        }
    }
    drop(origin);
    for node in fixture.nodes.iter().filter(|node| node.node != other.node) {
        sample.blobs.iter().for_each(|blob| drop(node.disk.remove(Digest::of(blob))));
    }
    let freed = async || {
        fixture.store.clock.advance(HOUR);
        other.clean_up(Cleanup::Routine).await.unwrap().blobs
    };
    assert_eq!(freed().await, 0);
    assert_eq!(fixture.copies(image.digest).await.len(), 3);
    assert_eq!(freed().await, 5);
}

#[test]
fn the_second_node_of_a_cluster_keeps_built_images_without_a_vote() {
    let (view, built) = (cluster_store(&["a", "b"]).store.view(), Image { digest: Digest::of(b""), repository: None });
    assert!(crate::needs::is_keeper(&view, NodeId(2), &[NodeId(1)], &built));
}

#[tokio::test]
async fn the_configuration_is_read_without_a_layer_and_later_without_the_origin() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let image = origin.add(&sample);
    let expected = jaco_types::ImageConfig { environment: vec!["TEXT=one".into()], volumes: ["/data".into()].into() };
    assert_eq!(fixture.nodes[0].config(&image).await.unwrap(), expected);
    assert_eq!(origin.content.lock().unwrap().sent.len(), 3, "the index, the manifest and the configuration");
    drop(origin);
    assert_eq!(fixture.nodes[3].config(&image).await.unwrap(), expected);
}

/// Serves an index as buildx writes it. Returns the index, and the attestation's manifest and blobs.
fn with_attestation(origin: &MockOrigin, sample: &Sample) -> (Image, [Bytes; 3]) {
    let [config, statement] = ["{}", "provenance"].map(Bytes::from);
    let manifest = Bytes::from(json!({"config": descriptor(&config), "layers": [descriptor(&statement)]}).to_string());
    let [mut image, mut attestation] = [&sample.manifest, &manifest].map(|child| descriptor(child));
    image["platform"] = json!({"os": "linux", "architecture": own_architecture()});
    attestation["platform"] = json!({"os": "unknown", "architecture": "unknown"});
    attestation["annotations"] = json!({
        "vnd.docker.reference.type": "attestation-manifest",
        "vnd.docker.reference.digest": sample.digest().to_string(),
    });
    let index = Bytes::from(json!({"manifests": [attestation, image]}).to_string());
    let image = Image { digest: Digest::of(&index), ..origin.add(sample) };
    let all = [&index, &manifest, &config, &statement].map(|blob| (Digest::of(blob), blob.clone()));
    origin.content.lock().unwrap().blobs.extend(all);
    (image, [manifest, config, statement])
}

#[tokio::test]
async fn the_pull_of_engine_29_gets_the_attestations_without_the_origin() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let (image, attestation) = with_attestation(&origin, &sample);
    fixture.deploy("shop", &image);
    fixture.copies(image.digest).await;
    drop(origin);
    fixture.store.clock.advance(2 * HOUR);
    for node in &fixture.nodes {
        node.clean_up(Cleanup::Routine).await.unwrap();
    }
    for node in &fixture.nodes {
        assert_eq!(pull(node, &image, Form::Original).await.unwrap(), sample.blobs);
        let registry = node.offer(&image, Form::Original).await.unwrap();
        assert!(get(&registry, &format!("manifests/{}", image.digest)).await.status().is_success());
        for (kind, content) in ["manifests", "blobs", "blobs"].into_iter().zip(&attestation) {
            assert_eq!(get(&registry, &format!("{kind}/{}", Digest::of(content))).await.body(), content);
        }
    }
}

#[tokio::test]
async fn a_copy_without_its_attestations_stays_and_gets_them_when_the_origin_has_them() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let (image, [manifest, ..]) = with_attestation(&origin, &sample);
    let digest = Digest::of(&manifest);
    origin.content.lock().unwrap().blobs.remove(&digest);
    fixture.deploy("shop", &image);
    fixture.copies(image.digest).await;
    fixture.store.clock.advance(2 * HOUR);
    for node in &fixture.nodes {
        node.clean_up(Cleanup::Routine).await.unwrap();
    }
    origin.content.lock().unwrap().blobs = [(digest, manifest)].into();
    let keepers = fixture.copies(image.digest).await;
    assert!(keepers.len() == 2 && keepers.iter().all(|node| fixture.path(*node, digest).exists()), "{keepers:?}");
}

#[tokio::test]
async fn the_architecture_of_a_single_manifest_comes_from_its_configuration() {
    let (fixture, origin, sample) = (Fixture::new(), MockOrigin::start().await, Sample::new("one"));
    let (node, index) = (&fixture.nodes[0], origin.add(&sample));
    assert_eq!(node.architecture(&index).await.unwrap(), None);
    let (manifest, _) = node.manifest(index.digest, index.repository.as_ref()).await.unwrap();
    let own = [jaco_types::own_architecture().to_owned()].into();
    let single = Image { digest: manifest.children_for(&own)[0].digest, ..index };
    assert_eq!(node.architecture(&single).await.unwrap(), own.first().cloned());
}
