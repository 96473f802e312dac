//! Combines replica containers and sandbox containers into the single list that [`crate::Logs::follow`] takes.
//! Does no I/O.
//!
//! The stored read positions of containers that are missing from the list are deleted, so no list is produced until the
//! replicas are known.

use jaco_types::LoggedContainer;

/// The containers whose logs are stored.
#[derive(Debug, Default)]
pub struct FollowedContainers {
    /// `None` until [`Self::set_replicas`] is first called.
    replicas: Option<Vec<LoggedContainer>>,
    sandboxes: Vec<LoggedContainer>,
}

impl FollowedContainers {
    /// Sets the containers of all replicas, and returns the list to follow.
    pub fn set_replicas(&mut self, replicas: Vec<LoggedContainer>) -> Vec<LoggedContainer> {
        let all = [replicas.as_slice(), &self.sandboxes].concat();
        self.replicas = Some(replicas);
        all
    }

    /// Sets the containers of all sandboxes. Returns the list to follow, if it is available and has changed.
    pub fn set_sandboxes(&mut self, sandboxes: Vec<LoggedContainer>) -> Option<Vec<LoggedContainer>> {
        if self.sandboxes == sandboxes {
            return None;
        }
        self.sandboxes = sandboxes;
        Some([self.replicas.as_deref()?, &self.sandboxes].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn containers(ids: &[&str]) -> Vec<LoggedContainer> {
        let container = |id: &&str| LoggedContainer {
            id: (*id).to_owned(),
            deployment: "shop".parse().unwrap(),
            service: "web".parse().unwrap(),
            replica: "shop-web-0".parse().unwrap(),
            revision: None,
            started_at_ms: 1,
            is_up: true,
            has_log: true,
        };
        ids.iter().map(container).collect()
    }

    #[test]
    fn sandboxes_are_followed_with_the_replicas_and_never_before_them() {
        let mut followed = FollowedContainers::default();
        assert_eq!(followed.set_sandboxes(containers(&["s1"])), None);
        assert_eq!(followed.set_replicas(containers(&["r1"])), containers(&["r1", "s1"]));
        assert_eq!(followed.set_sandboxes(containers(&["s1"])), None);
        assert_eq!(followed.set_sandboxes(containers(&["s2"])), Some(containers(&["r1", "s2"])));
        assert_eq!(followed.set_replicas(Vec::new()), containers(&["s2"]));
        assert_eq!(followed.set_sandboxes(Vec::new()), Some(Vec::new()));
    }
}
