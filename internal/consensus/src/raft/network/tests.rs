use std::sync::Mutex;

use futures_util::FutureExt;
use jaco_state::BoxFuture;

use super::*;
use crate::raft::convert::vote_to_raft;
use crate::runtime::TokioRuntime;
use crate::transport::BoxStream;

type Request = AppendEntriesRequest<Types<TokioRuntime>>;

/// A transport that ends the answers at once and never drops the requests, like a connection that has not noticed yet that its peer is
/// gone.
#[derive(Default)]
struct KeepingTransport {
    kept: Mutex<Vec<BoxStream<PeerRequest>>>,
}

impl Transport for KeepingTransport {
    fn call(
        &self,
        _target: RaftTarget,
        _request: PeerRequest,
        _deadline: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>> {
        Box::pin(std::future::ready(Err(TransportError::TimedOut)))
    }

    fn stream(
        &self,
        _target: RaftTarget,
        mut requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>> {
        assert!(requests.next().now_or_never().flatten().is_some(), "there is something to send");
        assert!(requests.next().now_or_never().is_none(), "and then nothing for now");
        self.kept.lock().unwrap().push(requests);
        let answers: BoxStream<_> = Box::pin(stream::empty());
        Box::pin(std::future::ready(Ok(answers)))
    }
}

/// Requests as raft makes them: the stream holds a lock while it waits for the next request.
fn requests(lock: Arc<tokio::sync::Mutex<()>>) -> BoxStream<Request> {
    let first = Request {
        vote: vote_to_raft(Vote { term: 1, node_id: 1, committed: true }),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let waiting = stream::once(async move {
        let _held = lock.lock().await;
        std::future::pending().await
    });
    Box::pin(stream::once(std::future::ready(first)).chain(waiting))
}

fn open_gate() -> Arc<Gate> {
    let gate = Gate::new("", &Default::default(), jaco_state::View::empty);
    gate.conclude(crate::SelfCheck::Passed);
    gate
}

/// Found by the simulation (seed 65): after a voter had lost its power at the wrong moment, the leader sent it no more entries. When that
/// voter was needed for a majority, nothing was committed any more.
#[tokio::test]
async fn the_requests_are_dropped_when_the_answers_end_even_if_the_transport_keeps_them() {
    let transport = Arc::new(KeepingTransport::default());
    let network = PeerNetwork::new(transport.clone(), NodeId(1), 7, Duration::from_secs(1), open_gate());
    let target = RaftTarget { node_id: NodeId(2), address: String::new() };
    let lock = Arc::new(tokio::sync::Mutex::new(()));
    let mut results = append_stream::<TokioRuntime, _>(network, target, requests(lock.clone())).await;
    assert!(lock.try_lock().is_err(), "the requests wait");
    assert!(results.next().await.is_none(), "the answers ended");
    assert_eq!(transport.kept.lock().unwrap().len(), 1, "the transport has them still");
    assert!(lock.try_lock().is_ok(), "the next stream to this member can begin");
    let mut kept = transport.kept.lock().unwrap().pop().unwrap();
    assert!(kept.next().now_or_never().flatten().is_none(), "and the transport sees the end of them");
}

#[tokio::test]
async fn a_node_is_reached_at_its_newest_address() {
    let mut network =
        PeerNetwork::new(Arc::new(KeepingTransport::default()), NodeId(1), 7, Duration::from_secs(1), open_gate());
    let old = crate::raft::types::RaftNode { address: "192.0.2.2:7001".to_owned() };
    let address = |link: Link<TokioRuntime>| link.target().address;
    assert_eq!(address(network.new_client(2, &old).await), "192.0.2.2:7001");
    network.address_from_request(NodeId(2), "192.0.2.102:7001");
    network.address_from_request(NodeId(2), "somewhere");
    assert_eq!(address(network.new_client(2, &old).await), "192.0.2.102:7001", "the membership has the old one still");
    let moved = crate::raft::types::RaftNode { address: "192.0.2.9:7001".to_owned() };
    assert_eq!(address(network.new_client(2, &moved).await), "192.0.2.9:7001");
}
