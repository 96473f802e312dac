//! Handles the E2B calls that create, list and terminate sandboxes, as a client of the gRPC API.

mod listing;
mod options;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use jaco_client::{Client, Deadline, Endpoint};
use jaco_proto::v1;
use jaco_types::DeploymentName;
use serde_json::{Map, Value, json};

use crate::address::text;
use crate::response::{self, Body, HttpError, JSON};
use crate::{Api, tokens};

/// The version of E2B's agent whose features this gateway implements. The SDKs use it to decide which features they may
/// request.
const ENVD_VERSION: &str = "0.6.4";
const MAX_REQUEST_BYTES: usize = 256 * 1024;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn api_response(
    api: &Api,
    deployment: &DeploymentName,
    request: Request<Incoming>,
) -> Result<Response<Body>, HttpError> {
    let query = tokens::query(&request);
    let (head, body) = request.into_parts();
    let client = client(api, &head.headers).await?;
    let deadline = Deadline::after(CALL_TIMEOUT);
    let fields = async || {
        let text = response::read_body(body, MAX_REQUEST_BYTES).await?;
        if text.is_empty() { Ok(Map::new()) } else { serde_json::from_slice(&text).map_err(HttpError::invalid) }
    };
    let path = head.uri.path();
    let parts = Vec::from_iter(path.strip_prefix("/v2").unwrap_or(path).split('/').filter(|part| !part.is_empty()));
    let request_for = |id: &str| v1::SandboxRequest { id: id.to_owned() };
    match (&head.method, parts.as_slice()) {
        (&Method::POST, ["sandboxes"]) => {
            let request = v1::CreateSandboxRequest {
                deployment: deployment.to_string(),
                idempotency_key: text(&head.headers, "idempotency-key").unwrap_or_default().to_owned(),
                ..options::create(fields().await?)?
            };
            let created = client.sandbox_create(request, deadline).await?;
            Ok(response::buffered(StatusCode::CREATED, JSON, describe(&created).to_string()))
        }
        (&Method::GET, ["sandboxes"]) => {
            let request = v1::ListSandboxesRequest { deployment: deployment.to_string(), owner: String::new() };
            let (page, next) = listing::page(client.sandbox_list(request, deadline).await?.sandboxes, &query)?;
            let mut api_response = response::json(&page.iter().map(describe).collect());
            if let Some(next) = next.and_then(|next| HeaderValue::try_from(next).ok()) {
                api_response.headers_mut().insert("x-next-token", next);
            }
            Ok(api_response)
        }
        (&Method::GET, ["sandboxes", id]) if *id != "metrics" => {
            let found = client.sandbox_get(request_for(id), deadline).await?;
            if found.state() == v1::sandbox::State::Stopped {
                return Err(HttpError::new(
                    StatusCode::NOT_FOUND,
                    format!("the sandbox has stopped: {}", found.reason),
                ));
            }
            Ok(response::json(&describe(&found)))
        }
        (&Method::DELETE, ["sandboxes", id]) => {
            client.sandbox_remove(request_for(id), deadline).await?;
            Ok(response::empty(StatusCode::NO_CONTENT))
        }
        (&Method::POST, ["sandboxes", id, call @ ("timeout" | "connect")]) => {
            let is_connect = *call == "connect";
            let ttl_ms = options::timeout(fields().await?)?.unwrap_or(0);
            let request = v1::ExtendSandboxRequest { id: (*id).to_owned(), ttl_ms, never_shortens: is_connect };
            let extended = client.sandbox_extend(request, deadline).await?;
            Ok(if is_connect { response::json(&describe(&extended)) } else { response::empty(StatusCode::NO_CONTENT) })
        }
        (method, _) => Err(HttpError::unsupported(method, path)),
    }
}

async fn client(api: &Api, headers: &HeaderMap) -> Result<Client, HttpError> {
    // Some SDKs accept only keys with this prefix.
    let key = text(headers, "x-api-key").map(|key| key.strip_prefix("e2b_").unwrap_or(key));
    let authorization = key.and_then(|key| HeaderValue::try_from(format!("Bearer {key}")).ok());
    let missing = "the X-API-Key header is missing; set E2B_API_KEY to `e2b_` followed by a token from `jaco token \
                   issue --role sandbox`";
    let authorization = authorization.ok_or_else(|| HttpError::new(StatusCode::UNAUTHORIZED, missing))?;
    // JACO's reverse proxy sets this header.
    let address = text(headers, "x-real-ip").and_then(|address| address.parse().ok());
    let services = api(authorization, address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    Ok(Client::connect(Endpoint::InProcess(services)).await?)
}

fn describe(sandbox: &v1::Sandbox) -> Value {
    let limits = sandbox.limits.unwrap_or_default();
    let mut described = json!({
        "sandboxID": sandbox.id,
        "templateID": sandbox.template,
        "alias": sandbox.template,
        "clientID": sandbox.host,
        "domain": sandbox.domain,
        "envdVersion": ENVD_VERSION,
        "state": "running",
        "startedAt": jaco_text::timestamp(sandbox.created_at_ms),
        "endAt": jaco_text::timestamp(sandbox.expires_at_ms),
        "cpuCount": limits.nano_cpus.div_ceil(1_000_000_000),
        "memoryMB": limits.memory_bytes >> 20,
        "diskSizeMB": limits.home_bytes >> 20,
        "metadata": sandbox.metadata,
        "pausedRetentionSeconds": null,
        "expiresAt": null,
    });
    if let Some((tokens, fields)) = sandbox.tokens.as_ref().zip(described.as_object_mut()) {
        fields.insert("envdAccessToken".to_owned(), tokens.access.clone().into());
        let url_token = if sandbox.is_private { Some(&tokens.url) } else { None };
        fields.insert("trafficAccessToken".to_owned(), json!(url_token));
    }
    described
}
