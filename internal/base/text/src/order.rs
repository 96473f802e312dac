//! Sorts names in natural order.

use std::cmp::Ordering;

/// A run of digits or non-digits in a name, compared as a unit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Segment<'t> {
    /// The digit count and the digits, without leading zeros, so that a longer number is greater.
    Number(usize, &'t str),
    Text(&'t str),
}

/// Compares names in natural order: `web-2` before `web-10`.
pub fn natural(left: &str, right: &str) -> Ordering {
    segments(left).cmp(segments(right)).then_with(|| left.cmp(right))
}

fn segments(mut rest: &str) -> impl Iterator<Item = Segment<'_>> {
    std::iter::from_fn(move || {
        let is_number = rest.chars().next()?.is_ascii_digit();
        let (segment, after) =
            rest.split_at(rest.find(|c: char| c.is_ascii_digit() != is_number).unwrap_or(rest.len()));
        rest = after;
        let digits = segment.trim_start_matches('0');
        Some(if is_number { Segment::Number(digits.len(), digits) } else { Segment::Text(segment) })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_in_natural_order() {
        let mut names =
            ["web-10", "web-2", "db-1", "web-02", "web", "web-2-a", "web-99999999999999999999999", "9", "10"];
        names.sort_by(|a, b| natural(a, b));
        assert_eq!(
            names,
            ["9", "10", "db-1", "web", "web-02", "web-2", "web-2-a", "web-10", "web-99999999999999999999999"]
        );
    }
}
