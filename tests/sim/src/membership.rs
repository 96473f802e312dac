//! Simulates operators who join and remove nodes.

use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::intent::{self, Admission, JoiningNode};
use jaco_state::{Retry, UpdateError, View, update};
use jaco_types::{DataKey, ErrorCode, NodeId, NodeOperationKind, UserError};

use crate::host::{hostname, node_record};
use crate::invariant::Failure;
use crate::random::Random;
use crate::world::World;

/// Maximum number of attempts for an operator's change.
const MAX_ATTEMPTS: u64 = 12;

/// Issues a join token, and makes these hosts join with it concurrently. Only one of them can succeed.
pub(crate) async fn join(world: Arc<World>, random: Random, joiners: Vec<NodeId>) {
    let hash = format!("{:016x}", random.next());
    let issue = |view: &View| {
        if view.get::<jaco_types::JoinToken>(&hash).is_some() {
            return Ok(None);
        }
        let validity = Duration::from_secs(3600);
        intent::issue_join_token(view, hash.clone(), (validity, Default::default()), view.now_ms(), "local")
            .map(|(issued, _)| Some(issued))
    };
    if !commit_with_retry(&world, &random, "issues a join token", issue).await {
        return;
    }
    let uses = joiners.into_iter().map(|node| use_token(world.clone(), random.split(), hash.clone(), node));
    futures_util::future::join_all(uses).await;
}

async fn use_token(world: Arc<World>, random: Random, hash: String, id: NodeId) {
    let joining = JoiningNode { token_hash: hash, node: node_record(id) };
    let plan = |view: &View| match intent::admit(view, &joining, view.now_ms())? {
        Admission::AlreadyJoined(_) => Ok(None),
        Admission::New => {
            let copies = view.list::<DataKey>().cloned().map(|mut key| {
                key.copies.insert(id.to_string(), format!("for {id}"));
                key
            });
            let mut join = intent::join(view, &joining, format!("certificate of {id}"), copies.collect());
            // As in the daemon, only the leader writes a join. An attempt on a follower fails, and is retried on
            // another node.
            join.check_term(view.term());
            Ok(Some(join))
        }
    };
    commit_with_retry(&world, &random, &format!("lets node {id} join"), plan).await;
}

/// Removes a node.
pub(crate) async fn remove(world: Arc<World>, random: Random, node: NodeId) {
    let force = random.percent(50);
    request_removal(world, random, node, force).await;
}

/// Removes a node, with or without `--force`.
pub(crate) async fn request_removal(world: Arc<World>, random: Random, node: NodeId, force: bool) {
    world.abandon(node);
    let plan = |view: &View| {
        intent::request_node_operation(view, &hostname(node), NodeOperationKind::Remove, force, view.now_ms(), "local")
            .map(Some)
    };
    commit_with_retry(&world, &random, &format!("removes node {node} (force: {force})"), plan).await;
}

/// Retries a change on random nodes until it is committed or rejected. Returns whether it was committed.
pub(crate) async fn commit_with_retry<F>(world: &World, random: &Random, what: &str, plan: F) -> bool
where
    F: Fn(&View) -> Result<Option<jaco_state::Transaction>, UserError>,
{
    for _ in 0..MAX_ATTEMPTS {
        let Some(store) = world.any_store(random) else {
            tokio::time::sleep(Duration::from_millis(500)).await;
            continue;
        };
        match update(&store, Retry::seeded(random.next()), &plan).await {
            Ok(_) => {
                world.trace.note(format_args!("an operator {what}"));
                return true;
            }
            Err(UpdateError::Plan(rejection)) => {
                world.trace.note(format_args!("an operator {what}: {}", rejection.code));
                if rejection.code == ErrorCode::Internal {
                    world.fail(Failure::unexpected(rejection.message));
                }
                return false;
            }
            Err(UpdateError::Propose(error)) => {
                world.trace.note(format_args!("an operator {what}: {error}"));
                if matches!(error, jaco_state::ProposeError::NotPermitted { .. }) {
                    world.fail(Failure::unexpected(format!("an operator {what}: {error}")));
                }
                tokio::time::sleep(random.millis(100, 800)).await;
            }
        }
    }
    false
}
