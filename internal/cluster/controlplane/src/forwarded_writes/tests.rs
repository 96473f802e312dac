//! Tests which forwarded writes the leader accepts.

use jaco_state::{Store, Transaction};
use jaco_testkit::{
    TestStore, claim, cluster_store, deployed, deployment_name, deployment_spec, ready_node, replica_desired,
    replica_observed, route, service,
};
use jaco_types::{
    AddressBlock, Authority, ClusterMeta, DataKey, EncryptedValue, ExclusiveSlot, JoinToken, Joiner, MeshPeer,
    NetworkName, Node, NodeMark, NodeSchedulability, NodeState, NodeStatus, OperatorName, Preview, ReplicaObserved,
    ReplicaState, Subnet, VolumeCopy,
};

use super::*;

const FROM: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);

fn token(name: &str, role: Role, revoked_at_ms: Option<u64>) -> Token {
    Token {
        identity: OperatorName::new(name).unwrap(),
        hash: format!("hash of {name}"),
        role,
        allows_privileged: false,
        deployments: Default::default(),
        issued_at_ms: 1,
        revoked_at_ms,
        expires_at_ms: None,
        certificate_keys: Default::default(),
    }
}

fn join_token(used_by: Option<NodeId>) -> JoinToken {
    let joiner = |node| Joiner { public_key: "key".to_owned(), node, certificate: "PEM".to_owned() };
    let used_by = used_by.map(joiner);
    JoinToken {
        hash: "j".to_owned(),
        issued_by: "ops".to_owned(),
        issued_at_ms: 1,
        expires_at_ms: 9,
        used_by,
        role: Default::default(),
    }
}

fn data_key(copies: &[u64]) -> DataKey {
    jaco_testkit::data_key(copies.iter().copied().map(NodeId))
}

fn authority(certificate: &str, epoch: u64) -> Authority {
    Authority::only(certificate.to_owned(), EncryptedValue { epoch, bytes: String::new() })
}

fn subnet(node: NodeId, cidr: &str) -> Subnet {
    let network = NetworkName::new("default").unwrap();
    Subnet::new(jaco_types::NetworkScope::of(&deployment_name("shop"), &network), node, cidr.parse().unwrap())
}

fn slot(replica: &ReplicaDesired, owner: NodeId, released: bool) -> ExclusiveSlot {
    ExclusiveSlot { replica: replica.id.clone(), owner, epoch: 4, stop_within: None, released }
}

fn status(node: NodeId) -> NodeStatus {
    NodeStatus { id: node, state: NodeState::Ready, details: Default::default(), short_silences: Default::default() }
}

struct Scene {
    store: TestStore,
    /// Assigned to `FROM`; `others` is assigned to `OTHER`.
    own: ReplicaDesired,
    others: ReplicaDesired,
}

/// Drops the result of a chain of calls.
fn done(_transaction: &mut Transaction) {}

fn scene() -> Scene {
    let store = cluster_store(&["a", "b", "c"]);
    let shop = deployed(deployment_spec("shop", [("web", service("img", 2))]));
    let own = replica_desired(&shop.revision, "web", 0, &ready_node(FROM.0, "b").node);
    let others = replica_desired(&shop.revision, "web", 1, &ready_node(OTHER.0, "c").node);
    let fill = |all: &mut Transaction| {
        shop.put_into(all);
        all.put(own.clone()).put(others.clone());
        all.put(token("ops", Role::Admin, None)).put(token("dev", Role::Deployer, None));
        all.put(token("eye", Role::Viewer, None)).put(token("gone", Role::Admin, Some(5)));
        all.put(join_token(None)).put(data_key(&[1, 2, 3])).put(authority("CA", 1));
        all.put(subnet(OTHER, "10.244.3.0/24")).put(subnet(FROM, "10.244.2.0/24"));
        all.put(slot(&own, FROM, false)).put(slot(&others, OTHER, false));
        // This node has joined and never reported.
        let late = ready_node(7, "late");
        all.put(late.node).put(late.status);
    };
    store.write(fill).unwrap();
    Scene { store, own, others }
}

/// Authorizes a command from this actor, sent by `FROM`.
fn authorized(scene: &Scene, actor: &str, fill: impl FnOnce(&mut Transaction)) -> Result<(), String> {
    let mut transaction = Transaction::new(actor);
    fill(&mut transaction);
    ClusterWrites.authorize(&scene.store.view(), FROM, &Command::new(transaction).unwrap())
}

#[test]
fn a_node_writes_only_what_it_observes_itself() {
    let scene = scene();
    let (own, others) = (&scene.own, &scene.others);
    let seen = |of: &ReplicaDesired| replica_observed(of, ReplicaState::Running);
    type Fill<'a> = Box<dyn Fn(&mut Transaction) + 'a>;
    let fill = |fill: fn(&mut Transaction)| -> Fill<'_> { Box::new(fill) };
    let range = |cidr: &str| claim(ClaimKind::Subnet, cidr, "shop");
    let table: Vec<(&str, bool, Fill<'_>)> = vec![
        ("its status", true, fill(|t| done(t.put(status(FROM))))),
        ("another's status", false, fill(|t| done(t.put(status(OTHER))))),
        ("no status", false, fill(|t| done(t.delete::<NodeStatus>(FROM.to_string())))),
        ("whether it takes replicas", true, fill(|t| done(t.put(NodeSchedulability { id: FROM, schedulable: true })))),
        ("whether another does", false, fill(|t| done(t.put(NodeSchedulability { id: OTHER, schedulable: true })))),
        ("a replica here", true, Box::new(move |t| done(t.put(seen(own))))),
        ("a replica elsewhere", false, Box::new(move |t| done(t.put(seen(others))))),
        (
            "a replica elsewhere as if it were here",
            false,
            Box::new(move |t| done(t.put(ReplicaObserved { node: FROM, ..seen(others) }))),
        ),
        ("its status and another's", false, fill(|t| done(t.put(status(FROM)).put(status(OTHER))))),
        (
            "a subnet with its range",
            true,
            Box::new(move |t| done(t.put(subnet(FROM, "10.244.9.0/24")).put(range("10.244.9.0/24")))),
        ),
        (
            "a range that another has",
            false,
            Box::new(move |t| done(t.put(subnet(FROM, "10.244.3.0/24")).put(range("10.244.3.0/24")))),
        ),
        (
            "a range that another took a moment before",
            true,
            Box::new(move |t| {
                t.check_absent::<Claim>(range("10.244.3.0/24").key());
                t.put(subnet(FROM, "10.244.3.0/24")).put(range("10.244.3.0/24"));
            }),
        ),
        ("a range without a subnet", false, Box::new(move |t| done(t.put(range("10.244.9.0/24"))))),
        (
            "its subnet and range given back",
            true,
            Box::new(move |t| {
                t.delete::<Subnet>(subnet(FROM, "10.244.2.0/24").key());
                t.delete::<Claim>(range("10.244.2.0/24").key());
            }),
        ),
        (
            "its subnet and range exchanged for others",
            true,
            Box::new(move |t| {
                t.delete::<Subnet>(subnet(FROM, "10.244.2.0/24").key());
                t.delete::<Claim>(range("10.244.2.0/24").key());
                t.put(range("10.244.9.0/24")).put(subnet(FROM, "10.244.9.0/24"));
            }),
        ),
        (
            "another's subnet given back",
            false,
            Box::new(move |t| done(t.delete::<Subnet>(subnet(OTHER, "10.244.3.0/24").key()))),
        ),
        ("its slot, let go", true, Box::new(move |t| done(t.put(slot(own, FROM, true))))),
        ("its slot, taken", false, Box::new(move |t| done(t.put(slot(own, FROM, false))))),
        ("another's slot, let go", false, Box::new(move |t| done(t.put(slot(others, OTHER, true))))),
        ("a slot taken over", false, Box::new(move |t| done(t.put(slot(others, FROM, false))))),
        ("a port", false, fill(|t| done(t.put(claim(ClaimKind::Port, "tcp/80", "shop"))))),
        ("a desired replica", false, Box::new(move |t| done(t.put(own.clone())))),
        ("a token", false, fill(|t| done(t.put(token("evil", Role::Admin, None))))),
        ("an audit event alone", true, fill(|t| done(t.audit("noted", [("a", "b")])))),
    ];
    for (what, allowed, fill) in &table {
        for actor in ["runtime", "ingress", "system"] {
            let authorized = authorized(&scene, actor, fill);
            assert_eq!(authorized.is_ok(), *allowed, "{what} as {actor}: {authorized:?}");
        }
    }
}

#[test]
fn everything_else_needs_an_identity_that_is_active_and_has_the_role() {
    let scene = scene();
    let apply = |t: &mut Transaction| done(t.put(route("shop.test", "shop", "web", 80)));
    let issue = |t: &mut Transaction| done(t.put(token("new", Role::Viewer, None)));
    for (actor, may_apply, may_issue) in [
        ("local", true, true),
        ("ops", true, true),
        ("dev", true, false),
        ("eye", false, false),
        ("gone", false, false),
        ("nobody", false, false),
        ("scheduler", false, false),
        ("", false, false),
    ] {
        let (applied, issued) = (authorized(&scene, actor, apply), authorized(&scene, actor, issue));
        assert_eq!((applied.is_ok(), issued.is_ok()), (may_apply, may_issue), "{actor:?}: {applied:?} {issued:?}");
    }
}

#[test]
fn a_viewer_can_write_only_its_own_dashboard_logins() {
    let scene = scene();
    let login = |identity: &str| DashboardLogin {
        hash: "h".into(),
        is_link: true,
        identity: identity.into(),
        token_hash: None,
        expires_at_ms: 1,
    };
    assert_eq!(authorized(&scene, "eye", |t| done(t.put(login("eye")))), Ok(()));
    assert!(authorized(&scene, "eye", |t| done(t.put(login("local")))).is_err());
    assert!(authorized(&scene, "gone", |t| done(t.put(login("gone")))).is_err());
    assert!(
        authorized(&scene, "eye", |t| done(t.put(login("eye")).put(route("shop.test", "shop", "web", 80)))).is_err()
    );
}

#[test]
fn a_node_reports_only_its_own_part_in_the_end_of_a_preview() {
    let (scene, name) = (scene(), deployment_name("shop--pr-1"));
    let original = deployment_name("shop");
    let living = Preview {
        name: name.clone(),
        original,
        slot: 0,
        expires_at_ms: 9,
        began_empty_on: [].into(),
        has_ended: false,
        cleared_by: [].into(),
    };
    let empty_on = |node| Preview { began_empty_on: [node].into(), ..living.clone() };
    let ended = Preview { has_ended: true, ..empty_on(FROM) };
    let cleared_by = |node| Preview { cleared_by: [node].into(), ..ended.clone() };
    let [own, others] = [FROM, OTHER].map(|node| VolumeCopy::new("v".into(), node, name.clone(), "data".into()));
    let may_put = |preview: Preview| authorized(&scene, "system", |t| done(t.put(preview))).is_ok();
    let may_forget =
        |node| authorized(&scene, "system", |t| done(t.delete::<VolumeCopy>(VolumeCopy::key_of("v", node)))).is_ok();
    scene.store.write(|t| done(t.put(living.clone()).put(own).put(others))).unwrap();
    assert!(may_put(empty_on(FROM)) && !may_put(empty_on(OTHER)));
    assert!(!may_put(ended.clone()) && !may_put(cleared_by(FROM)) && !may_forget(FROM));
    scene.store.write(|t| done(t.put(ended.clone()))).unwrap();
    assert!(may_put(cleared_by(FROM)) && !may_put(cleared_by(OTHER)) && may_forget(FROM) && !may_forget(OTHER));
}

#[test]
fn an_owner_writes_only_its_own_sandboxes_and_a_node_only_the_end_of_its_own() {
    let scene = scene();
    let of = |owner: &str, node| Sandbox {
        id: jaco_types::SandboxId::of([0; 20]),
        deployment: deployment_name("shop"),
        template: "base".parse().unwrap(),
        revision: 1,
        owner: owner.into(),
        slot: 0,
        creator: owner.into(),
        node,
        created_at_ms: 1,
        expires_at_ms: 9,
        token: authority("", 1).key,
        is_private: false,
        metadata: Default::default(),
        request_hash: None,
        stopped: None,
    };
    let (anns, bens) = (of("ann", FROM), of("ben", OTHER));
    scene.store.write(|t| done(t.put(token("ann", Role::Sandbox, None)).put(anns.clone()).put(bens.clone()))).unwrap();
    let may_put = |actor: &str, sandbox: Sandbox| authorized(&scene, actor, |t| done(t.put(sandbox))).is_ok();
    let stopped = |sandbox: &Sandbox| Sandbox { stopped: Some("ended".into()), ..sandbox.clone() };
    assert!(may_put("ann", stopped(&anns)) && !may_put("ann", stopped(&bens)));
    assert!(authorized(&scene, "ann", |t| done(t.delete::<Sandbox>(bens.key()))).is_err());
    assert!(authorized(&scene, "ann", |t| done(t.delete::<Deployment>("shop"))).is_err());
    assert!(may_put("system", stopped(&anns)) && !may_put("system", stopped(&bens)));
    assert!(!may_put("system", Sandbox { expires_at_ms: 99, ..stopped(&anns) }));
}

#[test]
fn a_forwarded_apply_gets_no_more_access_to_the_host_than_its_requester_has() {
    let scene = scene();
    let reaching = |pid: Option<&str>| {
        let mut web = service("img", 1);
        web.container.pid = pid.map(str::to_owned);
        deployed(deployment_spec("shop", [("web", web)]))
    };
    let (harmless, host) = (reaching(None), reaching(Some("host")));
    for (actor, may) in [("dev", false), ("ops", true), ("local", true)] {
        assert_eq!(authorized(&scene, actor, |t| harmless.put_into(t)), Ok(()), "{actor}");
        let rejected = authorized(&scene, actor, |t| host.put_into(t));
        assert_eq!(rejected.is_ok(), may, "{actor}: {rejected:?}");
    }

    // A deployer cannot roll back to such a revision either, even though an admin applied it.
    let mut stored = host.revision.clone();
    stored.revision = 7;
    scene.store.write(|t| done(t.put(stored))).unwrap();
    let back = |t: &mut Transaction| done(t.put(Deployment { active_revision: 7, ..host.deployment.clone() }));
    assert!(authorized(&scene, "dev", back).is_err());
    assert_eq!(authorized(&scene, "ops", back), Ok(()));
    let placed = |t: &mut Transaction| done(t.put(ReplicaDesired { revision: 7, ..scene.own.clone() }));
    assert!(authorized(&scene, "dev", placed).is_err());
}

#[test]
fn a_scoped_identity_writes_only_the_records_of_its_deployments() {
    let scene = scene();
    let deployments = jaco_types::DeploymentLimit::to(&["blog"]).unwrap();
    let (limited, shops) =
        (Token { deployments, ..token("ci", Role::Deployer, None) }, route("shop.test", "shop", "web", 80));
    scene.store.write(|t| done(t.put(limited).put(shops))).unwrap();
    let apply = |name| deployed(deployment_spec(name, [("web", service("img", 1))]));
    assert_eq!(authorized(&scene, "ci", |t| apply("blog").put_into(t)), Ok(()));
    assert_eq!(authorized(&scene, "ci", |t| done(t.put(claim(ClaimKind::Domain, "both.test", "shop")))), Ok(()));
    let rejected: [&dyn Fn(&mut Transaction); 4] = [
        &|t| apply("news").put_into(t),
        &|t| done(t.delete::<Deployment>("shop")),
        &|t| done(t.put(route("shop.test", "blog", "web", 80))),
        &|t| done(t.put(claim(ClaimKind::Port, "tcp/8080", "shop"))),
    ];
    for fill in rejected {
        assert!(authorized(&scene, "ci", fill).unwrap_err().contains("is scoped to blog"));
        assert_eq!(authorized(&scene, "dev", fill), Ok(()));
    }
}

#[test]
fn a_forwarded_token_cannot_have_more_permissions_than_its_issuer() {
    let scene = scene();
    let wanted = Token { allows_privileged: true, ..token("new", Role::Viewer, None) };
    assert!(authorized(&scene, "ops", |t| done(t.put(wanted.clone()))).is_err());
    assert_eq!(authorized(&scene, "local", |t| done(t.put(wanted.clone()))), Ok(()));
    let revoked = Token { revoked_at_ms: Some(9), ..wanted };
    assert_eq!(authorized(&scene, "ops", |t| done(t.put(revoked))), Ok(()), "taking away needs no right to give");
}

#[test]
fn a_follower_writes_neither_a_join_nor_a_step_of_a_rotation() {
    let scene = scene();
    let joiner = ready_node(9, "new");
    let join = |t: &mut Transaction| {
        t.put(join_token(Some(NodeId(9)))).put(joiner.node.clone()).put(joiner.status.clone());
        t.put(data_key(&[1, 2, 3, 9]));
    };
    assert!(authorized(&scene, "system", join).is_err());
    assert!(authorized(&scene, "system", |t| done(t.put(authority("CA", 2)))).is_err());
    assert!(authorized(&scene, "system", |t| done(t.delete::<DataKey>(DataKey::key_of(1)))).is_err());
}

#[test]
fn the_key_of_a_node_is_replaced_only_below_feature_level_2() {
    let scene = scene();
    let node = scene.store.view().get::<Node>(&OTHER.to_string()).unwrap().clone();
    let new_key = Node { public_keys: vec!["new".to_owned()], ..node.clone() };
    let renewed = |t: &mut Transaction| done(t.put(new_key.clone()));
    assert_eq!(authorized(&scene, "system", renewed), Ok(()), "an old version renews with a new key");
    let moved = Node { address: "192.0.2.99".to_owned(), ..node };
    assert!(authorized(&scene, "system", |t| done(t.put(moved))).is_err());
    let cluster = scene.store.view().cluster().unwrap().clone();
    scene.store.write(|t| done(t.put(ClusterMeta { feature_level: 2, ..cluster.clone() }))).unwrap();
    assert!(authorized(&scene, "system", renewed).is_err());
}

#[test]
fn an_outdated_command_passes_and_fails_on_apply() {
    let scene = scene();
    let view = scene.store.view();
    let version = view.version::<Token>("ops").unwrap();
    let foreign = |version| {
        move |t: &mut Transaction| {
            t.check_version::<Token>("ops", version).put(status(OTHER));
        }
    };
    assert_eq!(authorized(&scene, "runtime", foreign(version - 1)), Ok(()), "it was written again since");
    assert!(authorized(&scene, "runtime", foreign(version)).is_err());
    assert!(authorized(&scene, "runtime", foreign(view.index() + 1)).is_err(), "it may come to hold");
    let absent = |t: &mut Transaction| done(t.check_absent::<Token>("ops").put(status(OTHER)));
    assert!(authorized(&scene, "runtime", absent).is_err(), "the record may go");
}

#[test]
fn a_node_cannot_have_the_addresses_of_another_routed_to_it() {
    let store = cluster_store(&["a", "b", "c"]);
    let block = |node, cidr: &str| AddressBlock { cidr: cidr.parse().unwrap(), node };
    let peer = |node, last, key: &str| MeshPeer {
        address: [10, 245, 0, last].into(),
        node,
        public_key: key.repeat(44),
        port: 1,
        host_routes: Vec::new(),
    };
    let fill = |all: &mut Transaction| {
        all.put(ClusterMeta { feature_level: ClusterMeta::MESH_LEVEL, ..jaco_testkit::cluster_meta() });
        all.put(block(FROM, "10.244.0.0/24"))
            .put(block(OTHER, "10.244.1.0/24"))
            .put(peer(FROM, 1, "a"))
            .put(peer(OTHER, 2, "b"));
    };
    store.write(fill).unwrap();
    let passes = |fill: &dyn Fn(&mut Transaction) -> &mut Transaction| {
        let mut transaction = Transaction::new(Actor::Runtime);
        fill(&mut transaction);
        authorize(&store.view(), FROM, &Command::new(transaction).unwrap()).is_ok()
    };
    let with_subnet = |cidr| passes(&|t| t.put(block(FROM, "10.244.0.0/24")).put(subnet(FROM, cidr)));
    assert_eq!(["10.244.0.64/26", "10.244.1.0/26", "192.168.0.0/24"].map(with_subnet), [true, false, false]);
    let new_block = |cidr| passes(&|t| t.check_absent::<AddressBlock>(cidr).put(block(FROM, cidr)));
    assert_eq!(["10.244.2.0/24", "10.244.0.0/17", "192.168.0.0/24"].map(new_block), [true, false, false]);
    assert!(
        !passes(&|t| t.put(block(FROM, "10.244.1.0/24"))) && !passes(&|t| t.delete::<AddressBlock>("10.244.1.0/24"))
    );
    assert_eq!(
        [(1, "c"), (1, "b"), (2, "c")].map(|(last, key)| passes(&|t| t.put(peer(FROM, last, key)))),
        [true, false, false]
    );
}

#[test]
fn a_node_reports_its_own_volumes_but_decides_nothing_about_them() {
    let scene = scene();
    let copy =
        |volume: &str, node| VolumeCopy::new(volume.to_owned(), node, deployment_name("shop"), "data".to_owned());
    let older = copy("older", FROM).superseded();
    scene.store.write(|all| done(all.put(copy("valid", FROM)).put(older.clone()))).unwrap();
    let writer =
        jaco_types::Writer { deployment: deployment_name("shop"), service: scene.own.service.clone(), number: 0 };
    let puts = [
        (VolumeCopy { is_written: true, ..copy("valid", FROM) }, true),
        (copy("new", FROM), true),
        (copy("new", OTHER), false),
        (VolumeCopy { writers: [writer].into(), ..copy("new", FROM) }, false),
        (VolumeCopy { is_written: true, ..copy("older", FROM) }, false),
    ];
    let actor = Actor::Runtime;
    for (put, is_allowed) in puts {
        assert_eq!(authorized(&scene, actor.as_str(), |t| done(t.put(put.clone()))).is_ok(), is_allowed, "{put:?}");
    }
    let may_delete = |volume| {
        authorized(&scene, actor.as_str(), |t| done(t.delete::<VolumeCopy>(VolumeCopy::key_of(volume, FROM)))).is_ok()
    };
    assert_eq!(["older", "valid"].map(may_delete), [true, false]);
}

#[test]
fn a_node_names_the_owners_of_its_anonymous_volumes_but_of_no_named_one() {
    let scene = scene();
    let (service, index) = (scene.own.service.clone(), scene.own.index.clone());
    let owner = jaco_types::DataOwner::of_volume(service, index, "/data");
    let copy =
        |volume: String, node| VolumeCopy::unnamed(volume, node, deployment_name("shop"), owner.clone()).attached();
    let [new, older] = ["a", "b"].map(|digit| digit.repeat(64));
    scene.store.write(|all| done(all.put(copy(older.clone(), FROM).superseded()))).unwrap();
    let puts = [copy(new.clone(), FROM), copy(new, OTHER), copy("jaco_shop_data".to_owned(), FROM), copy(older, FROM)];
    let allowed = puts.map(|put| authorized(&scene, Actor::Runtime.as_str(), |t| done(t.put(put.clone()))).is_ok());
    assert_eq!(allowed, [true, false, false, false]);
}

#[test]
fn a_node_writes_only_its_own_marker_and_cannot_accept_its_own_data() {
    let scene = scene();
    let waiting = |node| NodeMark { data_waits: true, ..NodeMark::initial(node) };
    let allows = |actor, record: NodeMark| authorized(&scene, actor, |t| done(t.put(record))).is_ok();
    assert!(allows("runtime", NodeMark::initial(FROM)) && allows("runtime", waiting(FROM)));
    assert!(!allows("runtime", waiting(OTHER)));
    scene.store.write(|t| done(t.put(waiting(FROM)))).unwrap();
    assert!(allows("runtime", waiting(FROM)) && allows("ops", NodeMark::initial(FROM)));
    assert!(!allows("runtime", NodeMark::initial(FROM)) && !allows("dev", NodeMark::initial(FROM)));
}

#[test]
fn a_node_pins_a_service_once_and_forgets_only_pins_that_no_revision_needs() {
    use jaco_types::LatePin;
    let scene = scene();
    let ReplicaDesired { deployment, service, spec_hash, .. } = scene.own.clone();
    let pin = LatePin { deployment, service, spec_hash, digest: "sha256:1".to_owned() };
    let stray = LatePin { service: "other".parse().unwrap(), ..pin.clone() };
    let first =
        |pin: &LatePin| authorized(&scene, "runtime", |t| done(t.check_absent::<LatePin>(pin.key()).put(pin.clone())));
    assert!(first(&pin).is_ok() && first(&stray).is_err());
    scene.store.write(|t| done(t.put(pin.clone()).put(stray.clone()))).unwrap();
    assert!(authorized(&scene, "runtime", |t| done(t.put(pin.clone()))).is_err());
    let forgets = |pin: &LatePin| authorized(&scene, "runtime", |t| done(t.delete::<LatePin>(pin.key()))).is_ok();
    assert!(forgets(&stray) && !forgets(&pin));
}

#[test]
fn a_node_changes_only_its_own_part_of_a_floating_ip() {
    use jaco_types::FloatingIp;
    let scene = scene();
    let new = FloatingIp::new([192, 0, 2, 100].into(), String::new(), String::new());
    assert!(authorized(&scene, "system", |t| done(t.put(new.clone()))).is_err());
    // Each row says whether a bystander, the previous holder and the holder may make the change.
    type Edit = fn(&mut FloatingIp);
    let table: [(&str, Edit, [bool; 3]); 8] = [
        ("its candidacy", |ip| ip.candidates.retain(|node| *node != FROM), [true; 3]),
        ("another's candidacy", |ip| ip.candidates.retain(|node| *node != OTHER), [false; 3]),
        ("the release", |ip| ip.previous = None, [false, true, true]),
        ("the state", |ip| ip.is_active = true, [false, false, true]),
        ("the failure", |ip| ip.failure = Some("no link".to_owned()), [false, false, true]),
        ("the holder", |ip| ip.holder = Some(NodeId(7)), [false, false, true]),
        ("the hook", |ip| ip.hook = "cloud".to_owned(), [false; 3]),
        ("the pause", |ip| ip.is_paused = true, [false; 3]),
    ];
    for (what, edit, expected) in table {
        let allowed = [(OTHER, NodeId(1)), (OTHER, FROM), (FROM, OTHER)].map(|(holder, previous)| {
            let (holder, previous) = (Some(holder), Some(previous));
            let mut ip = FloatingIp { holder, previous, candidates: [FROM, OTHER].into(), ..new.clone() };
            scene.store.write(|t| done(t.put(ip.clone()))).unwrap();
            edit(&mut ip);
            authorized(&scene, "system", |t| done(t.put(ip))).is_ok()
        });
        assert_eq!(allowed, expected, "{what}");
    }
    assert!(authorized(&scene, "system", |t| done(t.delete::<FloatingIp>("192.0.2.100"))).is_err());
}

#[test]
fn a_node_changes_only_the_pair_of_a_volume_that_it_has_a_copy_of() {
    use jaco_types::{Pair, PairState, ReplicatedVolume, ReplicationPhase, VolumeCopy};
    let scene = scene();
    let copy = VolumeCopy::new("db".into(), FROM, "shop".parse().unwrap(), "db".into());
    let volume =
        |pair| ReplicatedVolume { phase: ReplicationPhase::Enabling, ..ReplicatedVolume::new(0, &copy, 1 << 30, pair) };
    let may_write = |volume: ReplicatedVolume| authorized(&scene, "system", |t| done(t.put(volume))).is_ok();
    assert!(!may_write(volume(Pair::new(FROM, OTHER))));
    for (pair, has_copy) in
        [(Pair::new(FROM, OTHER), true), (Pair::new(OTHER, FROM), true), (Pair::new(OTHER, NodeId(99)), false)]
    {
        scene.store.write(|t| done(t.put(volume(pair)))).unwrap();
        assert_eq!(may_write(volume(Pair { state: PairState::Detached, ..pair })), has_copy);
        let in_phase = |phase| may_write(ReplicatedVolume { phase, ..volume(pair) });
        assert_eq!(in_phase(ReplicationPhase::Active), pair.primary.node == FROM);
        assert!(!in_phase(ReplicationPhase::Removed));
        assert!(may_write(ReplicatedVolume { candidates: [FROM].into(), ..volume(pair) }));
        assert!(!may_write(ReplicatedVolume { cleared_by: [OTHER].into(), ..volume(pair) }));
        assert!(!may_write(ReplicatedVolume { size: 1, ..volume(pair) }));
        assert!(authorized(&scene, "system", |t| done(t.delete::<ReplicatedVolume>("0"))).is_err());
    }
}

#[test]
fn a_reboot_needs_a_privileged_admin_and_a_node_reports_only_its_own() {
    use jaco_types::{Reboot, RebootStep};
    let scene = scene();
    let hostname = |node| scene.store.view().hostname(node).unwrap().clone();
    let reboot = |current, next| Reboot {
        id: 1,
        requested_by: "local".to_owned(),
        nodes: vec![hostname(current), hostname(next)],
        completed: 0,
        step: RebootStep::Rebooting,
        boot_id: String::new(),
        owns_drain: false,
        allow_quorum_loss: false,
        ignored_services: [].into(),
        message: String::new(),
    };
    let may_write = |reboot: Reboot| authorized(&scene, "system", |t| done(t.put(reboot))).is_ok();
    assert!(!may_write(reboot(FROM, OTHER)));
    let root = Token { allows_privileged: true, ..token("root", Role::Admin, None) };
    scene.store.write(|t| done(t.put(root))).unwrap();
    let request = |actor| authorized(&scene, actor, |t| done(t.put(reboot(FROM, OTHER))));
    assert!(request("ops").unwrap_err().contains("privileged"));
    request("root").unwrap();
    for (stored, is_own) in [(reboot(FROM, OTHER), true), (reboot(OTHER, FROM), false)] {
        scene.store.write(|t| done(t.put(stored.clone()))).unwrap();
        assert_eq!(may_write(Reboot { step: RebootStep::Recovering, ..stored.clone() }), is_own);
        assert!(!may_write(Reboot { completed: 1, ..stored }));
    }
}

#[test]
fn a_worker_may_do_less_than_a_manager() {
    let scene = scene();
    let own = &scene.own;
    let at = |address: &str| ReplicaObserved {
        endpoints: vec![jaco_types::Endpoint {
            network: "default".parse().unwrap(),
            address: address.parse().unwrap(),
        }],
        ..replica_observed(own, ReplicaState::Running)
    };
    let as_service = |name: &str| ReplicaObserved { service: name.parse().unwrap(), ..at("10.244.2.5") };
    let large = NodeStatus { details: [("a".to_owned(), "x".repeat(300_000))].into(), ..status(FROM) };
    let volume = |deployment| VolumeCopy::new("x".to_owned(), FROM, deployment_name(deployment), "x".to_owned());
    let oom = |t: &mut Transaction, node: &str| done(t.put(status(FROM)).audit("oom_killed", [("node", node)]));
    type Fill<'a> = &'a dyn Fn(&mut Transaction);
    let table: [(&str, &str, bool, Fill<'_>); 14] = [
        ("its status", "system", true, &|t| done(t.put(status(FROM)))),
        ("a replica at its own address", "system", true, &|t| done(t.put(at("10.244.2.5")))),
        ("an event about itself", "system", true, &|t| oom(t, "b")),
        ("an event about another node", "system", false, &|t| oom(t, "c")),
        ("an operator's event", "system", false, &|t| done(t.put(status(FROM)).audit("secret_set", [("node", "b")]))),
        ("a replica at another node's address", "system", false, &|t| done(t.put(at("10.244.3.5")))),
        ("a replica as another service", "system", false, &|t| done(t.put(as_service("db")))),
        ("a volume of its deployment", "system", true, &|t| done(t.put(volume("shop")))),
        ("a volume of another deployment", "system", false, &|t| done(t.put(volume("bank")))),
        ("a flood of events that is bound to fail", "system", false, &|t| {
            (0..1000).for_each(|_| oom(t, "b"));
            t.check_unchanged::<NodeStatus>("gone", Some(1));
        }),
        ("a large record", "system", false, &|t| done(t.put(large.clone()))),
        ("a subnet", "system", false, &|t| {
            done(t.put(subnet(FROM, "10.244.9.0/24")).put(claim(ClaimKind::Subnet, "10.244.9.0/24", "shop")));
        }),
        ("a token as an admin", "ops", false, &|t| done(t.put(token("mine", Role::Admin, None)))),
        ("a token as root on the node", "local", false, &|t| done(t.put(token("mine", Role::Admin, None)))),
    ];
    for (what, actor, _, fill) in table {
        assert_eq!(authorized(&scene, actor, fill), Ok(()), "a manager writes {what}");
    }
    let worker = Node { role: jaco_types::NodeRole::Worker, ..ready_node(FROM.0, "b").node };
    scene.store.write(|all| done(all.put(worker))).unwrap();
    for (what, actor, is_allowed, fill) in table {
        assert_eq!(authorized(&scene, actor, fill).is_ok(), is_allowed, "a worker writes {what}");
    }
}
