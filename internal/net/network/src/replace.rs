//! Updates the value in a watch channel, whose receivers must be woken only by a change.

/// Sets a value, and returns whether it changed.
pub(crate) fn replace<T: PartialEq>(target: &mut T, value: T) -> bool {
    std::mem::replace(target, value) != *target
}
