use jaco_identity::EncryptionSecretKey;
use jaco_state::{Command, EntryMeta, Outcome, RequestId, Transaction, View};
use jaco_testkit::{INCARNATION, deployed, deployment_spec, replica_desired, replica_observed, service};
use jaco_types::{
    Claim, ClaimKind, ClusterMeta, DataKey, ErrorCode, ExclusiveSlot, JoinToken, Node, NodeId, NodeMark, NodeStatus,
    ReplicaDesired, ReplicaObserved, ReplicaState, SequenceNumber, Subnet, Tombstone,
};

use crate::encryption::Encryption;
use crate::restore::new_incarnation::{
    INDEX_GAP, NewIncarnation, Origin, SourceRepository, begin_incarnation, decrypt_data_keys,
};
use crate::testing::{Founded, NOW_MS, join_token, node_ids, node_with_keys, tokens};

const NEW: u64 = 50;

/// Returns a three-node cluster with one ordinary and one exclusive replica on each of the first two nodes.
fn old_cluster() -> Founded {
    let mut founded = Founded::new(1, "a");
    let (b, _) = founded.join(2, "b");
    founded.join(3, "c");
    let mut db = service("db:1", 2);
    db.exclusive = true;
    let deployed = deployed(deployment_spec("shop", [("web", service("web:1", 2)), ("db", db)]));
    let mut transaction = Transaction::new("test");
    deployed.put_into(&mut transaction);
    for (index, node) in [(0, &founded.node), (1, &b)] {
        for service in ["web", "db"] {
            let desired = replica_desired(&deployed.revision, service, index, node);
            transaction.put(replica_observed(&desired, ReplicaState::Running)).put(desired);
        }
        let cidr: ipnet::Ipv4Net = format!("10.244.{index}.0/24").parse().unwrap();
        let claim = Claim {
            kind: ClaimKind::Subnet,
            key: cidr.to_string(),
            owner: deployed.deployment.name.clone(),
            detail: String::new(),
        };
        let subnet = Subnet {
            scope: jaco_types::NetworkScope::of(
                &deployed.deployment.name.clone(),
                &jaco_types::NetworkName::new("default").unwrap(),
            ),
            fixed_gateway: None,
            ipv6: None,
            internal: false,
            node: node.id,
            cidr,
        };
        transaction.put(claim).put(subnet);
    }
    // The other exclusive replica's slot had not been written when the state was captured.
    let id = replica_desired(&deployed.revision, "db", 0, &founded.node).id;
    transaction.put(ExclusiveSlot {
        replica: id,
        owner: founded.node.id,
        epoch: 4,
        stop_within: None,
        released: false,
    });
    transaction.put(join_token());
    founded.commit(transaction);
    founded
}

struct Restored {
    view: View,
    encryption: Encryption,
    machine: jaco_state::StateMachine,
}

fn restored(old: &Founded, old_nodes_are_off: bool) -> Restored {
    restored_from(old, old_nodes_are_off, None)
}

fn restored_from(old: &Founded, old_nodes_are_off: bool, repository: Option<SourceRepository>) -> Restored {
    let encryption_key = EncryptionSecretKey::generate().unwrap();
    let new = NewIncarnation {
        feature_level: jaco_consensus::FEATURE_LEVEL,
        origin: Origin::Backup,
        node: node_with_keys(NEW, "fresh", &encryption_key),
        incarnation: 0xbeef,
        now_ms: NOW_MS + 5_000_000,
        old_nodes_are_off,
        repository,
    };
    let encryption = Encryption::new(NodeId(NEW), encryption_key);
    let keys = decrypt_data_keys(&old.view(), &old.recovery).unwrap();
    let machine = begin_incarnation(old.machine.clone(), &new, &keys, &encryption).unwrap();
    Restored { view: machine.view(), encryption, machine }
}

fn recovered(old: &Founded, old_nodes_are_off: bool) -> View {
    let new = NewIncarnation {
        feature_level: jaco_consensus::FEATURE_LEVEL,
        origin: Origin::Node,
        node: old.node.clone(),
        incarnation: 0xbeef,
        now_ms: NOW_MS + 5_000_000,
        old_nodes_are_off,
        repository: None,
    };
    begin_incarnation(old.machine.clone(), &new, &old.keyring(), &old.encryption()).unwrap().view()
}

fn slots(view: &View) -> Vec<(String, NodeId, bool)> {
    view.list::<ExclusiveSlot>().map(|slot| (slot.replica.to_string(), slot.owner, slot.released)).collect()
}

#[test]
fn a_restored_cluster_has_one_node_and_every_record_that_belongs_to_no_node() {
    let old = old_cluster();
    let new = restored(&old, false).view;
    assert_eq!(node_ids(&new), [NodeId(NEW)]);
    let tombstones: Vec<NodeId> = new.list::<Tombstone>().map(|tombstone| tombstone.node).collect();
    assert_eq!(tombstones, [NodeId(1), NodeId(2), NodeId(3)]);
    let statuses: Vec<NodeId> = new.list::<NodeStatus>().map(|status| status.id).collect();
    assert_eq!(statuses, [NodeId(NEW)]);
    assert_eq!((new.count::<Subnet>(), new.count::<ReplicaObserved>(), new.count::<JoinToken>()), (0, 0, 0));
    assert!(new.list::<Claim>().all(|claim| claim.kind != ClaimKind::Subnet));
    assert_eq!(new.count::<ReplicaDesired>(), 4, "the scheduler moves them");

    assert_eq!(tokens(&new), tokens(&old.view()));
    let (before, after) = (old.view(), &new);
    let (before, after) = (before.cluster().unwrap(), after.cluster().unwrap());
    assert_eq!((&before.cluster_id, before.incarnation), (&after.cluster_id, INCARNATION));
    assert_eq!(after.incarnation, 0xbeef);
    let event = new.audit().find(|event| event.event == "restore_completed").unwrap();
    assert_eq!(event.payload["hostname"], "fresh");
    assert_eq!(event.payload["old_nodes"], "a,b,c");
}

#[test]
fn the_log_continues_far_beyond_the_old_one_and_old_requests_are_rejected() {
    let old = old_cluster();
    let mut new = restored(&old, false);
    assert!(new.view.index() >= old.view().index() + INDEX_GAP);
    assert!(new.view.term() > old.view().term());
    assert!(new.view.now_ms() >= old.view().now_ms());
    let mut late = Transaction::new("test");
    late.request_id(RequestId { base_index: old.view().index(), token: [1; 16] });
    let meta = EntryMeta { index: new.view.index() + 1, term: new.view.term(), time_ms: NOW_MS };
    let outcome = new.machine.apply(meta, &Command::new(late).unwrap());
    assert_eq!(outcome, Outcome::RequestTooOld);
}

#[test]
fn only_the_remaining_node_and_the_recovery_key_can_decrypt_values() {
    let old = old_cluster();
    let new = restored(&old, false);
    assert_eq!(new.encryption.authority(&new.view).unwrap().key_pem().as_str(), old.authority_key);
    let keys = decrypt_data_keys(&new.view, &old.recovery).unwrap();
    assert_eq!(keys.newest_epoch(), Some(2), "the old members have held the first one");
    let records: Vec<&DataKey> = new.view.list::<DataKey>().collect();
    assert_eq!(records.len(), 1);
    let holders: Vec<&String> = records[0].copies.keys().collect();
    assert_eq!(holders, [&NodeId(NEW).to_string()]);
    assert!(old.encryption().authority(&new.view).is_err());
}

#[test]
fn the_recovery_key_of_another_cluster_is_rejected() {
    let old = old_cluster();
    let other = jaco_identity::RecoveryKey::generate().unwrap();
    let error = decrypt_data_keys(&old.view(), &other).unwrap_err();
    assert_eq!(error.code, ErrorCode::ValidationFailed);
    assert!(error.message.contains("wrong recovery key"), "{}", error.message);
}

#[test]
fn exclusive_replicas_wait_until_the_old_nodes_are_confirmed_off() {
    let old = old_cluster();
    let held = ExclusiveSlot::OLD_INCARNATION;
    let expected = |owner: NodeId| vec![("shop-db-0".to_owned(), owner, false), ("shop-db-1".to_owned(), owner, false)];
    assert_eq!(slots(&restored(&old, false).view), expected(held));
    assert_eq!(slots(&restored(&old, true).view), [("shop-db-0".to_owned(), NodeId(1), true)]);
    // The remaining node's own replicas wait too, because the old cluster may have rescheduled them to another node.
    let view = recovered(&old, false);
    assert_eq!(slots(&view), expected(held));
    assert!(view.get::<ReplicaDesired>("shop-db-0").is_none());
    assert!(view.get::<ReplicaDesired>("shop-web-0").is_some());
    let view = recovered(&old, true);
    assert_eq!(slots(&view), [("shop-db-0".to_owned(), NodeId(1), false)]);
    assert!(view.get::<ReplicaDesired>("shop-db-0").is_some());
}

#[test]
fn a_recovered_cluster_keeps_what_its_node_runs() {
    let old = old_cluster();
    let view = recovered(&old, false);
    assert_eq!(node_ids(&view), [NodeId(1)]);
    let tombstones: Vec<NodeId> = view.list::<Tombstone>().map(|tombstone| tombstone.node).collect();
    assert_eq!(tombstones, [NodeId(2), NodeId(3)]);
    let observed: Vec<NodeId> = view.list::<ReplicaObserved>().map(|replica| replica.node).collect();
    assert_eq!(observed, [NodeId(1), NodeId(1)]);
    let subnets: Vec<NodeId> = view.list::<Subnet>().map(|subnet| subnet.node).collect();
    assert_eq!(subnets, [NodeId(1)]);
    assert_eq!(view.list::<Claim>().filter(|claim| claim.kind == ClaimKind::Subnet).count(), 1);
    assert_eq!(view.audit().filter(|event| event.event == "cluster_recovered").count(), 1);
    assert_eq!(old.encryption().authority(&view).unwrap().key_pem().as_str(), old.authority_key);
    let holders: Vec<String> = view.list::<DataKey>().flat_map(|key| key.copies.keys().cloned()).collect();
    assert_eq!(holders, [NodeId(1).to_string()]);
}

#[test]
fn a_state_of_any_size_becomes_a_new_incarnation() {
    let mut old = old_cluster();
    for group in 0..25u64 {
        let mut transaction = Transaction::new("test");
        for number in 0..1000u64 {
            let mut token = join_token();
            token.hash = format!("{:064x}", group * 1000 + number);
            transaction.put(token);
        }
        old.commit(transaction);
    }
    let new = restored(&old, true).view;
    assert_eq!(new.count::<JoinToken>(), 0);
    assert_eq!(new.count::<Node>(), 1);
}

#[test]
fn a_new_incarnation_resets_sequence_numbers_and_keeps_data_waiting() {
    let mut old = old_cluster();
    let mut transaction = Transaction::new("test");
    transaction.put(ClusterMeta {
        feature_level: ClusterMeta::SEQUENCE_NUMBERS_LEVEL,
        ..old.view().cluster().unwrap().clone()
    });
    let waiting = |id| NodeMark { data_waits: true, ..NodeMark::initial(NodeId(id)) };
    for id in 1..=3 {
        transaction.put(NodeMark {
            mark: SequenceNumber { count: 9, id },
            address: "old:7001".to_owned(),
            ..waiting(id)
        });
    }
    old.commit(transaction);
    assert_eq!(recovered(&old, true).list::<NodeMark>().collect::<Vec<_>>(), [&waiting(1)]);
    assert_eq!(restored(&old, true).view.count::<NodeMark>(), 0);
}

#[test]
fn a_recovery_on_a_node_restored_from_a_snapshot_keeps_its_data_waiting() {
    let (mut old, dir) = (old_cluster(), tempfile::tempdir().unwrap());
    let own = old.node.id;
    let is_restored_from_snapshot =
        |old: &Founded| jaco_consensus::has_reverted_data(dir.path(), own, &old.view()).unwrap();
    let shop = jaco_types::DeploymentName::new("shop").unwrap();
    let copy = jaco_types::VolumeCopy::new("data".to_owned(), own, shop, "data".to_owned());
    let mut transaction = Transaction::new("test");
    transaction.put(ClusterMeta {
        feature_level: ClusterMeta::SEQUENCE_NUMBERS_LEVEL,
        ..old.view().cluster().unwrap().clone()
    });
    transaction.put(jaco_types::VolumeCopy { is_written: true, ..copy });
    old.commit(transaction);
    assert!(!is_restored_from_snapshot(&old));
    old.commit(
        Transaction::new("test")
            .put(NodeMark { mark: SequenceNumber { count: 9, id: 1 }, ..NodeMark::initial(own) })
            .clone(),
    );
    assert!(is_restored_from_snapshot(&old));

    let (origin, node) = (Origin::NodeWithOldData, old.node.clone());
    let new = NewIncarnation {
        feature_level: jaco_consensus::FEATURE_LEVEL,
        origin,
        node,
        incarnation: 0xbeef,
        now_ms: NOW_MS,
        old_nodes_are_off: true,
        repository: None,
    };
    let view = begin_incarnation(old.machine.clone(), &new, &old.keyring(), &old.encryption()).unwrap().view();
    assert_eq!(view.get::<NodeMark>(&own.to_string()), Some(&NodeMark { data_waits: true, ..NodeMark::initial(own) }));
}

#[test]
fn a_replica_with_unrecorded_anonymous_volumes_waits_for_the_operator() {
    let mut old = old_cluster();
    let seen = old.view().get::<ReplicaObserved>("shop-web-1").unwrap().clone();
    old.commit(Transaction::new("test").put(ReplicaObserved { has_anonymous_volumes: true, ..seen }).clone());
    assert!(!old.view().records_volumes());
    let view = restored(&old, true).view;
    let waits = &jaco_scheduler::plan_dry_run(&view, &jaco_testkit::deployment_name("shop")).unwrap().unplaced["web"];
    assert!(waits.contains("was on b") && waits.contains("`jaco volume start-empty shop/web-1:unknown`"), "{waits}");
    assert_eq!((view.records_volumes(), view.count::<jaco_types::VolumeCopy>()), (true, 1));
}

#[test]
fn an_anonymous_volume_known_only_from_an_old_spec_waits_too() {
    let mut old = old_cluster();
    let mut revision = old.view().list::<jaco_types::DeploymentRevision>().last().unwrap().clone();
    let mounts = &mut std::sync::Arc::make_mut(&mut revision.spec).services.get_mut("web").unwrap().container.mounts;
    mounts.push(jaco_types::Mount::Anonymous { target: "/data".into(), read_only: false });
    let cluster = ClusterMeta { feature_level: 1, ..old.view().cluster().unwrap().clone() };
    old.commit(Transaction::new("test").put(revision).put(cluster).clone());
    let view = restored(&old, true).view;
    let mut names = Vec::from_iter(view.list::<jaco_types::VolumeCopy>().map(jaco_types::VolumeCopy::name));
    names.sort();
    assert_eq!(names, ["shop/web-0:unknown", "shop/web-1:unknown"]);
}

#[test]
fn a_restore_from_a_repository_marks_the_data_of_global_services_and_drops_older_marks() {
    use jaco_types::{Mount, Placement, VolumeCopy, VolumeName};
    let (mut old, key) = (old_cluster(), VolumeName::new("data").unwrap());
    let mut agent = jaco_types::ServiceSpec { placement: Placement::Global, ..service("agent:1", 0) };
    let (source, target) = (key.clone(), "/data".into());
    agent.container.mounts.push(Mount::Volume { source, target, read_only: false, nocopy: false, subpath: None });
    let mut spec = deployment_spec("logs", [("agent", agent)]);
    spec.volumes.insert(key.clone(), Default::default());
    let copy = |node| VolumeCopy { is_written: true, ..VolumeCopy::of_spec(&spec, &key, NodeId(node)) };
    let mut transaction = Transaction::new("test");
    deployed(spec.clone()).put_into(&mut transaction);
    transaction
        .put(copy(2))
        .put(VolumeCopy { state: jaco_types::CopyState::AwaitsRestore, ..copy(9) })
        .put(jaco_testkit::backup_settings("/backups"));
    old.commit(transaction);
    let (secrets, volumes) = ("{}".to_owned().into(), [copy(2).volume].into());
    let found = SourceRepository { address: "/backups".into(), is_directory: true, secrets, volumes };
    let view = restored_from(&old, true, Some(found)).view;
    let marks = Vec::from_iter(view.list::<VolumeCopy>().map(|copy| (copy.node.0, copy.awaits_restore())));
    assert_eq!(marks, [(2, true), (9, false)]);
}

#[test]
fn a_restored_cluster_is_marked_and_has_no_alert_to_resolve() {
    use jaco_types::{AlertState, BackupSettings, CLUSTER_KEY};
    let mut old = old_cluster();
    let open = AlertState { alerts: [("node_down:h1".to_owned(), Default::default())].into(), ..Default::default() };
    let keys = decrypt_data_keys(&old.view(), &old.recovery).unwrap();
    let secrets = keys.encrypt_text::<BackupSettings>(CLUSTER_KEY, &"{}".to_owned().into()).unwrap();
    let settings = BackupSettings { secrets, ..jaco_testkit::backup_settings("/backups") };
    old.commit(Transaction::new("test").put(open).put(settings).clone());
    let view = restored(&old, false).view;
    assert_eq!(view.count::<AlertState>(), 0);
    assert!(view.get::<BackupSettings>(CLUSTER_KEY).unwrap().is_restored);
}

#[test]
fn a_restore_pauses_floating_ips_and_dns_names_but_a_recovery_does_not() {
    use jaco_types::{DnsName, Domain, FloatingIp};
    let new = FloatingIp::new([192, 0, 2, 100].into(), "eth1".to_owned(), String::new());
    let ip = FloatingIp { candidates: [NodeId(2)].into(), is_active: true, ..new.failed_over_to(NodeId(2)) };
    let name = DnsName {
        name: Domain::new("shop.test").unwrap(),
        ttl: 60,
        addresses: ["192.0.2.2".parse().unwrap()].into(),
        foreign_addresses: Default::default(),
        failure: None,
        is_paused: false,
    };
    let (mut old, mut transaction) = (old_cluster(), Transaction::new("test"));
    transaction.put(ip.clone()).put(name.clone());
    old.commit(transaction);
    let records = |view: &View| (view.list::<FloatingIp>().next().cloned(), view.list::<DnsName>().next().cloned());
    let paused = (Some(FloatingIp { is_paused: true, ..new }), Some(DnsName { is_paused: true, ..name.clone() }));
    assert_eq!(records(&restored(&old, false).view), paused);
    assert_eq!(records(&recovered(&old, false)), (Some(ip), Some(name)));
}

#[test]
fn a_restore_pauses_git_sources_but_a_recovery_does_not() {
    use jaco_types::GitSource;
    let mut old = old_cluster();
    let keys = decrypt_data_keys(&old.view(), &old.recovery).unwrap();
    let secrets = keys.encrypt_text::<GitSource>("shop", &"{}".to_owned().into()).unwrap();
    old.commit(Transaction::new("test").put(GitSource { secrets, ..jaco_testkit::git_source("shop") }).clone());
    let is_paused = |view: &View| view.get::<GitSource>("shop").unwrap().is_paused;
    assert!(is_paused(&restored(&old, false).view));
    assert!(!is_paused(&recovered(&old, false)));
}
