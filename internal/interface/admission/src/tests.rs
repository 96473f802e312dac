//! Tests the three steps together, with given facts in place of a cluster.

use jaco_state::Store;
use jaco_testkit::{cluster_meta, cluster_store};
use jaco_types::{DeploymentLimit, Permissions, Role};

use super::*;

const DATABASE: &str = "services: {db: {image: 'db:1', volumes: ['data:/data']}}\nvolumes: {data: {}}";

fn authorize(scope: &str, compose_yaml: &str) -> Result<Admission, UserError> {
    let rights = Permissions { role: Role::Deployer, allows_privileged: false };
    let by =
        Requester { identity: "ci".into(), permissions: rights, deployments: DeploymentLimit::to(&[scope]).unwrap() };
    let request = v1::ApplyRequest {
        jaco_yaml: "deployment: shop".into(),
        compose_yaml: compose_yaml.into(),
        ..Default::default()
    };
    let limits = ManifestLimits { max_bytes: 1000, max_replicas: 10, reserved_ports: BTreeSet::new() };
    let cluster = cluster_store(&["a"]);
    let meta = ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster_meta() };
    cluster.write(|transaction| _ = transaction.put(meta)).unwrap();
    Admission::authorize(cluster.store.view(), by, request, &limits)
}

#[test]
fn an_unauthorized_apply_ends_before_any_query() {
    let code = |scope, compose_yaml| authorize(scope, compose_yaml).err().map(|error| error.code);
    assert_eq!((code("shop", DATABASE), code("blog", DATABASE)), (None, Some(ErrorCode::PermissionDenied)));
    let bind_mount = "services: {db: {image: 'db:1', volumes: ['/srv:/srv']}}";
    assert_eq!(code("shop", bind_mount), Some(ErrorCode::PrivilegeDenied));
}

#[test]
fn the_same_apply_is_admitted_or_rejected_by_what_the_nodes_report() {
    let decide = |volumes: Vec<v1::ComposeVolume>| {
        let mut admission = authorize("shop", DATABASE).unwrap();
        let queries = admission.prepare(|| Ok(None)).unwrap();
        assert!(queries.seeds.is_empty() && queries.builds.is_empty() && !queries.lists_volumes, "{queries:?}");
        let node = admission.view.list::<Node>().next().unwrap().clone();
        let responses = vec![(node, Ok(v1::ComposeVolumesResponse { volumes, ..Default::default() }))];
        let compose_volumes = Some((queries.compose_volumes.unwrap(), responses));
        admission.decide(QueryResults { compose_volumes, ..QueryResults::default() })
    };
    assert_eq!(decide(Vec::new()).unwrap().spec.services.len(), 1);
    let volume = v1::ComposeVolume {
        project: "shop".into(),
        name: "shop_data".into(),
        key: "data".into(),
        ..Default::default()
    };
    assert_eq!(decide(vec![volume]).err().unwrap().code, ErrorCode::DataChoiceNeeded);
}

#[test]
fn a_deployers_privileged_port_on_one_address_stays_closed_instead_of_failing_the_apply() {
    let with_port = |port: &str| {
        let compose = format!("services: {{dns: {{image: 'dns:1', ports: ['{port}', '127.0.0.1:8053:53']}}}}");
        authorize("shop", &jaco_manifest::ParsingMode::ComposeUp.mark(&compose))
    };
    let admission = with_port("127.0.0.1:53:53").unwrap();
    assert_eq!(Vec::from_iter(admission.spec.services["dns"].ports.iter().map(|port| port.host_port)), [8053]);
    assert!(format!("{:?}", admission.remarks).contains("port 53 of dns: not published"));
    assert_eq!(with_port("53:53").err().unwrap().code, ErrorCode::PrivilegeDenied);
}
