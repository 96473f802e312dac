//! Builds the query that asks every node for a project's Docker Compose volumes, and collects the responses.
//!
//! When a deployment is applied for the first time, the same project may already have run under Docker Compose. Its
//! volumes must be found, or the services would silently start without their data. The query also asks which images
//! Compose runs, so that migrating a database does not upgrade it as well.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_types::{DeploymentSpec, Node, PullPolicy};

use super::images::ReportedDigests;
use super::{candidate_projects, fixed_names};
use crate::NodeResponses;

/// What the nodes reported. Each volume is paired with its host.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Volumes of a Compose project that has the deployment's name or the project name that the client sent, and
    /// volumes whose Docker name is a volume's `name:` in the compose file.
    pub(super) project_volumes: Vec<(String, ComposeVolume)>,
    /// Volumes of other projects that Compose ran from the same directory.
    pub(super) from_directory: Vec<(String, ComposeVolume)>,
    /// Volumes of other projects that have the same key (the entry's name under `volumes:`) as one in the spec.
    pub(super) with_same_key: Vec<(String, ComposeVolume)>,
    /// The digests of the images that Compose runs. Contains an entry for every tag that was queried.
    pub(super) digests: ReportedDigests,
    /// The nodes that did not respond.
    pub(super) unresponsive: Vec<Node>,
    /// Whether the caller has a scoped token, in which case other projects must not be named.
    pub(super) is_scoped: bool,
}

impl Findings {
    pub(crate) fn new(query: v1::ComposeVolumesRequest, responses: NodeResponses<v1::ComposeVolumesResponse>) -> Self {
        let digests = query.images.into_iter().map(|tag| (tag, BTreeMap::new())).collect();
        let mut findings = Findings { digests, ..Findings::default() };
        for (node, response) in responses {
            let Ok(response) = response else {
                findings.unresponsive.push(node);
                continue;
            };
            let on_node =
                |volumes: Vec<ComposeVolume>| volumes.into_iter().map(|item| (node.hostname.to_string(), item));
            for (tag, digest) in response.digests {
                findings.digests.entry(tag).or_default().insert(node.hostname.to_string(), digest);
            }
            findings.project_volumes.extend(on_node(response.volumes));
            findings.from_directory.extend(on_node(response.from_folder));
            findings.with_same_key.extend(on_node(response.with_key));
        }
        findings
    }

    /// Keeps only the findings from this node.
    pub(super) fn restrict_to_node(&mut self, hostname: &str) {
        for volumes in [&mut self.project_volumes, &mut self.from_directory, &mut self.with_same_key] {
            volumes.retain(|(host, _)| host == hostname);
        }
        self.digests.values_mut().for_each(|by_host| by_host.retain(|host, _| host == hostname));
        self.unresponsive.retain(|node| node.hostname.as_str() == hostname);
    }

    /// Restricts the findings for a scoped token to the project with the deployment's name. For any other matching
    /// project, the caller learns only whether it has data for these services, so that a database does not silently
    /// start empty.
    pub(super) fn restrict_to_deployment(&mut self, spec: &DeploymentSpec) {
        let names = fixed_names::given_names(spec);
        let is_foreign = |(_, volume): &mut (String, ComposeVolume)| {
            volume.project != spec.name.as_str() && !names.contains(&volume.name)
        };
        self.from_directory.extend(self.project_volumes.extract_if(.., is_foreign));
        // Discard the digests, because Docker may have another deployment's private image under the same tag.
        self.digests.values_mut().for_each(BTreeMap::clear);
        self.is_scoped = true;
    }
}

/// Returns the query to send to every node. `ComposeData::Leave` is `--empty-compose-data`, with which the user
/// declines the Compose data.
pub(super) fn query(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> v1::ComposeVolumesRequest {
    let projects = candidate_projects(spec, request);
    let names = fixed_names::given_names(spec);
    let mut query = v1::ComposeVolumesRequest { projects, names, ..Default::default() };
    // Keep the images that Compose runs, unless the user declines its data, names the deployment with `-p`
    // (`is_second`), or requests the newest images: all of them with `--pull`, or one tag with `pull_policy: always`.
    if request.compose_data() != ComposeData::Leave && !request.is_second && !request.pull {
        let tags = |always: bool| {
            let services =
                spec.services.values().filter(move |item| (item.pull_policy == PullPolicy::Always) == always);
            BTreeSet::from_iter(services.map(|service| &service.container.image))
        };
        query.images.extend(tags(false).difference(&tags(true)).map(|tag| (*tag).clone()));
    }
    // Do not search for similar projects with `-p` (`is_second`). That flag names the project explicitly, and is used
    // to start a second one from the same files.
    if !request.is_second && request.compose_data() != ComposeData::Leave {
        query.folders.extend(request.compose_folders.iter().take(2).cloned());
        query
            .keys
            .extend(spec.volumes.keys().filter(|key| spec.is_self_contained_volume(key)).map(ToString::to_string));
    }
    query
}
