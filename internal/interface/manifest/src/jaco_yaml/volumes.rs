//! Parses the `volumes` section of `jaco.yaml`.

use jaco_types::Replication;

use super::{key, on_off};
use crate::project_paths::normalize;
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, FieldPosition, Report};
use crate::reading::scalar::parse_size;

static VOLUME: Table = Table { scope: "jaco.volumes", keys: &[key("copies"), key("size"), key("sync")] };

const MIB: u64 = 1 << 20;
/// The journal alone takes 16 MiB.
const MIN_SIZE: u64 = 128 * MIB;
/// Each copy is one file, and ext4 limits a file to just under 16 TiB.
const MAX_SIZE: u64 = 16_000 << 30;

/// One entry of the section.
#[derive(Debug, Clone)]
pub(crate) struct VolumeEntry {
    /// The volume's key in the compose file, or a normalized project path.
    pub(crate) name: String,
    pub(crate) replication: Replication,
    pub(crate) position: FieldPosition,
}

pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Vec<VolumeEntry> {
    let mut volumes: Vec<VolumeEntry> = Vec::new();
    for entry in report.entries(field) {
        let child = field.child(entry);
        let name = if entry.key.starts_with(['.', '~']) { normalize(&entry.key) } else { entry.key.clone() };
        if volumes.iter().any(|other| other.name == name) {
            report.invalid(&child, format!("{name} is listed twice; remove one of the entries"));
        }
        if let Some(replication) = replication(report, &child) {
            volumes.push(VolumeEntry { name, replication, position: child.position() });
        }
    }
    volumes
}

fn replication(report: &mut Report<'_>, field: &Field<'_>) -> Option<Replication> {
    let (mut copies, mut size, mut sync) = (None, None, false);
    for (key, value) in report.supported_fields(field, &VOLUME) {
        match key {
            "copies" if !value.is_unset() => copies = Some(read::integer(report, &value, 1, 2)?),
            "size" if !value.is_unset() => size = Some(volume_size(report, &value)?),
            "sync" => sync = on_off(report, &value).unwrap_or(false),
            _ => {}
        }
    }
    let problem = match (copies, size) {
        (Some(1), _) => return Some(Replication { copies: 1, size: 0, sync: false }),
        (Some(_), Some(size)) => return Some(Replication { copies: 2, size, sync }),
        (Some(_), None) => "a replicated volume requires a `size`, such as 20g; it can be increased later",
        (None, _) => "`copies` is required; set it to 2 to replicate the volume, or to 1 to turn replication off",
    };
    report.invalid(field, problem);
    None
}

fn volume_size(report: &mut Report<'_>, field: &Field<'_>) -> Option<u64> {
    let parse = |text: &str| parse_size(text).filter(|size| (MIN_SIZE..=MAX_SIZE).contains(size));
    let size = read::parsed(report, field, parse, "a size from 128m to 16000g")?;
    // LVM's default extent size.
    Some(size.next_multiple_of(4 * MIB))
}
