//! Keeps a project that moves in on the images that docker compose has run. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::Lookups;
use jaco_proto::remark_to_wire;
use jaco_proto::v1::remark::Severity;
use jaco_proto::v1::{self, ComposeVolume};
use jaco_types::{DeploymentSpec, ErrorCode, ImageInfo, UserError};

/// For each tag, the digest that each host reports.
pub(super) type Reported = BTreeMap<String, BTreeMap<String, String>>;

/// For each tag, the digests that compose runs. Only the tag of a service with data is listed with none, or with several.
#[derive(Debug, Default)]
pub(crate) struct RunningImages(BTreeMap<String, BTreeSet<String>>);

impl RunningImages {
    /// If there are `volumes` to copy, only the hosts that have them count.
    pub(super) fn new(spec: &DeploymentSpec, reported: Reported, volumes: &[ComposeVolume]) -> Self {
        let has_data = |tag: &str| {
            spec.services.iter().filter(|(_, service)| service.container.image == tag).any(|(name, service)| {
                service.keeps_data() || volumes.iter().any(|volume| volume.service == name.as_str())
            })
        };
        let mut images = BTreeMap::new();
        for (tag, mut by_host) in reported {
            by_host.retain(|host, _| volumes.is_empty() || volumes.iter().any(|volume| volume.host() == host));
            let digests = BTreeSet::from_iter(by_host.into_values());
            let moves_in = !volumes.is_empty() || !digests.is_empty();
            if digests.len() == 1 || (moves_in && has_data(&tag)) {
                images.insert(tag, digests);
            }
        }
        RunningImages(images)
    }

    /// Puts compose's digests in the place of the registry's, and returns a remark for each tag where they may differ.
    ///
    /// Errors: `data_choice_needed` if compose runs several images of a tag on data.
    pub(crate) fn keep_in(&self, lookups: &mut Lookups) -> Result<Vec<v1::Remark>, UserError> {
        let mut remarks = Vec::new();
        let mut remark = |severity, text| {
            remarks.push(remark_to_wire(severity, UserError::new(ErrorCode::ValidationFailed, text)));
        };
        for (tag, answer) in lookups {
            let Some(digests) = self.0.get(tag) else { continue };
            let keeps = format!("{tag} keeps the image that docker compose has run");
            match (Vec::from_iter(digests).as_slice(), &mut *answer) {
                ([digest], Ok(found)) if found.digest == **digest => {}
                // The architectures of the newer image are the best estimate.
                ([digest], Ok(found)) => {
                    found.digest.clone_from(digest);
                    remark(Severity::Note, format!("{keeps}; `jaco apply --pull` takes the registry's"));
                }
                ([digest], Err(why)) => {
                    remark(Severity::Warning, format!("{keeps}, but other nodes may be unable to pull it: {why}"));
                    *answer = Ok(ImageInfo { digest: (*digest).clone(), architectures: BTreeSet::new() });
                }
                ([], _) => remark(
                    Severity::Warning,
                    format!(
                        "JACO cannot tell which image of {tag} docker compose has run, so a newer one may start on the \
                         copy of its data. If that is a database, name its version in the tag"
                    ),
                ),
                (several, _) => {
                    let several = Vec::from_iter(several.iter().map(|digest| digest.as_str())).join(" and ");
                    let text = format!(
                        "docker compose runs different images of {tag} on several nodes: {several}. Write the one \
                         that fits the data as `image: {tag}@DIGEST`, or apply with `--pull` to take the registry's"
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

    /// The pin of `db:1` and the remarks, when hosts report these digests, and `with_data` have a volume to copy.
    fn moved_in(reported: &[(&str, &str)], with_data: &[&str], lookup: Result<&str, &str>) -> (String, String) {
        let spec = jaco_testkit::deployment_spec("notes", [("db", jaco_testkit::service("db:1", 1))]);
        let by_host = reported.iter().map(|(host, digest)| ((*host).to_owned(), (*digest).to_owned())).collect();
        let volumes = Vec::from_iter(with_data.iter().map(|host| ComposeVolume {
            service: "db".into(),
            copy: Some(v1::VolumeOnNode { host: (*host).into(), ..Default::default() }),
            ..Default::default()
        }));
        let lookup = lookup.map(|digest| ImageInfo { digest: digest.into(), architectures: BTreeSet::new() });
        let mut lookups = Lookups::from([("db:1".into(), lookup.map_err(str::to_owned))]);
        let said = match RunningImages::new(&spec, [("db:1".into(), by_host)].into(), &volumes).keep_in(&mut lookups) {
            Ok(remarks) => remarks.into_iter().map(|remark| remark.message).collect(),
            Err(refusal) => format!("refuses: {}", refusal.message),
        };
        (lookups["db:1"].clone().map(|found| found.digest).unwrap_or_default(), said)
    }

    #[test]
    fn only_the_nodes_with_the_data_decide_on_the_image_and_they_must_agree() {
        let reported = [("a", "old"), ("b", "newer")];
        assert_eq!(moved_in(&reported, &["a"], Ok("newest")).0, "old");
        let (_, said) = moved_in(&reported, &["a", "b"], Ok("newest"));
        assert!(said.starts_with("refuses") && said.contains("newer and old"), "{said}");
        assert_eq!(moved_in(&reported, &[], Ok("newest")), ("newest".into(), String::new()), "without data");
    }

    #[test]
    fn the_image_is_kept_while_its_registry_does_not_answer() {
        let (pin, said) = moved_in(&[("a", "old")], &["a"], Err("no such host"));
        assert!(pin == "old" && said.contains("no such host"), "{pin} {said}");
    }

    #[test]
    fn an_unknown_image_gets_a_warning_if_data_moves_in() {
        let (pin, said) = moved_in(&[], &["a"], Ok("newest"));
        assert!(pin == "newest" && said.contains("cannot tell which image"), "{pin} {said}");
        assert_eq!(moved_in(&[], &[], Ok("newest")).1, "");
    }
}
