//! Compiles the `.proto` files with a protobuf compiler written in Rust: no system package is needed.

use heck::{ToShoutySnakeCase, ToSnakeCase};
use prost_types::{MethodDescriptorProto, ServiceDescriptorProto};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "jaco/v1/alerts.proto",
        "jaco/v1/audit.proto",
        "jaco/v1/backups.proto",
        "jaco/v1/builds.proto",
        "jaco/v1/certificates.proto",
        "jaco/v1/cluster.proto",
        "jaco/v1/common.proto",
        "jaco/v1/deploy.proto",
        "jaco/v1/error.proto",
        "jaco/v1/failover.proto",
        "jaco/v1/git.proto",
        "jaco/v1/images.proto",
        "jaco/v1/internal.proto",
        "jaco/v1/monitoring.proto",
        "jaco/v1/networks.proto",
        "jaco/v1/node.proto",
        "jaco/v1/projects.proto",
        "jaco/v1/reboots.proto",
        "jaco/v1/sandboxes.proto",
        "jaco/v1/scheduling.proto",
        "jaco/v1/sso.proto",
        "jaco/v1/tokens.proto",
        "jaco/v1/upgrades.proto",
        "jaco/v1/volumes.proto",
        "jaco/v1/watch.proto",
        "jaco/v1/workers.proto",
    ];
    for file in files {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["."])?;
    let services: Vec<&ServiceDescriptorProto> = descriptors.file.iter().flat_map(|file| &file.service).collect();
    let calls: Vec<(String, bool)> = services
        .iter()
        .flat_map(|service| service.method.iter().map(|method| (path(service, method), method.server_streaming())))
        .collect();
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("calls.rs"), format!("&{calls:?}"))?;
    std::fs::write(out.join("rpc.rs"), services.into_iter().map(rpc_module).collect::<String>())?;
    // Use `BTreeMap`, so that maps are printed in key order. Use `Bytes` for data that is passed on unchanged: messages
    // between nodes, and records from the store.
    let builder = tonic_prost_build::configure().btree_map(".").bytes(".jaco.v1.PeerMessage");
    let builder = builder.bytes(".jaco.v1.AssignedRecord").bytes(".jaco.v1.WorkerProposal");
    // Derive no `Debug` for these requests, because they carry secrets.
    let builder = builder.skip_debug([
        ".jaco.v1.AddAlertTargetRequest",
        ".jaco.v1.AddCertificateRequest",
        ".jaco.v1.AuthorizedBuild",
        ".jaco.v1.DnsLoginRequest",
        ".jaco.v1.SetSettingsRequest",
        ".jaco.v1.SetSecretRequest",
        ".jaco.v1.LoginRequest",
        ".jaco.v1.SecretValues",
        ".jaco.v1.RepositoryLogin",
        ".jaco.v1.InitRepositoryRequest",
        ".jaco.v1.BackupTaskRequest.Drill",
        ".jaco.v1.BackupTaskRequest.RotateRecoveryKey",
        ".jaco.v1.PurgeLogsRequest",
        ".jaco.v1.SandboxTokens",
        ".jaco.v1.SandboxVariables",
        ".jaco.v1.GitSettings",
        ".jaco.v1.AddGitSourceRequest",
        ".jaco.v1.SetGitSourceRequest",
        ".jaco.v1.GitSource",
        ".jaco.v1.GitSourceList",
        ".jaco.v1.AddSsoProviderRequest",
        ".jaco.v1.SsoLoginRequest",
        ".jaco.v1.CompleteLoginRequest",
    ]);
    let builder = builder.bytes(".jaco.v1.Change").bytes(".jaco.v1.ImagePiece").bytes(".jaco.v1.RepositoryBytes");
    builder.compile_fds(descriptors)?;
    Ok(())
}

fn path(service: &ServiceDescriptorProto, method: &MethodDescriptorProto) -> String {
    format!("/jaco.v1.{}/{}", service.name(), method.name())
}

/// Generates the source of a module with an `Rpc` constant for each method of the service.
fn rpc_module(service: &ServiceDescriptorProto) -> String {
    let message = |name: &str, is_stream: bool| {
        let name = name.replace(".jaco.v1.", "crate::v1::");
        if is_stream { format!("tonic::Streaming<{name}>") } else { name }
    };
    let constants = service.method.iter().map(|method| {
        let (name, path) = (method.name().to_shouty_snake_case(), path(service, method));
        let request = message(method.input_type(), method.client_streaming());
        let response = message(method.output_type(), method.server_streaming());
        format!("/// `{path}`\npub const {name}: super::Rpc<{request}, {response}> = super::Rpc::new({path:?});\n")
    });
    format!(
        "/// `{}`\npub mod {} {{\n{}}}\n",
        service.name(),
        service.name().to_snake_case(),
        constants.collect::<String>()
    )
}
