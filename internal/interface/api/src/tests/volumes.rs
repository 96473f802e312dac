//! Tests how a command is forwarded to the node that has its volume.

use futures_util::TryStreamExt;
use futures_util::stream::{self, BoxStream};
use jaco_proto::v1::volume_action::Verb;
use jaco_proto::v1::volumes_client::VolumesClient;
use jaco_types::{ClusterMeta, DeploymentSpec};
use jaco_volumes::{Call, Disk, OpenVolume, Peers, Settled, Staged, VolumeLock};

use super::*;

fn fail<'a, T>() -> Call<'a, T> {
    Box::pin(async { Err(UserError::new(ErrorCode::VolumeNotFound, "this node has no files")) })
}

/// The fake can list and remove volumes, but cannot access their files.
impl Disk for FakeDaemon {
    fn list(&self) -> Call<'_, Vec<v1::Volume>> {
        Box::pin(async { Ok(self.volumes.lock().unwrap().clone()) })
    }

    fn compose_volumes<'a>(&'a self, project: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        let all = self.compose_volumes.lock().unwrap().clone();
        Box::pin(async move { Ok(all.into_iter().filter(|volume| volume.project == project).collect()) })
    }

    fn compose_project_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>> {
        let all = self.compose_volumes.lock().unwrap().clone();
        Box::pin(async move { Ok(all.into_iter().find(|volume| volume.name == name).map(|volume| volume.project)) })
    }

    fn compose_projects_from<'a>(&'a self, dir: &'a str) -> Call<'a, std::collections::BTreeSet<String>> {
        let projects = self.compose_dirs.lock().unwrap().get(dir).cloned().unwrap_or_default();
        Box::pin(async { Ok(projects) })
    }

    fn compose_volumes_with_key<'a>(&'a self, key: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        let all = self.compose_volumes.lock().unwrap().clone();
        Box::pin(async move { Ok(all.into_iter().filter(|volume| volume.key == key).collect()) })
    }

    fn copy_from_compose<'a>(&'a self, _: &'a v1::ComposeVolume, _: &'a str) -> Call<'a, ()> {
        fail()
    }

    fn deployment_of<'a>(&'a self, _: &'a str) -> Call<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    fn open<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        fail()
    }

    fn open_for_move<'a>(&'a self, _: &'a DeploymentSpec, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        fail()
    }

    fn open_for_restore<'a>(&'a self, _: &'a DeploymentSpec, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        fail()
    }

    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.requests.lock().unwrap().push(format!("remove {name}"));
        Box::pin(async { Ok(()) })
    }

    fn lock_volumes<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, VolumeLock> {
        fail()
    }

    fn stage<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn Staged>> {
        fail()
    }

    fn scratch<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn Staged>> {
        fail()
    }

    fn settle<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, Box<dyn Settled>> {
        fail()
    }

    fn run_pre_backup<'a>(&'a self, _: &'a [String]) -> Call<'a, bool> {
        fail()
    }
}

impl Peers for FakeDaemon {
    fn receive<'a>(
        &'a self,
        _: &'a Node,
        _: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Call<'a, Responses<v1::ReceiveVolumeResponse>> {
        fail()
    }
}

fn set_level(server: &Server, feature_level: u32) {
    let meta = ClusterMeta { feature_level, ..server.store.view().cluster().unwrap().clone() };
    server.write(|transaction| {
        transaction.put(meta);
    });
}

#[tokio::test]
async fn a_command_is_audited_and_forwarded_with_a_call_that_its_node_supports() {
    let server = Server::start(cluster_store(&["node-a", "node-b"]), Limits::default()).await;
    for (level, host) in [(7, "node-a"), (7, "node-b"), (6, "node-b")] {
        set_level(&server, level);
        let volume = v1::VolumeOnNode { engine_name: "data".into(), host: host.into(), ..Default::default() };
        let events = VolumesClient::new(server.channel.clone()).remove(volume).await.unwrap().into_inner();
        events.try_collect::<Vec<_>>().await.unwrap();
    }
    let expected = ["remove data", "/jaco.v1.Internal/CommandVolume node-b", "/jaco.v1.Internal/Exec node-b"];
    assert_eq!(*server.fake.requests.lock().unwrap(), expected);
    assert_eq!(server.store.view().audit().filter(|record| record.event == "volume_remove").count(), 3);
    server.shutdown().await;
}

#[tokio::test]
async fn a_frozen_backup_is_checked_for_each_volume_and_never_goes_to_a_node_that_would_stop_them() {
    let server = Server::start(cluster_store(&["node-a", "node-b"]), Limits::default()).await;
    for (level, names, freeze_limit_ms, error) in [
        (6, ["data", "wal"], 1_000, Some(ErrorCode::VersionIncompatible)),
        (7, ["data", "../wal"], 1_000, Some(ErrorCode::ValidationFailed)),
        (7, ["data", "wal"], 0, Some(ErrorCode::ValidationFailed)),
        (7, ["data", "wal"], 51_000, Some(ErrorCode::ValidationFailed)),
        (7, ["data", "wal"], 1_000, None),
    ] {
        set_level(&server, level);
        let engine_names = names.map(str::to_owned).into();
        let request = v1::FrozenBackupRequest { host: "node-b".into(), engine_names, freeze_limit_ms };
        let started = VolumesClient::new(server.channel.clone()).backup_frozen(request).await;
        assert_eq!(started.err().map(|status| jaco_proto::from_status(&status).code), error, "{names:?}");
    }
    assert_eq!(*server.fake.requests.lock().unwrap(), ["/jaco.v1.Internal/CommandVolume node-b"]);
    assert_eq!(server.store.view().audit().filter(|record| record.event == "volume_backup").count(), 2);
    server.shutdown().await;
}

#[tokio::test]
async fn the_released_client_is_served_through_exec_and_cannot_act_as_a_node() {
    let server = Server::cluster().await;
    set_level(&server, 7);
    let exec = async |verb: Verb| {
        let action = v1::exec_start::Action::Volume(v1::VolumeAction {
            verb: verb.into(),
            host: "node-a".into(),
            to: String::new(),
        });
        let start = v1::ExecStart { target: "data".into(), action: Some(action), ..Default::default() };
        let first = v1::ExecRequest { message: Some(v1::exec_request::Message::Start(start)) };
        server.deploy().exec(stream::iter([first])).await?.into_inner().try_collect::<Vec<_>>().await
    };
    let responses: Vec<_> =
        exec(Verb::Remove).await.unwrap().into_iter().map(|response| response.event.unwrap()).collect();
    assert!(
        matches!(responses[..], [v1::exec_response::Event::Started(_), v1::exec_response::Event::ExitCode(0)]),
        "{responses:?}"
    );
    assert_eq!(from_status(&exec(Verb::Receive).await.unwrap_err()).code, ErrorCode::VersionIncompatible);
    assert_eq!(*server.fake.requests.lock().unwrap(), ["remove data"]);
    server.shutdown().await;
}

#[tokio::test]
async fn no_restore_goes_to_a_node_whose_volumes_are_abandoned() {
    let server = Server::start(cluster_store(&["node-a", "node-b"]), Limits::default()).await;
    set_level(&server, 7);
    let drain = serde_json::json!({"node": jaco_types::NodeId(1), "kind": "drain", "force": true, "requested_by": "local", "requested_at_ms": 1});
    server
        .write(|transaction| _ = transaction.put(serde_json::from_value::<jaco_types::NodeOperation>(drain).unwrap()));
    let volume = v1::VolumeOnNode { engine_name: "data".into(), host: "node-a".into(), ..Default::default() };
    let first = v1::RestoreVolumeRequest { message: Some(v1::restore_volume_request::Message::Volume(volume)) };
    let error = VolumesClient::new(server.channel.clone()).restore(stream::iter([first])).await.unwrap_err();
    assert!(from_status(&error).message.contains("`jaco node uncordon node-a`"), "{error:?}");
    server.shutdown().await;
}

#[tokio::test]
async fn only_a_privileged_admin_can_copy_compose_data() {
    let server = super::tls_server::TlsServer::cluster().await;
    let meta = server.store.view().cluster().unwrap().clone();
    let meta = ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..meta };
    server.store.write(|transaction| _ = transaction.put(meta)).unwrap();
    for (name, allows_privileged) in [("eve", false), ("ops", true)] {
        let rights = jaco_types::Permissions { role: jaco_types::Role::Admin, allows_privileged };
        let client = server.client(&server.operator_with(name, rights)).await;
        let copy = Some(v1::VolumeOnNode { engine_name: "data".into(), host: "node-a".into(), ..Default::default() });
        let deadline = jaco_client::Deadline::after(Duration::from_secs(10));
        let started = client.volume_copy_from_compose(v1::ComposeVolume { copy, ..Default::default() }, deadline).await;
        assert_eq!(started.err().map(|error| error.code), (!allows_privileged).then_some(ErrorCode::PrivilegeDenied));
    }
    server.shutdown().await;
}
