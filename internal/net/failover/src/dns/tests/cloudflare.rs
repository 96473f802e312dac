//! Tests against a mock of Cloudflare's API on loopback.
//!
//! The list parameters follow the OpenAPI description of the API, and the 429 response follows its page "Rate limits".

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use jaco_testkit::eventually;
use jaco_types::Domain;
use jaco_types::ErrorCode::{ProviderFailed, ValidationFailed};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use url::Url;

use super::{ALL, Cluster, FIRST_TWO, WWW, ZONE, joined, skip};

const TOKEN: &str = "cf-secret-token";
const READ_ONLY_TOKEN: &str = "cf-reader-token";

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// The request takes effect, but its response does not arrive.
    Late,
    RateLimited,
    /// A list misses the records, as if delayed requests created them just afterward.
    Outdated,
}

#[derive(Default)]
struct Api {
    records: Vec<Value>,
    requests: usize,
    /// Applies to the next request with this method.
    fault: Option<(&'static str, Fault)>,
}

impl Api {
    /// Returns the result or the array to paginate, or the status and the error code.
    fn execute(&mut self, method: &str, url: &Url, token: &str, mut body: Value) -> Result<Value, (u16, u32)> {
        let has_filter = |key: &str, text: &Value| url.query_pairs().any(|pair| pair.0 == key && *text == *pair.1);
        let is_identical = |record: &Value| ["type", "name", "content"].iter().all(|key| record[*key] == body[*key]);
        if token != TOKEN && (token, method) != (READ_ONLY_TOKEN, "GET") {
            return Err((403, 10000));
        }
        match (method, &Vec::from_iter(url.path_segments().unwrap())[2..]) {
            ("GET", ["zones"]) if has_filter("name", &json!(ZONE)) => Ok(json!([{"id": "z1", "name": ZONE}])),
            ("GET", ["zones"]) => Ok(json!([])),
            ("GET", ["zones", "z1", "dns_records"]) => {
                Ok(self.records.iter().filter(|record| has_filter("name.exact", &record["name"])).cloned().collect())
            }
            ("POST", ["zones", "z1", "dns_records"]) if self.records.iter().any(is_identical) => Err((400, 81058)),
            ("POST", ["zones", "z1", "dns_records"]) => {
                body["id"] = json!(format!("new{}", self.requests));
                self.records.push(body.clone());
                Ok(body)
            }
            ("PATCH" | "DELETE", ["zones", "z1", "dns_records", id]) => {
                let index = self.records.iter().position(|record| record["id"] == *id).ok_or((404_u16, 81044_u32))?;
                body["id"] = self.records.remove(index)["id"].clone();
                self.records.extend((method == "PATCH").then(|| body.clone()));
                Ok(body)
            }
            _ => Err((400, 7003)),
        }
    }

    fn respond(&mut self, head: &str, body: Value) -> Option<String> {
        let words = Vec::from_iter(head.split_whitespace());
        let (method, url) = (words[0], Url::parse(&format!("http://127.0.0.1{}", words[1])).unwrap());
        let token = words.iter().copied().skip_while(|word| *word != "Bearer").nth(1).unwrap();
        let query = BTreeMap::from_iter(url.query_pairs().into_owned());
        self.requests += 1;
        let fault = self.fault.take_if(|fault| fault.0 == method).map(|fault| fault.1);
        let result = match fault {
            Some(Fault::RateLimited) => Err((429, 971)),
            Some(Fault::Outdated) => Ok(json!([])),
            Some(Fault::Late) | None => self.execute(method, &url, token, body),
        };
        let (status, body) = match result {
            Ok(Value::Array(items)) => {
                let [page, size] = ["page", "per_page"].map(|key| query[key].parse::<usize>().unwrap());
                let info = json!({"page": page, "per_page": size, "total_pages": items.len().div_ceil(size)});
                let result = items.chunks(size).nth(page - 1).unwrap_or_default();
                (200, json!({"success": true, "errors": [], "result": result, "result_info": info}))
            }
            Ok(result) => (200, json!({"success": true, "errors": [], "result": result})),
            // The message quotes the token, to show that it is not passed on.
            Err((status, code)) => (status, json!({"success": false, "errors": [{"code": code, "message": token}]})),
        };
        let (body, retry) = (body.to_string(), if status == 429 { "Retry-After: 300\r\n" } else { "" });
        let response = format!("HTTP/1.1 {status} \r\n{retry}Content-Length: {}\r\n\r\n{body}", body.len());
        (fault != Some(Fault::Late)).then_some(response)
    }
}

async fn serve(api: Arc<Mutex<Api>>, stream: TcpStream) -> std::io::Result<usize> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await?;
    let response = api.lock().unwrap().respond(&head, serde_json::from_slice(&body).unwrap_or_default());
    stream.write_all(response.unwrap_or_default().as_bytes()).await?;
    stream.read_to_end(&mut Vec::new()).await
}

struct Mock {
    url: String,
    api: Arc<Mutex<Api>>,
    _server: JoinSet<()>,
}

impl Mock {
    /// Starts the mock, and logs a new cluster in to it.
    async fn start() -> (Cluster, Mock) {
        let (listener, api) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::<Mutex<Api>>::default());
        let (url, shared) = (format!("http://{}/client/v4", listener.local_addr().unwrap()), Arc::clone(&api));
        let server = async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(Arc::clone(&shared), stream));
            }
        };
        let (cluster, mock) = (Cluster::new(), Mock { url, api, _server: JoinSet::from_iter([server]) });
        cluster.login([ZONE, "cloudflare", &mock.url, TOKEN]).await.unwrap();
        (cluster, mock)
    }

    fn api(&self) -> MutexGuard<'_, Api> {
        self.api.lock().unwrap()
    }

    fn insert(&self, name: &str, kind: &str, content: &str) {
        let id = format!("old{}", self.api().records.len());
        self.api().records.push(json!({"id": id, "name": name, "type": kind, "content": content, "ttl": 300}));
    }

    /// Returns one field of a name's records of one type, sorted.
    fn field(&self, name: &str, kind: &str, field: &str) -> String {
        let records = self.api().records.clone();
        let found = records.iter().filter(|record| record["name"] == name && record["type"] == kind);
        let mut values = Vec::from_iter(found.map(|record| record[field].to_string().replace(['"', '\\'], "")));
        values.sort();
        joined(values)
    }
}

#[tokio::test]
async fn a_refused_token_or_name_changes_nothing() {
    let (cluster, mock) = Mock::start().await;
    let cases = [
        (ZONE, "cf-wrong-token", ProviderFailed, "403 Forbidden (error 10000)"),
        (ZONE, READ_ONLY_TOKEN, ProviderFailed, "Zone / DNS / Edit"),
        ("other.example", TOKEN, ProviderFailed, "no access to a zone named other.example"),
        (ZONE, "Bearer cf-token", ValidationFailed, "only the token"),
    ];
    for (zone, token, code, reason) in cases {
        let error = cluster.rejects(cluster.login([zone, "cloudflare", &mock.url, token]), code, reason).await;
        assert!(!error.contains(token), "{error}");
    }
    cluster.assert_is_encrypted(TOKEN);
    mock.insert(WWW, "CNAME", ZONE);
    assert!(!cluster.rejects(cluster.add(WWW, 60), ProviderFailed, "CNAME").await.contains("may have changed"));
    cluster.rejects(cluster.add(ZONE, 30), ValidationFailed, "60 to 3600").await;
    assert_eq!(mock.api().records.len(), 1);
}

#[tokio::test]
async fn records_on_later_pages_are_found_and_only_those_of_nodes_change() {
    let (cluster, mock) = Mock::start().await;
    (0..120).for_each(|number| mock.insert(WWW, "TXT", &number.to_string()));
    ["192.0.2.2", "192.0.2.3", "203.0.113.9"].iter().for_each(|address| mock.insert(WWW, "A", address));
    mock.insert(ZONE, "A", "192.0.2.3");
    cluster.drain(3);
    assert_eq!(cluster.add(WWW, 60).await.unwrap().foreign_addresses, ["203.0.113.9"]);
    assert_eq!(mock.field(WWW, "A", "content"), format!("{FIRST_TWO} 203.0.113.9"));
    assert_eq!(mock.field(WWW, "A", "ttl"), "300 60 60");
    assert_eq!(mock.api().records.len(), 124);
}

#[tokio::test]
async fn a_rate_limit_is_reported_and_waited_out() {
    let (cluster, mock) = Mock::start().await;
    cluster.add(WWW, 60).await.unwrap();
    mock.api().fault = Some(("DELETE", Fault::RateLimited));
    cluster.drain(3);
    let test = async {
        eventually("the failure", async || cluster.name(WWW).failure.is_some_and(|text| text.contains("429"))).await;
        let requests = mock.api().requests;
        skip(280).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(mock.api().requests, requests);
        skip(20).await;
        cluster.until_published(FIRST_TWO).await;
    };
    cluster.lead(test).await;
    assert_eq!(mock.field(WWW, "A", "content"), FIRST_TWO);
}

#[tokio::test]
async fn a_retry_after_a_late_response_creates_no_duplicate() {
    let (cluster, mock) = Mock::start().await;
    mock.api().fault = Some(("POST", Fault::Late));
    let time_out = async {
        eventually("the request", async || mock.api().fault.is_none()).await;
        skip(21).await;
    };
    tokio::join!(cluster.rejects(cluster.add(WWW, 60), ProviderFailed, "no response from Cloudflare"), time_out);
    cluster.add(WWW, 60).await.unwrap();
    assert_eq!(mock.field(WWW, "A", "content"), ALL);
}

#[tokio::test]
async fn a_challenge_is_added_once_and_removed_alone() {
    let (cluster, mock) = Mock::start().await;
    let (wildcard, name) = (Domain::new("*.shop.example").unwrap(), "_acme-challenge.shop.example");
    mock.insert(name, "TXT", "\"foreign\"");
    for fault in [None, Some(("GET", Fault::Outdated))] {
        mock.api().fault = fault;
        Box::pin(cluster.dns.add_challenge(&wildcard, "proof")).await.unwrap();
        assert_eq!(mock.field(name, "TXT", "content"), "foreign proof");
    }
    Box::pin(cluster.dns.remove_challenge(&wildcard, "proof")).await.unwrap();
    assert_eq!(mock.field(name, "TXT", "content"), "foreign");
}
