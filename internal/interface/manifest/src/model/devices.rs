//! Parses `devices`, `gpus` and `deploy.resources.reservations.devices`.

use jaco_types::{ContainerSpec, DeviceMapping, DeviceRequest};

use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

/// Parses `devices`. If two entries have the same container path, the later one takes precedence.
pub(crate) fn read(report: &mut Report<'_>, field: &Field<'_>, container: &mut ContainerSpec) {
    let devices = &mut container.devices;
    for item in report.items(field) {
        let name = item.node.get("source").unwrap_or(item.node).as_str();
        if let Some(cdi_name) = name.filter(|name| !name.starts_with('/') && name.contains('=')) {
            let (driver, device_ids) = ("cdi".to_owned(), vec![cdi_name.to_owned()]);
            container.device_requests.push(DeviceRequest { driver, device_ids, ..DeviceRequest::default() });
            continue;
        }
        let device = match item.scalar() {
            Some(_) if item.is_unset() => continue,
            Some(scalar) => short_syntax(report, &item, &scalar.text),
            None => long_syntax(report, &item),
        };
        if let Some(device) = device {
            devices.retain(|earlier| earlier.container != device.container);
            devices.push(device);
        }
    }
}

fn short_syntax(report: &mut Report<'_>, field: &Field<'_>, text: &str) -> Option<DeviceMapping> {
    let parts: Vec<&str> = text.split(':').collect();
    let (host, container, permissions) = match parts.as_slice() {
        [host] => (*host, *host, "rwm"),
        // The second part is either the permissions or the container path.
        [host, second] if is_permissions(second) => (*host, *host, *second),
        [host, container] => (*host, *container, "rwm"),
        [host, container, permissions] => (*host, *container, *permissions),
        _ => {
            report.invalid(field, "must be `host[:container[:permissions]]`");
            return None;
        }
    };
    mapping(report, field, host, container, permissions)
}

fn long_syntax(report: &mut Report<'_>, field: &Field<'_>) -> Option<DeviceMapping> {
    let mut source = None;
    let mut target = None;
    let mut permissions = None;
    for (key, value) in report.supported_fields(field, &keys::DEVICE) {
        let text = read::text(report, &value);
        match key {
            "source" => source = text,
            "target" => target = text,
            _ => permissions = text,
        }
    }
    let Some(source) = source else {
        report.invalid(field, "`source` is required");
        return None;
    };
    let target = target.unwrap_or_else(|| source.clone());
    mapping(report, field, &source, &target, permissions.as_deref().unwrap_or("rwm"))
}

fn is_permissions(text: &str) -> bool {
    !text.is_empty() && text.len() <= 3 && text.chars().all(|c| matches!(c, 'r' | 'w' | 'm'))
}

fn mapping(
    report: &mut Report<'_>,
    field: &Field<'_>,
    host: &str,
    container: &str,
    permissions: &str,
) -> Option<DeviceMapping> {
    if !host.starts_with('/') || !container.starts_with('/') {
        report.invalid(field, "the host path and the container path of a device must be absolute");
        return None;
    }
    if !is_permissions(permissions) {
        report.invalid(field, "device permissions must be a combination of the letters `rwm`");
        return None;
    }
    Some(DeviceMapping { host: host.to_owned(), container: container.to_owned(), permissions: permissions.to_owned() })
}

/// Parses `gpus`, which is `all` or a list.
pub(crate) fn gpus(report: &mut Report<'_>, field: &Field<'_>) -> Vec<DeviceRequest> {
    if field.scalar().is_none() {
        return requests(report, field, true);
    }
    match read::word(report, field, &["all"]) {
        Some(_) => {
            vec![DeviceRequest { count: -1, capabilities: vec![vec!["gpu".to_owned()]], ..DeviceRequest::default() }]
        }
        None => Vec::new(),
    }
}

/// Parses a list of device requests. If `gpu` is set, adds the `gpu` capability to each.
pub(crate) fn requests(report: &mut Report<'_>, field: &Field<'_>, gpu: bool) -> Vec<DeviceRequest> {
    let items = report.items(field);
    items.into_iter().filter_map(|item| request(report, &item, gpu)).collect()
}

fn request(report: &mut Report<'_>, field: &Field<'_>, gpu: bool) -> Option<DeviceRequest> {
    let mut request = DeviceRequest::default();
    let mut count = None;
    let mut capabilities = Vec::new();
    for (key, value) in report.supported_fields(field, &keys::DEVICE_REQUEST) {
        match key {
            "capabilities" => capabilities = read::distinct(report, &value, false),
            "count" => count = self::count(report, &value),
            "device_ids" => request.device_ids = read::distinct(report, &value, false),
            "driver" => request.driver = read::text(report, &value).unwrap_or_default(),
            _ => request.options = read::string_map(report, &value),
        }
    }
    if gpu && !capabilities.iter().any(|c| c == "gpu") {
        capabilities.push("gpu".to_owned());
    }
    if capabilities.is_empty() {
        report.invalid(field, "`capabilities` is required, such as `capabilities: [gpu]`");
        return None;
    }
    if count.is_some() && !request.device_ids.is_empty() {
        report.invalid(field, "`count` and `device_ids` are mutually exclusive; remove one of them");
        return None;
    }
    request.count = if request.device_ids.is_empty() { count.unwrap_or(-1) } else { 0 };
    request.capabilities = vec![capabilities];
    Some(request)
}

/// Parses a device count or `all`.
fn count(report: &mut Report<'_>, field: &Field<'_>) -> Option<i64> {
    if field.scalar().is_some_and(|s| s.text.trim() == "all") {
        return Some(-1);
    }
    read::integer(report, field, -1, i64::from(u16::MAX))
}
