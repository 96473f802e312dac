//! Tests that CPU-bound work leaves the runtime's worker threads free for Raft.

use jaco_client::Deadline;
use jaco_types::{ClusterMeta, Role};
use tokio::sync::oneshot;

use super::tls_server::TlsServer;
use super::*;

#[tokio::test]
async fn offloaded_work_does_not_block_the_runtime_and_counts_until_it_ends() {
    let server = Server::cluster().await;
    let cpus = &server.api.inner.cpu_permits;
    let all = cpus.available_permits();
    let (start, started) = oneshot::channel();
    let (finish, finished) = std::sync::mpsc::channel();
    let work = server.api.offload(move |_| {
        start.send(()).unwrap();
        Ok(finished.recv_timeout(Duration::from_secs(10)))
    });
    tokio::select! {
        _ = work => panic!("the work blocked the only thread of the runtime"),
        _ = started => {}
    }
    assert_eq!(cpus.available_permits(), all - 1);
    finish.send(()).unwrap();
    drop(tokio::time::timeout(Duration::from_secs(10), cpus.acquire_many(all as u32)).await.unwrap());
    server.shutdown().await;
}

#[tokio::test]
async fn a_change_has_its_own_thread_takes_no_cpu_permit_and_ends_with_its_call() {
    let server = Server::cluster().await;
    server.api.inner.cpu_permits.close();
    let (start, started) = oneshot::channel();
    let (mut finish, finished) = oneshot::channel::<()>();
    let change = server.api.offload_change(async move |_| {
        start.send(std::thread::current().id()).unwrap();
        Ok(finished.await)
    });
    tokio::select! {
        outcome = change => panic!("{outcome:?}"),
        thread = started => assert_ne!(thread.unwrap(), std::thread::current().id()),
    }
    tokio::time::timeout(Duration::from_secs(10), finish.closed()).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn revisions_are_committed_only_by_offloaded_changes() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    let before = server.store.view().index();
    server.api.inner.change_permits.close();

    assert_eq!(server.apply(JACO, COMPOSE).await.unwrap_err().code, ErrorCode::Internal);
    let rollback = v1::RollbackRequest { deployment: "shop".into(), ..Default::default() };
    assert_eq!(code(server.deploy().rollback(rollback).await), ErrorCode::Internal);
    let change = v1::ServiceChange::Stop.into();
    let stop = v1::ChangeServicesRequest { deployment: "shop".into(), change, ..Default::default() };
    assert_eq!(code(server.deploy().change_services(stop).await), ErrorCode::Internal);
    assert_eq!(server.store.view().index(), before);
    server.shutdown().await;
}

#[tokio::test]
async fn a_secret_is_not_changed_without_a_permit_to_restart_its_services() {
    let server = TlsServer::cluster().await;
    let admin = server.client(&server.operator("root", Role::Admin)).await;
    let set = async |value: &str| {
        let request = v1::SetSecretRequest { name: "password".into(), value: value.into(), ..Default::default() };
        admin.secret_set(request, Deadline::after(Duration::from_secs(10))).await
    };
    set("first").await.unwrap();
    let before = server.store.view().index();
    server.api.inner.change_permits.close();

    assert_eq!(set("second").await.unwrap_err().code, ErrorCode::Internal);
    assert_eq!(server.store.view().index(), before);
    server.shutdown().await;
}

#[tokio::test]
async fn parsing_redaction_and_pinning_wait_for_a_cpu_but_a_commit_does_not() {
    let server = Server::cluster().await;
    let meta = server.store.view().cluster().unwrap().clone();
    server.write(|transaction| _ = transaction.put(ClusterMeta { feature_level: 7, ..meta }));
    server.apply(JACO, COMPOSE).await.unwrap();
    // From here on, offloaded work fails with `internal`.
    server.api.inner.cpu_permits.close();

    assert_eq!(server.apply("nonsense: [", COMPOSE).await.unwrap_err().code, ErrorCode::Internal);
    let get = v1::GetDeploymentRequest { name: "shop".into(), ..Default::default() };
    assert_eq!(code(server.deploy().get_deployment(get).await), ErrorCode::Internal);

    let rollback = v1::RollbackRequest { deployment: "shop".into(), ..Default::default() };
    assert_eq!(code(server.deploy().rollback(rollback).await), ErrorCode::Internal);
    let request = |change: v1::ServiceChange| v1::ChangeServicesRequest {
        deployment: "shop".into(),
        change: change.into(),
        ..Default::default()
    };
    assert_eq!(code(server.deploy().change_services(request(v1::ServiceChange::Restart)).await), ErrorCode::Internal);

    assert!(server.deploy().change_services(request(v1::ServiceChange::Stop)).await.unwrap().into_inner().changed);
    server.shutdown().await;
}
