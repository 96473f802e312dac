//! Parses the `log_export` section of `jacod.yaml`.

use std::path::PathBuf;

use jaco_logs::ExportSettings;
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogExport {
    url: String,
    headers_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

impl LogExport {
    /// Validates the section. The files are not read here, because a missing file must not prevent the node from
    /// starting.
    pub(super) fn check(&self) -> Result<ExportSettings, String> {
        for (key, path) in [("headers_file", &self.headers_file), ("ca_file", &self.ca_file)] {
            if path.as_ref().is_some_and(|path| !path.is_absolute()) {
                return Err(format!("{key} must be an absolute path"));
            }
        }
        let url = ExportSettings::parse_url(&self.url)?;
        Ok(ExportSettings { url, headers_file: self.headers_file.clone(), ca_file: self.ca_file.clone() })
    }
}

impl From<&ExportSettings> for LogExport {
    fn from(ExportSettings { url, headers_file, ca_file }: &ExportSettings) -> Self {
        LogExport { url: url.to_string(), headers_file: headers_file.clone(), ca_file: ca_file.clone() }
    }
}
