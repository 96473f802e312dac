//! Posts batches to the `log_export` server, with the headers and CA certificates from the configured files.

use std::path::{Path, PathBuf};

use http::header::CONTENT_ENCODING;
use http::{HeaderMap, HeaderName, HeaderValue};
use jaco_http_client::{Client, Proxies, Reply, Request, host_and_port, parse_url, url_credentials};
use tokio::io::AsyncReadExt;
use url::Url;

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_HEADERS: usize = 32;

/// The destination of the log export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportSettings {
    /// The server URL, which contains no secrets.
    pub url: Url,
    /// A file with one `Name: value` line per header.
    pub headers_file: Option<PathBuf>,
    /// A PEM file with additional CA certificates for TLS.
    pub ca_file: Option<PathBuf>,
}

impl ExportSettings {
    /// Parses the `url` setting. The error never includes the value.
    pub fn parse_url(text: &str) -> Result<Url, String> {
        let url = parse_url(text, ["https", "http"])?;
        // Reject secrets in the URL, because the configuration is included in every debug bundle.
        if url_credentials(&url).is_some() || url.query().is_some() {
            return Err(
                "the URL must not contain credentials or a query string; put them in `headers_file` as headers"
                    .to_owned(),
            );
        }
        if url.path() == "/" {
            return Err("the URL has no path; use /otlp/v1/logs for Loki, /insert/opentelemetry/v1/logs for \
                        VictoriaLogs, or /v1/logs for a collector"
                .to_owned());
        }
        Ok(url)
    }
}

/// A client for the server in [`ExportSettings`].
pub struct LogServer {
    settings: ExportSettings,
    client: Client,
}

impl LogServer {
    /// Creates a client. It reads the files for every request, so changing a password requires no restart.
    pub fn new(settings: ExportSettings, proxies: Proxies) -> LogServer {
        LogServer { settings, client: Client::new(proxies) }
    }

    pub(super) async fn post(&self, body: Vec<u8>) -> Result<Reply, String> {
        let ExportSettings { url, headers_file, ca_file } = &self.settings;
        let mut request = Request::post(url.clone(), "application/x-protobuf", body);
        request.headers.extend(parse_headers(&read("headers_file", headers_file.as_deref()).await?)?);
        request.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let roots = read("ca_file", ca_file.as_deref()).await?;
        self.client.send(request, &roots).await.map_err(|error| format!("{}: {error}", host_and_port(url)))
    }
}

async fn read(key: &str, path: Option<&Path>) -> Result<String, String> {
    let mut text = String::new();
    let Some(path) = path else { return Ok(text) };
    let read = async { tokio::fs::File::open(path).await?.take(MAX_FILE_BYTES).read_to_string(&mut text).await };
    read.await.map_err(|error| format!("cannot read {key} {} as the jacod user: {error}", path.display()))?;
    Ok(text)
}

fn parse_headers(text: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if headers.len() == MAX_HEADERS {
            return Err(format!("headers_file has more than {MAX_HEADERS} headers"));
        }
        let header = line.split_once(':').and_then(|(name, value)| {
            Some((name.trim().parse::<HeaderName>().ok()?, value.trim().parse::<HeaderValue>().ok()?))
        });
        let (name, value) =
            header.ok_or_else(|| format!("line {number} of headers_file is not in the form `Name: value`"))?;
        headers.append(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_parsing_is_lenient_and_errors_report_only_the_line_number() {
        let headers = parse_headers("\u{feff}# Loki\r\nAuthorization: Basic a:b \r\n\r\n X-Scope-OrgID :7").unwrap();
        assert_eq!([&headers["authorization"], &headers["x-scope-orgid"]], ["Basic a:b", "7"]);
        for bad in ["A: b\nhunter2", "A: b\nBearer hunter2: x", "A: b\nB: hunter2\0"] {
            assert_eq!(parse_headers(bad).unwrap_err(), "line 2 of headers_file is not in the form `Name: value`");
        }
        assert!(parse_headers(&"A: b\n".repeat(33)).unwrap_err().contains("more than 32"));
    }

    #[test]
    fn a_url_needs_a_path_and_may_hold_no_secret() {
        assert!(ExportSettings::parse_url("https://loki.example/otlp/v1/logs").is_ok());
        assert!(ExportSettings::parse_url("https://loki.example").unwrap_err().contains("/otlp/v1/logs for Loki"));
        for secret in ["https://me:hunter2@loki.example/v1/logs", "https://loki.example/v1/logs?key=hunter2"] {
            let error = ExportSettings::parse_url(secret).unwrap_err();
            assert!(error.contains("headers_file") && !error.contains("hunter2"), "{error}");
        }
    }
}
