//! Runs one attempt of a probe's TCP or HTTP health check.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use jaco_types::Check;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The length of `HTTP/1.1 200`.
const STATUS_BYTES: usize = 12;
/// The rest of a response is drained up to these limits, because servers log an error when a client disconnects early.
const MAX_DRAIN_BYTES: u64 = 256 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs a check against a container's address. The error explains the failure, and contains nothing that the container
/// sent.
pub(crate) type CheckRunner = Arc<dyn Fn(IpAddr, Check) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

pub(crate) fn network_check_runner() -> CheckRunner {
    Arc::new(|address, check| Box::pin(async move { attempt(address, &check).await }))
}

async fn attempt(address: IpAddr, check: &Check) -> Result<(), String> {
    let check_timeout = Duration::from_millis(check.timeout_ms);
    let problem = match timeout(check_timeout, send_request(SocketAddr::new(address, check.port), check)).await {
        Err(_elapsed) => format!("no response within {check_timeout:?}"),
        Ok(Err(error)) => error.kind().to_string(),
        Ok(Ok(None)) => return Ok(()),
        Ok(Ok(Some((stream, status)))) => {
            let _rest =
                timeout(DRAIN_TIMEOUT, tokio::io::copy(&mut stream.take(MAX_DRAIN_BYTES), &mut tokio::io::sink()))
                    .await;
            match status {
                Some(200..400) => return Ok(()),
                Some(status) => format!("HTTP status {status}"),
                None => "the response is not HTTP/1; use a `tcp` check instead".to_owned(),
            }
        }
    };
    let request_prefix = check.path.as_ref().map(|path| format!("GET {path} on ")).unwrap_or_default();
    Err(format!("{request_prefix}port {}: {problem}", check.port))
}

/// Connects and sends the request. Returns `None` for a TCP check, and otherwise the connection and the response
/// status.
async fn send_request(address: SocketAddr, check: &Check) -> io::Result<Option<(TcpStream, Option<u16>)>> {
    let mut stream = TcpStream::connect(address).await?;
    let Some(path) = &check.path else { return Ok(None) };
    let host = check.host.clone().unwrap_or_else(|| format!("localhost:{}", check.port));
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: jaco-probe\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut start = [0; STATUS_BYTES];
    stream.read_exact(&mut start).await?;
    let line = std::str::from_utf8(&start).ok().filter(|line| line.starts_with("HTTP/1."));
    Ok(Some((stream, line.and_then(|line| line.rsplit(' ').next()?.parse().ok()))))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_status_from_200_to_399_passes_and_every_failure_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, port) = (listener.local_addr().unwrap().ip(), listener.local_addr().unwrap().port());
        let check =
            Check { port, path: Some("/up".to_owned()), host: None, interval_ms: 1, timeout_ms: 20_000, retries: 1 };
        for (response, problem) in [
            ("HTTP/1.1 204 No Content\r\n\r\n", None),
            ("HTTP/1.0 302 Found\r\n\r\n", None),
            ("HTTP/1.1 503 secret\r\n\r\n", Some("HTTP status 503")),
            ("-ERR unknown command 200", Some("the response is not HTTP/1; use a `tcp` check instead")),
            ("", Some("unexpected end of file")),
        ] {
            let serve = async {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut request).await.unwrap();
                }
                assert!(request.starts_with(format!("GET /up HTTP/1.1\r\nHost: localhost:{port}\r\n").as_bytes()));
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let (result, ()) = tokio::join!(attempt(address, &check), serve);
            assert_eq!(result.err(), problem.map(|problem| format!("GET /up on port {port}: {problem}")));
        }
        let unresponsive = attempt(address, &Check { timeout_ms: 50, ..check.clone() }).await;
        assert!(unresponsive.unwrap_err().ends_with("no response within 50ms"));
        let by_tcp = Check { path: None, ..check };
        assert_eq!(attempt(address, &by_tcp).await, Ok(()));
        let port = jaco_testkit::dead_address().port();
        assert_eq!(attempt(address, &Check { port, ..by_tcp }).await, Err(format!("port {port}: connection refused")));
    }
}
