//! Finds the volume copy that a command refers to, without side effects.

use clap::Args;
use jaco_proto::v1::{ListVolumesResponse, Volume};
use jaco_types::{DeploymentName, ErrorCode, UserError, VolumeName, VolumeSpec};

use crate::view::volume::name;

/// Selects a volume copy by name and node.
#[derive(Debug, Args)]
pub struct VolumeSelector {
    /// Name from `jaco volume list`: shop/db, shop/./data or shop/cache-0:/data. `use` and `start-empty` also accept a
    /// host path.
    volume: String,
    /// Node that holds the copy, if there are several copies.
    #[arg(long, value_name = "NODE")]
    pub(super) node: Option<String>,
}

/// A new copy that replaces a missing one.
pub(super) struct Replacement<'a> {
    pub(super) missing: &'a Volume,
    /// The node of the new copy.
    pub(super) host: &'a str,
}

fn is_on(volume: &Volume, node: Option<&str>) -> bool {
    // A daemon older than 0.0.4 sends only the display name.
    let hostname =
        if volume.hostname.is_empty() { volume.host.trim_end_matches(" (removed)") } else { &volume.hostname };
    node.is_none_or(|node| node.eq_ignore_ascii_case(hostname))
}

fn hosts(copies: &[&Volume]) -> String {
    Vec::from_iter(copies.iter().map(|volume| volume.host.as_str())).join(", ")
}

impl VolumeSelector {
    /// Returns the volume's copies on all nodes.
    fn copies<'a>(&self, all: impl Iterator<Item = &'a Volume> + Clone) -> Vec<&'a Volume> {
        let given = &self.volume;
        let wanted = if all.clone().any(|volume| name(volume) == *given) {
            given.clone()
        } else {
            given.replacen('/', "/./", 1)
        };
        all.filter(|volume| name(volume) == wanted || volume.engine_name == *given).collect()
    }

    fn not_found(&self) -> UserError {
        let place = self.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
        let advice = if self.volume.starts_with('/') {
            "only `use` and `start-empty` accept a host path, and only after a service has written to it"
        } else {
            "run `jaco volume list` to list volumes"
        };
        let text = format!("volume {} not found{place}; {advice}", self.volume);
        UserError::new(ErrorCode::VolumeNotFound, text)
    }

    /// Returns the single copy that matches the name and the node.
    pub(super) fn find<'a>(&self, all: &'a [Volume]) -> Result<&'a Volume, UserError> {
        self.only(&self.candidates(all))
    }

    /// Like [`Self::find`], but prefers the copy in use over copies that a move left behind. An outdated copy requires
    /// `--node`.
    pub(super) fn find_preferring_used<'a>(&self, all: &'a [Volume]) -> Result<&'a Volume, UserError> {
        let mut found = self.candidates(all);
        if found.iter().any(|volume| !volume.services.is_empty()) {
            found.retain(|volume| !volume.services.is_empty());
        }
        let only = self.only(&found)?;
        if only.is_older && self.node.is_none() {
            let text =
                format!("only an outdated copy of {} exists; pass `--node {}` to select it", self.volume, only.host);
            return Err(UserError::new(ErrorCode::Usage, text));
        }
        Ok(only)
    }

    /// Like [`Self::find`], but searches only the diverged, outdated and unused copies.
    pub(super) fn find_superseded<'a>(&self, all: &'a ListVolumesResponse) -> Result<&'a Volume, UserError> {
        let is_named = |host: &&String| self.node.as_ref().is_some_and(|node| node.eq_ignore_ascii_case(host));
        if let Some(host) = all.unanswered.keys().find(is_named) {
            let text = format!("{host} is not responding; run `jaco volume open` again when the node is back");
            return Err(UserError::new(ErrorCode::Unreachable, text));
        }
        let found = self.candidates(&all.volumes);
        let superseded =
            Vec::from_iter(found.iter().copied().filter(|volume| volume.is_older || volume.is_scaled_down));
        if superseded.is_empty() && !found.is_empty() {
            let text = format!(
                "{} has no diverged, outdated or unused copy on {}; see `jaco volume list`",
                self.volume,
                hosts(&found)
            );
            return Err(UserError::new(ErrorCode::VolumeNotFound, text));
        }
        self.only(&superseded)
    }

    fn candidates<'a>(&self, all: &'a [Volume]) -> Vec<&'a Volume> {
        let mut found = self.copies(all.iter());
        found.retain(|volume| is_on(volume, self.node.as_deref()));
        found
    }

    fn only<'a>(&self, found: &[&'a Volume]) -> Result<&'a Volume, UserError> {
        let usage = |text: String| Err(UserError::new(ErrorCode::Usage, text));
        match found[..] {
            [only] => Ok(only),
            [] => Err(self.not_found()),
            [first, ..] if found.iter().all(|volume| volume.host == first.host) => {
                let names = Vec::from_iter(found.iter().map(|volume| volume.engine_name.as_str())).join(", ");
                usage(format!(
                    "{} has several copies of {}; specify one of these names instead: {names}",
                    first.host, self.volume
                ))
            }
            _ => usage(format!("{} is on {}; choose one with --node", self.volume, hosts(found))),
        }
    }

    /// Returns the error for a command that needs an existing copy, if a matching copy is missing.
    pub(super) fn missing_error(&self, all: &ListVolumesResponse) -> Option<UserError> {
        let copy = self.copies(all.missing.iter()).into_iter().find(|copy| is_on(copy, self.node.as_deref()))?;
        let text = format!(
            "{} on {} is missing, or its node is down; replace that copy with `jaco volume restore` or `use`, or \
             abandon it with `start-empty`",
            name(copy),
            copy.host
        );
        Some(UserError::new(ErrorCode::VolumeNotFound, text))
    }

    /// Returns any copy of the volume, even a missing one.
    pub(super) fn any_copy<'a>(&self, all: &'a ListVolumesResponse) -> Result<&'a Volume, UserError> {
        self.copies(all.missing.iter().chain(&all.volumes).chain(&all.paths))
            .first()
            .copied()
            .ok_or_else(|| self.not_found())
    }

    /// Returns the copy that `volume use` selects. A host path can exist on any node.
    pub(super) fn copy_to_use(&self, all: &ListVolumesResponse) -> Result<Volume, UserError> {
        if let Some(known) = self.copies(all.paths.iter()).pop() {
            let text = format!("use --node to specify the node that has the data in {}", self.volume);
            let host = self.node.clone().ok_or_else(|| UserError::new(ErrorCode::Usage, text))?;
            return Ok(Volume { host, ..known.clone() });
        }
        let error = match self.find(&all.volumes) {
            Ok(only) => return Ok(only.clone()),
            Err(error) => error,
        };
        // Several copies of an anonymous volume can be on one node. In that case, the user must mean the unused copy.
        let unused = Vec::from_iter(all.volumes.iter().filter(|copy| copy.services.is_empty()).cloned());
        if self.node.is_some()
            && let Ok(only) = self.find(&unused)
        {
            return Ok(only.clone());
        }
        Err(error)
    }

    /// Returns the volume that a first apply would mount on the given node, if the cluster has no volume with that
    /// name.
    pub(super) fn for_first_apply(&self, all: &ListVolumesResponse) -> Option<Volume> {
        let (deployment, key) = self.volume.split_once('/')?;
        let deployment = DeploymentName::new(deployment).ok()?;
        let key = VolumeName::new(key).ok()?;
        let is_known = !self.copies(all.missing.iter().chain(&all.volumes)).is_empty();
        if is_known {
            return None;
        }
        Some(Volume {
            engine_name: jaco_types::volume_name(&deployment, &key, &VolumeSpec::default()),
            deployment: deployment.into(),
            source: key.into(),
            host: self.node.clone()?,
            ..Volume::default()
        })
    }

    /// Returns the volume on the given node, if a service mounts it and no node has created it yet.
    pub(super) fn not_yet_created(&self, all: &ListVolumesResponse) -> Result<Option<Volume>, UserError> {
        let Some(volume) = self.copies(all.not_made.iter()).pop() else { return Ok(None) };
        let text = format!("{} does not exist on any node yet; use --node to specify where to create it", self.volume);
        let host = self.node.clone().ok_or_else(|| UserError::new(ErrorCode::VolumeNotFound, text))?;
        Ok(Some(Volume { host, ..volume.clone() }))
    }

    /// Returns the copy that a restore creates to replace a missing one, or `None` if the restore targets an existing
    /// copy.
    pub(super) fn replacement_for_missing<'a>(
        &'a self,
        all: &'a ListVolumesResponse,
        instead_of: Option<&str>,
    ) -> Result<Option<Replacement<'a>>, UserError> {
        let node = self.node.as_deref();
        let usage = |text: String| Err(UserError::new(ErrorCode::Usage, text));
        // Copies created by different deployments have different names.
        let named = self.copies(all.missing.iter().chain(&all.volumes));
        let is_selected = |volume: &&Volume| named.iter().any(|copy| copy.engine_name == volume.engine_name);
        let [mut missing, present] =
            [&all.missing, &all.volumes].map(|copies| Vec::from_iter(copies.iter().filter(is_selected)));
        let names_copy_in_use =
            node.is_some() && present.iter().any(|volume| is_on(volume, node) && !volume.services.is_empty());
        if instead_of.is_none() && (missing.is_empty() || names_copy_in_use) {
            return Ok(None);
        }
        if instead_of.is_some() {
            missing.retain(|volume| is_on(volume, instead_of));
        } else if missing.iter().any(|volume| is_on(volume, node)) {
            // If the node's own copy is missing, restore that one.
            missing.retain(|volume| is_on(volume, node));
        }
        match (&missing[..], node) {
            ([], _) => usage(format!(
                "{} is not missing on the node given with --instead-of; see `jaco volume list`",
                self.volume
            )),
            _ if names_copy_in_use => {
                usage("the node given with --node stores the data of another replica; choose another node".to_owned())
            }
            ([only], Some(node)) => Ok(Some(Replacement { missing: only, host: node })),
            (_, None) => usage(format!(
                "{} is missing on {}; use --node to specify the node for the new copy",
                self.volume,
                hosts(&missing)
            )),
            (_, Some(_)) => usage(format!(
                "the copies on {} are missing; use --instead-of to specify which one to replace",
                hosts(&missing)
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(host: &str, is_used: bool) -> Volume {
        let services = Vec::from_iter(is_used.then(|| "db".to_owned()));
        Volume {
            deployment: "shop".into(),
            source: "data".into(),
            host: host.into(),
            services,
            engine_name: "jaco_shop_data".into(),
            is_older: !is_used,
            ..Default::default()
        }
    }

    fn choice(node: Option<&str>) -> VolumeSelector {
        VolumeSelector { volume: "shop/data".to_owned(), node: node.map(str::to_owned) }
    }

    #[test]
    fn a_restore_replaces_a_missing_copy_only_when_it_is_clear_which_and_where() {
        let volumes = vec![copy("live", true), copy("left", false)];
        let all =
            ListVolumesResponse { volumes, missing: vec![copy("a", true), copy("b", true)], ..Default::default() };
        let replaced = |node, instead_of| {
            let choice = choice(node);
            let found = choice.replacement_for_missing(&all, instead_of).map_err(|error| error.code)?;
            Ok(found.map(|Replacement { missing, host }| format!("{} on {host}", missing.host)))
        };
        assert_eq!(replaced(Some("live"), None), Ok(None));
        assert_eq!(replaced(Some("b"), None), Ok(Some("b on b".to_owned())));
        assert_eq!(replaced(Some("left"), Some("a")), Ok(Some("a on left".to_owned())));
        for (node, instead_of) in
            [(None, None), (Some("new"), None), (Some("new"), Some("live")), (Some("live"), Some("a"))]
        {
            assert_eq!(replaced(node, instead_of), Err(ErrorCode::Usage), "{node:?} {instead_of:?}");
        }
    }

    #[test]
    fn restore_before_first_apply_requires_a_node_and_no_existing_volume() {
        let made = |node, volumes| choice(node).for_first_apply(&ListVolumesResponse { volumes, ..Default::default() });
        assert_eq!(made(Some("a"), vec![]), Some(Volume { is_older: false, ..copy("a", false) }));
        assert_eq!([made(None, vec![]), made(Some("a"), vec![copy("b", true)])], [None, None]);
    }

    #[test]
    fn outdated_copy_is_not_backed_up_instead_of_a_missing_one() {
        let all = [copy("left", false)];
        assert_eq!(choice(None).find_preferring_used(&all).unwrap_err().code, ErrorCode::Usage);
        assert!(choice(Some("left")).find_preferring_used(&all).is_ok());
    }

    #[test]
    fn of_several_copies_the_one_in_use_is_taken_only_where_it_is_preferred() {
        let all = [copy("left", false), copy("live", true)];
        assert_eq!(choice(None).find_preferring_used(&all).unwrap().host, "live");
        assert_eq!(choice(None).find(&all).unwrap_err().message, "shop/data is on left, live; choose one with --node");
        assert_eq!(choice(Some("left")).find(&all).unwrap().host, "left");
    }

    #[test]
    fn open_finds_unused_copies_and_reports_unresponsive_nodes() {
        let all = ListVolumesResponse {
            volumes: vec![copy("live", true), Volume { is_scaled_down: true, ..copy("unused", true) }],
            unanswered: [("down".to_owned(), String::new())].into(),
            ..Default::default()
        };
        assert_eq!(choice(None).find_superseded(&all).unwrap().host, "unused");
        assert_eq!(choice(Some("down")).find_superseded(&all).unwrap_err().code, ErrorCode::Unreachable);
    }

    #[test]
    fn of_two_copies_on_the_named_node_the_unused_one_becomes_valid() {
        let all = ListVolumesResponse { volumes: vec![copy("a", true), copy("a", false)], ..Default::default() };
        assert_eq!(choice(Some("a")).copy_to_use(&all).unwrap(), copy("a", false));
        assert_eq!(choice(None).copy_to_use(&all).unwrap_err().code, ErrorCode::Usage);
    }
}
