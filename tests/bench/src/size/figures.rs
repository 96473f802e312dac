//! Collects the values for each cluster size, and compares the larger sizes with the smallest. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::report::{Measure, Row, Threshold};

const SHARED_NOTE: &str = "real daemons with a fake Docker API, all sharing the CPUs and the disk of one \
                      machine, so a time includes the work of all nodes; 20 replicas per node, in services of 5 \
                      with a route and a health check; commands go to a follower; node_down_after is 2 minutes";
const IDLE_NOTE: &str = "with replicas; the mean of 10 s windows, because some work runs only every 30 s; a follower \
                    is the median of all; the leader also runs replicas, like every node";
const CHANGE_NOTE: &str = "one replica on a follower is replaced start-first, by a container that is healthy immediately; \
                      from the apply until half a second after it exits, minus the idle leader's mean for that time";
const MEMORY_NOTE: &str = "anonymous memory, the same time after the joins and after the starts; it includes the cost of \
                      the leader's own containers, which weighs more in a small cluster";

/// The measured quantities, in table order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    Forming,
    Starting,
    IdleLeader,
    IdleLeaderPerNode,
    IdleFollower,
    IdleDaemons,
    LeaderPerChange,
    MemoryBefore,
    MemoryAfter,
    MemoryPerReplica,
    MemoryOfDaemons,
    Apply,
    StatusOfAll,
    StatusOfSmall,
    Client,
}

/// How much a quantity may grow with the cluster size.
#[derive(Debug, Clone, Copy)]
enum Growth {
    /// There is no threshold.
    Any,
    /// Not at all, because the quantity is already divided by the size.
    Flat,
    /// By the same factor as the node count.
    Linear,
}

/// How a quantity is shown in the table.
struct Heading {
    name: &'static str,
    unit: &'static str,
    growth: Growth,
    note: &'static str,
}

impl Quantity {
    /// Whether the quantity is sampled in idle windows. Their median would omit work that occurs in only one of three
    /// windows.
    fn uses_idle_windows(self) -> bool {
        [Quantity::IdleLeader, Quantity::IdleLeaderPerNode, Quantity::IdleFollower, Quantity::IdleDaemons]
            .contains(&self)
    }

    fn heading(self) -> Heading {
        const CORE: &str = "% of a core";
        let of = |name, unit, growth, note| Heading { name, unit, growth, note };
        match self {
            Quantity::Forming => of("from `cluster init` until all are ready", "s", Growth::Any, SHARED_NOTE),
            Quantity::Starting => of("from the first apply until all replicas run", "s", Growth::Any, SHARED_NOTE),
            Quantity::IdleLeader => of("CPU of the idle leader", CORE, Growth::Any, IDLE_NOTE),
            Quantity::IdleLeaderPerNode => of("CPU of the idle leader, per node", CORE, Growth::Flat, IDLE_NOTE),
            Quantity::IdleFollower => of("CPU of an idle follower", CORE, Growth::Any, IDLE_NOTE),
            Quantity::IdleDaemons => of("CPU of all idle daemons", CORE, Growth::Any, IDLE_NOTE),
            Quantity::LeaderPerChange => of("CPU of the leader, per change", "ms", Growth::Linear, CHANGE_NOTE),
            Quantity::MemoryBefore => of("memory of the leader without replicas", "MiB", Growth::Any, MEMORY_NOTE),
            Quantity::MemoryAfter => of("memory of the leader with replicas", "MiB", Growth::Any, MEMORY_NOTE),
            Quantity::MemoryPerReplica => of("memory of the leader, per replica", "KiB", Growth::Flat, MEMORY_NOTE),
            Quantity::MemoryOfDaemons => of("memory of all daemons with replicas", "MiB", Growth::Any, MEMORY_NOTE),
            Quantity::Apply => of("`apply --wait` that changes one replica", "ms", Growth::Linear, SHARED_NOTE),
            Quantity::StatusOfAll => of("`status` of everything", "ms", Growth::Linear, SHARED_NOTE),
            Quantity::StatusOfSmall => of("`status` of a one-replica deployment", "ms", Growth::Any, SHARED_NOTE),
            Quantity::Client => of("`jaco --version`, the CLI baseline", "ms", Growth::Any, SHARED_NOTE),
        }
    }
}

/// The values for one cluster size. After a failure, it holds those measured up to that point.
#[derive(Debug)]
pub(super) struct Measured {
    pub(super) nodes: usize,
    values: BTreeMap<Quantity, Vec<f64>>,
}

impl Measured {
    pub(super) fn new(nodes: usize) -> Measured {
        Measured { nodes, values: BTreeMap::new() }
    }

    /// Adds the value of a round, in the unit of the table.
    pub(super) fn add(&mut self, quantity: Quantity, value: f64) {
        self.values.entry(quantity).or_default().push(value);
    }

    /// Returns the mean, or `None` if there are no values.
    pub(super) fn mean(&self, quantity: Quantity) -> Option<f64> {
        self.values.get(&quantity).map(|values| values.iter().sum::<f64>() / values.len() as f64)
    }

    fn measure(&self, quantity: Quantity) -> Option<Measure> {
        let mut measure = Measure::over(self.values.get(&quantity)?.iter().copied().map(Some).collect());
        if quantity.uses_idle_windows() {
            measure.value = self.mean(quantity)?;
        }
        Some(measure)
    }
}

/// Returns the rows for these sizes, of which the first is the smallest. The smallest size gets its own row only where
/// no larger size has a value.
pub(super) fn rows(sizes: &[Measured]) -> Vec<Row> {
    let Some((small, larger)) = sizes.split_first() else { return Vec::new() };
    let quantities: BTreeSet<Quantity> = sizes.iter().flat_map(|size| size.values.keys().copied()).collect();
    let mut rows = Vec::new();
    for quantity in quantities {
        let compared: Vec<Row> = larger.iter().filter_map(|large| compare(quantity, large, small)).collect();
        if compared.is_empty() {
            rows.extend(row(quantity, small));
        }
        rows.extend(compared);
    }
    rows
}

fn row(quantity: Quantity, size: &Measured) -> Option<Row> {
    let Heading { name, unit, note, .. } = quantity.heading();
    Some(Row::new('z', &format!("{} nodes: {name}", size.nodes), unit, size.measure(quantity)?).note(note))
}

fn compare(quantity: Quantity, large: &Measured, small: &Measured) -> Option<Row> {
    let row = row(quantity, large)?;
    let Some(other) = small.measure(quantity) else { return Some(row) };
    let ratio = (other.value > 0.0).then_some(row.figure.ours.value / other.value);
    let max = match quantity.heading().growth {
        Growth::Any => None,
        Growth::Flat => Some(1.0),
        Growth::Linear => Some((large.nodes as f64 / small.nodes as f64 * 100.0).round() / 100.0),
    };
    let mut row = row.versus(&format!("{} nodes", small.nodes), other).threshold(max.map(Threshold::RatioAtMost));
    // The sizes run sequentially, so their rounds are not paired.
    row.figure.ratio = ratio;
    Some(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_size_is_compared_with_the_smallest_as_far_as_it_was_measured() {
        let (mut small, mut large) = (Measured::new(5), Measured::new(50));
        small.add(Quantity::IdleLeaderPerNode, 4.0);
        small.add(Quantity::Apply, 100.0);
        small.add(Quantity::StatusOfAll, 10.0);
        for value in [1.0, 1.0, 4.0] {
            large.add(Quantity::IdleLeaderPerNode, value);
            large.add(Quantity::Apply, value * 300.0);
        }
        let rows = rows(&[small, large]);
        let found: Vec<_> = rows.iter().map(|row| (row.figure.ratio, row.figure.threshold)).collect();
        let expected = [
            (Some(0.5), Some(Threshold::RatioAtMost(1.0))),
            (Some(3.0), Some(Threshold::RatioAtMost(10.0))),
            (None, None),
        ];
        assert_eq!(found, expected);
        assert_eq!(rows[2].figure.name, "5 nodes: `status` of everything");
    }
}
