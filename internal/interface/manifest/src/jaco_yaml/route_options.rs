//! Parses the optional route settings, which are disabled by default.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use jaco_types::secret::{HIDDEN, SecretText};
use jaco_types::{Encoding, ForwardAuth, HeaderChanges, RateLimit, Redirect, RouteOptions};

use super::key;
use super::route_target::{port, service};
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, Report, shorten};
use crate::reading::scalar::parse_bool;

/// Maximum number of IP ranges in `allow`, and of users in `basic_auth`.
const MAX_ENTRIES: usize = 256;
/// Maximum number of headers in one list. The ingress iterates over them for every request.
const MAX_HEADERS: usize = 32;
/// Maximum length of a URL or header value, in bytes.
const MAX_VALUE_BYTES: usize = 4096;
/// Maximum bcrypt cost. At this cost, rejecting a wrong password takes 250 ms.
const MAX_BCRYPT_COST: u32 = 12;
/// Headers that control message framing or routing. Changing them would allow request smuggling.
const RESERVED_HEADERS: [&str; 8] =
    ["connection", "content-length", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

static RATE_LIMIT: Table = Table { scope: "jaco.routes.rate_limit", keys: &[key("per_second"), key("burst")] };
static FORWARD_AUTH: Table =
    Table { scope: "jaco.routes.forward_auth", keys: &[key("service"), key("port"), key("path"), key("copy_headers")] };
static REDIRECT: Table = Table { scope: "jaco.routes.redirect", keys: &[key("to"), key("status"), key("keep_path")] };
static HEADERS: Table = Table { scope: "jaco.routes.headers", keys: &[key("request"), key("response")] };
static CHANGES: Table = Table { scope: "jaco.routes.headers", keys: &[key("set"), key("remove")] };

/// Parses one key into `options`.
pub(super) fn read(report: &mut Report<'_>, key: &str, field: &Field<'_>, options: &mut RouteOptions) {
    match key {
        "allow" | "basic_auth" | "forward_auth" if field.is_unset() => {
            report.invalid(
                field,
                "must not be empty, because that would allow access to everyone; set a value or remove the key",
            );
        }
        _ if field.is_unset() => {}
        "allow" => options.allow = allow(report, field),
        "rate_limit" => options.rate_limit = rate_limit(report, field),
        "basic_auth" => options.basic_auth = users(report, field),
        "forward_auth" => options.forward_auth = forward_auth(report, field),
        "redirect" => options.redirect = redirect(report, field),
        "max_body" => options.max_body = read::size(report, field).filter(|bytes| *bytes > 0),
        "timeout" => {
            options.timeout_ms =
                read::duration(report, field).and_then(|time| time.as_millis().try_into().ok()).filter(|ms| *ms > 0)
        }
        "sticky" => options.sticky = read::word(report, field, &["cookie"]).is_some(),
        "max_5xx" => options.max_5xx_permille = permille(report, field),
        "compress" => options.compress = encodings(report, field),
        _ => {
            let directions = fields_by_key(report, field, &HEADERS, &[]);
            options.request_headers =
                directions.get("request").map(|direction| header_changes(report, direction)).unwrap_or_default();
            options.response_headers =
                directions.get("response").map(|direction| header_changes(report, direction)).unwrap_or_default();
        }
    }
}

/// Returns the values of a mapping by key, and reports each key in `required` that is missing.
fn fields_by_key<'a>(
    report: &mut Report<'_>,
    field: &Field<'a>,
    table: &'static Table,
    required: &[&str],
) -> BTreeMap<&'static str, Field<'a>> {
    let found: BTreeMap<_, _> = report.supported_fields(field, table).into_iter().collect();
    for missing in required.iter().filter(|key| found.get(**key).is_none_or(Field::is_unset)) {
        report.invalid(field, format!("`{missing}` is required"));
    }
    found
}

/// Parses a list of 1 to `limit` strings.
fn list<'a>(report: &mut Report<'_>, field: &Field<'a>, limit: usize) -> Vec<(Field<'a>, String)> {
    let texts = read::texts(report, field, true);
    if texts.len() > limit {
        report.too_large(field, "entries", limit);
    } else if texts.is_empty() && field.node.as_map().is_none() {
        report.invalid(field, "must have at least one entry");
    }
    texts
}

fn allow(report: &mut Report<'_>, field: &Field<'_>) -> Vec<IpNet> {
    let ranges = list(report, field, MAX_ENTRIES).into_iter().filter_map(|(item, text)| {
        let range = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        range.map_err(|_| report.wrong_type(&item, "an IP address or a CIDR range such as 192.0.2.0/24")).ok()
    });
    ranges.collect()
}

fn rate_limit(report: &mut Report<'_>, field: &Field<'_>) -> Option<RateLimit> {
    let keys = match field.scalar() {
        Some(_) => [("per_second", field.clone())].into(),
        None => fields_by_key(report, field, &RATE_LIMIT, &["per_second"]),
    };
    let mut number = |key| u32::try_from(read::integer(report, keys.get(key)?, 1, 100_000)?).ok();
    let per_second = number("per_second")?;
    Some(RateLimit { per_second, burst: number("burst").unwrap_or(per_second) })
}

/// Parses `basic_auth` users. The error never quotes an entry, because it may be a password.
fn users(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, SecretText> {
    let mut users = BTreeMap::new();
    for (item, line) in list(report, field, MAX_ENTRIES) {
        match line.split_once(':').filter(|(user, hash)| is_url_safe(user) && is_bcrypt(hash)) {
            Some((user, hash)) => drop(users.insert(user.to_owned(), hash.to_owned().into())),
            None => report.invalid(
                &item,
                format!(
                    "must be `user:hash` as printed by `htpasswd -nB user`: a bcrypt hash with a cost of at most \
                     {MAX_BCRYPT_COST}, in which `$` is not doubled"
                ),
            ),
        }
    }
    users
}

fn is_bcrypt(hash: &str) -> bool {
    let ["", "2a" | "2b" | "2y", cost, digits] = hash.split('$').collect::<Vec<_>>()[..] else { return false };
    cost.len() == 2
        && cost.parse().is_ok_and(|cost: u32| (4..=MAX_BCRYPT_COST).contains(&cost))
        && digits.len() == 53
        && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
}

/// Returns whether the string is safe to use unescaped in a URL or a header value.
pub(super) fn is_url_safe(text: &str) -> bool {
    (1..=MAX_VALUE_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"<>`\\".contains(&byte))
}

fn forward_auth(report: &mut Report<'_>, field: &Field<'_>) -> Option<ForwardAuth> {
    let keys = fields_by_key(report, field, &FORWARD_AUTH, &["service", "port"]);
    let path = keys.get("path").and_then(|path| read::text(report, path)).unwrap_or_else(|| "/".to_owned());
    if !path.starts_with('/') || !is_url_safe(&path) {
        report.wrong_type(keys.get("path")?, "a path such as /verify");
    }
    let copy_headers = header_names(report, keys.get("copy_headers"));
    Some(ForwardAuth {
        service: service(report, keys.get("service")?)?,
        port: port(report, keys.get("port")?)?,
        path,
        copy_headers,
    })
}

fn redirect(report: &mut Report<'_>, field: &Field<'_>) -> Option<Redirect> {
    let keys = match field.scalar() {
        Some(_) => [("to", field.clone())].into(),
        None => fields_by_key(report, field, &REDIRECT, &["to"]),
    };
    let to = read::text(report, keys.get("to")?)?;
    let keep_path = keys.get("keep_path").and_then(|keep| read::boolean(report, keep)).unwrap_or(true);
    let host = to.strip_prefix("https://").or_else(|| to.strip_prefix("http://"));
    if !host.is_some_and(|host| is_url_safe(host) && !host.starts_with('/')) {
        report.wrong_type(keys.get("to")?, "a URL such as https://example.org");
    } else if keep_path && to.contains(['?', '#']) {
        report.invalid(
            field,
            "cannot append the request path to a URL that contains `?` or `#`; write `{to: …, keep_path: false}`",
        );
    }
    let status = keys.get("status").and_then(|status| read::word(report, status, &["301", "302", "303", "307", "308"]));
    Some(Redirect { to, status: status.and_then(|status| status.parse().ok()).unwrap_or(308), keep_path })
}

/// Parses a percentage into permille. The `%` is required, because `0.5` could mean half of all responses or one in 200.
fn permille(report: &mut Report<'_>, field: &Field<'_>) -> Option<u32> {
    let percent = read::text(report, field)?.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..100.0).contains(percent));
    if percent.is_none() {
        report.wrong_type(field, "a percentage below 100%, such as 5%");
    }
    percent.map(|percent| (percent * 10.0).round() as u32)
}

fn encodings(report: &mut Report<'_>, field: &Field<'_>) -> Vec<Encoding> {
    if let Some(is_on) = field.scalar().and_then(|scalar| parse_bool(&scalar.text)) {
        return if is_on { Encoding::ALL.into() } else { Vec::new() };
    }
    let items = list(report, field, Encoding::ALL.len());
    items.iter().filter_map(|(item, _)| read::variant(report, item, Encoding::ALL, Encoding::as_str)).collect()
}

fn header_changes<V: Default + From<String>>(report: &mut Report<'_>, field: &Field<'_>) -> HeaderChanges<V> {
    let keys = fields_by_key(report, field, &CHANGES, &[]);
    let mut header_changes = HeaderChanges { set: BTreeMap::new(), remove: header_names(report, keys.get("remove")) };
    let Some(set) = keys.get("set") else { return header_changes };
    for (name, value) in read::string_map(report, set) {
        if value.len() > MAX_VALUE_BYTES || value.contains(char::is_control) {
            report.invalid(
                set,
                format!("the value of `{}` must be a single line of at most {MAX_VALUE_BYTES} bytes", shorten(&name)),
            );
        } else if value == HIDDEN {
            report.invalid(
                set,
                format!("{HIDDEN} is how `jaco get deployment` masks a secret; replace it with the actual value"),
            );
        }
        header_changes.set.insert(header_name(report, set, &name), value.into());
    }
    if header_changes.set.len() > MAX_HEADERS {
        report.too_large(set, "headers", MAX_HEADERS);
    }
    header_changes
}

fn header_names(report: &mut Report<'_>, field: Option<&Field<'_>>) -> Vec<String> {
    let names =
        field.filter(|field| !field.is_unset()).map(|field| list(report, field, MAX_HEADERS)).unwrap_or_default();
    names.iter().map(|(item, name)| header_name(report, item, name)).collect()
}

fn header_name(report: &mut Report<'_>, field: &Field<'_>, name: &str) -> String {
    let name = name.to_ascii_lowercase();
    if name.len() > 128 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        report.invalid(field, "a header name may contain only letters, digits, `-` and `_`");
    } else if RESERVED_HEADERS.contains(&name.as_str()) {
        report.invalid(field, format!("header `{name}` is managed by the ingress and cannot be changed"));
    }
    name
}
