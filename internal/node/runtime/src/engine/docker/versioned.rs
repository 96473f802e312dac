//! Adds the negotiated API version to each request path.
//!
//! bollard drops it from the path. Docker would then respond with its newest API version, which an upgrade may change
//! on all nodes at once.

use bollard::BollardRequest;
use bollard::errors::Error;

use crate::engine::ApiVersion;

pub(super) fn with_version(mut request: BollardRequest, ApiVersion(major, minor): ApiVersion) -> BollardRequest {
    let prefix = format!("/v{major}.{minor}");
    let mut parts = request.uri().clone().into_parts();
    let path = parts.path_and_query.take().filter(|path| !path.as_str().starts_with(&prefix));
    parts.path_and_query = path.and_then(|path| format!("{prefix}{path}").parse().ok());
    if parts.path_and_query.is_some()
        && let Ok(uri) = parts.try_into()
    {
        *request.uri_mut() = uri;
    }
    request
}

/// Whether Docker rejected the API version, as can happen after it was upgraded or downgraded.
pub(super) fn is_version_rejected(error: &Error) -> bool {
    matches!(error, Error::DockerResponseServerError { status_code: 400, message } if message.contains("client version"))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;
    use tokio::task::JoinSet;

    use crate::engine::{DockerEngine, Engine};

    #[tokio::test]
    async fn calls_carry_the_negotiated_version_also_after_the_engine_was_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("engine.sock");
        let (listener, mut tasks) = (UnixListener::bind(&socket).unwrap(), JoinSet::new());
        let (api, pinged) = (Arc::new(Mutex::new("1.41")), Arc::new(Mutex::new(Vec::new())));
        let (server_api, paths) = (Arc::clone(&api), Arc::clone(&pinged));
        tasks.spawn(async move {
            loop {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                let path = lines.next_line().await.unwrap().unwrap().split(' ').nth(1).unwrap().to_owned();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                let api = *server_api.lock().unwrap();
                let (status, body) = if path.starts_with("/v1.") && !path.starts_with(&format!("/v{api}")) {
                    (400, r#"{"message":"client version 1.41 is too old"}"#.to_owned())
                } else {
                    (200, format!(r#"{{"ApiVersion":"{api}"}}"#))
                };
                paths.lock().unwrap().extend(path.ends_with("_ping").then_some(path));
                let response =
                    format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            }
        });
        let engine = DockerEngine::new(socket.display().to_string());
        engine.ping().await.unwrap();
        *api.lock().unwrap() = "1.45";
        assert_eq!([engine.ping().await.is_ok(), engine.ping().await.is_ok()], [false, true]);
        assert_eq!(*pinged.lock().unwrap(), ["/v1.41/_ping", "/v1.41/_ping", "/v1.45/_ping"]);
    }
}
