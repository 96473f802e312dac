use std::sync::Mutex;

use futures_util::FutureExt;
use jaco_state::BoxFuture;

use super::*;
use crate::log::Vote;
use crate::raft::convert::vote_to_raft;
use crate::runtime::TokioRuntime;
use crate::transport::BoxStream;

type Request = AppendEntriesRequest<Types<TokioRuntime>>;
type Responses = BoxStream<Result<PeerResponse, TransportError>>;

/// A transport that supports only streams. Each stream opens immediately, and every unary call times out.
trait StreamTransport: Send + Sync + 'static {
    fn open(&self, target: RaftTarget, requests: BoxStream<PeerRequest>) -> Responses;
}

impl<T: StreamTransport> Transport for T {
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
        target: RaftTarget,
        requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<Responses, TransportError>> {
        Box::pin(std::future::ready(Ok(self.open(target, requests))))
    }
}

/// A transport that ends the response stream immediately and never drops the requests, like a connection that has not
/// yet noticed that its peer is gone.
#[derive(Default)]
struct KeepingTransport {
    kept: Mutex<Vec<BoxStream<PeerRequest>>>,
}

impl StreamTransport for KeepingTransport {
    fn open(&self, _target: RaftTarget, mut requests: BoxStream<PeerRequest>) -> Responses {
        assert!(requests.next().now_or_never().flatten().is_some(), "there is something to send");
        assert!(requests.next().now_or_never().is_none(), "and then nothing for now");
        self.kept.lock().unwrap().push(requests);
        Box::pin(stream::empty())
    }
}

fn heartbeat() -> Request {
    Request {
        vote: vote_to_raft(Vote { term: 1, node_id: 1, committed: true }),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    }
}

/// Returns a request stream like Raft's, which holds a lock while it waits for the next request.
fn requests(lock: Arc<tokio::sync::Mutex<()>>) -> BoxStream<Request> {
    let waiting = stream::once(async move {
        let _held = lock.lock().await;
        std::future::pending().await
    });
    Box::pin(stream::once(std::future::ready(heartbeat())).chain(waiting))
}

fn open_gate() -> Arc<Gate> {
    let gate = Gate::new("", &Default::default(), jaco_state::View::empty);
    gate.set_result(crate::SelfCheck::Passed);
    gate
}

/// Found by the simulation (seed 65): after a voter lost power at the wrong moment, the leader sent it no more entries.
/// If that voter was needed for the quorum, nothing could be committed.
#[tokio::test]
async fn requests_are_dropped_when_responses_end_even_if_the_transport_keeps_them() {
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
    network.update_address_from_request(NodeId(2), "192.0.2.102:7001");
    network.update_address_from_request(NodeId(2), "somewhere");
    assert_eq!(address(network.new_client(2, &old).await), "192.0.2.102:7001", "the membership has the old one still");
    let moved = crate::raft::types::RaftNode { address: "192.0.2.9:7001".to_owned() };
    assert_eq!(address(network.new_client(2, &moved).await), "192.0.2.9:7001");
}

/// A node that responds to each request after a delay, and records the address of each stream.
#[derive(Default)]
struct RespondingTransport {
    opened: Mutex<Vec<String>>,
    response_delay: Arc<Mutex<Duration>>,
    restarted: Arc<tokio::sync::Notify>,
}

impl StreamTransport for RespondingTransport {
    fn open(&self, target: RaftTarget, requests: BoxStream<PeerRequest>) -> Responses {
        self.opened.lock().unwrap().push(target.address);
        let response_delay = self.response_delay.clone();
        let responses = requests.then(move |request| {
            let delay = *response_delay.lock().unwrap();
            async move {
                tokio::time::sleep(delay).await;
                let reply = AppendReply { outcome: Some(Outcome::Flushed(Flushed { upto: None })) };
                Ok(PeerResponse { incarnation: 7, from: request.to, now_ms: 0, reply: PeerReply::Append(reply) })
            }
        });
        Box::pin(responses.take_until(self.restarted.clone().notified_owned()))
    }
}

/// Returns whether a heartbeat, sent the way Raft sends it, receives a response within 150 ms.
async fn gets_response(link: &mut Link<TokioRuntime>) -> bool {
    let limit = Duration::from_millis(150);
    let request = Box::pin(stream::once(async { heartbeat() }));
    let responses =
        async { link.stream_append(request, RPCOption::new(limit)).await.unwrap().collect::<Vec<_>>().await };
    matches!(tokio::time::timeout(limit, responses).await.as_deref(), Ok([Ok(Ok(None))]))
}

async fn responding_link() -> (Arc<RespondingTransport>, Link<TokioRuntime>) {
    let transport = Arc::new(RespondingTransport::default());
    let mut network = PeerNetwork::new(transport.clone(), NodeId(1), 7, Duration::from_secs(2), open_gate());
    let link = network.new_client(2, &RaftNode { address: "192.0.2.2:7001".to_owned() }).await;
    (transport, link)
}

#[tokio::test(start_paused = true)]
async fn heartbeats_share_a_stream_until_the_node_restarts_or_moves() {
    let (transport, mut link) = responding_link().await;
    for _ in 0..3 {
        assert!(gets_response(&mut link).await);
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    transport.restarted.notify_waiters();
    assert!(gets_response(&mut link).await);
    link.network.update_address_from_request(NodeId(2), "192.0.2.9:7001");
    assert!(gets_response(&mut link).await);
    assert_eq!(*transport.opened.lock().unwrap(), ["192.0.2.2:7001", "192.0.2.2:7001", "192.0.2.9:7001"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_response_is_not_attributed_to_the_next_heartbeat() {
    let (transport, mut link) = responding_link().await;
    assert!(gets_response(&mut link).await);
    *transport.response_delay.lock().unwrap() = Duration::from_millis(200);
    assert!(!gets_response(&mut link).await);
    assert!(!gets_response(&mut link).await, "the first answer would have come after 50 ms");
    *transport.response_delay.lock().unwrap() = Duration::ZERO;
    assert!(gets_response(&mut link).await);
}
