//! Starts the daemon's tasks in three stages. Each task has its own function, which also decides what happens when the
//! task exits.

pub(super) mod api;
pub(super) mod basic;
pub(super) mod work;

/// Duplicates a listener for one run of a task. Between runs, connections wait in the original listener's queue.
fn duplicate<S, T>(
    original: &std::io::Result<S>,
    clone: impl FnOnce(&S) -> std::io::Result<S>,
    register: impl FnOnce(S) -> std::io::Result<T>,
) -> Result<T, String> {
    original
        .as_ref()
        .map_err(ToString::to_string)
        .and_then(|listener| clone(listener).and_then(register).map_err(|error| error.to_string()))
}

/// Calls [`duplicate`] for a TCP listener.
fn duplicate_tcp(original: &std::io::Result<std::net::TcpListener>) -> Result<tokio::net::TcpListener, String> {
    duplicate(original, std::net::TcpListener::try_clone, tokio::net::TcpListener::from_std)
}
