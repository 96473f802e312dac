//! Tests that a pinned image is pulled and run by digest, and which images the cleanup removes.

use jaco_image_store::Cleanup;
use jaco_types::DeploymentRevision;

use super::*;

fn want_pinned(fixture: &Fixture, digest: &str, revision: u64) {
    let mut service = testing::service("app:latest");
    service.pull_policy = jaco_types::PullPolicy::Always;
    service.container.digest = Some(digest.to_owned());
    let desired = jaco_types::ReplicaDesired { generation: revision, ..testing::desired("shop", "web", &service) };
    fixture.bench.want(testing::deployment("shop", [("web", service)]), revision, vec![desired]);
}

async fn run_pinned(fixture: &Fixture, digest: &str, revision: u64) {
    want_pinned(fixture, digest, revision);
    fixture.until(|observed| observed.generation == revision).await;
    fixture.running().await;
    let images = Vec::from_iter(fixture.engine.state().containers.values().map(|container| container.image.clone()));
    assert_eq!(images, [format!("jaco.internal/app:{}", digest.replace(':', "-"))]);
    assert_eq!(fixture.engine.state().image_id(&images[0]), Some(format!("app@{digest}")));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_to_a_pinned_image_needs_no_registry() {
    let fixture = Fixture::new();
    for (revision, digest) in [(1, "sha256:1"), (2, "sha256:2")] {
        fixture.engine.state().pulls.insert(format!("app@{digest}"), PullBehavior::Succeeds);
        run_pinned(&fixture, digest, revision).await;
    }
    fixture.engine.state().pulls.clear();
    tokio::time::sleep(WAIT_TIMEOUT).await;
    run_pinned(&fixture, "sha256:1", 3).await;
    assert_eq!(fixture.engine.state().pulled, ["app@sha256:1", "app@sha256:2"]);
}

#[tokio::test(start_paused = true)]
async fn a_local_copy_of_the_tag_does_not_pass_for_the_pinned_image() {
    let fixture = Fixture::new();
    fixture.engine.state().images.push("app:latest".to_owned());
    want_pinned(&fixture, "sha256:1", 1);
    fixture.until(|observed| observed.code == Some(ErrorCode::ImagePullFailed)).await;
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_tag_on_the_node_follows_newer_images_only() {
    let fixture = Fixture::new();
    for (revision, built, tagged) in [(1, 2, "app@sha256:2"), (2, 1, "app@sha256:2"), (3, 3, "app@sha256:3")] {
        let image = format!("app@sha256:{built}");
        fixture.engine.state().images_created_ms.insert(image.clone(), built);
        fixture.engine.state().pulls.insert(image, PullBehavior::Succeeds);
        run_pinned(&fixture, &format!("sha256:{built}"), revision).await;
        assert_eq!(fixture.engine.state().tags["app:latest"], tagged);
    }
}

#[tokio::test(start_paused = true)]
async fn a_platform_that_the_image_lacks_is_named() {
    let (fixture, mut service) = (Fixture::new(), testing::service("image"));
    service.container.platform = Some("linux/arm64".to_owned());
    fixture.engine.state().missing_platform = service.container.platform.clone();
    let desired = testing::desired("shop", "web", &service);
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    fixture.until(|observed| observed.message.as_ref().is_some_and(|text| text.contains("`platform`"))).await;
    assert!(fixture.bench.observed("shop-web-0").unwrap().has_permanent_problem());
}

fn forget_revision(fixture: &Fixture, revision: u64) {
    let mut transaction = jaco_state::Transaction::new(jaco_types::Actor::System);
    transaction.delete::<DeploymentRevision>(DeploymentRevision::key_of(&"shop".parse().unwrap(), revision));
    fixture.bench.store.commit(transaction).unwrap();
}

fn names(fixture: &Fixture) -> Vec<String> {
    let state = fixture.engine.state();
    Vec::from_iter(BTreeSet::from_iter(state.images.iter().chain(state.tags.keys()).cloned()))
}

#[tokio::test(start_paused = true)]
async fn an_image_is_removed_with_its_last_revision_unless_someone_else_pulled_it() {
    let fixture = Fixture::new();
    fixture.engine.state().images.push("app@sha256:2".to_owned());
    for revision in 1..=3 {
        fixture.engine.state().pulls.insert(format!("app@sha256:{revision}"), PullBehavior::Succeeds);
        run_pinned(&fixture, &format!("sha256:{revision}"), revision).await;
    }
    assert_eq!(fixture.runtime.clean_up_images(Cleanup::Prune).await.unwrap(), [""; 0]);
    let before = names(&fixture);
    (1..=3).for_each(|revision| forget_revision(&fixture, revision));
    let previewed = fixture.runtime.clean_up_images(Cleanup::DryRun).await.unwrap();
    assert_eq!(names(&fixture), before);
    assert_eq!(fixture.runtime.clean_up_images(Cleanup::Routine).await.unwrap(), previewed);
    // The third image is still used by its container.
    assert_eq!(names(&fixture), ["app:latest", "app@sha256:2", "app@sha256:3", "image", "jaco.internal/app:sha256-3"]);
}

#[tokio::test(start_paused = true)]
async fn an_unpinned_image_is_kept_for_an_hour_and_forever_once_it_is_retagged() {
    let fixture = Fixture::new();
    for (revision, image) in [(1, "ours"), (2, "retagged"), (3, "image")] {
        fixture.engine.state().pulls.insert(image.to_owned(), PullBehavior::Succeeds);
        fixture.want(image, revision);
        fixture.until(|observed| observed.generation == revision).await;
        fixture.running().await;
    }
    fixture.engine.state().tags.insert("retagged:latest".to_owned(), "built by hand".to_owned());
    (1..=2).for_each(|revision| forget_revision(&fixture, revision));
    assert_eq!(fixture.runtime.clean_up_images(Cleanup::Routine).await.unwrap(), [""; 0]);
    tokio::time::advance(Duration::from_secs(3600)).await;
    assert_eq!(fixture.runtime.clean_up_images(Cleanup::Routine).await.unwrap(), ["ours:latest"]);
}

/// Makes `app:latest` resolve to this digest in the registry, so that a pull of the tag returns it.
fn set_tag_digest(fixture: &Fixture, digest: &str) {
    let mut engine = fixture.engine.state();
    engine.pulls.insert("app".to_owned(), PullBehavior::Succeeds);
    engine.images.push(format!("app@{digest}"));
    engine.tags.insert("app:latest".to_owned(), format!("app@{digest}"));
}

#[tokio::test(start_paused = true)]
async fn an_unpinned_tag_is_pinned_once_on_its_first_pull() {
    let fixture = Fixture::new();
    let cluster = fixture.bench.store.view().cluster().unwrap().clone();
    let mut transaction = jaco_state::Transaction::new(jaco_types::Actor::System);
    transaction.put(jaco_types::ClusterMeta { feature_level: 7, ..cluster });
    fixture.bench.store.commit(transaction).unwrap();
    let run = async |revision, restarts| {
        let service = jaco_types::ServiceSpec { restarts, ..testing::service("app:latest") };
        let service = jaco_types::ServiceSpec { pull_policy: jaco_types::PullPolicy::PreferRemote, ..service };
        let desired = jaco_types::ReplicaDesired { generation: revision, ..testing::desired("shop", "web", &service) };
        tokio::time::sleep(WAIT_TIMEOUT).await;
        fixture.bench.want(testing::deployment("shop", [("web", service)]), revision, vec![desired]);
        fixture.until(|observed| observed.generation == revision).await;
        fixture.running().await;
        let engine = fixture.engine.state();
        engine.image_id(&engine.containers.values().next().unwrap().image).unwrap()
    };
    set_tag_digest(&fixture, "sha256:1");
    assert_eq!(run(1, 0).await, "app@sha256:1");
    set_tag_digest(&fixture, "sha256:2");
    assert_eq!(run(2, 1).await, "app@sha256:2", "a restart takes the newer image");
    assert_eq!(run(3, 0).await, "app@sha256:1", "a rollback does not");
    assert_eq!(fixture.engine.state().pulled, ["app", "app"]);
}
