//! Implements `cluster set` and `cluster settings`, which change and print the cluster-wide settings.

use std::collections::BTreeMap;
use std::path::Path;

use clap::Args;
use jaco_proto::v1::{GetSettingsRequest, SetSettingsRequest};
use jaco_types::{ErrorCode, UserError};
use serde::Serialize;

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Printable;
use crate::secret::read_file;
use crate::terminal::Screen;

const KEYS: &str = "\
\
Keys (an empty value restores the default):
  acme_enabled=true|false        order certificates automatically
  acme_email=ADDRESS             contact address of the ACME account
  acme_ca=URL                    ACME directory URL [default: Let's Encrypt]
  acme_ca_root=FILE              root certificate of a private CA (PEM)
  acme_profile=NAME              certificate profile, such as shortlived
  acme_skip_staging=true|false   skip the staging CA for new domains
  acme_eab_key_id=ID             external account binding (EAB) key ID
  acme_eab_hmac_key=FILE         EAB HMAC key; - is standard input
  dashboard_domain=NAME          domain that serves the dashboard
  dashboard_tls=MODE             dashboard certificate: auto, internal or off
  dashboard_api=true|false       also serve the HTTP API on that domain
  extra_ipam_pools=RANGE,...     address pools in addition to ipam_pool
  node_down_after=DURATION       node heartbeat timeout, 5s to 10m";

/// Arguments of `cluster set`.
#[derive(Debug, Args)]
#[command(after_help = KEYS)]
pub struct Arguments {
    /// Settings to change; they are applied atomically.
    #[arg(required = true, value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

#[derive(Serialize)]
struct Settings(BTreeMap<String, String>);

impl Printable for Settings {
    fn table(&self) -> String {
        self.0.iter().map(|(key, value)| format!("{key}={value}\n")).collect()
    }

    /// Returns the lines unwrapped, so that each can be passed to `cluster set` as is.
    fn on_screen(&self, _screen: &Screen) -> String {
        self.table()
    }

    fn quiet(&self) -> String {
        self.table()
    }
}

pub async fn show(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let response =
        invocation.connect().await?.get_settings(GetSettingsRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    invocation.printer().show(&Settings(response.values))
}

pub async fn set(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let values: BTreeMap<_, _> = arguments.settings.iter().map(|text| parse_setting(text)).collect::<Result<_, _>>()?;
    let request = SetSettingsRequest { values: values.clone(), request_id: None };
    let mut response = invocation.connect().await?.set_settings(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    response.values.retain(|key, _| values.contains_key(key));
    invocation.printer().show(&Settings(response.values))
}

/// Parses one `KEY=VALUE` argument. Errors do not echo it, because it may be a secret passed instead of a file path.
fn parse_setting(text: &str) -> Result<(String, String), UserError> {
    let usage = |text| UserError::new(ErrorCode::Usage, text);
    let (key, value) = text.split_once('=').ok_or_else(|| usage("each setting must have the form KEY=VALUE"))?;
    let value = match key {
        _ if value.is_empty() => String::new(),
        "acme_ca_root" => read_file(Path::new(value))?,
        "acme_eab_hmac_key" => read_file(Path::new(value)).map_err(|_| {
            usage("acme_eab_hmac_key must be a readable file that contains the key, or - for standard input")
        })?,
        _ => value.to_owned(),
    };
    Ok((key.to_owned(), value.trim().to_owned()))
}
