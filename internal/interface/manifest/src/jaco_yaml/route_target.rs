//! Parses the target service and port of a route or of its `forward_auth`.

use jaco_types::ServiceName;

use crate::reading::read;
use crate::reading::report::{Field, Report};

pub(super) fn service(report: &mut Report<'_>, field: &Field<'_>) -> Option<ServiceName> {
    ServiceName::new(read::text(report, field)?).map_err(|problem| report.invalid(field, problem.to_string())).ok()
}

pub(super) fn port(report: &mut Report<'_>, field: &Field<'_>) -> Option<u16> {
    u16::try_from(read::integer(report, field, 1, 65_535)?).ok()
}
