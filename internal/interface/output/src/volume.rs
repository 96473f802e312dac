//! Formats volumes, and the plan that shows how each project path will be mounted.

use jaco_proto::v1::{ListVolumesResponse, Volume};
use jaco_types::{Divergence, size_text};

use super::facts::{Pruned, VolumeFacts, Volumes};
use super::simple::{Listing, Sentence, list_or_dash};
use crate::replicated_volume;
use crate::text::{one_line, timestamp_seconds};

/// Returns the volume name that commands accept.
pub fn name(volume: &Volume) -> String {
    if volume.source.starts_with('/') {
        return one_line(&volume.source);
    }
    let time = (volume.replaced_at_ms > 0).then(|| format!("@{}", timestamp_seconds(volume.replaced_at_ms)));
    one_line(&format!("{}/{}{}", volume.deployment, volume.source, time.unwrap_or_default()))
}

fn divergence(volume: &Volume) -> Option<Divergence> {
    volume.divergence.map(|period| Divergence { from_ms: period.from_ms, until_ms: period.until_ms })
}

/// Describes the writes that exist only in a diverged copy (a replaced copy of a volume that has writes that no other
/// copy has), and how to access them.
pub fn diverged_note(volume: &Volume) -> Option<String> {
    let (name, host) = (name(volume), one_line(&volume.host));
    Some(format!("{name} on {host} has {}; {}", divergence(volume)?, Divergence::advice(&name, &host)))
}

pub fn list(response: &ListVolumesResponse) -> Listing {
    let row = |volume: &Volume| {
        let copy = match volume.bytes {
            Some(size) if volume.services.is_empty() => format!("{}, {}", state(volume), size_text(size)),
            Some(_) | None => state(volume).to_owned(),
        };
        (to_view(volume), [name(volume), volume.host.clone(), list_or_dash(&volume.services), copy])
    };
    let missing =
        response.missing.iter().map(|volume| VolumeFacts { state: "missing".to_owned(), ..to_view(volume) }).collect();
    let note = |volume: &Volume| {
        let users = if volume.services.is_empty() { "no service".to_owned() } else { list_or_dash(&volume.services) };
        (true, format!("{} of {} is missing; it is used by {users}", name(volume), one_line(&volume.host)))
    };
    let path_note = |path: &Volume| {
        (
            false,
            format!(
                "Host path {} on {} is used by {}.",
                name(path),
                one_line(&path.host),
                list_or_dash(&path.services)
            ),
        )
    };
    Listing::new(
        |mut volumes: Vec<VolumeFacts>| Volumes {
            replaced: volumes.split_off(response.volumes.len()),
            volumes,
            missing,
            replicated: response.replicated.iter().map(replicated_volume::facts).collect(),
        },
        ["VOLUME", "NODE", "USED_BY", "COPY"],
        response.volumes.iter().chain(&response.replaced).map(row),
    )
    .with_table(replicated_volume::HEADINGS, response.replicated.iter().map(replicated_volume::row))
    .with_notes(
        response
            .missing
            .iter()
            .map(note)
            .chain(response.replicated.iter().flat_map(replicated_volume::notes).map(|note| (true, note)))
            .chain(response.volumes.iter().filter_map(diverged_note).map(|note| (true, note)))
            .chain(response.paths.iter().filter(|path| !path.services.is_empty()).map(path_note)),
    )
}

/// Formats what `volume prune` removed, or would remove.
pub fn pruned(volumes: &[&Volume], dry_run: bool) -> Sentence {
    let line = |volume: &&Volume| {
        let size = volume.bytes.map_or_else(|| "size unknown".to_owned(), size_text);
        format!("\n  {} on {}, {size}", name(volume), one_line(&volume.host))
    };
    let mut text = match (volumes.is_empty(), dry_run) {
        (true, _) => "Nothing was removed.",
        (false, true) => "Would remove:",
        (false, false) => "Removed:",
    }
    .to_owned();
    text.extend(volumes.iter().map(line));
    if volumes.iter().any(|volume| volume.is_anonymous && volume.replaced_at_ms == 0) {
        text += "\nIf a rollback or scale-up brings back a replica that used one of these anonymous volumes, it \
                 starts empty.";
    }
    let names = Vec::from_iter(volumes.iter().map(|volume| name(volume))).join("\n");
    Sentence::new(text, names, &Pruned { volumes: volumes.iter().map(|volume| to_view(volume)).collect(), dry_run })
}

fn state(volume: &Volume) -> &'static str {
    match (volume.is_older, volume.is_unassigned) {
        _ if volume.replaced_at_ms > 0 => "replaced",
        _ if volume.divergence.is_some() => "diverged",
        _ if volume.is_scaled_down => "unused",
        (true, _) => "older",
        (false, true) => "unassigned",
        (false, false) => "valid",
    }
}

pub fn detail(volume: &Volume, listing: &ListVolumesResponse) -> Sentence {
    let Volume { engine_name, host, mountpoint, services, kept_files, .. } = volume.clone();
    let lines = [
        ("Volume:", &name(volume)),
        ("Node:", &host),
        ("Used by:", &list_or_dash(&services)),
        ("Copy:", &format!("{}, generation {}", state(volume), volume.generation)),
        (if volume.is_file { "Record:" } else { "In Docker:" }, &engine_name),
        ("Directory:", &mountpoint),
    ];
    let mut text = lines.map(|(label, value)| format!("{label:<11}{}", one_line(value))).join("\n");
    for replicated in listing.replicated.iter().filter(|own| own.engine_name == engine_name && own.state != "removed") {
        let [_, _, standby, state, size, free] = replicated_volume::row(replicated);
        text += &format!("\nStandby:   {standby}, {state}\nSize:      {size}, {free} free");
    }
    text.extend(diverged_note(volume).map(|note| format!("\n{note}")));
    if !kept_files.is_empty() {
        text += "\nModified by a container, and therefore not updated from the project:";
        text.extend(kept_files.iter().map(|file| format!("\n  {}", one_line(file))));
    }
    Sentence::new(text, name(volume), &to_view(volume))
}

fn to_view(volume: &Volume) -> VolumeFacts {
    let Volume { engine_name, host, mountpoint, services, kept_files, generation, .. } = volume.clone();
    let state = state(volume).to_owned();
    let kind = match (volume.is_anonymous, volume.is_file) {
        (true, _) => "anonymous",
        (false, true) => "file",
        (false, false) => "named",
    };
    let kind = kind.to_owned();
    let bytes = volume.bytes;
    VolumeFacts {
        volume: name(volume),
        host,
        services,
        engine_name,
        mountpoint,
        kept_files,
        state,
        generation,
        kind,
        bytes,
        diverged_from: divergence(volume).and_then(|period| period.from_ms).map(timestamp_seconds),
        diverged_until: divergence(volume).map(|period| timestamp_seconds(period.until_ms)),
    }
}

/// Formats each project path with how it will be mounted.
pub fn plan(paths: &[(String, String)]) -> String {
    const MAX_COLUMN_WIDTH: usize = 30;
    let width = paths.iter().map(|(path, _)| path.len()).max().unwrap_or_default().min(MAX_COLUMN_WIDTH);
    let mut text = "Project paths:".to_owned();
    text.extend(
        paths.iter().map(|(path, mount_kind)| format!("\n  {:<width$}  {}", one_line(path), one_line(mount_kind))),
    );
    if paths.iter().any(|(_, mount_kind)| mount_kind.starts_with("seeded")) {
        text += "\nA seeded volume is initialized from your files, and pins the replicas that use it to their \
                 node, unless it is replicated.\nIf nothing writes to the volume, add `:ro` so that the replicas can run \
                 on any node.";
    }
    text
}
