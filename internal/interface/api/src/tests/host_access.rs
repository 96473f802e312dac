//! Tests who may apply services with host access, over the network and on the control socket.

use jaco_client::{Client, Deadline};
use jaco_types::{Deployment, Rights, Role};

use super::secured::Secured;
use super::*;

fn soon() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

fn request(line: &str, dry_run: bool) -> v1::ApplyRequest {
    let compose_yaml = format!("services:\n  web:\n    image: a\n    {line}\n");
    v1::ApplyRequest { jaco_yaml: "deployment: shop\n".into(), compose_yaml, dry_run, ..Default::default() }
}

/// Service settings that grant host access, each with the keys that the error lists.
const REACHING: &[(&str, &str)] = &[
    ("volumes: ['/:/host:ro']", "volumes"),
    ("volumes: ['/var/run/docker.sock:/docker.sock']", "volumes"),
    ("cap_add: [ALL]", "cap_add"),
    ("pid: host", "pid"),
    ("devices: ['/dev/kmsg:/dev/kmsg']", "devices"),
    ("ports: ['22:22']", "ports"),
    ("{pid: host, cgroup_parent: /, runtime: runc}", "cgroup_parent,pid,runtime"),
];

const HARMLESS: &str = "volumes: ['/etc/localtime:/etc/localtime:ro']";
const PRIVILEGED: &str = "{privileged: true, labels: {jaco.io/allow-privileged: 'true'}}";

/// Converts a mapping with several keys into one line of a service definition.
fn service(line: &str) -> String {
    match line.strip_prefix('{').and_then(|line| line.strip_suffix('}')) {
        Some(keys) => format!("<<: {{{keys}}}"),
        None => line.to_owned(),
    }
}

async fn client(server: &Secured, name: &str, role: Role, allows_privileged: bool) -> Client {
    server.client(&server.operator_with(name, Rights { role, allows_privileged })).await
}

async fn roll_back(client: &Client, dry_run: bool) -> Result<v1::RollbackResponse, UserError> {
    let request = v1::RollbackRequest { deployment: "shop".into(), to: Some(1), dry_run, ..Default::default() };
    client.rollback(request, soon()).await
}

#[tokio::test]
async fn an_admin_who_may_not_reach_the_host_cannot_name_a_repository() {
    let server = Secured::cluster().await;
    let admin = client(&server, "ops", Role::Admin, false).await;
    let refused = admin.init_repository(v1::InitRepositoryRequest::default(), soon()).await.err().unwrap();
    assert_eq!(refused.code, ErrorCode::PrivilegeDenied);
    server.end().await;
}

#[tokio::test]
async fn a_deployer_may_not_apply_services_that_reach_the_host() {
    let server = Secured::cluster().await;
    let deployer = client(&server, "ci", Role::Deployer, false).await;
    let before = server.store.view().index();
    for (line, fields) in REACHING {
        for dry_run in [true, false] {
            let refused = deployer.apply(request(&service(line), dry_run), soon()).await.unwrap_err();
            assert_eq!(refused.code, ErrorCode::PrivilegeDenied, "{line}: {refused}");
            let [service, named] = ["service", "fields"].map(|key| refused.details[key].as_str());
            assert_eq!((service, named), ("web", *fields), "{line}");
            assert!(fields.split(',').all(|field| refused.message.contains(field)), "{refused}");
        }
    }
    assert_eq!(server.store.view().index(), before, "a refusal leaves no trace");
    deployer.apply(request(HARMLESS, false), soon()).await.unwrap();
    server.end().await;
}

#[tokio::test]
async fn admins_and_tokens_with_the_permission_may_apply_them_and_leave_an_event() {
    let server = Secured::cluster().await;
    for (name, role, allows_privileged) in [("root", Role::Admin, false), ("ops", Role::Deployer, true)] {
        let client = client(&server, name, role, allows_privileged).await;
        for (line, fields) in REACHING {
            client.apply(request(&service(line), true), soon()).await.unwrap();
            client.apply(request(&service(line), false), soon()).await.unwrap();
            let view = server.store.view();
            let event = view.audit().last().unwrap();
            assert_eq!((event.event.as_str(), event.identity.as_str()), ("privileged_workload_admitted", name));
            let payload = ["deployment", "service", "identity", "fields"].map(|key| event.payload[key].as_str());
            assert_eq!(payload, ["shop", "web", name, fields]);
        }
    }
    server.end().await;
}

#[tokio::test]
async fn full_privileges_need_the_permission_whatever_the_role_is() {
    let server = Secured::cluster().await;
    let line = service(PRIVILEGED);
    for (name, role) in [("ci", Role::Deployer), ("root", Role::Admin)] {
        let client = client(&server, name, role, false).await;
        for dry_run in [true, false] {
            let refused = client.apply(request(&line, dry_run), soon()).await.unwrap_err();
            assert_eq!((refused.code, refused.details["fields"].as_str()), (ErrorCode::PrivilegeDenied, "privileged"));
        }
    }
    let ops = client(&server, "ops", Role::Deployer, true).await;
    let unlabelled = ops.apply(request("privileged: true", false), soon()).await.unwrap_err();
    assert_eq!(unlabelled.code, ErrorCode::ValidationFailed);
    ops.apply(request(&line, false), soon()).await.unwrap();
    server.end().await;
}

#[tokio::test]
async fn a_rollback_is_judged_by_the_revision_it_goes_back_to() {
    let server = Secured::cluster().await;
    let root = client(&server, "root", Role::Admin, false).await;
    let deployer = client(&server, "ci", Role::Deployer, false).await;
    root.apply(request("pid: host", false), soon()).await.unwrap();
    root.apply(request("tty: true", false), soon()).await.unwrap();
    for dry_run in [true, false] {
        assert_eq!(roll_back(&deployer, dry_run).await.unwrap_err().code, ErrorCode::PrivilegeDenied);
    }
    assert_eq!(server.store.view().get::<Deployment>("shop").unwrap().active_revision, 2);
    for dry_run in [true, false] {
        assert_eq!(roll_back(&root, dry_run).await.unwrap().revision, 1);
    }
    server.end().await;
}

#[tokio::test]
async fn the_control_socket_may_apply_everything() {
    let server = Server::cluster().await;
    for line in REACHING.iter().map(|(line, _)| *line).chain([PRIVILEGED]) {
        let request = request(&service(line), false);
        server.apply(&request.jaco_yaml, &request.compose_yaml).await.unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    server.end().await;
}
