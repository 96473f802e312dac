//! Checks that a history of concurrent operations on one register is linearizable.
//!
//! This is the search by Wing and Gong ("Testing and verifying concurrent objects", 1993) with Lowe's memoization of
//! visited states ("Testing for linearizability", 2017). It picks a next operation that no other remaining operation
//! entirely precedes. If the operation's result matches the value, the search continues; otherwise it tries another
//! operation. A failed pair of (operations taken, value) is never tried twice.
//!
//! An operation with an unknown outcome may have taken effect at any time after its call, or never.

use std::collections::HashSet;

#[cfg(test)]
mod tests;

/// The value of a register; `None` before the first write. Every value is written only once.
pub type Value = Option<u64>;

/// An action on the register, with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A read that returned this value.
    Read(Value),
    /// A write of this value.
    Write(u64),
    /// A successful compare-and-swap from the first value to the second.
    Swapped(Value, u64),
    /// A compare-and-swap that was rejected, because the register did not hold this value.
    NotSwapped(Value),
}

/// One operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    /// The action and its result.
    pub action: Action,
    /// When the operation was called. All times in a history are distinct.
    pub called: u64,
    /// When the operation returned; `None` if its outcome is unknown.
    pub returned: Option<u64>,
}

/// The result of the search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchResult {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists. The longest attempt stopped before this operation, with this value.
    NotLinearizable {
        /// The operation.
        stuck: Option<Operation>,
        /// The value of the register at that point.
        value: Value,
    },
    /// The search reached its step limit.
    Undecided,
}

/// Returns the value after an action, or `None` if the action's result contradicts the current value.
fn apply(action: Action, value: Value) -> Option<Value> {
    match action {
        Action::Read(seen) => (seen == value).then_some(value),
        Action::Write(new) => Some(Some(new)),
        Action::Swapped(expected, new) => (expected == value).then_some(Some(new)),
        Action::NotSwapped(expected) => (expected != value).then_some(value),
    }
}

/// A bit set of the operations taken so far.
type Taken = Vec<u64>;

fn is_taken(taken: &Taken, operation: usize) -> bool {
    taken.get(operation / 64).is_some_and(|word| word >> (operation % 64) & 1 == 1)
}

fn toggle(taken: &mut Taken, operation: usize) {
    if let Some(word) = taken.get_mut(operation / 64) {
        *word ^= 1 << (operation % 64);
    }
}

/// A step of the search: the chosen operation, and the value before it.
struct Choice {
    operation: usize,
    before: Value,
}

/// Searches for a valid order, in at most this many steps.
pub fn check(operations: &[Operation], steps: u64) -> SearchResult {
    let mut operations = operations.to_vec();
    // Sort by return time, then by call time, so that the most likely order is tried first.
    operations.sort_by_key(|operation| (operation.returned.unwrap_or(u64::MAX), operation.called));
    let known = operations.iter().filter(|operation| operation.returned.is_some()).count();
    let mut taken: Taken = vec![0; operations.len().div_ceil(64)];
    let mut tried: HashSet<(Taken, Value)> = HashSet::new();
    let (mut value, mut left, mut from): (Value, usize, usize) = (None, known, 0);
    let mut choices: Vec<Choice> = Vec::new();
    let mut deepest: (usize, Option<Operation>, Value) = (usize::MAX, None, None);
    for _ in 0..steps {
        if left == 0 {
            return SearchResult::Linearizable;
        }
        // The first remaining operation to return sets a bound: operations that were called after that return must come
        // after it.
        let mut waiting = operations.iter().enumerate().filter(|(index, _)| !is_taken(&taken, *index));
        let first = waiting.next().map(|(_, first)| *first);
        let bound = first.and_then(|first| first.returned).unwrap_or(u64::MAX);
        if left < deepest.0 {
            deepest = (left, first, value);
        }
        let next = (from..operations.len()).find_map(|index| {
            let operation = operations.get(index).filter(|_| !is_taken(&taken, index))?;
            let after = apply(operation.action, value).filter(|_| operation.called < bound)?;
            toggle(&mut taken, index);
            let is_new = tried.insert((taken.clone(), after));
            toggle(&mut taken, index);
            is_new.then_some((index, operation.returned.is_some(), after))
        });
        match next {
            Some((index, is_known, after)) => {
                choices.push(Choice { operation: index, before: value });
                toggle(&mut taken, index);
                left -= usize::from(is_known);
                (value, from) = (after, 0);
            }
            None => {
                let Some(last) = choices.pop() else {
                    return SearchResult::NotLinearizable { stuck: deepest.1, value: deepest.2 };
                };
                toggle(&mut taken, last.operation);
                let undone = operations.get(last.operation);
                left += usize::from(undone.is_some_and(|operation| operation.returned.is_some()));
                (value, from) = (last.before, last.operation + 1);
            }
        }
    }
    SearchResult::Undecided
}
