//! Finds the volume copy that a command refers to, without side effects.
//!
//! A *copy* is the data of a volume on one node. It is *outdated* if another copy has superseded it, for example after
//! a move or restore, and *diverged* if it also has writes that no other copy has. It is *missing* if the cluster has a
//! record of it, but its data is gone or its node is down. `jaco volume list` calls a copy *unused* if scaling down
//! removed its replicas.

use clap::Args;
use jaco_proto::v1::replicated_volume::Copy;
use jaco_proto::v1::{ListVolumesResponse, Volume};
use jaco_types::{DeploymentName, ErrorCode, UserError, VolumeName, VolumeSpec};

use crate::view::volume::name;

/// Selects a volume copy by name and node.
#[derive(Debug, Args)]
pub struct VolumeSelector {
    /// Name from `jaco volume list`: shop/db (volume db of deployment shop), shop/./data (its bind mount ./data) or
    /// shop/cache-0:/data (the anonymous volume or file at /data in replica cache-0). `use` and `start-empty` also
    /// accept a host path.
    volume: String,
    /// Node that holds the volume, if it exists on several nodes.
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
    // A daemon older than 0.0.4 sends only `host`, the display name, which may end in "(removed)".
    let hostname =
        if volume.hostname.is_empty() { volume.host.trim_end_matches(" (removed)") } else { &volume.hostname };
    node.is_none_or(|node| node.eq_ignore_ascii_case(hostname))
}

fn hosts(copies: &[&Volume]) -> String {
    Vec::from_iter(copies.iter().map(|volume| volume.host.as_str())).join(", ")
}

impl VolumeSelector {
    /// Returns the volume's copies on all nodes.
    fn copies<'a>(&self, listing: impl Iterator<Item = &'a Volume> + Clone) -> Vec<&'a Volume> {
        let given = &self.volume;
        // If no volume has this name, read `shop/data` as `shop/./data`, the bind mount `./data` of deployment `shop`.
        let wanted = if listing.clone().any(|volume| name(volume) == *given) {
            given.clone()
        } else {
            given.replacen('/', "/./", 1)
        };
        listing.filter(|volume| name(volume) == wanted || volume.engine_name == *given).collect()
    }

    fn not_found(&self) -> UserError {
        let location = self.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
        let advice = if self.volume.starts_with('/') {
            "only `use` and `start-empty` accept a host path, and only after a service has written to it"
        } else {
            "run `jaco volume list` to list volumes"
        };
        let text = format!("volume {} not found{location}; {advice}", self.volume);
        UserError::new(ErrorCode::VolumeNotFound, text)
    }

    /// Returns the single copy that matches the name and the node.
    pub(super) fn find<'a>(&self, listing: &'a [Volume]) -> Result<&'a Volume, UserError> {
        self.single(&self.candidates(listing))
    }

    /// Like [`Self::find`], but prefers the copy in use over copies that a move left behind. An outdated copy requires
    /// `--node`.
    pub(super) fn find_preferring_used<'a>(&self, listing: &'a [Volume]) -> Result<&'a Volume, UserError> {
        let mut matching = self.candidates(listing);
        if matching.iter().any(|volume| !volume.services.is_empty()) {
            matching.retain(|volume| !volume.services.is_empty());
        }
        let single = self.single(&matching)?;
        if single.is_older && self.node.is_none() {
            let text =
                format!("only an outdated copy of {} exists; pass `--node {}` to select it", self.volume, single.host);
            return Err(UserError::new(ErrorCode::Usage, text));
        }
        Ok(single)
    }

    /// Like [`Self::find`], but searches only the copies that are diverged, outdated or left over from scaling down.
    pub(super) fn find_superseded<'a>(&self, listing: &'a ListVolumesResponse) -> Result<&'a Volume, UserError> {
        let is_named = |host: &&String| self.node.as_ref().is_some_and(|node| node.eq_ignore_ascii_case(host));
        if let Some(host) = listing.unanswered.keys().find(is_named) {
            let text = format!("{host} is not responding; run `jaco volume open` again when the node is back");
            return Err(UserError::new(ErrorCode::Unreachable, text));
        }
        let matching = self.candidates(&listing.volumes);
        let superseded =
            Vec::from_iter(matching.iter().copied().filter(|volume| volume.is_older || volume.is_scaled_down));
        if superseded.is_empty() && !matching.is_empty() {
            let text = format!(
                "{} has no copy on {} that is diverged, outdated or left over from scaling down; see \
                 `jaco volume list`",
                self.volume,
                hosts(&matching)
            );
            return Err(UserError::new(ErrorCode::VolumeNotFound, text));
        }
        self.single(&superseded)
    }

    fn candidates<'a>(&self, listing: &'a [Volume]) -> Vec<&'a Volume> {
        let mut matching = self.copies(listing.iter());
        matching.retain(|volume| is_on(volume, self.node.as_deref()));
        matching
    }

    fn single<'a>(&self, matching: &[&'a Volume]) -> Result<&'a Volume, UserError> {
        let usage = |text: String| Err(UserError::new(ErrorCode::Usage, text));
        match matching[..] {
            [single] => Ok(single),
            [] => Err(self.not_found()),
            [first, ..] if matching.iter().all(|volume| volume.host == first.host) => {
                let names = Vec::from_iter(matching.iter().map(|volume| volume.engine_name.as_str())).join(", ");
                usage(format!(
                    "{} has several copies of {}; specify one of these names instead: {names}",
                    first.host, self.volume
                ))
            }
            _ => usage(format!("{} is on {}; choose one with --node", self.volume, hosts(matching))),
        }
    }

    /// Returns the error for a command that needs an existing copy, if a matching copy is missing.
    pub(super) fn missing_error(&self, listing: &ListVolumesResponse) -> Option<UserError> {
        let copy = self.copies(listing.missing.iter()).into_iter().find(|copy| is_on(copy, self.node.as_deref()))?;
        let text = format!(
            "{} on {} is missing, or its node is down; replace that copy with `jaco volume restore` or `use`, or \
             abandon it with `start-empty`",
            name(copy),
            copy.host
        );
        Some(UserError::new(ErrorCode::VolumeNotFound, text))
    }

    /// Returns any copy of the volume, even a missing one.
    pub(super) fn any_copy<'a>(&self, listing: &'a ListVolumesResponse) -> Result<&'a Volume, UserError> {
        self.copies(listing.missing.iter().chain(&listing.volumes).chain(&listing.paths))
            .first()
            .copied()
            .ok_or_else(|| self.not_found())
    }

    /// Returns the selected copy of a replicated volume, which is the primary's unless `--node` is given. `divergence`
    /// is set for a diverged one. Returns `None` if the node has a plain volume of that name.
    pub(super) fn replicated_copy(&self, listing: &ListVolumesResponse) -> Option<Volume> {
        let mut copies = Vec::new();
        for volume in listing.replicated.iter().filter(|volume| volume.state != "enabling") {
            let is_selected = |copy: &&Copy| self.node.is_some() || copy.role == "primary";
            copies.extend(volume.copies.iter().filter(is_selected).map(|copy| Volume {
                engine_name: if copy.role == "primary" { &volume.engine_name } else { &copy.name }.clone(),
                deployment: volume.deployment.clone(),
                source: volume.source.clone(),
                host: copy.host.clone(),
                divergence: (copy.role == "diverged").then(Default::default),
                ..Volume::default()
            }));
        }
        let copy = self.candidates(&copies).into_iter().max_by_key(|copy| copy.divergence.is_some())?;
        let is_plain = |other: &&Volume| other.host == copy.host && (other.is_older || other.is_unassigned);
        (!self.candidates(&listing.volumes).iter().any(is_plain)).then(|| copy.clone())
    }

    /// Returns the copy that `volume use` selects. For a host path, `--node` is required and may name any node, even
    /// one that has no recorded copy.
    pub(super) fn copy_to_use(&self, listing: &ListVolumesResponse) -> Result<Volume, UserError> {
        if let Some(known) = self.copies(listing.paths.iter()).pop() {
            let text = format!("use --node to specify the node that has the data in {}", self.volume);
            let host = self.node.clone().ok_or_else(|| UserError::new(ErrorCode::Usage, text))?;
            return Ok(Volume { host, ..known.clone() });
        }
        let error = match self.find(&listing.volumes) {
            Ok(single) => return Ok(single.clone()),
            Err(error) => error,
        };
        // Several copies of an anonymous volume can be on one node. In that case, the user must mean the copy that no
        // service mounts.
        let unused = Vec::from_iter(listing.volumes.iter().filter(|copy| copy.services.is_empty()).cloned());
        if self.node.is_some()
            && let Ok(single) = self.find(&unused)
        {
            return Ok(single.clone());
        }
        Err(error)
    }

    /// Returns the volume to create on `--node` for a restore that precedes the deployment's first `jaco apply`.
    /// Returns `None` without `--node`, or if the cluster already knows the name.
    pub(super) fn for_first_apply(&self, listing: &ListVolumesResponse) -> Option<Volume> {
        let (deployment, key) = self.volume.split_once('/')?;
        let deployment = DeploymentName::new(deployment).ok()?;
        let key = VolumeName::new(key).ok()?;
        let is_known = !self.copies(listing.missing.iter().chain(&listing.volumes)).is_empty();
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
    pub(super) fn not_yet_created(&self, listing: &ListVolumesResponse) -> Result<Option<Volume>, UserError> {
        let Some(volume) = self.copies(listing.not_made.iter()).pop() else { return Ok(None) };
        let text = format!("{} does not exist on any node yet; use --node to specify where to create it", self.volume);
        let host = self.node.clone().ok_or_else(|| UserError::new(ErrorCode::VolumeNotFound, text))?;
        Ok(Some(Volume { host, ..volume.clone() }))
    }

    /// Returns the copy that a restore creates to replace a missing one, or `None` if the restore targets an existing
    /// copy.
    pub(super) fn replacement_for_missing<'a>(
        &'a self,
        listing: &'a ListVolumesResponse,
        instead_of: Option<&str>,
    ) -> Result<Option<Replacement<'a>>, UserError> {
        let node = self.node.as_deref();
        let usage = |text: String| Err(UserError::new(ErrorCode::Usage, text));
        // Match by Docker volume name. Commands call a copy `<deployment>/<key>`, so the copies of one Docker volume
        // have different names if different deployments created them.
        let same_name = self.copies(listing.missing.iter().chain(&listing.volumes));
        let is_selected = |volume: &&Volume| same_name.iter().any(|copy| copy.engine_name == volume.engine_name);
        let [mut missing, present] =
            [&listing.missing, &listing.volumes].map(|copies| Vec::from_iter(copies.iter().filter(is_selected)));
        let selects_copy_in_use =
            node.is_some() && present.iter().any(|volume| is_on(volume, node) && !volume.services.is_empty());
        if instead_of.is_none() && (missing.is_empty() || selects_copy_in_use) {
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
                "--instead-of must name a node whose copy of {} is missing; see `jaco volume list`",
                self.volume
            )),
            _ if selects_copy_in_use => {
                usage("the node given with --node stores the data of another replica; choose another node".to_owned())
            }
            ([single], Some(node)) => Ok(Some(Replacement { missing: single, host: node })),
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
        let listing =
            ListVolumesResponse { volumes, missing: vec![copy("a", true), copy("b", true)], ..Default::default() };
        let replaced = |node, instead_of| {
            let choice = choice(node);
            let matching = choice.replacement_for_missing(&listing, instead_of).map_err(|error| error.code)?;
            Ok(matching.map(|Replacement { missing, host }| format!("{} on {host}", missing.host)))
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
        let listing = [copy("left", false)];
        assert_eq!(choice(None).find_preferring_used(&listing).unwrap_err().code, ErrorCode::Usage);
        assert!(choice(Some("left")).find_preferring_used(&listing).is_ok());
    }

    #[test]
    fn of_several_copies_the_one_in_use_is_taken_only_where_it_is_preferred() {
        let listing = [copy("left", false), copy("live", true)];
        assert_eq!(choice(None).find_preferring_used(&listing).unwrap().host, "live");
        assert_eq!(
            choice(None).find(&listing).unwrap_err().message,
            "shop/data is on left, live; choose one with --node"
        );
        assert_eq!(choice(Some("left")).find(&listing).unwrap().host, "left");
    }

    #[test]
    fn open_finds_unused_copies_and_reports_unresponsive_nodes() {
        let listing = ListVolumesResponse {
            volumes: vec![copy("live", true), Volume { is_scaled_down: true, ..copy("unused", true) }],
            unanswered: [("down".to_owned(), String::new())].into(),
            ..Default::default()
        };
        assert_eq!(choice(None).find_superseded(&listing).unwrap().host, "unused");
        assert_eq!(choice(Some("down")).find_superseded(&listing).unwrap_err().code, ErrorCode::Unreachable);
    }

    /// `volume use` selects the copy that no service mounts, to make it the current one.
    #[test]
    fn of_two_copies_on_the_named_node_the_unused_one_becomes_valid() {
        let listing = ListVolumesResponse { volumes: vec![copy("a", true), copy("a", false)], ..Default::default() };
        assert_eq!(choice(Some("a")).copy_to_use(&listing).unwrap(), copy("a", false));
        assert_eq!(choice(None).copy_to_use(&listing).unwrap_err().code, ErrorCode::Usage);
    }
}
