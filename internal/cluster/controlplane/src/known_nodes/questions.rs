//! Limits confirmation queries about unknown nodes, and caches the results.
//!
//! An attacker who can sign certificates can connect as any number of fake nodes. These must neither exhaust memory nor
//! delay the query about a real node, which may be the new leader. Concurrent queries are therefore limited per source
//! address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_types::{NodeId, client_network};
use tokio::time::Instant;

/// Maximum number of concurrent queries.
const MAX_QUESTIONS: usize = 64;
/// Maximum number of concurrent queries per source address. A real node has few calls in flight, and retries a rejected
/// one.
const QUESTIONS_PER_ADDRESS: usize = 4;
/// Maximum number of cached negative results. Confirmations are always cached, since the cluster size bounds their
/// number.
const MAX_ANSWERS: usize = 64;
/// How long a result is cached. Negative results expire quickly, because the node may have just joined.
const CONFIRMED: Duration = Duration::from_secs(60);
const NOT_CONFIRMED: Duration = Duration::from_secs(1);

/// A node's identity in its certificate: its ID and the SHA-256 of its key.
pub(super) type Named = (NodeId, String);

/// This node's in-flight queries and cached results.
#[derive(Default)]
pub(super) struct Questions {
    answers: Mutex<BTreeMap<Named, Answer>>,
    /// The source address of the node behind each in-flight query.
    under_way: Mutex<Vec<IpAddr>>,
}

#[derive(Debug, Clone, Copy)]
struct Answer {
    confirmed: bool,
    until: Instant,
}

impl Questions {
    /// Returns whether a node connecting from `address` is confirmed, using a cached result or else `query`. If a limit
    /// is reached, the query is skipped and the node is not confirmed.
    pub(super) async fn ask(&self, node: Named, address: IpAddr, question: impl Future<Output = bool>) -> bool {
        if let Some(answer) = self.answers().get(&node) {
            return answer.confirmed;
        }
        let Some(_under_way) = self.begin(client_network(address)) else { return false };
        let confirmed = question.await;
        let mut answers = self.answers();
        // Only negative results are limited: anonymous callers can cause any number of them, whereas the cluster size
        // bounds confirmations.
        let refusals = answers.values().filter(|answer| !answer.confirmed).count();
        if confirmed || refusals < MAX_ANSWERS {
            if !confirmed {
                tracing::warn!(node = %node.0, %address, "rejected an unknown node: no known node confirms that it is a cluster member");
            }
            let validity = if confirmed { CONFIRMED } else { NOT_CONFIRMED };
            answers.insert(node, Answer { confirmed, until: Instant::now() + validity });
        }
        confirmed
    }

    /// Locks the cache and evicts expired results.
    fn answers(&self) -> MutexGuard<'_, BTreeMap<Named, Answer>> {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        answers.retain(|_, answer| answer.until > now);
        answers
    }

    fn under_way(&self) -> MutexGuard<'_, Vec<IpAddr>> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a query as in flight until the returned guard is dropped. Returns `None` if a limit is reached.
    fn begin(&self, address: IpAddr) -> Option<UnderWay<'_>> {
        let mut under_way = self.under_way();
        let of_address = under_way.iter().filter(|caller| **caller == address).count();
        if under_way.len() >= MAX_QUESTIONS || of_address >= QUESTIONS_PER_ADDRESS {
            return None;
        }
        under_way.push(address);
        Some(UnderWay { questions: self, address })
    }
}

/// Guard for an in-flight query.
struct UnderWay<'a> {
    questions: &'a Questions,
    address: IpAddr,
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut under_way = self.questions.under_way();
        if let Some(place) = under_way.iter().position(|address| *address == self.address) {
            under_way.swap_remove(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    const LEADER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn made_up(number: u32) -> Named {
        (NodeId(u64::from(number)), "ab".repeat(32))
    }

    /// Starts queries that never complete for `nodes` fake nodes, each connecting from the address that `from` returns.
    /// Returns the queries in flight.
    fn flood(questions: &Questions, nodes: u32, from: impl Fn(u32) -> IpAddr) -> Vec<impl Future<Output = bool>> {
        let ask = |number| Box::pin(questions.ask(made_up(number), from(number), pending()));
        (0..nodes)
            .map(ask)
            .filter_map(|mut question| question.as_mut().now_or_never().is_none().then_some(question))
            .collect()
    }

    #[test]
    fn a_flood_from_one_address_does_not_hold_up_the_question_about_a_real_node() {
        let questions = Questions::default();
        for attacker in ["198.51.100.7", "2001:db8::"] {
            let attacker: IpAddr = attacker.parse().unwrap();
            // An IPv6 host has a whole /64 of addresses.
            let from = |number: u32| match attacker {
                IpAddr::V4(_) => attacker,
                IpAddr::V6(address) => IpAddr::from((address.to_bits() + u128::from(number)).to_be_bytes()),
            };
            let under_way = flood(&questions, 1000, from);
            assert_eq!(under_way.len(), QUESTIONS_PER_ADDRESS, "from {attacker}");
            let leader = (NodeId(5000), attacker.to_string());
            assert_eq!(questions.ask(leader, LEADER, ready(true)).now_or_never(), Some(true), "beside {attacker}");
        }
        assert_eq!(questions.under_way().len(), 0, "a question that was given up makes room");
    }

    #[test]
    fn a_flood_from_many_addresses_has_a_limited_number_of_questions_under_way() {
        let questions = Questions::default();
        let under_way = flood(&questions, 1000, |number| IpAddr::from(number.to_be_bytes()));
        assert_eq!((under_way.len(), questions.under_way().len()), (MAX_QUESTIONS, MAX_QUESTIONS));
    }

    #[tokio::test(start_paused = true)]
    async fn answers_about_made_up_nodes_fill_no_memory_and_displace_no_real_one() {
        let questions = Questions::default();
        for number in 0..1000 {
            assert!(!questions.ask(made_up(number), LEADER, ready(false)).await);
        }
        assert_eq!(questions.answers().len(), MAX_ANSWERS);
        let leader = (NodeId(5000), "cd".repeat(32));
        assert!(questions.ask(leader.clone(), LEADER, ready(true)).await);
        assert!(questions.ask(leader.clone(), LEADER, ready(false)).await, "the answer is remembered");
        tokio::time::advance(NOT_CONFIRMED).await;
        assert_eq!(questions.answers().len(), 1, "a made-up node may have joined since");
        tokio::time::advance(CONFIRMED).await;
        assert!(!questions.ask(leader, LEADER, ready(false)).await, "it may have been removed since");
    }
}
