//! Makes every call in the access table with a scoped token. Everything outside the token's scope has `blog` in its
//! name.

use futures_util::{StreamExt, stream};
use http::uri::PathAndQuery;
use jaco_types::{NetworkName, NetworkScope, NodeStatus, Subnet, VolumeCopy, VolumeName};
use prost::Message;
use prost::bytes::{Buf, BufMut};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::*;
use crate::access::calls::{CALLS, Scoping};
use crate::tests::sandboxes;

/// A codec that sends and receives raw bytes, so that one function can make any call.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining()).to_vec()))
    }
}

/// Makes a call with one message, and returns the first response message as text.
async fn call(
    channel: &Channel,
    token: &secrets::OperatorToken,
    path: &'static str,
    message: Vec<u8>,
) -> Result<String, UserError> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    let mut request = tonic::Request::new(stream::iter([message]));
    request.metadata_mut().insert("authorization", format!("Bearer {}", token.reveal().as_str()).parse().unwrap());
    let response = async {
        grpc.ready().await.unwrap();
        let mut responses = grpc.streaming(request, PathAndQuery::from_static(path), Raw).await?.into_inner();
        responses.next().await.unwrap_or(Ok(Vec::new()))
    };
    let response = tokio::time::timeout(Duration::from_secs(10), response).await.expect(path);
    response.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(|status| from_status(&status))
}

/// Returns the requests for a call that refer to the deployment with this name.
fn about(path: &str, name: &str) -> Vec<Vec<u8>> {
    #[allow(clippy::needless_pass_by_value)] // Each message is built for this call.
    fn one(message: impl Message) -> Vec<Vec<u8>> {
        vec![message.encode_to_vec()]
    }
    let deployment = name.to_owned();
    let id = format!("{name}-web-0");
    let targets = [format!("{name}/web"), id.clone()];
    match path.trim_start_matches("/jaco.v1.") {
        "Builds/Build" => {
            let v1::ApplyRequest { jaco_yaml, .. } = project(name, [""; 3]);
            let service = "web".into();
            let compose_yaml = "services: {web: {build: .}}".into();
            let start = v1::BuildStart { deployment, service, jaco_yaml, compose_yaml, ..Default::default() };
            one(v1::BuildRequest { message: Some(v1::build_request::Message::Start(start)) })
        }
        "Cluster/GetUsage" => one(v1::UsageRequest { deployment, ..Default::default() }),
        "Deploy/Apply" => one(v1::ApplyRequest { dry_run: true, ..project(name, [""; 3]) }),
        "Deploy/ChangeServices" => one(v1::ChangeServicesRequest {
            deployment,
            change: v1::ServiceChange::Restart.into(),
            ..Default::default()
        }),
        "Deploy/Delete" => one(v1::DeleteRequest { deployment, request_id: None }),
        "Deploy/Exec" => {
            let copy = Some(v1::exec_start::Action::CopyFrom("/".into()));
            let starts =
                [super::super::exec::start(name), v1::ExecStart { target: id, action: copy, ..Default::default() }];
            let starts = starts.into_iter().chain(targets.iter().map(|target| super::super::exec::start(target)));
            starts
                .flat_map(|start| one(v1::ExecRequest { message: Some(v1::exec_request::Message::Start(start)) }))
                .collect()
        }
        "Deploy/GetDeployment" => {
            one(v1::GetDeploymentRequest { name: deployment, revision: None, with_changes: false })
        }
        "Deploy/GetReplicas" => [
            one(v1::GetReplicasRequest { deployment, ..Default::default() }),
            one(v1::GetReplicasRequest { id, ..Default::default() }),
        ]
        .concat(),
        "Deploy/GetRoute" => one(v1::GetRouteRequest { domain: format!("{name}.test") }),
        "Deploy/History" => one(v1::HistoryRequest { deployment }),
        "Deploy/Logs" => one(v1::LogsRequest { deployment, ..Default::default() }),
        "Deploy/Rollback" => one(v1::RollbackRequest { deployment, to: Some(1), dry_run: true, request_id: None }),
        "Deploy/Status" | "Deploy/WatchStatus" => one(v1::StatusRequest { deployment, ..Default::default() }),
        "Git/GetRuns" => one(v1::GetGitRunsRequest { deployment, number: 0 }),
        "Git/Sync" => one(v1::SyncGitRequest { deployment, request_id: None }),
        "Images/Push" => {
            let start = v1::PushStart { deployment, ..Default::default() };
            one(v1::PushRequest { message: Some(v1::push_request::Message::Start(start)) })
        }
        "Images/Remove" => one(v1::RemoveImageRequest { image: format!("{name}-app") }),
        "Monitoring/GetUsageHistory" => one(v1::UsageHistoryRequest { deployment, points: 9, ..Default::default() }),
        "Networks/ExplainConnection" => [("shop-web-0", &*id), (&id, "shop-web-0")]
            .map(|(from, to)| one(v1::ExplainConnectionRequest { from: from.into(), to: to.into(), port: None }))
            .concat(),
        "Networks/List" => [format!("{name}/default"), format!("{name}-shared")]
            .map(|name| one(v1::ListNetworksRequest { name }))
            .concat(),
        "Sandboxes/Create" => one(v1::CreateSandboxRequest { deployment, ..Default::default() }),
        // The ID is the first field of each request.
        "Sandboxes/Extend" | "Sandboxes/Get" | "Sandboxes/Remove" | "Sandboxes/Stop" => {
            one(v1::SandboxRequest { id: sandboxes::id_in(name) })
        }
        "Sandboxes/Exec" => {
            let start = super::super::exec::start(&sandboxes::id_in(name));
            one(v1::ExecRequest { message: Some(v1::exec_request::Message::Start(start)) })
        }
        "Sandboxes/Logs" => one(v1::LogsRequest { replica_id: sandboxes::id_in(name), ..Default::default() }),
        "Scheduler/CommandRollout" => one(v1::CommandRolloutRequest {
            deployment,
            command: v1::RolloutCommand::Pause.into(),
            ..Default::default()
        }),
        "Scheduler/Explain" => targets.map(|target| one(v1::ExplainRequest { target })).concat(),
        "Scheduler/RunJob" => one(v1::RunJobRequest { deployment, job: "web".into(), request_id: None }),
        _ => Vec::new(),
    }
}

/// Starts both deployments, each with one resource of every kind.
async fn fixture() -> Fixture {
    let fixture = Fixture::start().await;
    for (number, name) in [(1, "shop"), (2, "blog")] {
        let shared = format!("{name}-shared");
        fixture.share(&shared).await;
        let service = format!("networks: [default, {shared}], secrets: [{shared}], volumes: ['data:/data']");
        let external = format!("{{{shared}: {{external: true}}}}");
        let top = format!("networks: {external}\nsecrets: {external}\nvolumes: {{data: {{}}}}");
        fixture
            .root
            .apply(project(name, [&service, &top, &routes(&format!("{name}.test"), "/")]), soon())
            .await
            .unwrap();
        let view = fixture.server.store.view();
        let node = view.list::<Node>().next().unwrap();
        let revision = view.list::<DeploymentRevision>().find(|found| found.deployment.as_str() == name);
        let desired = jaco_testkit::replica_desired(revision.unwrap(), "web", 0, node);
        let observed = jaco_testkit::replica_observed(&desired, ReplicaState::Running);
        let scope = NetworkScope::external(&NetworkName::new(shared).unwrap());
        let subnet = Subnet::new(scope, node.id, format!("10.244.{number}.0/24").parse().unwrap());
        let mut status = view.get::<NodeStatus>(&node.id.to_string()).unwrap().clone();
        status.details.insert("waits_for".into(), desired.id.to_string());
        let data = VolumeCopy::of_spec(&revision.unwrap().spec, &VolumeName::new("data").unwrap(), node.id);
        fixture.write(|transaction| {
            let observed = ReplicaObserved { container_id: Some(format!("c-{name}")), ..observed };
            transaction.put(VolumeCopy { is_written: true, ..data });
            transaction.put(sandboxes::stopped_in(name, "it was asked to"));
            transaction.put(jaco_testkit::git_source(name)).put(jaco_testkit::git_run(name, name));
            transaction.put(desired).put(observed).put(subnet).put(status).put(jaco_types::PushedImage {
                image: format!("{name}-app"),
                digest: "sha256:bb".into(),
                architectures: Default::default(),
                identity: format!("{name}-ci"),
                role: Role::Deployer,
                allows_privileged: false,
                deployments: jaco_types::DeploymentLimit::to(&[name]).unwrap(),
                pushed_at_ms: 0,
            });
        });
        let volume =
            v1::Volume { engine_name: format!("jaco_{name}_data"), deployment: name.into(), ..Default::default() };
        fixture
            .server
            .fake
            .volumes
            .lock()
            .unwrap()
            .extend([volume.clone(), v1::Volume { replaced_at_ms: 1, ..volume }]);
    }
    fixture.write(|transaction| {
        transaction.put(jaco_testkit::backup_settings("s3:https://s3.test/blog"));
    });
    fixture
}

#[tokio::test]
async fn no_call_of_the_table_reaches_another_deployment() {
    let Fixture { server, token, .. } = fixture().await;
    let channel = server.anonymous().await;
    let unscoped = server.operator("dev", Role::Deployer);
    let before = server.store.view().index();
    for (path, _, scoping) in CALLS {
        let of_all = call(&channel, &token, path, Vec::new()).await;
        let mut is_tried = false;
        for (foreign, absent) in about(path, "blog").into_iter().zip(about(path, "none")) {
            let foreign = call(&channel, &token, path, foreign).await.expect_err(path);
            let absent = call(&channel, &token, path, absent).await.expect_err(path);
            assert_eq!(
                format!("{foreign:?}").replace("blog", "none"),
                format!("{absent:?}"),
                "{path} tells what exists"
            );
            assert!(*scoping != Scoping::Named || foreign.code == ErrorCode::PermissionDenied, "{path}: {foreign}");
            is_tried = true;
        }
        assert!(!format!("{of_all:?}").contains("blog"), "{path}: {of_all:?}");
        match scoping {
            Scoping::Rejected => assert_eq!(of_all.expect_err(path).code, ErrorCode::PermissionDenied, "{path}"),
            Scoping::Named => assert!(is_tried, "{path} needs a request in `about`"),
            // The tests in `files` cover these calls.
            Scoping::Filtered if path.starts_with("/jaco.v1.Blobs/") => {}
            Scoping::Filtered => {
                let unfiltered = call(&channel, &unscoped, path, Vec::new()).await;
                let is_list = unfiltered.is_ok_and(|response| response.contains("blog"));
                assert!(is_list || is_tried, "{path} needs a request in `about`, or something of blog to list");
                let lists_nodes = ["/jaco.v1.Cluster/NodeList", "/jaco.v1.Cluster/Status"].contains(path);
                let kept = if lists_nodes { "node-a" } else { "shop" };
                assert!(!is_list || of_all.as_ref().is_ok_and(|own| own.contains(kept)), "{path}: {of_all:?}");
            }
            Scoping::Open => {
                let open = [
                    "Cluster/Join",
                    "Sso/BeginLogin",
                    "Sso/LogIn",
                    "Tokens/EndLogins",
                    "Tokens/GetOwn",
                    "Tokens/IssueLink",
                ];
                assert!(open.contains(&path.trim_start_matches("/jaco.v1.")), "{path}");
            }
        }
    }
    assert_eq!(server.store.view().index(), before, "nothing was written");
    server.shutdown().await;
}

#[tokio::test]
async fn calls_about_its_own_deployment_work_as_for_any_deployer() {
    let mut paths = Vec::from_iter(CALLS.iter().map(|(path, ..)| *path));
    paths.sort_by_key(|path| {
        ["/jaco.v1.Deploy/ChangeServices", "/jaco.v1.Deploy/Delete", "/jaco.v1.Sandboxes/Remove"].contains(path)
    });
    let Fixture { server, token, .. } = fixture().await;
    let channel = server.anonymous().await;
    for path in paths {
        for request in about(path, "shop") {
            let expected = match path {
                "/jaco.v1.Scheduler/CommandRollout" => Some(ErrorCode::Conflict),
                // These get as far as the builder and the image store, which this daemon does not have.
                "/jaco.v1.Builds/Build" => Some(ErrorCode::BuildFailed),
                "/jaco.v1.Images/Push" => Some(ErrorCode::ClusterUninitialized),
                // These get as far as the template, the stopped sandbox, and its token.
                "/jaco.v1.Sandboxes/Create" => Some(ErrorCode::SandboxNotFound),
                "/jaco.v1.Sandboxes/Exec" | "/jaco.v1.Sandboxes/Extend" => Some(ErrorCode::SandboxUnavailable),
                "/jaco.v1.Sandboxes/Get" => Some(ErrorCode::Internal),
                "/jaco.v1.Scheduler/RunJob" => Some(ErrorCode::UnknownService),
                _ => None,
            };
            let response = call(&channel, &token, path, request).await;
            assert_eq!(response.as_ref().err().map(|error| error.code), expected, "{path}: {response:?}");
            assert!(!format!("{response:?}").contains("blog"), "{path}: {response:?}");
        }
    }
    server.shutdown().await;
}

#[tokio::test]
async fn other_services_and_volumes_and_the_scrape_endpoints_are_denied() {
    let Fixture { server, ci, token, .. } = fixture().await;
    let volume =
        v1::VolumeAction { verb: v1::volume_action::Verb::Backup.into(), host: "node-a".into(), to: String::new() };
    for (target, action) in [
        ("blog/web", v1::exec_start::Action::Run(v1::OneOff::default())),
        ("jaco_blog_data", v1::exec_start::Action::Volume(volume)),
    ] {
        let start = v1::ExecStart { target: target.into(), action: Some(action), ..Default::default() };
        assert_eq!(ci.exec(start, soon()).await.map(drop).unwrap_err().code, ErrorCode::PermissionDenied);
    }
    let authorizer = crate::access::authorizer::Authorizer::new(server.store.store.clone(), server.fake.clone());
    for page in ["/metrics", "/discovery", "/metrics/replicas/blog-web-0"] {
        let request = super::super::access::over_tls(page, jaco_identity::RemoteIdentity::None, Some(&token));
        assert_eq!(from_status(&authorizer.authorize(&request).unwrap_err()).code, ErrorCode::PermissionDenied);
    }
    server.shutdown().await;
}

/// `apply --wait` and `delete --wait` list the nodes, so that they do not wait for the old containers on a dead node.
#[tokio::test]
async fn the_states_of_the_nodes_are_listed_without_their_details() {
    let Fixture { server, root, ci, .. } = fixture().await;
    let mut expected = root.node_list(v1::NodeListRequest {}, soon()).await.unwrap().nodes;
    assert!(expected.iter().any(|node| !node.status_details.is_empty()));
    expected.iter_mut().for_each(|node| node.status_details.clear());
    assert_eq!(ci.node_list(v1::NodeListRequest {}, soon()).await.unwrap().nodes, expected);
    server.shutdown().await;
}

#[tokio::test]
async fn open_streams_leave_out_the_changes_of_other_deployments() {
    let Fixture { server, root, ci, .. } = fixture().await;
    let mut statuses = ci.watch_status(v1::StatusRequest::default(), soon()).await.unwrap();
    let mut events = ci.audit(v1::AuditQueryRequest { follow: true, ..Default::default() }, soon()).await.unwrap();
    statuses.next().await.unwrap();
    events.next().await.unwrap();
    for name in ["blog", "shop"] {
        root.apply(project(name, ["tty: true", "", ""]), soon()).await.unwrap();
    }
    let next = async { format!("{:?}", (statuses.next().await.unwrap(), events.next().await.unwrap())) };
    let next = tokio::time::timeout(Duration::from_secs(10), next).await.unwrap();
    assert!(
        next.contains("applied_revision: 2") && next.contains(r#""revision": "2""#) && !next.contains("blog"),
        "{next}"
    );
    server.shutdown().await;
}

#[tokio::test]
async fn a_build_on_the_host_network_requires_the_host_access_permission() {
    let Fixture { server, token, .. } = Fixture::start().await;
    let jaco_yaml = "deployment: shop".into();
    let compose_yaml = "services: {web: {build: {context: ., network: host}}}".into();
    let start = v1::BuildStart {
        deployment: "shop".into(),
        service: "web".into(),
        jaco_yaml,
        compose_yaml,
        ..Default::default()
    };
    let request = v1::BuildRequest { message: Some(v1::build_request::Message::Start(start)) }.encode_to_vec();
    let (deployer, admin) = (server.operator("ann", Role::Deployer), server.operator("ops", Role::Admin));
    for (token, is_rejected) in [(token, true), (deployer, true), (admin, false)] {
        let response = call(&server.anonymous().await, &token, "/jaco.v1.Builds/Build", request.clone()).await;
        assert_eq!(
            response.as_ref().is_err_and(|error| error.code == ErrorCode::PrivilegeDenied),
            is_rejected,
            "{response:?}"
        );
    }
    server.shutdown().await;
}
