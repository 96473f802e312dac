//! Leaves a privileged port on one address closed if the requester may not open it. Releases before `compose-up`
//! ignored such a port, so a deployer could apply the file.

use jaco_proto::v1::{self, remark::Severity};
use jaco_state::View;
use jaco_types::{DeploymentSpec, ErrorCode, FIRST_UNPRIVILEGED_PORT, Permissions, PublishedPort, Role, UserError};

/// Returns a warning for each port that it removes. A port that is open already stays, so that the apply is rejected
/// instead of closing it.
pub(crate) fn drop_denied(view: &View, spec: &mut DeploymentSpec, permissions: Permissions) -> Vec<v1::Remark> {
    if permissions.role == Role::Admin || permissions.allows_privileged {
        return Vec::new();
    }
    let active = view.active_spec(&spec.name).into_iter().flat_map(|active| active.services.values());
    let open = Vec::from_iter(active.flat_map(|service| &service.ports).map(|port| port.host_port));
    let is_denied = |port: &mut PublishedPort| {
        let is_bound = !port.binding.addresses.is_empty();
        is_bound && port.host_port < FIRST_UNPRIVILEGED_PORT && !open.contains(&port.host_port)
    };
    let mut remarks = Vec::new();
    for (name, service) in &mut spec.services {
        for PublishedPort { host_port, .. } in service.ports.extract_if(.., is_denied) {
            let text =
                format!("port {host_port} of {name}: not published, because it needs the host access permission");
            let warning = UserError::new(ErrorCode::PrivilegeDenied, text).with("service", name);
            remarks.push(jaco_proto::remark_to_wire(Severity::Warning, warning));
        }
    }
    remarks
}
