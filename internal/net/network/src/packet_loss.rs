//! Detects packet loss on this node's own link, using a burst of connection attempts to some of its peers.
//!
//! The burst does not use ICMP, because firewalls rate-limit it.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::SliceRandom;

use crate::probe::responds_to_connect;

const MAX_PEERS: usize = 5;
const ATTEMPTS: usize = 32;
/// The interval between attempts. Packets sent together are merged by offloads and lost together.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(10);
/// Just below the kernel's SYN retransmission timeout.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(900);
/// The number of lost attempts per burst at which the path to a peer counts as lossy, and the lower number at which it
/// stays lossy. A link that is merely busy loses fewer.
const LOST_TO_MARK_LOSSY: usize = 5;
const LOST_TO_STAY_LOSSY: usize = 2;
/// The number of consecutive bursts needed to mark this node's link as lossy, and the number needed to clear the mark.
/// A single burst may coincide with a brief outage.
const BURSTS_TO_MARK_LOSSY: u32 = 2;
const BURSTS_TO_CLEAR: u32 = 5;

/// The state of this node's link according to the latest bursts. Does no I/O.
#[derive(Default)]
pub(crate) struct LinkQuality {
    pub(crate) is_lossy: bool,
    /// The number of consecutive bursts that contradicted `is_lossy`.
    contradictions: u32,
}

impl LinkQuality {
    /// Whether the last burst found loss on a link that is not marked as lossy yet.
    pub(crate) fn needs_confirmation(&self) -> bool {
        !self.is_lossy && self.contradictions > 0
    }

    /// Records the result of [`measure`]. A peer that responded to no attempt is ignored, because its firewall may drop
    /// them. The link seems lossy only if most paths, and at least two, are lossy, because a single lossy path does not
    /// show which end is at fault.
    pub(crate) fn record(&mut self, lost: &[usize]) {
        let (threshold, needed) = if self.is_lossy {
            (LOST_TO_STAY_LOSSY, BURSTS_TO_CLEAR)
        } else {
            (LOST_TO_MARK_LOSSY, BURSTS_TO_MARK_LOSSY)
        };
        let measured = lost.iter().filter(|lost| **lost < ATTEMPTS);
        let lossy_paths = measured.clone().filter(|lost| **lost >= threshold).count();
        let seems_lossy = lossy_paths >= 2 && 2 * lossy_paths > measured.count();
        self.contradictions = if seems_lossy == self.is_lossy { 0 } else { self.contradictions + 1 };
        if self.contradictions >= needed {
            *self = LinkQuality { is_lossy: seems_lossy, contradictions: 0 };
        }
    }
}

/// Sends a burst to some of these peers, and returns the number of lost attempts for each.
pub(crate) async fn measure(mut peers: Vec<Ipv4Addr>) -> Vec<usize> {
    peers.shuffle(&mut rand::rng());
    peers.truncate(MAX_PEERS);
    let count_lost = |peer: Ipv4Addr| async move {
        let attempt = |number: u32| async move {
            tokio::time::sleep(ATTEMPT_INTERVAL * number).await;
            responds_to_connect(peer, ATTEMPT_TIMEOUT).await
        };
        let responses = join_all((0..).take(ATTEMPTS).map(attempt)).await;
        responses.into_iter().filter(|has_responded| !has_responded).count()
    };
    join_all(peers.into_iter().map(count_lost)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Namespace;

    #[test]
    fn a_link_is_lossy_while_most_paths_keep_losing_packets() {
        let mut link = LinkQuality::default();
        for (lost, bursts, is_lossy) in [
            (&[11, 9][..], 1, false),
            (&[11, 0], 9, false),
            (&[11], 9, false),
            (&[11, 9, 0, 0], 9, false),
            (&[ATTEMPTS, ATTEMPTS], 9, false),
            (&[3, 2], 9, false),
            (&[11, 9, ATTEMPTS, ATTEMPTS], 2, true),
            (&[], 4, true),
            (&[3, 2], 9, true),
            (&[0, 1], 5, false),
        ] {
            (0..bursts).for_each(|_| link.record(lost));
            assert_eq!(link.is_lossy, is_lossy, "{lost:?}");
        }
    }

    #[test]
    fn only_newly_found_loss_needs_an_immediate_second_burst() {
        let mut link = LinkQuality::default();
        for (lost, needs_confirmation) in [(0, false), (9, true), (0, false), (9, true), (9, false), (0, false)] {
            link.record(&[lost, lost]);
            assert_eq!(link.needs_confirmation(), needs_confirmation);
        }
    }

    #[test]
    fn a_burst_finds_that_half_of_the_packets_are_dropped() {
        let Some(namespace) = Namespace::new("a_burst_finds_that_half_of_the_packets_are_dropped") else { return };
        let lost = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(measure(vec![Ipv4Addr::LOCALHOST]))[0]
        };
        namespace.shell("ip link set lo up");
        assert_eq!(namespace.inside(lost), 0);
        // The source ports are random, and every kernel supports this match.
        namespace.shell(
            "nft 'table inet link { chain input { type filter hook input priority 0; \
             tcp flags syn tcp sport & 4 == 0 drop; }; }'",
        );
        assert!((LOST_TO_MARK_LOSSY..ATTEMPTS).contains(&namespace.inside(lost)));
    }
}
