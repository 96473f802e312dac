//! Encodes registry credentials in the format that Docker expects.

use bollard::BollardRequest;
use bollard::auth::DockerCredentials;

use crate::engine::RegistryAuth;

const HEADER: &str = "X-Registry-Auth";

pub(super) fn credentials(auth: RegistryAuth) -> DockerCredentials {
    let password = Some(auth.password.reveal().to_owned());
    DockerCredentials { username: Some(auth.username), password, ..Default::default() }
}

/// Converts the auth header to URL-safe base64. bollard uses the standard alphabet, but Docker decodes the URL-safe
/// one. If a password encodes to a `+` or `/`, Docker silently drops the credentials and pulls anonymously.
pub(super) fn with_url_alphabet(mut request: BollardRequest) -> BollardRequest {
    if let Some(value) = request.headers_mut().get_mut(HEADER) {
        let translated = value.as_bytes().iter().map(|byte| match byte {
            b'+' => b'-',
            b'/' => b'_',
            other => *other,
        });
        if let Ok(translated) = Vec::from_iter(translated).try_into() {
            *value = translated;
            value.set_sensitive(true);
        }
    }
    request
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;

    use crate::engine::{DockerEngine, EngineImages, RegistryAuth};

    /// Responds to every request as if it were a version request, until one has credentials. Returns those credentials.
    async fn first_auth_header(listener: UnixListener) -> String {
        const VERSION: &str = r#"{"Version":"26.1.5","ApiVersion":"1.45"}"#;
        loop {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                if let Some(auth) = line.strip_prefix("x-registry-auth: ") {
                    return auth.to_owned();
                }
            }
            let response =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{VERSION}", VERSION.len());
            lines.get_mut().write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn credentials_are_sent_in_url_safe_base64() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock");
        let (listener, engine) = (UnixListener::bind(&socket).unwrap(), DockerEngine::new(socket.to_str().unwrap()));
        // Three in a row of each character cover every position in a base64 group.
        let auth = RegistryAuth { username: "ci".to_owned(), password: "???~~~>>>".to_owned().into() };
        let (sent, _) =
            tokio::join!(first_auth_header(listener), engine.pull("a:1", None, Some(auth), Arc::new(|_| {})));
        assert!(!sent.contains(['+', '/']) && sent.contains('-') && sent.contains('_'), "{sent}");
    }
}
