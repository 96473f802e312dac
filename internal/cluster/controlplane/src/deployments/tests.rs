use std::sync::Arc;

use jaco_state::{MemoryStore, RequestId, Store};
use jaco_testkit::{FaultyStore, ManualClock, cluster_store, deployment_spec, service};
use jaco_types::{Deployment, ErrorCode, Permissions, Role};

use super::*;

struct Fixture {
    store: Arc<MemoryStore>,
    deployments: Deployments,
}

fn fixture() -> Fixture {
    let test = cluster_store(&["node-a"]);
    let store: Arc<MemoryStore> = test.store;
    let clock = Arc::new(ManualClock::new(1_700_000_000_000));
    Fixture { deployments: Deployments::new(store.clone(), clock), store }
}

fn command(image: &str, id: Option<RequestId>) -> ApplyCommand {
    ApplyCommand {
        spec: deployment_spec("shop", [("web", service(image, 2))]),
        jaco_yaml: "deployment: shop\n".into(),
        compose_yaml: format!("services: {{web: {{image: {image}}}}}\n"),
        requester: Requester::local(),
        request_id: id,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    }
}

fn id(token: u8) -> RequestId {
    RequestId { base_index: 0, token: [token; 16] }
}

#[tokio::test]
async fn an_apply_creates_the_next_revision_and_returns_the_previous_one() {
    let f = fixture();
    let first = f.deployments.apply(command("a:1", None)).await.unwrap();
    assert_eq!((first.revision, first.previous_revision), (1, None));
    assert!(first.before.is_none());
    let second = f.deployments.apply(command("a:2", None)).await.unwrap();
    assert_eq!((second.revision, second.previous_revision), (2, Some(1)));
    assert_eq!(second.before.unwrap().services.values().next().unwrap().container.image, "a:1");
    assert!(second.attempt > first.attempt);
}

#[tokio::test]
async fn a_retried_request_gets_the_same_response_and_applies_once() {
    let f = fixture();
    let first = f.deployments.apply(command("a:1", Some(id(1)))).await.unwrap();
    let again = f.deployments.apply(command("a:1", Some(id(1)))).await.unwrap();
    assert_eq!((first.revision, first.attempt, first.index), (again.revision, again.attempt, again.index));
    assert_eq!(f.store.view().get::<Deployment>("shop").unwrap().active_revision, 1);
}

#[tokio::test]
async fn a_retried_delete_returns_the_original_result() {
    let f = fixture();
    f.deployments.apply(command("a:1", None)).await.unwrap();
    let first = f.deployments.delete("shop", "local", Some(id(2))).await.unwrap();
    assert_eq!(f.deployments.delete("shop", "local", Some(id(2))).await.unwrap(), first);
    let other = f.deployments.delete("shop", "local", Some(id(3))).await.unwrap_err();
    assert_eq!(other.code, ErrorCode::DeploymentNotFound);
}

#[tokio::test]
async fn a_rejected_request_writes_nothing() {
    let f = fixture();
    let before = f.store.view().index();
    f.deployments.delete("shop", "local", Some(id(4))).await.unwrap_err();
    assert_eq!(f.store.view().index(), before);
}

#[tokio::test]
async fn a_dry_run_writes_nothing() {
    let f = fixture();
    let before = f.store.view().index();
    let dry_run = f.deployments.dry_run_apply(&f.store.view(), &command("a:1", None)).unwrap();
    assert_eq!((dry_run.revision, dry_run.index), (1, 0));
    assert_eq!(f.store.view().index(), before);
}

#[tokio::test]
async fn a_rollback_restores_and_numbers_go_on_from_the_highest() {
    let f = fixture();
    f.deployments.apply(command("a:1", None)).await.unwrap();
    f.deployments.apply(command("a:2", None)).await.unwrap();
    let back = f.deployments.rollback("shop", None, &Requester::local(), None).await.unwrap();
    assert_eq!((back.revision, back.previous_revision), (1, Some(2)));
    assert_eq!(back.after.services.values().next().unwrap().container.image, "a:1");
    assert_eq!(f.deployments.apply(command("a:3", None)).await.unwrap().revision, 3);
}

#[tokio::test]
async fn a_deployment_with_an_invalid_name_is_not_found() {
    let f = fixture();
    for name in ["", "no such name", "nope"] {
        let error = f.deployments.delete(name, "local", None).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::DeploymentNotFound, "{name:?}");
    }
}

#[tokio::test]
async fn two_applies_at_once_both_commit_in_some_order() {
    let f = fixture();
    let (a, b) = tokio::join!(f.deployments.apply(command("a:1", None)), f.deployments.apply(command("a:2", None)));
    let mut revisions = [a.unwrap().revision, b.unwrap().revision];
    revisions.sort_unstable();
    assert_eq!(revisions, [1, 2]);
}

#[tokio::test]
async fn a_rollback_is_authorized_against_the_plan_that_is_committed() {
    let f = fixture();
    for image in ["a:1", "a:2"] {
        f.deployments.apply(command(image, None)).await.unwrap();
    }
    let rights = Permissions { role: Role::Deployer, allows_privileged: false };
    let deployer = Requester::unscoped("ci", rights);
    let view = f.store.view();
    assert_eq!(f.deployments.dry_run_rollback(&view, "shop", None, &deployer).unwrap().revision, 1);

    // Meanwhile, two applies make revision 3 the previous one, and it requires host access.
    let apply_twice = |store: &MemoryStore| {
        for pid in [Some("host".to_owned()), None] {
            let mut web = service("a:3", 2);
            web.container.pid = pid;
            let request = ApplyRequest {
                spec: Arc::new(deployment_spec("shop", [("web", web)])),
                jaco_yaml: String::new(),
                compose_yaml: String::new(),
                requester: Requester::local(),
                now_ms: 1,
                kind: RevisionKind::Apply,
                nodes_without_data: Default::default(),
                replication_support: Default::default(),
            };
            store.commit(intent::apply(&store.view(), &request).unwrap().transaction).unwrap();
        }
    };
    let store = FaultyStore::new(f.store.clone());
    store.inject_race(|_| true, apply_twice);
    let deployments = Deployments::new(store, Arc::new(ManualClock::new(1)));
    let rejected = deployments.rollback("shop", None, &deployer, None).await.unwrap_err();
    assert_eq!(rejected.code, ErrorCode::PrivilegeDenied, "{rejected}");
    assert_eq!(f.store.view().get::<Deployment>("shop").unwrap().active_revision, 4);
}
