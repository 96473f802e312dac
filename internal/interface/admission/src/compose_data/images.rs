//! Pins a migrated project to the images that it ran under Docker Compose. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::Lookups;
use jaco_proto::remark_to_wire;
use jaco_proto::v1::remark::Severity;
use jaco_proto::v1::{self, ComposeVolume};
use jaco_types::{DeploymentSpec, ErrorCode, ImageInfo, UserError};

/// For each tag, the digest that each host reports.
pub(super) type ReportedDigests = BTreeMap<String, BTreeMap<String, String>>;

/// The images that Compose runs for each tag. A tag with exactly one digest is always listed. A tag with no digest or
/// several digests is listed only if a stateful service uses it.
#[derive(Debug, Default)]
pub struct RunningImages(BTreeMap<String, RunningImage>);

#[derive(Debug)]
struct RunningImage {
    /// Maps each digest to one of the hosts that run it.
    hosts: BTreeMap<String, String>,
    has_data: bool,
}

impl RunningImages {
    /// Collects the digests that the hosts reported. If there are `volumes` to copy, only some hosts count for a tag:
    /// those with volumes of the services that use the tag or, if these services have none, those with any of
    /// `volumes`.
    pub(super) fn new(spec: &DeploymentSpec, reported: ReportedDigests, volumes: &[ComposeVolume]) -> Self {
        let mut images = BTreeMap::new();
        for (tag, mut by_host) in reported {
            let services = || spec.services.iter().filter(|(_, service)| service.container.image == tag);
            let is_service_volume =
                |volume: &&ComposeVolume| services().any(|(name, _)| volume.service == name.as_str());
            let service_volumes = Vec::from_iter(volumes.iter().filter(is_service_volume));
            let has_data = !service_volumes.is_empty() || services().any(|(_, service)| service.keeps_data());
            let relevant_volumes = if service_volumes.is_empty() { Vec::from_iter(volumes) } else { service_volumes };
            by_host.retain(|host, _| {
                relevant_volumes.is_empty() || relevant_volumes.iter().any(|volume| volume.host() == host)
            });
            let hosts = BTreeMap::from_iter(by_host.into_iter().map(|(host, digest)| (digest, host)));
            let is_migrating = !volumes.is_empty() || !hosts.is_empty();
            if hosts.len() == 1 || (is_migrating && has_data) {
                images.insert(tag, RunningImage { hosts, has_data });
            }
        }
        RunningImages(images)
    }

    /// Replaces the registry's digests with those that Compose ran, and returns a note or warning for each tag where
    /// they may differ.
    ///
    /// Errors: `data_choice_needed` if Compose runs several images for a tag of a stateful service.
    pub fn override_lookups(&self, lookups: &mut Lookups) -> Result<Vec<v1::Remark>, UserError> {
        let mut remarks = Vec::new();
        let mut remark = |severity, text| {
            remarks.push(remark_to_wire(severity, UserError::new(ErrorCode::ValidationFailed, text)));
        };
        for (tag, lookup) in lookups {
            let Some(RunningImage { hosts, has_data }) = self.0.get(tag) else { continue };
            let kept_message = format!("{tag} stays on the image that it ran under Docker Compose");
            match (Vec::from_iter(hosts.keys()).as_slice(), &mut *lookup) {
                ([digest], Ok(found)) if found.digest == **digest => {}
                // Replace only the digest. The architectures of the registry's newer image are the best estimate for
                // the old one.
                ([digest], Ok(found)) => {
                    found.digest.clone_from(digest);
                    remark(
                        Severity::Note,
                        format!("{kept_message}; run `jaco apply --pull` to use the current registry image"),
                    );
                }
                // Ignore a failed registry lookup for a stateless service, because each node may have built its own
                // image.
                ([_], Err(_)) if !has_data => {}
                ([digest], Err(reason)) => {
                    remark(
                        Severity::Warning,
                        format!("{kept_message}, but other nodes may be unable to pull it: {reason}"),
                    );
                    *lookup = Ok(ImageInfo { digest: (*digest).clone(), architectures: BTreeSet::new() });
                }
                ([], _) => remark(
                    Severity::Warning,
                    format!(
                        "cannot determine which image Docker Compose ran for {tag}, so a newer one may start on the \
                         copied data. If this is a database, specify its version in the tag"
                    ),
                ),
                (_, _) => {
                    let alternatives = Vec::from_iter(hosts.iter().map(|(digest, host)| format!("{digest} on {host}")));
                    let alternatives = alternatives.join(" and ");
                    let text = format!(
                        "Docker Compose runs different images for {tag} on different nodes: {alternatives}. Specify the \
                         one that matches the data as `image: {tag}@DIGEST`, or apply with `--pull` to use the \
                         current registry image"
                    );
                    return Err(UserError::new(ErrorCode::DataChoiceNeeded, text));
                }
            }
        }
        Ok(remarks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pinned digest of `db:1` and the messages, when hosts report these digests and the `with_data` hosts
    /// have a volume to copy.
    fn migrate(reported: &[(&str, &str)], with_data: &[&str], lookup: Result<&str, &str>) -> (String, String) {
        let spec = jaco_testkit::deployment_spec("notes", [("db", jaco_testkit::service("db:1", 1))]);
        let by_host = reported.iter().map(|(host, digest)| ((*host).to_owned(), (*digest).to_owned())).collect();
        let of_another_service = with_data.first().map(|_| ("web", "b"));
        let volumes = with_data.iter().map(|host| ("db", *host)).chain(of_another_service);
        let volumes = Vec::from_iter(volumes.map(|(service, host)| ComposeVolume {
            service: service.into(),
            copy: Some(v1::VolumeOnNode { host: host.into(), ..Default::default() }),
            ..Default::default()
        }));
        let lookup = lookup.map(|digest| ImageInfo { digest: digest.into(), architectures: BTreeSet::new() });
        let mut lookups = Lookups::from([("db:1".into(), lookup.map_err(str::to_owned))]);
        let messages = match RunningImages::new(&spec, [("db:1".into(), by_host)].into(), &volumes)
            .override_lookups(&mut lookups)
        {
            Ok(remarks) => remarks.into_iter().map(|remark| remark.message).collect(),
            Err(error) => format!("refuses: {}", error.message),
        };
        (lookups["db:1"].clone().map(|found| found.digest).unwrap_or_default(), messages)
    }

    #[test]
    fn only_the_nodes_with_the_data_decide_on_the_image_and_they_must_agree() {
        let reported = [("a", "old"), ("b", "newer")];
        assert_eq!(migrate(&reported, &["a"], Ok("newest")).0, "old");
        let (_, messages) = migrate(&reported, &["a", "b"], Ok("newest"));
        assert!(messages.starts_with("refuses") && messages.contains("newer on b and old on a"), "{messages}");
        assert_eq!(migrate(&reported, &[], Ok("newest")), ("newest".into(), String::new()), "without data");
    }

    #[test]
    fn the_image_is_kept_while_its_registry_is_unreachable() {
        let (pin, messages) = migrate(&[("a", "old")], &["a"], Err("no such host"));
        assert!(pin == "old" && messages.contains("no such host"), "{pin} {messages}");
        assert_eq!(migrate(&[("a", "old")], &[], Err("no such host")), Default::default(), "without data");
    }

    #[test]
    fn an_unknown_image_causes_a_warning_if_data_is_migrated() {
        let (pin, messages) = migrate(&[], &["a"], Ok("newest"));
        assert!(pin == "newest" && messages.contains("cannot determine which image"), "{pin} {messages}");
        assert_eq!(migrate(&[], &[], Ok("newest")).1, "");
    }
}
