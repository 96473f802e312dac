//! Tests where blobs come from, which nodes keep them, and when they are deleted.

use std::time::Duration;

use futures_util::future::join_all;

use super::registry::{get, pull, push};
use super::*;
use crate::{Cleanup, ImageError, ManifestSource};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pulls_download_each_blob_from_the_registry_once() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let image = upstream.add(&sample);
    for pulled in join_all(fixture.nodes.iter().map(|node| pull(node, &image, ManifestSource::Original))).await {
        assert_eq!(pulled.unwrap(), sample.blobs);
    }
    let sent = upstream.content.lock().unwrap().sent.clone();
    assert_eq!((sent.len(), BTreeSet::from_iter(&sent).len()), (5, 5), "{sent:?}");
}

#[tokio::test]
async fn two_nodes_keep_an_image_and_a_lost_copy_is_replaced_without_the_registry() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let image = upstream.add(&sample);
    fixture.deploy("shop", &image);
    fixture.copies(image.digest).await;
    drop(upstream);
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
    assert_eq!(pull(fixture.live_nodes()[0], &image, ManifestSource::Original).await.unwrap(), sample.blobs);
}

#[tokio::test]
async fn wrong_or_excess_data_from_the_registry_leaves_nothing_on_any_disk() {
    for wrong in ["two", "one and more"] {
        let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
        let (image, layer) = (upstream.add(&sample), Digest::of(b"one"));
        upstream.content.lock().unwrap().blobs.insert(layer, wrong.into());
        let failure = fixture.nodes[0].fetch_copy(&crate::NeededImage { image, is_active: true }).await.unwrap_err();
        assert_eq!(UserError::from(failure).code, ErrorCode::DigestMismatch);
        assert!(fixture.nodes.iter().all(|node| !fixture.path(node.node, layer).exists()));
    }
}

#[tokio::test]
async fn node_that_sends_wrong_data_or_has_a_damaged_disk_is_skipped() {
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
        assert_eq!(pull(&fixture.nodes[node], &image, ManifestSource::Original).await.unwrap(), sample.blobs);
    }
}

#[tokio::test]
async fn cluster_only_image_needs_a_quorum_and_then_reaches_all_voters() {
    let fixture = Fixture::new();
    let image = push(&fixture.nodes[3], &Sample::new("one")).await;
    fixture.links.down.lock().unwrap().extend([NodeId(2), NodeId(3)]);
    let rejection = fixture.nodes[3].replicate(image.digest).await.unwrap_err().message;
    assert!(rejection.contains("to 2 of the voters") && rejection.contains("n3: it is down"), "{rejection}");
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
    let previewed = node.clean_up(Cleanup::DryRun).await.unwrap();
    assert_eq!((previewed.blobs, node.clean_up(Cleanup::Prune).await.unwrap()), (3, previewed));
    assert_eq!(pull(node, &coming, ManifestSource::Original).await.unwrap(), new.blobs);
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
    assert_eq!(pull(node, &image, ManifestSource::Original).await.unwrap(), sample.blobs);
}

#[tokio::test]
async fn low_disk_deletes_unused_blobs_after_ten_minutes_and_keeps_needed_ones() {
    for (low_disk_percent, deleted) in [(0, 0), (101, 3)] {
        let (fixture, [old, new]) = (Fixture::with_disk(|_| 0, low_disk_percent), ["old", "new"].map(Sample::new));
        let node = &fixture.nodes[0];
        fixture.deploy("old", &push(node, &old).await);
        let needed = push(node, &new).await;
        fixture.deploy("new", &needed);
        node.clean_up(Cleanup::Routine).await.unwrap();
        fixture.delete("old");
        for (minutes, blobs) in [(9, 0), (1, deleted)] {
            fixture.store.clock.advance(Duration::from_mins(minutes));
            assert_eq!(node.clean_up(Cleanup::Routine).await.unwrap().blobs, blobs, "{low_disk_percent}");
        }
        assert_eq!(pull(node, &needed, ManifestSource::Original).await.unwrap(), new.blobs);
    }
}

#[tokio::test]
async fn nothing_is_deleted_while_an_image_arrives() {
    let fixture = Fixture::new();
    push(&fixture.nodes[0], &Sample::new("one")).await;
    let _open = fixture.nodes[0].accept_push().await.unwrap();
    assert_eq!(fixture.nodes[0].clean_up(Cleanup::Prune).await.unwrap_err().code, ErrorCode::Conflict);
}

#[tokio::test]
async fn image_that_docker_pulled_itself_serves_all_nodes() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let image = upstream.add(&sample);
    drop(upstream);
    fixture.deploy("shop", &image);
    assert!(pull(&fixture.nodes[1], &image, ManifestSource::Substitute).await.is_err());
    let registry = fixture.nodes[0].accept_push().await.unwrap();
    super::registry::push_to(&registry, &sample).await;
    registry.into_substitute(image.digest).await.unwrap();
    assert!(fixture.copies(image.digest).await.len() >= 2);
    fixture.lose(NodeId(1));
    for node in fixture.live_nodes() {
        assert_eq!(pull(node, &image, ManifestSource::Substitute).await.unwrap(), sample.blobs);
    }
}

#[tokio::test]
async fn blobs_never_use_the_reserved_disk_space() {
    let (fixture, upstream) = (Fixture::with_disk(|size| size, 0), MockUpstream::start().await);
    let failure =
        pull(&fixture.nodes[0], &upstream.add(&Sample::new("one")), ManifestSource::Original).await.unwrap_err();
    assert_eq!(UserError::from(failure).code, ErrorCode::DiskFull);
}

#[tokio::test]
async fn every_node_tries_the_registry_after_a_replica_fails_to_pull() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let image = upstream.add(&sample);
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
async fn export_from_any_node_restores_the_image_and_a_damaged_one_is_rejected() {
    let (fixture, sample, dir) = (Fixture::new(), Sample::new("one"), tempfile::tempdir().unwrap());
    let image = push(&fixture.nodes[0], &sample).await;
    let (mut files, base) = (Vec::new(), Digest::of(&sample.blobs[1]));
    for part in fixture.nodes[3].export(image.digest, [base].into()).collect::<Vec<_>>().await {
        match part.unwrap() {
            crate::Exported::Blob(digest) => files.push((dir.path().join(digest.hex()), Vec::new())),
            crate::Exported::Data(data) => files.last_mut().unwrap().1.extend(data),
        }
    }
    files.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let restored = Fixture::new();
    let restore = || crate::restore_blobs(dir.path(), &restored.dir.path().join("1"));
    assert!(matches!(restore(), Err(ImageError::Mismatch(_))), "the known blob came without its bytes");
    std::fs::write(dir.path().join(base.hex()), &sample.blobs[1]).unwrap();
    restore().unwrap();
    assert_eq!(pull(&restored.nodes[1], &image, ManifestSource::Original).await.unwrap(), sample.blobs);
}

#[tokio::test]
async fn a_node_holds_on_to_an_image_until_its_keepers_have_it() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let (image, view) = (upstream.add(&sample), fixture.store.store.view());
    fixture.deploy("shop", &image);
    let other = fixture.nodes.iter().find(|node| !crate::needs::is_keeper(&view, node.node, &[], &image)).unwrap();
    pull(other, &image, ManifestSource::Original).await.unwrap();
    // A pull receives its last byte before the nodes that relay it have stored it.
    for node in &fixture.nodes {
        let transfers = node.state().transfers.clone();
        for transfer in transfers.into_values() {
            transfer.end().await.unwrap();
        }
    }
    drop(upstream);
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
async fn configuration_is_read_without_layers_and_later_without_the_registry() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let image = upstream.add(&sample);
    let expected = jaco_types::ImageConfig { environment: vec!["TEXT=one".into()], volumes: ["/data".into()].into() };
    assert_eq!(fixture.nodes[0].config(&image).await.unwrap(), expected);
    assert_eq!(upstream.content.lock().unwrap().sent.len(), 3, "the index, the manifest and the configuration");
    drop(upstream);
    assert_eq!(fixture.nodes[3].config(&image).await.unwrap(), expected);
}

/// Serves an index as buildx writes it. Returns the index, and the attestation's manifest and blobs.
fn with_attestation(upstream: &MockUpstream, sample: &Sample) -> (Image, [Bytes; 3]) {
    let [config, statement] = ["{}", "provenance"].map(Bytes::from);
    let manifest = Bytes::from(json!({"config": descriptor(&config), "layers": [descriptor(&statement)]}).to_string());
    let [mut image, mut attestation] = [&sample.manifest, &manifest].map(|child| descriptor(child));
    image["platform"] = json!({"os": "linux", "architecture": local_architecture()});
    attestation["platform"] = json!({"os": "unknown", "architecture": "unknown"});
    attestation["annotations"] = json!({
        "vnd.docker.reference.type": "attestation-manifest",
        "vnd.docker.reference.digest": sample.digest().to_string(),
    });
    let index = Bytes::from(json!({"manifests": [attestation, image]}).to_string());
    let image = Image { digest: Digest::of(&index), ..upstream.add(sample) };
    let all = [&index, &manifest, &config, &statement].map(|blob| (Digest::of(blob), blob.clone()));
    upstream.content.lock().unwrap().blobs.extend(all);
    (image, [manifest, config, statement])
}

#[tokio::test]
async fn docker_29_pull_gets_the_attestations_without_the_registry() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let (image, attestation) = with_attestation(&upstream, &sample);
    fixture.deploy("shop", &image);
    fixture.copies(image.digest).await;
    drop(upstream);
    fixture.store.clock.advance(2 * HOUR);
    for node in &fixture.nodes {
        node.clean_up(Cleanup::Routine).await.unwrap();
    }
    for node in &fixture.nodes {
        assert_eq!(pull(node, &image, ManifestSource::Original).await.unwrap(), sample.blobs);
        let registry = node.serve_pull(&image, ManifestSource::Original).await.unwrap();
        assert!(get(&registry, &format!("manifests/{}", image.digest)).await.status().is_success());
        for (kind, content) in ["manifests", "blobs", "blobs"].into_iter().zip(&attestation) {
            assert_eq!(get(&registry, &format!("{kind}/{}", Digest::of(content))).await.body(), content);
        }
    }
}

#[tokio::test]
async fn copy_without_attestations_is_kept_and_gets_them_once_the_registry_has_them() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let (image, [manifest, ..]) = with_attestation(&upstream, &sample);
    let digest = Digest::of(&manifest);
    upstream.content.lock().unwrap().blobs.remove(&digest);
    fixture.deploy("shop", &image);
    fixture.copies(image.digest).await;
    fixture.store.clock.advance(2 * HOUR);
    for node in &fixture.nodes {
        node.clean_up(Cleanup::Routine).await.unwrap();
    }
    upstream.content.lock().unwrap().blobs = [(digest, manifest)].into();
    let keepers = fixture.copies(image.digest).await;
    assert!(keepers.len() == 2 && keepers.iter().all(|node| fixture.path(*node, digest).exists()), "{keepers:?}");
}

#[tokio::test]
async fn the_architecture_of_a_single_manifest_comes_from_its_configuration() {
    let (fixture, upstream, sample) = (Fixture::new(), MockUpstream::start().await, Sample::new("one"));
    let (node, index) = (&fixture.nodes[0], upstream.add(&sample));
    assert_eq!(node.architecture(&index).await.unwrap(), None);
    let (manifest, _) = node.manifest(index.digest, index.repository.as_ref()).await.unwrap();
    let own = [jaco_types::local_architecture().to_owned()].into();
    let single = Image { digest: manifest.children_for(&own)[0].digest, ..index };
    assert_eq!(node.architecture(&single).await.unwrap(), own.first().cloned());
}

#[tokio::test]
async fn an_import_needs_every_blob_from_the_worker_even_if_this_node_has_it() {
    let (fixture, [built, private]) = (Fixture::new(), ["built", "private"].map(Sample::new));
    let (manager, worker) = (&fixture.nodes[0], ready_node(4, "worker").node);
    push(manager, &private).await;
    let image = push(&fixture.nodes[3], &built).await;
    assert!(matches!(manager.import(&worker, private.digest()).await, Err(ImageError::Missing)));
    // A manifest of its own can name another image's layer.
    fixture.nodes[3].store_manifest(private.manifest.clone()).await.unwrap();
    assert!(matches!(manager.import(&worker, private.digest()).await, Err(ImageError::Missing)));

    manager.import(&worker, image.digest).await.unwrap();
    fixture.lose(worker.id);
    assert_eq!(pull(manager, &image, ManifestSource::Original).await.unwrap(), built.blobs);
}
