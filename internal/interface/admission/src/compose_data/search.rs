//! Builds the query for the Docker Compose volumes that a first apply may refer to, and collects the responses.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_types::{DeploymentSpec, Node, PullPolicy};

use super::images::Reported;
use super::{fixed_names, projects};
use crate::NodeResponses;

/// What the nodes have told, each volume with its host.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The volumes of the project's names, and those with a `name:` of the spec.
    pub(super) own: Vec<(String, ComposeVolume)>,
    /// Those of other projects that compose has run from the same folder.
    pub(super) from_folder: Vec<(String, ComposeVolume)>,
    /// Those of other projects that have a key of the spec.
    pub(super) with_key: Vec<(String, ComposeVolume)>,
    /// Has every tag that the nodes were asked about.
    pub(super) digests: Reported,
    /// The nodes that have not answered.
    pub(super) silent: Vec<Node>,
    /// The caller has a limit, so no other project may be named to it.
    pub(super) is_limited: bool,
}

impl Findings {
    pub(crate) fn new(query: v1::ComposeVolumesRequest, responses: NodeResponses<v1::ComposeVolumesResponse>) -> Self {
        let digests = query.images.into_iter().map(|tag| (tag, BTreeMap::new())).collect();
        let mut findings = Findings { digests, ..Findings::default() };
        for (node, response) in responses {
            let Ok(response) = response else {
                findings.silent.push(node);
                continue;
            };
            let on_node = |volumes: Vec<ComposeVolume>| volumes.into_iter().map(|one| (node.hostname.to_string(), one));
            for (tag, digest) in response.digests {
                findings.digests.entry(tag).or_default().insert(node.hostname.to_string(), digest);
            }
            findings.own.extend(on_node(response.volumes));
            findings.from_folder.extend(on_node(response.from_folder));
            findings.with_key.extend(on_node(response.with_key));
        }
        findings
    }

    /// Leaves what is on this node.
    pub(super) fn keep_to_node(&mut self, hostname: &str) {
        for volumes in [&mut self.own, &mut self.from_folder, &mut self.with_key] {
            volumes.retain(|(host, _)| host == hostname);
        }
        self.digests.values_mut().for_each(|by_host| by_host.retain(|host, _| host == hostname));
        self.silent.retain(|node| node.hostname.as_str() == hostname);
    }

    /// Leaves an identity with a limit the project of the deployment's name. Of one by its other name, or from its folder, it
    /// learns only whether that has data for these services: else a database would start empty beside that.
    pub(super) fn keep_to_deployment(&mut self, spec: &DeploymentSpec) {
        let names = fixed_names::given_names(spec);
        let is_foreign = |(_, volume): &mut (String, ComposeVolume)| {
            volume.project != spec.name.as_str() && !names.contains(&volume.name)
        };
        self.from_folder.extend(self.own.extract_if(.., is_foreign));
        // The engine may have another deployment's private image under such a tag.
        self.digests.values_mut().for_each(BTreeMap::clear);
        self.is_limited = true;
    }
}

pub(super) fn question(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> v1::ComposeVolumesRequest {
    let projects = projects(spec, request);
    let names = fixed_names::given_names(spec);
    let mut question = v1::ComposeVolumesRequest { projects, names, ..Default::default() };
    if request.compose_data() != ComposeData::Leave && !request.is_second && !request.pull {
        let tags = |always: bool| {
            let services = spec.services.values().filter(move |one| (one.pull_policy == PullPolicy::Always) == always);
            BTreeSet::from_iter(services.map(|service| &service.container.image))
        };
        question.images.extend(tags(false).difference(&tags(true)).map(|tag| (*tag).clone()));
    }
    // `-p` names the project, and is there to start another one from the same files.
    if !request.is_second && request.compose_data() != ComposeData::Leave {
        question.folders.extend(request.compose_folders.iter().take(2).cloned());
        question.keys.extend(spec.volumes.keys().filter(|key| spec.holds_its_data(key)).map(ToString::to_string));
    }
    question
}
