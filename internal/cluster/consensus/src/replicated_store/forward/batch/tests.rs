use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};

use super::*;
use crate::transport::{ProposalOutcome, Rejection, RejectionCode};

type Waiting = oneshot::Receiver<ForwardResult>;

/// Both ends of a stream, without a transport.
struct Wire {
    queue: mpsc::Sender<Queued>,
    messages: mpsc::Receiver<ProposalsRequest>,
    responses: mpsc::Sender<Result<PeerReply, TransportError>>,
    task: Fuse<BoxFuture<'static, ()>>,
}

impl Wire {
    fn new() -> Wire {
        let (queue, queued) = mpsc::channel(MAX_PROPOSALS);
        let (outgoing, messages) = mpsc::channel(1);
        let (responses, mut incoming) = mpsc::channel(1);
        let incoming = stream::poll_fn(move |context| incoming.poll_recv(context));
        Wire {
            queue,
            messages,
            responses,
            task: exchange(queued, outgoing, incoming, std::future::pending).boxed().fuse(),
        }
    }

    fn propose(&self, entry: &[u8]) -> Waiting {
        let (respond, waiting) = oneshot::channel();
        let proposal = ProposalRequest { entry: bytes::Bytes::copy_from_slice(entry), hops: 1 };
        assert!(self.queue.try_send(Queued { proposal, response: respond }).is_ok());
        waiting
    }

    /// Returns the number of proposals in each message that is sent now.
    fn sent(&mut self) -> Vec<usize> {
        (&mut self.task).now_or_never();
        self.messages.try_recv().iter().map(|message| message.proposals.len()).collect()
    }

    /// Delivers a response, and returns whether the stream stays open.
    fn respond(&mut self, results: Vec<Result<ProposalReply, Rejection>>) -> bool {
        self.responses.try_send(Ok(PeerReply::Proposals(results.into_iter().collect()))).unwrap();
        (&mut self.task).now_or_never().is_none()
    }

    fn disconnect(&mut self) {
        self.responses.try_send(Err(TransportError::TimedOut)).unwrap();
        assert_eq!((&mut self.task).now_or_never(), Some(()));
    }
}

fn done(flag: bool) -> ProposalReply {
    ProposalReply { outcome: Some(ProposalOutcome::RequestTooOld(flag)) }
}

fn try_result(waiting: Waiting) -> Option<ForwardResult> {
    waiting.now_or_never()?.ok()
}

#[test]
fn the_first_proposal_is_sent_at_once_and_later_ones_are_batched_after_its_response() {
    let mut wire = Wire::new();
    let first = wire.propose(b"a");
    assert_eq!(wire.sent(), [1]);
    let others: Vec<Waiting> = (0..4).map(|_| wire.propose(b"c")).collect();
    assert_eq!(wire.sent(), Vec::<usize>::new());
    assert!(wire.respond(vec![Ok(done(true))]));
    assert_eq!(wire.sent(), [4]);
    assert_eq!(try_result(first), Some(Ok(done(true))));
    let rejection = Rejection::new(RejectionCode::PermissionDenied, "no");
    assert!(wire.respond(vec![Ok(done(true)), Err(rejection.clone()), Ok(done(false)), Ok(done(true))]));
    let others: Vec<_> = others.into_iter().map(try_result).collect();
    assert_eq!(others[1..3], [Some(Err(TransportError::Rejected(rejection))), Some(Ok(done(false)))]);
}

#[test]
fn a_full_message_leaves_the_other_proposals_for_the_next_one() {
    let mut wire = Wire::new();
    let large = vec![0; MAX_BYTES / 2];
    let _waiting: Vec<Waiting> = (0..3).map(|_| wire.propose(&large)).collect();
    assert_eq!(wire.sent(), [2]);
    assert!(wire.respond(vec![Ok(done(true)), Ok(done(true))]));
    assert_eq!(wire.sent(), [1]);
}

#[test]
fn a_proposal_whose_caller_has_given_up_is_not_sent() {
    let mut wire = Wire::new();
    drop(wire.propose(b"a"));
    let _waiting = wire.propose(b"b");
    assert_eq!(wire.sent(), [1]);
}

#[test]
fn a_broken_stream_leaves_sent_proposals_unknown_and_queued_ones_unsent() {
    let mut wire = Wire::new();
    let sent: Vec<Waiting> = (0..2).map(|_| wire.propose(b"a")).collect();
    assert_eq!(wire.sent(), [2]);
    let queued = wire.propose(b"c");
    assert_eq!(wire.sent(), Vec::<usize>::new());
    wire.disconnect();
    for waiting in sent {
        assert_eq!(try_result(waiting), Some(Err(TransportError::TimedOut)));
    }
    assert_eq!(try_result(queued), Some(Err(not_sent_error())));
    assert!(wire.queue.is_closed());
    assert!(wire.messages.is_closed());
}

#[test]
fn a_response_with_the_wrong_number_of_results_applies_to_no_proposal() {
    let mut wire = Wire::new();
    let (first, second) = (wire.propose(b"a"), wire.propose(b"b"));
    assert_eq!(wire.sent(), [2]);
    assert!(!wire.respond(vec![Ok(done(true))]));
    assert_eq!(try_result(first), Some(Err(TransportError::TimedOut)));
    assert_eq!(try_result(second), Some(Err(TransportError::TimedOut)));
}

#[test]
fn a_stream_that_broke_while_it_was_idle_sends_nothing_more() {
    let mut wire = Wire::new();
    let queued = wire.propose(b"a");
    wire.disconnect();
    assert_eq!((wire.sent(), try_result(queued)), (vec![], Some(Err(not_sent_error()))));
}
