//! Retains the newest audit log events. They are part of the replicated state, but they are not records.
//!
//! Events are grouped by type and identity. When the log is full, the oldest event of the largest group is evicted.
//! Thousands of restart events from one operator therefore evict only each other, and not rare events such as a new
//! token or another operator's restart.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

/// The maximum number of retained audit events.
pub const MAX_AUDIT_EVENTS: usize = 10_000;

/// One audit log event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// Cluster time, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Log index of its transaction.
    pub raft_index: u64,
    /// Position among the events of that transaction, from 0.
    pub sequence: u32,
    /// The identity that made the change, `local` for the control socket, or a daemon component such as `system` or
    /// `runtime`.
    pub identity: String,
    /// Type name of the event.
    pub event: String,
    /// The event details. Never contains a secret.
    pub payload: BTreeMap<String, String>,
}

impl AuditRecord {
    /// Returns the total length of its strings in bytes.
    pub(crate) fn text_len(&self) -> usize {
        let payload: usize = self.payload.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.identity.len() + self.event.len() + payload
    }
}

/// The audit log, ordered by Raft index and position.
#[derive(Debug, Clone, Default)]
pub(crate) struct AuditLog {
    records: OrdMap<Position, Arc<AuditRecord>>,
    /// Positions of the events of each type and identity.
    groups: OrdMap<(String, String), OrdSet<Position>>,
}

/// Raft index and position of an event.
type Position = (u64, u32);

impl AuditLog {
    pub(crate) fn push(&mut self, record: Arc<AuditRecord>) {
        let position = (record.raft_index, record.sequence);
        self.groups.entry((record.event.clone(), record.identity.clone())).or_default().insert(position);
        self.records.insert(position, record);
        while self.records.len() > MAX_AUDIT_EVENTS {
            // Ties go to the group with the oldest event, so that every node evicts the same event.
            let most_frequent =
                self.groups.iter().max_by_key(|(_, positions)| (positions.len(), Reverse(positions.get_min())));
            let Some(group) = most_frequent.map(|(group, _)| group.clone()) else { return };
            let Some(positions) = self.groups.get_mut(&group) else { return };
            let Some(oldest) = positions.remove_min() else { return };
            if positions.is_empty() {
                self.groups.remove(&group);
            }
            self.records.remove(&oldest);
        }
    }

    /// Returns the position of the newest event.
    pub(crate) fn newest(&self) -> Option<Position> {
        self.records.get_max().map(|(position, _)| *position)
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<AuditRecord>> {
        self.records.values()
    }

    /// Returns the events of the transactions after this index.
    pub(crate) fn after(&self, index: u64) -> impl Iterator<Item = &Arc<AuditRecord>> {
        self.records.range((index.saturating_add(1), 0)..).map(|(_, record)| record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_events_of_one_type_and_identity_evict_no_others() {
        let mut log = AuditLog::default();
        let mut index = 0;
        let mut push = |event: &str| {
            index += 1;
            let (identity, event) = (if index == 3 { "kim" } else { "eve" }.to_owned(), event.to_owned());
            log.push(Arc::new(AuditRecord {
                time_ms: 1,
                raft_index: index,
                sequence: 0,
                identity,
                event,
                payload: BTreeMap::new(),
            }));
        };
        ["token_issue", "apply", "restart"].into_iter().for_each(&mut push);
        (0..2 * MAX_AUDIT_EVENTS).for_each(|_| push("restart"));
        let kept: Vec<(u64, &str)> = log.iter().map(|record| (record.raft_index, record.event.as_str())).collect();
        assert_eq!(kept.len(), MAX_AUDIT_EVENTS);
        assert_eq!(kept[..3], [(1, "token_issue"), (2, "apply"), (3, "restart")]);
        assert_eq!(kept[3].0, MAX_AUDIT_EVENTS as u64 + 7, "and the newest of the others");
    }
}
