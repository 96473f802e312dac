//! Downloads files with `curl`, which uses the host's proxies and CA certificates (docs/adr/0021).

use std::process::Stdio;

use jaco_client::Deadline;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::error::DownloadError;
use crate::machine::Download;

/// The `curl` on `PATH`, restricted to HTTPS, including after redirects.
#[derive(Debug, Clone, Copy)]
pub struct Curl;

impl Download for Curl {
    async fn fetch(&self, url: &str, max_bytes: u64, deadline: Deadline) -> Result<Vec<u8>, DownloadError> {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--fail", "--silent", "--show-error", "--location", "--globoff", "--proto", "=https"]);
        curl.args(["--connect-timeout", "20", "--url", url]);
        deadline.limit(read_output(curl, max_bytes)).await.unwrap_or(Err(DownloadError::TimedOut))
    }
}

/// Stops reading after `max_bytes`, so that a server cannot exhaust memory.
async fn read_output(mut curl: Command, max_bytes: u64) -> Result<Vec<u8>, DownloadError> {
    curl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = curl.spawn().map_err(DownloadError::NoCurl)?;
    let stdout = child.stdout.take().ok_or(DownloadError::NoOutput)?;
    let mut file = Vec::new();
    stdout.take(max_bytes + 1).read_to_end(&mut file).await?;
    if file.len() as u64 > max_bytes {
        return Err(DownloadError::TooLarge(max_bytes));
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned();
        return Err(DownloadError::Transfer(reason));
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads at most four bytes from a shell script that stands in for `curl`.
    async fn output_of(script: &str) -> Result<Vec<u8>, String> {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        read_output(shell, 4).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_file_over_the_size_limit_is_rejected() {
        assert_eq!(output_of("printf 1234").await, Ok(b"1234".to_vec()));
        assert_eq!(
            output_of("printf 12345").await,
            Err(format!("the file is larger than {}", jaco_types::size_text(4)))
        );
    }

    #[tokio::test]
    async fn an_interrupted_transfer_is_an_error() {
        let script = "printf 12; echo 'curl: (18) end of response' >&2; echo more >&2; exit 18";
        assert_eq!(output_of(script).await, Err("curl: (18) end of response".to_owned()));
    }
}
