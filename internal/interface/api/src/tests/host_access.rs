//! Tests who may apply services with host access, over the network and on the control socket.

use jaco_client::{Client, Deadline};
use jaco_types::{Deployment, Permissions, Role};

use super::tls_server::TlsServer;
use super::*;

fn soon() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

fn request(line: &str, dry_run: bool) -> v1::ApplyRequest {
    let compose_yaml = format!("services:\n  web:\n    image: a\n    {line}\n");
    v1::ApplyRequest { jaco_yaml: "deployment: shop\n".into(), compose_yaml, dry_run, ..Default::default() }
}

/// Service settings that grant host access, each with the keys that the error lists.
const HOST_ACCESS_SETTINGS: &[(&str, &str)] = &[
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

async fn client(server: &TlsServer, name: &str, role: Role, allows_privileged: bool) -> Client {
    server.client(&server.operator_with(name, Permissions { role, allows_privileged })).await
}

async fn roll_back(client: &Client, dry_run: bool) -> Result<v1::RollbackResponse, UserError> {
    let request = v1::RollbackRequest { deployment: "shop".into(), to: Some(1), dry_run, ..Default::default() };
    client.rollback(request, soon()).await
}

#[tokio::test]
async fn an_unprivileged_admin_cannot_initialize_a_backup_repository_or_reboot_nodes() {
    let server = TlsServer::cluster().await;
    let admin = client(&server, "ops", Role::Admin, false).await;
    let error = admin.init_repository(v1::InitRepositoryRequest::default(), soon()).await.err().unwrap();
    assert_eq!(error.code, ErrorCode::PrivilegeDenied);
    let reboot = v1::StartRebootRequest { all: true, ..Default::default() };
    assert_eq!(admin.reboot_start(reboot, soon()).await.unwrap_err().code, ErrorCode::PrivilegeDenied);
    server.shutdown().await;
}

#[tokio::test]
async fn a_deployer_cannot_apply_services_with_host_access() {
    let server = TlsServer::cluster().await;
    let deployer = client(&server, "ci", Role::Deployer, false).await;
    let before = server.store.view().index();
    for (line, fields) in HOST_ACCESS_SETTINGS {
        for dry_run in [true, false] {
            let error = deployer.apply(request(&service(line), dry_run), soon()).await.unwrap_err();
            assert_eq!(error.code, ErrorCode::PrivilegeDenied, "{line}: {error}");
            let [service, named] = ["service", "fields"].map(|key| error.details[key].as_str());
            assert_eq!((service, named), ("web", *fields), "{line}");
            assert!(fields.split(',').all(|field| error.message.contains(field)), "{error}");
        }
    }
    assert_eq!(server.store.view().index(), before, "a refusal leaves no trace");
    deployer.apply(request(HARMLESS, false), soon()).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn admins_and_privileged_tokens_can_apply_host_access_and_are_audited() {
    let server = TlsServer::cluster().await;
    for (name, role, allows_privileged) in [("root", Role::Admin, false), ("ops", Role::Deployer, true)] {
        let client = client(&server, name, role, allows_privileged).await;
        for (line, fields) in HOST_ACCESS_SETTINGS {
            client.apply(request(&service(line), true), soon()).await.unwrap();
            client.apply(request(&service(line), false), soon()).await.unwrap();
            let view = server.store.view();
            let event = view.audit().last().unwrap();
            assert_eq!((event.event.as_str(), event.identity.as_str()), ("privileged_workload_admitted", name));
            let payload = ["deployment", "service", "identity", "fields"].map(|key| event.payload[key].as_str());
            assert_eq!(payload, ["shop", "web", name, fields]);
        }
    }
    server.shutdown().await;
}

#[tokio::test]
async fn full_privileges_need_the_permission_whatever_the_role_is() {
    let server = TlsServer::cluster().await;
    let line = service(PRIVILEGED);
    for (name, role) in [("ci", Role::Deployer), ("root", Role::Admin)] {
        let client = client(&server, name, role, false).await;
        for dry_run in [true, false] {
            let error = client.apply(request(&line, dry_run), soon()).await.unwrap_err();
            assert_eq!((error.code, error.details["fields"].as_str()), (ErrorCode::PrivilegeDenied, "privileged"));
        }
    }
    let ops = client(&server, "ops", Role::Deployer, true).await;
    let unlabelled = ops.apply(request("privileged: true", false), soon()).await.unwrap_err();
    assert_eq!(unlabelled.code, ErrorCode::ValidationFailed);
    ops.apply(request(&line, false), soon()).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn a_rollback_is_authorized_against_its_target_revision() {
    let server = TlsServer::cluster().await;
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
    server.shutdown().await;
}

#[tokio::test]
async fn the_control_socket_may_apply_everything() {
    let server = Server::cluster().await;
    for line in HOST_ACCESS_SETTINGS.iter().map(|(line, _)| *line).chain([PRIVILEGED]) {
        let request = request(&service(line), false);
        server.apply(&request.jaco_yaml, &request.compose_yaml).await.unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    server.shutdown().await;
}
