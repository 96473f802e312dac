//! Builds a test cluster with the nodes a (the leader), b and c. The deployment `shop` writes each row first to `db` on
//! b, and then to `files` on c.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_controlplane::{Deployments, Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey, RecoveryKey};
use jaco_proto::v1::backup_event::Event;
use jaco_proto::v1::{self, backup_task_request};
use jaco_state::{Store, View};
use jaco_testkit::{
    TestStore, cluster_meta, cluster_store, deployed, deployment_name, deployment_spec, service, service_name,
};
use jaco_types::{
    ClusterMeta, DeploymentSpec, Mount, Node, NodeId, NodeState, NodeStatus, RecoveryRecipient, Requester, UserError,
    VolumeCopy, VolumeName, Writer,
};
use jaco_volumes::{Call, CallResponses, Volumes};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::disk::{MemoryDisk, done};
use super::repository::{MemoryRestic, Repository};
use crate::{Backups, ClusterFiles, InProcess, Parts, Peers};

pub(super) const HOSTS: [&str; 3] = ["a", "b", "c"];
pub(super) const DB: &str = "jaco_shop_db";
pub(super) const FILES: &str = "jaco_shop_files";
pub(super) const NEW_YEAR_2027: u64 = 1_798_761_600_000;
const TICK: Duration = Duration::from_millis(20);

pub(super) type TaskResult = Result<Vec<String>, UserError>;

pub(super) fn node(host: &str) -> NodeId {
    NodeId(HOSTS.iter().position(|known| *known == host).unwrap() as u64 + 1)
}

pub(super) fn shop() -> DeploymentSpec {
    let with_volume = |key: &'static str| {
        let (mut service, source) = (service("app:1", 1), VolumeName::new(key).unwrap());
        service.container.mounts.push(Mount::Volume {
            source,
            target: "/data".into(),
            read_only: false,
            nocopy: false,
            subpath: None,
        });
        (key, service)
    };
    let volumes = ["db", "files"].map(|key| (VolumeName::new(key).unwrap(), Default::default())).into();
    DeploymentSpec { volumes, ..deployment_spec("shop", ["db", "files"].map(with_volume)) }
}

/// Forwards messages between nodes until a set number of them has passed.
#[derive(Default)]
struct Link {
    nodes: OnceLock<BTreeMap<NodeId, Backups>>,
    messages_left: Arc<AtomicU64>,
}

impl Link {
    fn forward<T: Send + 'static>(&self, messages: BoxStream<'static, T>) -> BoxStream<'static, T> {
        let left = Arc::clone(&self.messages_left);
        let passes = move |_: &T| {
            std::future::ready(
                left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok(),
            )
        };
        messages.take_while(passes).boxed()
    }
}

impl Peers for Link {
    fn part<'a>(
        &'a self,
        node: &'a Node,
        orders: BoxStream<'static, v1::PartOrder>,
    ) -> Call<'a, CallResponses<v1::PartAnswer>> {
        done(self.forward(self.nodes.get().unwrap()[&node.id].start_part(self.forward(orders))))
    }

    fn lead<'a>(&'a self, _: &'a Node, _: v1::BackupTaskRequest) -> Call<'a, CallResponses<v1::BackupEvent>> {
        unreachable!("the tests call the leader")
    }

    fn volumes<'a>(&'a self, node: &'a Node, _: Duration) -> Call<'a, Vec<v1::Volume>> {
        self.nodes.get().unwrap()[&node.id].parts().volumes.disk().list()
    }
}

impl jaco_volumes::Peers for Link {
    fn receive<'a>(
        &'a self,
        _: &'a Node,
        _: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Call<'a, CallResponses<v1::ReceiveVolumeResponse>> {
        unreachable!("no volume moves")
    }
}

struct NoFiles;

impl ClusterFiles for NoFiles {
    fn write<'a>(&'a self, _: &'a View, _: &'a Path) -> Call<'a, Vec<String>> {
        done(Vec::new())
    }

    fn test_restore<'a>(&'a self, _: &'a Path, _: Option<RecoveryKey>) -> Call<'a, ()> {
        done(())
    }
}

pub(super) struct Rig {
    pub(super) cluster: TestStore,
    pub(super) leader: Backups,
    pub(super) key: RecoveryKey,
    pub(super) messages_left: Arc<AtomicU64>,
    /// Dropping this stops the writes.
    pub(super) shop: Option<JoinSet<()>>,
    repository: Arc<Mutex<Repository>>,
    disks: [MemoryDisk; 3],
    _dir: tempfile::TempDir,
}

impl Rig {
    /// Creates a cluster without a repository.
    pub(super) fn bare() -> Rig {
        let (cluster, key, secret) =
            (cluster_store(&HOSTS), RecoveryKey::generate().unwrap(), EncryptionSecretKey::generate().unwrap());
        cluster.clock.set_wall(NEW_YEAR_2027);
        let meta = ClusterMeta { feature_level: ClusterMeta::BACKUPS_LEVEL, ..cluster_meta() };
        let authority = Authority::generate(&meta.cluster_id, NEW_YEAR_2027).unwrap();
        let data_key = first_data_key(&meta, &authority, node("a"), &secret.public(), &key.public()).unwrap().0;
        let first = cluster.store.view().get::<jaco_types::Node>(&node("a").to_string()).unwrap().clone();
        let fill = |transaction: &mut jaco_state::Transaction| {
            transaction.put(meta).put(data_key).put(RecoveryRecipient::new(key.public()));
            transaction.put(jaco_types::Node { seal_key: secret.public().to_string(), ..first });
            deployed(shop()).put_into(transaction);
            for (name, host) in [("db", "b"), ("files", "c")] {
                let writers =
                    [Writer { deployment: deployment_name("shop"), service: service_name(name), number: 0 }].into();
                let copy = VolumeCopy::of_spec(&shop(), &VolumeName::new(name).unwrap(), node(host));
                transaction.put(VolumeCopy { writers, is_written: true, ..copy });
            }
        };
        cluster.write(fill).unwrap();

        let (link, repository, dir) =
            (Arc::<Link>::default(), Arc::<Mutex<Repository>>::default(), tempfile::tempdir().unwrap());
        link.messages_left.store(u64::MAX, Ordering::Relaxed);
        let disks: [MemoryDisk; 3] = Default::default();
        let build = |(host, disk): (&&str, &MemoryDisk)| {
            let parts = Parts {
                node: node(host),
                store: cluster.store.clone(),
                encryption: Encryption::new(node("a"), secret.clone()),
                deployments: Deployments::new(cluster.store.clone(), cluster.clock.clone()),
                volumes: Volumes::new(node(host), cluster.store.clone(), Arc::new(disk.clone()), link.clone()),
                restic: Arc::new(MemoryRestic {
                    host: (*host).to_owned(),
                    disk: disk.clone(),
                    repository: repository.clone(),
                }),
                launcher: Arc::new(InProcess),
                peers: link.clone(),
                files: Arc::new(NoFiles),
                work_dir: dir.path().join(host),
            };
            (node(host), Backups::new(parts))
        };
        let leader = link.nodes.get_or_init(|| HOSTS.iter().zip(&disks).map(build).collect())[&node("a")].clone();
        disks[1].lock().volumes.insert(DB.to_owned(), vec![0]);
        disks[2].lock().volumes.insert(FILES.to_owned(), vec![0]);
        let mut shop = JoinSet::new();
        shop.spawn(write_forever([(disks[1].clone(), DB), (disks[2].clone(), FILES)]));
        Rig {
            cluster,
            leader,
            key,
            messages_left: link.messages_left.clone(),
            shop: Some(shop),
            repository,
            disks,
            _dir: dir,
        }
    }

    /// Creates a cluster with a repository on a.
    pub(super) async fn new() -> Rig {
        let rig = Rig::bare();
        rig.init(|_| {}).await.unwrap();
        rig
    }

    pub(super) async fn init(&self, change: impl FnOnce(&mut v1::InitRepositoryRequest)) -> TaskResult {
        let recovery_key = self.key.reveal().to_string();
        let mut request = v1::InitRepositoryRequest {
            address: "/backups".into(),
            node: "a".into(),
            recovery_key,
            ..Default::default()
        };
        change(&mut request);
        wait_for_result(self.leader.init(request, "local".into())).await.1
    }

    pub(super) fn view(&self) -> View {
        self.cluster.store.view()
    }

    pub(super) fn disk(&self, host: &str) -> &MemoryDisk {
        &self.disks[node(host).0 as usize - 1]
    }

    pub(super) fn content(&self, host: &str, volume: &str) -> Vec<u8> {
        self.disk(host).lock().volumes[volume].clone()
    }

    pub(super) fn repository(&self) -> MutexGuard<'_, Repository> {
        self.repository.lock().unwrap()
    }

    /// Returns a volume's content in the newest snapshot that contains it.
    pub(super) fn saved(&self, volume: &str) -> Vec<u8> {
        let path = crate::restic::volume_path(volume);
        self.repository().snapshots.values().rev().find_map(|(_, paths)| paths.get(&path).cloned()).unwrap()
    }

    pub(super) fn advance_clock(&self, time: Duration) {
        self.cluster.clock.advance(time);
    }

    pub(super) fn set_state(&self, host: &str, state: NodeState) {
        let status = self.view().get::<NodeStatus>(&node(host).to_string()).unwrap().clone();
        self.cluster.write(|transaction| _ = transaction.put(NodeStatus { state, ..status })).unwrap();
    }

    pub(super) fn start(&self, task: backup_task_request::Task) -> CallResponses<v1::BackupEvent> {
        self.leader.lead(v1::BackupTaskRequest { task: Some(task), identity: "local".into() })
    }

    pub(super) fn start_backup(&self) -> CallResponses<v1::BackupEvent> {
        self.start(backup_task_request::Task::Backup(Default::default()))
    }

    /// Advances the clock by a minute, and runs a backup.
    pub(super) async fn back_up(&self) -> TaskResult {
        self.advance_clock(Duration::from_secs(60));
        wait_for_result(self.start_backup()).await.1
    }

    pub(super) async fn set(&self, change: impl FnOnce(&mut v1::ChangeBackupsRequest)) -> Result<(), UserError> {
        let mut request = v1::ChangeBackupsRequest::default();
        change(&mut request);
        self.leader.change(&request, "local").await
    }

    pub(super) fn start_restore(
        &self,
        change: impl FnOnce(&mut v1::RestoreBackupRequest),
    ) -> CallResponses<v1::BackupEvent> {
        let (mut request, mut listed) = (v1::RestoreBackupRequest::default(), v1::ListVolumesResponse::default());
        change(&mut request);
        for host in HOSTS.into_iter().filter(|host| !self.view().is_lost(node(host))) {
            let name = crate::copies::host_of(&self.view(), node(host));
            let volume = |engine_name| v1::Volume { engine_name, host: name.clone(), ..Default::default() };
            listed.volumes.extend(self.disk(host).with_content().into_iter().map(volume));
        }
        self.leader.restore(request, Requester::local(), listed, |_, _, _| Ok(()))
    }

    pub(super) async fn restore(
        &self,
        change: impl FnOnce(&mut v1::RestoreBackupRequest),
    ) -> (v1::RestorePlan, TaskResult) {
        wait_for_result(self.start_restore(change)).await
    }

    pub(super) fn status(&self) -> v1::BackupStatus {
        crate::status(&self.view(), None, false, self.leader.now_ms()).unwrap()
    }

    /// Returns whether each backup of `shop` is complete, newest first.
    pub(super) async fn listed(&self) -> Vec<bool> {
        let events = self.leader.list(v1::ListBackupsRequest { deployment: "shop".into() });
        let is_complete = async |event: Result<v1::BackupEvent, UserError>| match event.unwrap().event {
            Some(Event::Listed(listed)) => Some(listed.is_whole),
            _ => None,
        };
        events.filter_map(is_complete).collect().await
    }

    /// Asserts that no service is stopped or frozen, and no staging copy is left.
    pub(super) async fn assert_undisturbed(&self) {
        sleep(Duration::from_secs(20)).await;
        for disk in &self.disks {
            let disk = disk.lock();
            assert!(disk.active_pauses == 0 && disk.volumes.keys().all(|name| !name.starts_with("staged-")));
        }
    }
}

pub(super) async fn wait_for_result(mut events: CallResponses<v1::BackupEvent>) -> (v1::RestorePlan, TaskResult) {
    let mut plan = v1::RestorePlan::default();
    loop {
        match events.next().await.unwrap().map(|event| event.event.unwrap()) {
            Ok(Event::Plan(sent)) => plan = sent,
            Ok(Event::Done(done)) => {
                return (
                    plan,
                    Ok([done.lines, done.remarks.into_iter().map(|remark| remark.message).collect()].concat()),
                );
            }
            Ok(Event::Progress(_) | Event::Listed(_)) => {}
            Err(error) => return (plan, Err(error)),
        }
    }
}

/// Simulates two services that write independently, except that a file is written only for a row that is in the
/// database.
async fn write_forever([(db_disk, db), (files_disk, files)]: [(MemoryDisk, &'static str); 2]) {
    loop {
        sleep(TICK).await;
        let (mut db_disk, mut files_disk) = (db_disk.lock(), files_disk.lock());
        let is_running = [db_disk.active_pauses == 0, files_disk.active_pauses == 0];
        let (Some(db), Some(files)) = (db_disk.volumes.get_mut(db), files_disk.volumes.get_mut(files)) else {
            continue;
        };
        if is_running[0] {
            db.push(1);
        }
        if is_running[1] {
            files.clone_from(db);
        }
    }
}
