//! Changes a zone through Cloudflare's API.

use std::collections::BTreeSet;
use std::net::IpAddr;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, StatusCode};
use jaco_http_client::{Client, Reply, Request};
use jaco_types::{Domain, UserError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

use super::{Change, Value};
use crate::error::{FailoverError, ProviderError};

const API: &str = "https://api.cloudflare.com/client/v4";
/// Small enough for the HTTP client's limit on a response.
const PAGE_SIZE: &str = "50";
const MAX_PAGES: u32 = 20;
/// Cloudflare's minimum, except on its enterprise plan.
pub(super) const MIN_TTL: u32 = 60;
/// The error codes for a record that exists already. A request whose response was lost has created it.
const ALREADY_EXISTS: [u32; 2] = [81057, 81058];

/// A zone at Cloudflare. It does not implement `Debug`, because the token is secret.
#[derive(Serialize, Deserialize)]
pub(super) struct Cloudflare {
    api: String,
    token: String,
    zone_id: String,
    pub(super) name_servers: Vec<String>,
}

#[derive(Deserialize)]
struct Page<T> {
    result: Vec<T>,
    result_info: PageInfo,
}

#[derive(Deserialize)]
struct PageInfo {
    total_pages: u32,
}

#[derive(Deserialize)]
struct ListedZone {
    id: String,
    #[serde(default)]
    name_servers: Vec<String>,
}

#[derive(Deserialize)]
struct ListedRecord {
    id: String,
    name: String,
    #[serde(rename = "type")]
    record_type: String,
    #[serde(default)]
    content: String,
    ttl: u32,
    #[serde(default)]
    proxied: bool,
}

impl ListedRecord {
    fn value(&self) -> Option<Value> {
        match self.record_type.as_str() {
            "A" | "AAAA" => self.content.parse().ok().map(Value::Address),
            "TXT" => Some(Value::Text(self.content.trim_matches('"').to_owned())),
            _ => None,
        }
    }
}

impl Cloudflare {
    /// Looks up the zone. `api` is empty for Cloudflare's own URL.
    pub(super) async fn log_in(http: &Client, zone: &Domain, api: &str, token: &str) -> Result<Cloudflare, UserError> {
        let token = token.trim().to_owned();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let text = "invalid Cloudflare API token: enter only the token, which is a single word";
            return Err(FailoverError::InvalidDnsSetting(text.to_owned()).into());
        }
        let api = if api.is_empty() { API } else { api }.to_owned();
        let account = Cloudflare { api, token, zone_id: String::new(), name_servers: Vec::new() };
        let zones = account.list::<ListedZone>(http, &["zones"], ("name", zone.as_str())).await?;
        let missing = || format!("the Cloudflare token has no access to a zone named {zone}");
        let ListedZone { id, name_servers } = zones.into_iter().next().ok_or_else(|| ProviderError::from(missing()))?;
        Ok(Cloudflare { zone_id: id, name_servers, ..account })
    }

    pub(super) async fn addresses(&self, http: &Client, name: &str) -> Result<BTreeSet<IpAddr>, ProviderError> {
        let address = |record: ListedRecord| match record.value()? {
            Value::Address(address) => Some(address),
            Value::Text(_) => None,
        };
        Ok(self.records(http, name).await?.into_iter().filter_map(address).collect())
    }

    pub(super) async fn apply(&self, http: &Client, change: &Change<'_>) -> Result<(), ProviderError> {
        let Change { name, ttl, add, remove } = change;
        let existing = self.records(http, name).await?;
        if existing.iter().any(|record| record.record_type == "CNAME") {
            return Err(format!("{name} is an alias at Cloudflare; remove its CNAME record first").into());
        }
        let find = |value: &Value| existing.iter().find(|record| record.value().as_ref() == Some(value));
        // A name that is behind Cloudflare's proxy must not reveal the nodes. Such records have no TTL of their own.
        let proxied = existing.iter().any(|record| record.proxied);
        let collection = ["zones", &self.zone_id, "dns_records"];
        let member = |record: &ListedRecord| self.url(&[&collection[..], &[record.id.as_str()]].concat());
        for value in add {
            let content = match value {
                Value::Address(address) => address.to_string(),
                Value::Text(text) => format!("\"{text}\""),
            };
            let fields =
                json!({"type": value.record_type(), "name": name, "content": content, "ttl": ttl, "proxied": proxied});
            match find(value) {
                None => self.send(http, Method::POST, self.url(&collection)?, &fields.to_string()).await?,
                Some(record) if record.ttl == *ttl || record.proxied => continue,
                Some(record) => self.send(http, Method::PATCH, member(record)?, &fields.to_string()).await?,
            };
        }
        for record in remove.iter().filter_map(find) {
            self.send(http, Method::DELETE, member(record)?, "").await?;
        }
        Ok(())
    }

    async fn records(&self, http: &Client, name: &str) -> Result<Vec<ListedRecord>, ProviderError> {
        let path = ["zones", &self.zone_id, "dns_records"];
        let mut records = self.list::<ListedRecord>(http, &path, ("name.exact", name)).await?;
        // The API ignores a filter that it does not know, and other names may have a node's address too.
        records.retain(|record| record.name.eq_ignore_ascii_case(name));
        Ok(records)
    }

    async fn list<T: DeserializeOwned>(
        &self,
        http: &Client,
        path: &[&str],
        filter: (&str, &str),
    ) -> Result<Vec<T>, ProviderError> {
        let mut items = Vec::new();
        for page in 1..=MAX_PAGES {
            let mut url = self.url(path)?;
            url.query_pairs_mut().extend_pairs([filter, ("per_page", PAGE_SIZE), ("page", &page.to_string())]);
            let reply = self.send(http, Method::GET, url, "").await?;
            let unreadable = |_| "Cloudflare's response is incomplete or not in the expected format".to_owned();
            let Page { result, result_info } = serde_json::from_slice::<Page<T>>(&reply.body).map_err(unreadable)?;
            items.extend(result);
            if page >= result_info.total_pages {
                return Ok(items);
            }
        }
        Err(format!("Cloudflare lists more than {MAX_PAGES} pages for {}", filter.1).into())
    }

    fn url(&self, path: &[&str]) -> Result<Url, String> {
        let invalid = || "the URL of Cloudflare's API is invalid".to_owned();
        let mut url = jaco_http_client::parse_url(&self.api, ["https", "http"]).map_err(|_| invalid())?;
        url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().extend(path);
        Ok(url)
    }

    async fn send(&self, http: &Client, method: Method, url: Url, body: &str) -> Result<Reply, ProviderError> {
        let is_delete = method == Method::DELETE;
        let mut request = Request { method, ..Request::post(url, "application/json", body.to_owned()) };
        let bearer = HeaderValue::try_from(format!("Bearer {}", self.token)).map_err(|error| error.to_string())?;
        request.headers.insert(AUTHORIZATION, bearer);
        let reply = http.send(request, "").await.map_err(|error| format!("no response from Cloudflare: {error}"))?;
        let code = error_code(&reply.body);
        let is_done = code.is_some_and(|code| ALREADY_EXISTS.contains(&code))
            || (is_delete && reply.status == StatusCode::NOT_FOUND);
        if reply.status.is_success() || is_done {
            return Ok(reply);
        }
        let advice = match reply.status {
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                "; the API token must be valid, and have the permission Zone / DNS / Edit for this zone"
            }
            _ => "",
        };
        let code = code.map(|code| format!(" (error {code})")).unwrap_or_default();
        let reason = format!("Cloudflare rejected a request: {}{code}{advice}", reply.status_text());
        Err(ProviderError { reason, retry_after: reply.retry_after })
    }
}

/// Returns the number of the first error. Its message is not used, because a response body is never shown.
fn error_code(body: &[u8]) -> Option<u32> {
    serde_json::from_slice::<serde_json::Value>(body).ok()?.pointer("/errors/0/code")?.as_u64()?.try_into().ok()
}
