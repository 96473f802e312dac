//! Expands placeholders such as `{{ .Replica.Index }}` with the values of one replica. Any other text in braces is left
//! unchanged.

use std::ops::Range;

use super::{ContainerSpec, DeploymentSpec, Mount, Templates};
use crate::{DeploymentName, ReplicaDesired, ReplicaIndex, ServiceName, VolumeName};

/// A value that a template can refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Placeholder {
    Index,
    /// Swarm's task slot, which starts at 1.
    Slot,
    Id,
    Node,
    Service,
    Deployment,
    /// The comma-separated names of the other replicas.
    Peers,
}

impl Placeholder {
    /// The short forms `.ID` and `.Node` are deliberately omitted, because commands such as `docker ps --format` use
    /// them.
    const NAMES: [(&str, Placeholder); 9] = [
        (".Replica.Index", Placeholder::Index),
        (".Replica.ID", Placeholder::Id),
        (".Replica.Node", Placeholder::Node),
        (".Replica.Service", Placeholder::Service),
        (".Replica.Deployment", Placeholder::Deployment),
        (".Replica.Peers", Placeholder::Peers),
        (".Task.Slot", Placeholder::Slot),
        (".Node.Hostname", Placeholder::Node),
        (".Service.Name", Placeholder::Service),
    ];

    /// Returns the placeholders in `text`, with their byte ranges.
    pub fn find(text: &str) -> impl Iterator<Item = (Range<usize>, Placeholder)> {
        text.match_indices('{').filter_map(|(start, _)| {
            let inner = text[start..].strip_prefix("{{")?.trim_start();
            Self::NAMES.into_iter().find_map(|(name, placeholder)| {
                let rest = inner.strip_prefix(name)?.trim_start().strip_prefix("}}")?;
                Some((start..text.len() - rest.len(), placeholder))
            })
        })
    }

    /// Whether `text` contains a placeholder.
    pub fn is_in(text: &str) -> bool {
        Self::find(text).next().is_some()
    }

    /// Returns `text` with each placeholder replaced by its value.
    pub fn expand(text: &str, value: impl Fn(Placeholder) -> String) -> String {
        let mut expanded = String::new();
        let mut consumed = 0;
        for (range, placeholder) in Self::find(text) {
            expanded += &text[consumed..range.start];
            expanded += &value(placeholder);
            consumed = range.end;
        }
        expanded + &text[consumed..]
    }

    /// Returns the placeholder's canonical name.
    fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, known)| *known == self).map_or("", |(name, _)| name)
    }

    /// Returns the value for a replica of a service with this replica count.
    pub fn value(self, replica: &ReplicaDesired, replicas: u32) -> String {
        let ReplicaDesired { deployment, service, index, hostname, .. } = replica;
        match self {
            // Use the record's own ID, because a standby replica's ID has a suffix.
            Placeholder::Id => replica.id.to_string(),
            Placeholder::Peers => {
                let peers = (0..replicas).filter(|other| ReplicaIndex::Index(*other) != *index);
                Vec::from_iter(peers.map(|other| format!("{deployment}-{service}-{other}"))).join(",")
            }
            Placeholder::Index
            | Placeholder::Slot
            | Placeholder::Node
            | Placeholder::Service
            | Placeholder::Deployment => self.value_in_name(deployment, service, index, hostname.as_str()),
        }
    }

    /// Returns the value for use in a path or volume name, even for a replica that does not currently exist. `Peers` is
    /// not allowed in such names, and expands to an empty string.
    pub fn value_in_name(
        self,
        deployment: &DeploymentName,
        service: &ServiceName,
        index: &ReplicaIndex,
        host: &str,
    ) -> String {
        match (self, index) {
            (Placeholder::Slot, ReplicaIndex::Index(index)) => index.saturating_add(1).to_string(),
            (Placeholder::Index | Placeholder::Slot, index) => index.to_string(),
            (Placeholder::Id, _) => format!("{deployment}-{service}-{index}"),
            (Placeholder::Node, _) => host.to_owned(),
            (Placeholder::Service, _) => service.to_string(),
            (Placeholder::Deployment, _) => deployment.to_string(),
            (Placeholder::Peers, _) => String::new(),
        }
    }

    /// Whether `name` could be an expansion of `text`, judging by the parts before the first placeholder and after the
    /// last.
    pub fn may_expand_to(text: &str, name: &str) -> bool {
        match Self::find(text).map(|(range, _)| range).reduce(|first, last| first.start..last.end) {
            Some(range) => {
                name.strip_prefix(&text[..range.start]).is_some_and(|rest| rest.ends_with(&text[range.end..]))
            }
            None => text == name,
        }
    }

    /// Whether `text` expands differently for replicas of one service on the same node.
    pub fn varies_by_replica(text: &str) -> bool {
        Self::find(text).any(|(_, found)| matches!(found, Placeholder::Index | Placeholder::Slot | Placeholder::Id))
    }
}

impl ContainerSpec {
    /// Returns the values that may contain placeholders.
    pub fn template_texts(&mut self) -> impl Iterator<Item = &mut String> {
        let paths = self.mounts.iter_mut().flat_map(|mount| match mount {
            Mount::Bind { source, target, .. } => [Some(source), Some(target)],
            Mount::Volume { subpath, target, .. } => [subpath.as_mut(), Some(target)],
            Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => [None, None],
        });
        let arguments = self.command.iter_mut().chain(&mut self.entrypoint).flatten();
        arguments
            .chain(self.environment.values_mut())
            .chain(self.labels.values_mut())
            .chain(&mut self.hostname)
            .chain(paths.flatten())
    }
}

impl DeploymentSpec {
    /// Returns the replica whose placeholder values a job or one-off container uses. This is the service's first
    /// replica, because the container works on that replica's data.
    pub fn first_replica(&self, run: &ReplicaDesired) -> ReplicaDesired {
        let service = self
            .services
            .get(&run.service)
            .and_then(|service| service.job.as_ref()?.copy_of.clone())
            .unwrap_or_else(|| run.service.clone());
        let is_global =
            self.services.get(&service).is_some_and(|service| service.placement == super::Placement::Global);
        let index = if is_global { ReplicaIndex::Host(run.hostname.clone()) } else { ReplicaIndex::Index(0) };
        let id = format!("{}-{service}-{index}", self.name).parse().unwrap_or_else(|_| run.id.clone());
        ReplicaDesired { id, service, index, ..run.clone() }
    }

    /// Expands the placeholders in a service and in volume names with the values of a replica.
    pub fn expand_templates(&mut self, service: &ServiceName, replica: &ReplicaDesired) {
        let replicas =
            self.services.get(&replica.service).map_or(0, |service| service.replicas.min(Templates::MAX_PEERS));
        let texts = self.services.get_mut(service).into_iter().flat_map(|service| service.container.template_texts());
        for text in texts.chain(self.volumes.values_mut().filter_map(|volume| volume.literal_name.as_mut())) {
            *text = Placeholder::expand(text, |placeholder| placeholder.value(replica, replicas));
        }
    }

    /// Returns a volume's Docker name with only the deployment-specific parts expanded. Two deployments can therefore
    /// use the same name template and still have different patterns.
    pub fn volume_pattern(&self, key: &VolumeName) -> String {
        Placeholder::expand(&self.engine_volume(key), |placeholder| match placeholder {
            Placeholder::Deployment => self.name.to_string(),
            Placeholder::Id => format!("{}-{{{{ .Replica.ID }}}}", self.name),
            other => format!("{{{{ {} }}}}", other.name()),
        })
    }

    /// Whether the Docker volume with this name belongs to this key of the compose file's `volumes`. With placeholders,
    /// one key can match many volumes.
    pub fn is_volume_of(&self, key: &VolumeName, volume: &str) -> bool {
        Placeholder::may_expand_to(&self.volume_pattern(key), volume)
    }

    /// Returns a path or volume name, expanded as for the replica's container.
    pub fn expand_for(&self, replica: &ReplicaDesired, text: &str) -> String {
        let first = replica.is_run().then(|| self.first_replica(replica));
        Placeholder::expand(text, |placeholder| placeholder.value(first.as_ref().unwrap_or(replica), 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_placeholders_are_filled() {
        let expand = |text| Placeholder::expand(text, |placeholder| format!("<{placeholder:?}>"));
        assert_eq!(expand("ä{{ .Replica.Index }}-{{{.Task.Slot}}}"), "ä<Index>-{<Slot>}");
        for text in ["{{.ID}}", "{{ .Replica.Indexes }}", "{{ .Replica.ID", "{{{{}}", "{{ index .Labels \"a\" }}"] {
            assert_eq!(expand(text), text);
        }
    }

    #[test]
    fn fuzz_placeholders() {
        jaco_fuzz::fuzz(["a-{{.Task.Slot}}-{{ .Node.Hostname }}ä{{", "{{.Service.Name}}}}"], |data| {
            let text = String::from_utf8_lossy(data);
            let replaced: usize = Placeholder::find(&text).map(|(range, _)| range.len()).sum();
            assert_eq!(Placeholder::expand(&text, |_| String::new()).len(), text.len() - replaced);
        });
    }
}
