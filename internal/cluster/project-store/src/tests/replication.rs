//! Tests one node against peers that have a blob, lack it, corrupt it or fail.

use std::collections::BTreeMap;
use std::io::read_to_string;
use std::sync::{Arc, Mutex};

use jaco_state::{BoxFuture, Store};
use jaco_testkit::{TestStore, cluster_store, deployed, deployment_spec, revision_of, service};
use jaco_types::{DeploymentSpec, Node, NodeId, NodeState, NodeStatus, VolumeName};

use super::*;
use crate::{BlobPeers, Blobs};

const CONTENT: &[u8] = b"0123456789";
/// The chunk size that the other nodes send.
const CHUNK: usize = 4;

/// The other nodes, by hostname. A node without content is down.
struct Others {
    content: BTreeMap<&'static str, &'static [u8]>,
    /// Each read as `host@offset`.
    reads: Mutex<Vec<String>>,
}

impl Others {
    fn content_of(&self, node: &Node) -> Result<&[u8], UserError> {
        self.content.get(node.hostname.as_str()).copied().ok_or_else(|| UserError::new(ErrorCode::Unreachable, "down"))
    }
}

impl BlobPeers for Others {
    fn read<'a>(&'a self, node: &'a Node, _: &'a BlobId, offset: u64) -> BoxFuture<'a, Result<Vec<u8>, UserError>> {
        self.reads.lock().unwrap().push(format!("{}@{offset}", node.hostname));
        Box::pin(async move { Ok(self.content_of(node)?.iter().skip(offset as usize).take(CHUNK).copied().collect()) })
    }

    fn fetch<'a>(&'a self, node: &'a Node, _: &'a [BlobId]) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(async move { self.content_of(node).map(drop) })
    }
}

/// Node `a` of four. It queries the others in the order c, b, d.
struct Rig {
    blobs: Blobs,
    cluster: TestStore,
    others: Arc<Others>,
    dir: TempDir,
}

impl Rig {
    fn new(quota: u64, content: &[(&'static str, &'static [u8])]) -> Rig {
        let (dir, disk) = disk();
        let cluster = cluster_store(&["a", "b", "c", "d"]);
        let others = Arc::new(Others { content: content.iter().copied().collect(), reads: Mutex::default() });
        let blobs = Blobs::new(disk, quota, NodeId(1), cluster.store.clone(), cluster.clock.clone(), others.clone());
        Rig { blobs, cluster, others, dir }
    }

    fn reads(&self) -> String {
        self.others.reads.lock().unwrap().join(" ")
    }

    fn has_blob(&self) -> bool {
        self.blobs.disk().has(&id(CONTENT))
    }

    async fn fetch(&self, first: Option<NodeId>) -> Result<(), UserError> {
        self.blobs.fetch(&[id(CONTENT)], first).await
    }

    async fn upload(&self, chunk: &[u8]) {
        self.blobs.write(&id(CONTENT), 0, chunk.to_vec()).await.unwrap();
    }

    async fn prove(&self, sender: &str, offset: u64, chunk: &[u8]) -> Result<u64, ErrorCode> {
        self.blobs.write_as(sender, &id(CONTENT), offset, chunk.to_vec()).await.map_err(|error| error.code)
    }

    fn apply(&self) {
        self.cluster.write(|transaction| deployed(spec_with_blob()).put_into(transaction)).unwrap();
    }

    async fn collect_after(&self, hours: u64) {
        self.cluster.clock.advance(Duration::from_hours(hours));
        self.blobs.collect_garbage().await.unwrap();
    }
}

fn spec_with_blob() -> DeploymentSpec {
    let mut web = service("web:1", 1);
    web.container.seeds.insert(VolumeName::new("site").unwrap(), id(CONTENT));
    deployment_spec("shop", [("web", web)])
}

#[tokio::test]
async fn an_interrupted_transfer_resumes_from_the_next_node() {
    let rig = Rig::new(QUOTA, &[("c", &CONTENT[..4]), ("d", CONTENT)]);
    assert_eq!(rig.fetch(None).await, Ok(()));
    assert_eq!(rig.reads(), "c@0 c@4 b@4 d@4 d@8");
}

#[tokio::test]
async fn the_uploading_node_is_tried_first_and_an_unresponsive_one_last() {
    let rig = Rig::new(QUOTA, &[]);
    let status = rig.cluster.store.view().get::<NodeStatus>(&NodeId(3).to_string()).unwrap().clone();
    let unresponsive = NodeStatus { state: NodeState::Unreachable, ..status };
    rig.cluster.write(|transaction| _ = transaction.put(unresponsive)).unwrap();
    let text =
        "the project files are not on any reachable node; start the nodes that are down, or run `jaco apply` again";
    assert_eq!(
        rig.fetch(Some(NodeId(4))).await,
        Err(UserError::new(ErrorCode::BlobMissing, text).with("blob", id(CONTENT)))
    );
    assert_eq!(rig.reads(), "d@0 b@0 c@0");
}

#[tokio::test]
async fn a_node_is_retried_if_the_earlier_partial_file_was_corrupt() {
    let rig = Rig::new(QUOTA, &[("c", CONTENT)]);
    rig.upload(&[0; 8]).await;
    assert_eq!(rig.fetch(None).await, Ok(()));
    assert_eq!(rig.reads(), "c@8 c@0 c@4 c@8");
}

#[tokio::test]
async fn a_node_that_sends_wrong_content_twice_is_passed_over() {
    let rig = Rig::new(QUOTA, &[("c", b"9876543210"), ("b", CONTENT)]);
    assert_eq!(rig.fetch(None).await, Ok(()));
    assert_eq!(rig.reads(), "c@0 c@4 c@8 c@0 c@4 c@8 b@0 b@4 b@8");
}

#[tokio::test]
async fn a_corrupt_blob_is_fetched_again_when_it_is_opened() {
    let rig = Rig::new(QUOTA, &[("c", CONTENT)]);
    rig.upload(CONTENT).await;
    std::fs::write(rig.dir.path().join(format!("blobs/{}", id(CONTENT))), "9876543210").unwrap();
    let file = rig.blobs.open(&id(CONTENT)).await.unwrap();
    assert_eq!(read_to_string(file).unwrap(), "0123456789");
}

#[tokio::test]
async fn the_quota_keeps_out_a_new_blob_but_not_that_of_a_revision() {
    let rig = Rig::new(0, &[("c", CONTENT)]);
    assert_eq!(rig.fetch(None).await.unwrap_err().code, ErrorCode::RequestTooLarge);
    assert_eq!(rig.reads(), "");
    rig.apply();
    assert_eq!(rig.blobs.fetch_missing().await, Ok(()));
    assert!(rig.has_blob());
}

#[tokio::test]
async fn half_of_the_nodes_are_no_quorum_and_the_error_names_the_others() {
    let replicate = async |content: &[(&'static str, &'static [u8])]| {
        let rig = Rig::new(QUOTA, content);
        rig.upload(CONTENT).await;
        rig.blobs.replicate(&[id(CONTENT)]).await
    };
    let text = "cannot replicate the project files to the required 3 nodes, so nothing was applied; b: down; d: down";
    assert_eq!(replicate(&[("c", CONTENT)]).await, Err(UserError::new(ErrorCode::BlobMissing, text)));
    assert_eq!(replicate(&[("c", CONTENT), ("d", CONTENT)]).await, Ok(()));
    assert_eq!(Rig::new(QUOTA, &[]).blobs.replicate(&[]).await, Ok(()), "an apply without files needs no other node");
}

#[tokio::test]
async fn a_lost_blob_is_an_error_only_while_an_active_revision_needs_it() {
    let rig = Rig::new(QUOTA, &[]);
    rig.cluster.write(|transaction| _ = transaction.put(revision_of(spec_with_blob(), 7))).unwrap();
    assert_eq!(rig.blobs.fetch_missing().await, Ok(()));
    assert_eq!(rig.reads(), "c@0 b@0 d@0");
    rig.apply();
    assert_eq!(rig.blobs.fetch_missing().await.unwrap_err().code, ErrorCode::BlobMissing);
}

#[tokio::test]
async fn a_blob_is_deleted_only_without_a_revision_and_with_a_leader() {
    for (has_revision, has_leader, stays) in [(false, true, false), (true, true, true), (false, false, true)] {
        let rig = Rig::new(QUOTA, &[]);
        rig.upload(CONTENT).await;
        // The file's modification time is ahead of the store's clock until this pass corrects it.
        rig.collect_after(0).await;
        if has_revision {
            rig.apply();
        }
        if !has_leader {
            rig.cluster.stop();
        }
        rig.collect_after(24).await;
        assert_eq!(rig.has_blob(), stays, "revision: {has_revision}, leader: {has_leader}");
    }
}

#[tokio::test]
async fn a_blob_that_an_apply_has_asked_for_stays_another_day() {
    let rig = Rig::new(QUOTA, &[]);
    rig.upload(CONTENT).await;
    rig.collect_after(0).await;
    rig.collect_after(23).await;
    assert_eq!(rig.blobs.missing(&[id(CONTENT), id(b"other")]).await, Ok(vec![id(b"other")]));
    rig.collect_after(23).await;
    assert!(rig.has_blob());
}

#[tokio::test]
async fn proof_responses_do_not_reveal_whether_the_blob_exists() {
    for present in [0, 2, 6, CONTENT.len()] {
        let rig = Rig::new(QUOTA, &[]);
        rig.upload(&CONTENT[..present]).await;
        assert_eq!(rig.prove("ci", 0, &[]).await, Ok(0));
        assert_eq!(rig.prove("ci", 0, &CONTENT[..4]).await, Ok(4));
        assert_eq!(rig.prove("ci", 8, &CONTENT[8..]).await, Ok(4), "a piece cannot be left out");
        assert!(!rig.blobs.was_sent_by("ci", &id(CONTENT)));
        assert_eq!(rig.prove("ci", 4, &CONTENT[4..]).await, Ok(10));
        assert!(rig.has_blob() && rig.blobs.was_sent_by("ci", &id(CONTENT)), "{present}");
        assert!(!rig.blobs.was_sent_by("other", &id(CONTENT)));
    }
}

#[tokio::test]
async fn wrong_content_proves_nothing_and_its_sender_begins_again() {
    let rig = Rig::new(QUOTA, &[]);
    rig.upload(CONTENT).await;
    assert_eq!(rig.prove("ci", 0, b"9876").await, Ok(4));
    assert_eq!(rig.prove("ci", 4, &CONTENT[4..]).await, Err(ErrorCode::DigestMismatch));
    assert_eq!(rig.prove("ci", 4, &CONTENT[4..]).await, Ok(0));
    assert!(rig.has_blob() && !rig.blobs.was_sent_by("ci", &id(CONTENT)));
}

#[tokio::test]
async fn a_sender_starts_over_when_its_first_chunks_are_lost() {
    let rig = Rig::new(QUOTA, &[]);
    assert_eq!(rig.prove("ci", 0, &CONTENT[..4]).await, Ok(4));
    std::fs::remove_file(rig.dir.path().join(format!("blobs/{}.part", id(CONTENT)))).unwrap();
    assert_eq!(rig.prove("ci", 4, &CONTENT[4..]).await, Ok(0));
    assert_eq!(rig.prove("ci", 0, CONTENT).await, Ok(10));
}
