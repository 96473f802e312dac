//! Queries Docker for its data directories and volume sizes.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::EngineInfo;
use serde::Deserialize;
use tokio::io::AsyncReadExt;

use super::exec::send;
use super::{DockerEngine, SHORT_TIMEOUT};
use crate::engine::EngineError;

/// The timeout is long because Docker visits every file.
const MEASURE_TIMEOUT: Duration = Duration::from_mins(10);
const MAX_RESPONSE_BYTES: u64 = 32 << 20;
/// The last API version that lists volumes under `Volumes`. The client library only parses the newer format.
const LAST_API_WITH_LIST: usize = 51;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DiskUsage {
    volumes: Option<Vec<MeasuredVolume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct MeasuredVolume {
    name: String,
    usage_data: Option<UsageData>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UsageData {
    /// -1 if unknown.
    size: i64,
}

impl DockerEngine {
    /// Returns Docker's data directories and the limits that it does not enforce, or `None` while Docker does not
    /// respond.
    pub async fn info(&self) -> Option<&EngineInfo> {
        let query = async || {
            let info = self.with_timeout("info", SHORT_TIMEOUT, self.client().await?.info()).await?;
            let config = tokio::fs::read_to_string(EngineInfo::CONTAINERD_CONFIG).await.unwrap_or_default();
            Ok::<_, EngineError>(EngineInfo::read(&serde_json::to_value(info).unwrap_or_default(), &config))
        };
        self.info.get_or_try_init(query).await.ok()
    }

    /// Returns the size in bytes of each volume on Docker's local disk, by name. This needs no container or lock, so it
    /// blocks no command. Docker versions before 23 also measure their images and containers.
    pub async fn volume_sizes(&self) -> Result<BTreeMap<String, u64>, EngineError> {
        let operation = || "system df".to_owned();
        let minor = self.client().await?.client_version().minor_version.min(LAST_API_WITH_LIST);
        let request = format!("GET /v1.{minor}/system/df?type=volume HTTP/1.0\r\nHost: docker\r\n\r\n");
        let read = async {
            let (connection, received) = send(&self.socket, &request).await?;
            let mut body = received.to_vec();
            let read = connection.take(MAX_RESPONSE_BYTES).read_to_end(&mut body).await;
            read.map_err(|error| EngineError::Unreachable { socket: self.socket.clone(), reason: error.to_string() })?;
            sizes(&body).map_err(|error| EngineError::Invalid { operation: operation(), reason: error.to_string() })
        };
        let timed_out = |_| Err(EngineError::Timeout { operation: operation(), seconds: MEASURE_TIMEOUT.as_secs() });
        tokio::time::timeout(MEASURE_TIMEOUT, read).await.unwrap_or_else(timed_out)
    }
}

fn sizes(response: &[u8]) -> Result<BTreeMap<String, u64>, serde_json::Error> {
    let volumes = serde_json::from_slice::<DiskUsage>(response)?.volumes.unwrap_or_default();
    Ok(volumes.into_iter().filter_map(|volume| Some((volume.name, volume.usage_data?.size.try_into().ok()?))).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_volume_of_unknown_size_is_left_out() {
        let response = br#"{"Volumes": [{"Name": "a", "UsageData": {"Size": 7}}, {"Name": "b", "UsageData": {"Size": -1}}, {"Name": "c"}]}"#;
        assert_eq!(super::sizes(response).unwrap(), [("a".to_owned(), 7)].into());
        assert!(super::sizes(br#"{"Volumes": null}"#).unwrap().is_empty());
    }
}
