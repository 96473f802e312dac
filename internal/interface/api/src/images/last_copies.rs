//! Prevents removing or demoting a node that has the last copy of an image that is in no registry.

use jaco_image_store::needed_images;
use jaco_proto::v1;
use jaco_types::{ErrorCode, Node, UserError};

use crate::Api;

type NodeResponses<'a> = [(&'a Node, Result<v1::NodeImages, UserError>)];

impl Api {
    /// Checks that the node does not have the only copy of a required image.
    ///
    /// Errors: `conflict`. The other nodes replicate images automatically, so the condition clears soon.
    pub(crate) async fn check_no_last_copy(&self, hostname: &str) -> Result<(), UserError> {
        let view = self.view()?;
        let cluster_only = needed_images(&view).into_iter().filter(|(_, needed)| needed.image.repository.is_none());
        let cluster_only = Vec::from_iter(cluster_only.map(|(digest, _)| digest.to_string()));
        if cluster_only.is_empty() || view.managers().count() < 2 {
            return Ok(());
        }
        let responses = self.call_all_nodes(&view, v1::NodeImagesRequest {}).await;
        let Some(digest) = cluster_only.iter().find(|digest| has_last_copy(&responses, hostname, digest)) else {
            return Ok(());
        };
        let text = format!(
            "{hostname} has the only copy of image {digest:.19}; retry when `jaco image list` shows a copy on another \
             manager, or remove the node with --force"
        );
        Err(UserError::new(ErrorCode::Conflict, text).with("hostname", hostname).with("digest", digest))
    }
}

fn has_last_copy(responses: &NodeResponses<'_>, hostname: &str, digest: &String) -> bool {
    // No node can download an image from a worker.
    let managers = responses
        .iter()
        .filter(|(node, _)| node.is_manager() && (!node.is_demoting || node.hostname.as_str() == hostname));
    let copies = managers.filter(|(_, response)| response.as_ref().is_ok_and(|node| node.digests.contains(digest)));
    copies.map(|(node, _)| node.hostname.as_str()).eq([hostname])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_the_last_if_no_responding_node_has_another() {
        let nodes = [(1, "a"), (2, "b"), (3, "c")].map(|(id, name)| jaco_testkit::ready_node(id, name).node);
        let has = |digests: &str| {
            Ok(v1::NodeImages { digests: digests.chars().map(String::from).collect(), ..Default::default() })
        };
        let unresponsive = Err(UserError::new(ErrorCode::Unreachable, "the node is down"));
        let responses = Vec::from_iter(nodes.iter().zip([has("12"), has("23"), unresponsive]));
        let is_last = ["1", "2", "3", "4"].map(|digest| has_last_copy(&responses, "a", &digest.to_owned()));
        assert_eq!(is_last, [true, false, false, false]);
        let worker = Node { role: jaco_types::NodeRole::Worker, ..nodes[1].clone() };
        assert!(has_last_copy(&[(&nodes[0], has("2")), (&worker, has("2"))], "a", &"2".to_owned()));
    }
}
