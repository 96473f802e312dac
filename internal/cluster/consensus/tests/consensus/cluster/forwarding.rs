//! Tests writes and reads on nodes other than the leader.

use std::time::Duration;

use jaco_consensus::{PeerService, RejectionCode};
use jaco_state::{Check, Leadership, ProposeError, Store};
use jaco_testkit::{Delivery, INCARNATION, MemoryCluster, target};
use jaco_types::{Claim, Stored};

use super::{SEED, agree, claim, keys, node, request_of, shutdown, write, write_of};

#[tokio::test(start_paused = true)]
async fn a_follower_writes_through_the_leader_and_shows_it_at_once() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    for (round, writer) in [2, 3, 1].into_iter().enumerate() {
        let store = cluster.store(node(writer)).unwrap();
        let commit = write(store, &round.to_string()).await.unwrap();
        assert!(store.view().index() >= commit.index);
        assert_eq!(keys(&store.view()).len(), round + 1);
        for reader in [1, 2, 3] {
            let view = cluster.store(node(reader)).unwrap().linearizable_view().await.unwrap();
            assert_eq!(keys(&view).len(), round + 1, "node {reader} after a write on {writer}");
        }
    }
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn rejections_and_retries_behave_the_same_on_every_node() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let (second, third) = (cluster.store(node(2)).unwrap().clone(), cluster.store(node(3)).unwrap().clone());
    let mut request = request_of("a", &second);
    request.reply("answer").check_absent::<Claim>(claim("a").key());
    let first = second.propose(request.clone()).await.unwrap();
    assert_eq!((first.reply.as_ref(), first.repeated), (b"answer".as_slice(), false));
    let again = third.propose(request).await.unwrap();
    assert_eq!((again.index, again.reply, again.repeated), (first.index, first.reply, true));
    let mut conflicting = write_of("a");
    conflicting.check_absent::<Claim>(claim("a").key());
    let error = third.propose(conflicting).await.unwrap_err();
    assert!(matches!(error, ProposeError::CheckFailed { failed: Check::Absent { .. }, .. }), "{error}");
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_only_transaction_is_never_forwarded() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let Leadership::Leader { term } = cluster.store(node(1)).unwrap().leadership() else { panic!("node 1 leads") };
    let mut plan = write_of("a");
    plan.check_term(term);
    assert_eq!(cluster.store(node(2)).unwrap().propose(plan.clone()).await, Err(ProposeError::NoLeader));
    assert!(cluster.store(node(1)).unwrap().propose(plan).await.is_ok());
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_succeeds_during_an_election() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    cluster.crash(node(1)).await;
    write(cluster.store(node(2)).unwrap(), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_is_an_unknown_outcome_that_a_retry_resolves() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let follower = cluster.store(node(2)).unwrap().clone();
    let request = request_of("a", &follower);
    cluster.network.cut(node(1), node(2));
    assert_eq!(follower.propose(request.clone()).await, Err(ProposeError::OutcomeUnknown));
    cluster.network.heal();
    assert!(follower.propose(request).await.unwrap().repeated);
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_read_request_is_retried() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    write(cluster.store(node(1)).unwrap(), "a").await.unwrap();
    let lost = std::sync::atomic::AtomicU64::new(0);
    cluster.network.filter(move |_, _, request| {
        let first = request.kind() == "read_index" && lost.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
        if first { Delivery::Lost } else { Delivery::Delivered }
    });
    let view = cluster.store(node(2)).unwrap().linearizable_view().await.unwrap();
    assert_eq!(keys(&view), ["a"]);
    shutdown(&mut cluster).await;
}

/// Returns a write as another node forwards it to node 1.
fn forwarded(key: &str, from: u64) -> jaco_consensus::PeerRequest {
    let command = jaco_state::Command::new(write_of(key)).unwrap();
    jaco_consensus::PeerRequest::propose(INCARNATION, node(from), node(1), &command)
}

#[tokio::test(start_paused = true)]
async fn each_of_many_proposals_in_a_message_has_its_own_outcome() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let (second, third) = (cluster.store(node(2)).unwrap().clone(), cluster.store(node(3)).unwrap().clone());
    write(&second, "taken").await.unwrap();
    let base_index = second.view().index();
    let request = |number: u8| {
        let mut request = write_of(&format!("k{number:03}"));
        request.request_id(jaco_state::RequestId { base_index, token: [number; 16] });
        request
    };
    let requests: Vec<_> = (0..200).map(request).collect();
    let writes = requests.iter().enumerate().map(|(number, request)| {
        let (mut request, store) = (request.clone(), if number % 2 == 0 { &second } else { &third });
        if number % 5 == 0 {
            request.check_absent::<Claim>(claim("taken").key());
        }
        async move { (number, store.propose(request).await) }
    });
    let outcomes = futures_util::future::join_all(writes).await;
    let mut indexes = std::collections::BTreeSet::new();
    for (number, outcome) in outcomes {
        match outcome {
            Ok(commit) if number % 5 != 0 => assert!(indexes.insert(commit.index), "{number}"),
            Err(ProposeError::CheckFailed { failed: Check::Absent { .. }, .. }) if number % 5 == 0 => {}
            other => panic!("{number}: {other:?}"),
        }
    }
    let again = third.propose(requests[7].clone()).await.unwrap();
    assert!(again.repeated && indexes.contains(&again.index));
    assert_eq!(keys(&second.linearizable_view().await.unwrap()).len(), 161);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_dying_leader_is_unknown_and_its_retry_finds_the_new_leader() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let follower = cluster.store(node(2)).unwrap().clone();
    // Opens the stream to the leader.
    write(&follower, "a").await.unwrap();
    // The leader cannot commit, so the next write receives no response.
    cluster.network.isolate(node(1), [node(3)]);
    cluster.network.cut(node(1), node(2));
    let request = request_of("b", &follower);
    let (first, _killed) = tokio::join!(follower.propose(request.clone()), async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.crash(node(1)).await;
    });
    assert_eq!(first, Err(ProposeError::OutcomeUnknown));
    cluster.network.heal();
    follower.propose(request).await.unwrap();
    agree(&cluster, &["a", "b"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn requests_with_a_wrong_sender_receiver_or_incarnation_are_rejected() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let request = forwarded("a", 2);
    let leader = cluster.store(node(1)).unwrap().clone();
    let code = |response: jaco_consensus::PeerResponse| response.rejection().map(jaco_consensus::Rejection::code);

    assert_eq!(code(leader.receive(node(2), request.clone()).await), None);
    assert_eq!(code(leader.receive(node(3), request.clone()).await), Some(RejectionCode::OtherSender));
    let mut other_incarnation = request.clone();
    other_incarnation.incarnation += 1;
    assert_eq!(code(leader.receive(node(2), other_incarnation.clone()).await), Some(RejectionCode::OtherIncarnation));
    let mut other_node = request.clone();
    other_node.to = node(3);
    assert_eq!(code(leader.receive(node(2), other_node).await), Some(RejectionCode::OtherNode));
    let reply = leader.receive_encoded(node(2), b"nonsense".as_slice().into()).await;
    let reply = jaco_consensus::PeerResponse::decode(reply).unwrap();
    assert_eq!(code(reply), Some(RejectionCode::Malformed));

    // The same applies on a stream, which accepts either only entries or only batched proposals.
    for (wrong, expected) in [(other_incarnation, RejectionCode::OtherIncarnation), (request, RejectionCode::Malformed)]
    {
        use futures_util::StreamExt;
        let stream = leader.receive_stream(node(2), Box::pin(futures_util::stream::iter([wrong])));
        let responses: Vec<_> = stream.collect().await;
        assert_eq!(responses.into_iter().map(code).collect::<Vec<_>>(), [Some(expected)]);
    }
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_of_another_incarnation_receives_nothing() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let options = jaco_consensus::Options { incarnation: Some(INCARNATION + 1), ..cluster.options(node(4)) };
    let foreign_node = jaco_testkit::SeededStore::open_on(options).await.unwrap();
    cluster.network.attach(node(4), std::sync::Arc::new(foreign_node.clone()));
    let leader = cluster.store(node(1)).unwrap().clone();
    leader.add_learner(target(node(4))).await.unwrap();
    write(&leader, "a").await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(keys(&foreign_node.view()).is_empty());
    assert_eq!(foreign_node.status().last_index, 0);
    leader.remove_member(node(4)).await.unwrap();
    foreign_node.shutdown().await;
    shutdown(&mut cluster).await;
}

fn name(text: &str) -> jaco_types::OperatorName {
    jaco_types::OperatorName::new(text).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_write_is_authorized_again_by_the_leader() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let (leader, follower) = (cluster.store(node(1)).unwrap().clone(), cluster.store(node(2)).unwrap().clone());
    let token = |revoked_at_ms| jaco_types::Token {
        identity: name("ops"),
        hash: String::new(),
        role: jaco_types::Role::Admin,
        allows_privileged: false,
        deployments: Default::default(),
        issued_at_ms: 1,
        revoked_at_ms,
        expires_at_ms: None,
        certificate_keys: Default::default(),
    };
    let write_as = |actor: &str, key: &str| {
        let mut transaction = jaco_state::Transaction::new(actor);
        transaction.put(claim(key));
        transaction
    };
    let put = |token: jaco_types::Token| {
        let mut transaction = jaco_state::Transaction::new("local");
        transaction.put(token);
        transaction
    };
    leader.propose(put(token(None))).await.unwrap();
    follower.propose(write_as("ops", "a")).await.unwrap();
    // The follower learns of the revocation only after it has accepted the caller.
    cluster.network.cut(node(1), node(2));
    leader.propose(put(token(Some(2)))).await.unwrap();
    cluster.network.heal();
    let error = follower.propose(write_as("ops", "b")).await.unwrap_err();
    assert!(matches!(error, ProposeError::NotPermitted { .. }), "{error}");
    assert_eq!(error.user_error().code, jaco_types::ErrorCode::PermissionDenied);
    let error = follower.propose(write_as("runtime", "b")).await.unwrap_err();
    assert!(matches!(error, ProposeError::NotPermitted { .. }), "{error}");
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_learns_only_that_it_was_removed() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let (leader, third) = (cluster.store(node(1)).unwrap().clone(), cluster.store(node(3)).unwrap().clone());
    write(&third, "a").await.unwrap();
    let request = forwarded("b", 3);
    let mut tombstone = jaco_state::Transaction::new("local");
    tombstone.put(jaco_types::Tombstone {
        node: node(3),
        hostname: jaco_testkit::hostname("c"),
        public_keys: Vec::new(),
        removed_at_ms: 1,
    });
    leader.propose(tombstone).await.unwrap();
    let reply = leader.receive(node(3), request).await;
    assert_eq!(reply.rejection().map(jaco_consensus::Rejection::code), Some(RejectionCode::NodeRemoved));
    assert_eq!(write(&third, "b").await, Err(ProposeError::NodeRemoved));
    shutdown(&mut cluster).await;
}
