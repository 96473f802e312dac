//! Builds the warnings about which data a volume command discards and how to keep it, without side effects.

use jaco_proto::v1::{ListVolumesResponse, Volume};

use crate::view::volume::{diverged_note, name};

pub(super) fn removal_warning(volume: &Volume, listing: &ListVolumesResponse) -> String {
    let (name, host) = (name(volume), &volume.host);
    if let Some(note) = diverged_note(volume) {
        return format!("this deletes a diverged copy: {note}");
    }
    if volume.replaced_at_ms > 0 {
        return format!("this deletes {name}, the content on {host} that a restore replaced");
    }
    let is_other_in_use = |other: &&Volume| {
        other.host != *host
            && (&other.deployment, &other.source) == (&volume.deployment, &volume.source)
            && !other.services.is_empty()
            && !other.is_scaled_down
    };
    let description = match listing.volumes.iter().find(is_other_in_use) {
        _ if volume.is_scaled_down => {
            "including everything that a replica wrote to it before the service was scaled down".to_owned()
        }
        _ if !volume.services.is_empty() => {
            format!("the current copy; without it, {} will start with an empty volume", volume.services.join(", "))
        }
        Some(used) if volume.is_older => format!(
            "an outdated copy; it may contain writes that the copy on {} lacks, unless a volume move left it behind",
            used.host
        ),
        Some(used) => format!("which may contain data that the copy on {} lacks", used.host),
        None => "and no other copy of it is in use".to_owned(),
    };
    format!(
        "this deletes {name} on {host}, {description}. To back it up first, run `jaco volume backup {name} FILE --node \
         {host}`"
    )
}

/// Returns `None` for the standby's copy, whose removal the daemon rejects.
pub(super) fn replicated_removal_warning(copy: &Volume, listing: &ListVolumesResponse) -> Option<String> {
    let (name, host) = (name(copy), &copy.host);
    if copy.divergence.is_some() {
        return Some(format!(
            "this deletes the diverged copy of {name} on {host}, which may contain writes that no other copy has"
        ));
    }
    let is_primary = listing.replicated.iter().any(|volume| volume.engine_name == copy.engine_name);
    is_primary.then(|| {
        format!("this deletes both copies of {name}. To back it up first, run `jaco volume backup {name} FILE`")
    })
}

pub(super) fn replicated_use_warning(copy: &Volume) -> String {
    format!(
        "{} will continue without the writes that its copy on {} lacks. The other copy is kept as diverged. To lose \
         nothing, bring back the node that `jaco status` names instead",
        name(copy),
        copy.host
    )
}

pub(super) fn start_empty_warning(volume: &Volume) -> String {
    let name = name(volume);
    let users = if volume.services.is_empty() { "its services".to_owned() } else { volume.services.join(", ") };
    format!(
        "{users} will start without the data in {name}. To keep the data, wait for its node to return, restore a \
         backup, or select another copy with `jaco volume use`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_warning_names_the_kind_of_copy() {
        let on = |host: &str| Volume {
            deployment: "shop".into(),
            source: "db".into(),
            host: host.into(),
            ..Default::default()
        };
        let used = Volume { services: vec!["db".into()], ..on("a") };
        let listing = ListVolumesResponse { volumes: vec![used.clone()], ..Default::default() };
        let older = Volume { is_older: true, ..on("b") };
        for (volume, expected) in [
            (Volume { is_scaled_down: true, ..used.clone() }, "wrote to it before the service was scaled down"),
            (used, "on a, the current copy; without it, db will start with an empty volume"),
            (
                Volume { divergence: Some(Default::default()), ..older.clone() },
                "that no other copy has; `jaco volume open",
            ),
            (
                older,
                "on b, an outdated copy; it may contain writes that the copy on a lacks, unless a volume move left it",
            ),
            (on("b"), "may contain data that the copy on a lacks"),
            (Volume { source: "files".into(), ..on("b") }, "no other copy of it is in use"),
            (Volume { replaced_at_ms: 1, ..on("a") }, "that a restore replaced"),
        ] {
            let warning = removal_warning(&volume, &listing);
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn only_the_primary_stands_for_both_copies_of_a_replicated_volume() {
        let replicated = vec![jaco_proto::v1::ReplicatedVolume { engine_name: "db".into(), ..Default::default() }];
        let listing = ListVolumesResponse { replicated, ..Default::default() };
        let warning = |name: &str| {
            replicated_removal_warning(&Volume { engine_name: name.into(), ..Default::default() }, &listing)
        };
        assert!(warning("db").unwrap().contains("both copies"));
        assert_eq!(warning("db.7.b"), None);
    }
}
