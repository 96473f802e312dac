use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, HOST, HeaderMap, HeaderValue, TE, UPGRADE};
use http::{Request, Version};

use super::{clean_request, clean_response, has_supported_framing, host_of, join_cookies, set_forwarded};

fn map(fields: &[(&'static str, &'static str)]) -> HeaderMap {
    let mut map = HeaderMap::new();
    for (name, value) in fields {
        map.append(*name, HeaderValue::from_static(value));
    }
    map
}

fn names(map: &HeaderMap) -> Vec<&str> {
    let mut names: Vec<&str> = map.keys().map(|name| name.as_str()).collect();
    names.sort_unstable();
    names
}

#[test]
fn hop_by_hop_fields_and_those_named_by_connection_are_removed() {
    let mut headers = map(&[
        ("connection", "keep-alive, X-Mine"),
        ("connection", "close"),
        ("x-mine", "1"),
        ("keep-alive", "timeout=5"),
        ("proxy-connection", "keep-alive"),
        ("transfer-encoding", "chunked"),
        ("expect", "100-continue"),
        ("te", "gzip"),
        ("accept", "*/*"),
    ]);
    assert_eq!(clean_request(&mut headers, true), None);
    assert_eq!(names(&headers), ["accept"]);
}

#[test]
fn the_connection_field_cannot_remove_the_host_the_length_or_cookies() {
    let mut headers =
        map(&[("connection", "host, content-length, cookie"), ("host", "a"), ("content-length", "3"), ("cookie", "c")]);
    clean_request(&mut headers, true);
    assert!(headers.contains_key(HOST) && headers.contains_key(CONTENT_LENGTH) && headers.contains_key(COOKIE));
    assert!(!headers.contains_key(CONNECTION));
}

#[test]
fn te_keeps_only_trailers() {
    let mut headers = map(&[("te", "deflate;q=0.5, Trailers")]);
    clean_request(&mut headers, true);
    assert_eq!(headers.get(TE), Some(&HeaderValue::from_static("trailers")));
}

#[test]
fn upgrade_is_forwarded_only_if_fully_requested_and_never_to_h2c() {
    for (fields, upgradable, passes) in [
        (&[("connection", "Upgrade"), ("upgrade", "websocket")][..], true, true),
        (&[("connection", "keep-alive, upgrade"), ("upgrade", "websocket")], true, true),
        (&[("connection", "upgrade"), ("upgrade", "websocket")], false, false),
        (&[("upgrade", "websocket")], true, false),
        (&[("connection", "upgrade")], true, false),
        (&[("connection", "upgrade, http2-settings"), ("upgrade", "h2c"), ("http2-settings", "AAM")], true, false),
    ] {
        let mut headers = map(fields);
        assert_eq!(clean_request(&mut headers, upgradable).is_some(), passes, "{fields:?}");
        assert!(
            !headers.contains_key(UPGRADE)
                && !headers.contains_key(CONNECTION)
                && !headers.contains_key("http2-settings")
        );
    }
}

#[test]
fn client_supplied_forwarding_headers_are_replaced() {
    let passed = |fields: &[(&'static str, &'static str)]| {
        let mut headers = map(fields);
        clean_request(&mut headers, true);
        set_forwarded(
            &mut headers,
            &HeaderValue::from_static("10.0.0.9"),
            "http",
            HeaderValue::from_static("a.example"),
        );
        let fields = headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
        let mut fields: Vec<String> = fields.collect();
        fields.sort_unstable();
        fields
    };
    let own = passed(&[]);
    assert_eq!(
        own,
        ["x-forwarded-for: 10.0.0.9", "x-forwarded-host: a.example", "x-forwarded-proto: http", "x-real-ip: 10.0.0.9"]
    );
    for (name, value) in [
        ("x-forwarded-for", "6.6.6.6"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-host", "evil"),
        ("x-forwarded-port", "443"),
        ("x-forwarded-prefix", "/admin"),
        ("forwarded", "for=6.6.6.6"),
        ("x-real-ip", "6.6.6.6"),
        ("x-client-ip", "6.6.6.6"),
        ("true-client-ip", "6.6.6.6"),
        ("x-original-url", "/admin"),
        ("x-rewrite-url", "/admin"),
        ("x_forwarded_for", "6.6.6.6"),
        ("x-forwarded_for", "6.6.6.6"),
        ("x_real_ip", "6.6.6.6"),
        ("x.forwarded.for", "6.6.6.6"),
        ("x_forwarded_user", "root"),
        ("content_length", "1"),
        ("transfer_encoding", "chunked"),
    ] {
        assert_eq!(passed(&[(name, value), (name, value)]), own, "{name}");
    }
    for name in ["x-forward", "api_key", "user_id", "_"] {
        assert_eq!(passed(&[(name, "1")]).len(), own.len() + 1, "{name}");
    }
}

#[test]
fn a_body_is_framed_by_its_length_or_by_chunks_alone() {
    for (fields, plainly) in [
        (&[("content-length", "3")][..], true),
        (&[("transfer-encoding", "chunked")], true),
        (&[("transfer-encoding", " Chunked ")], true),
        (&[("transfer-encoding", "gzip, chunked")], false),
        (&[("transfer-encoding", "gzip"), ("transfer-encoding", "chunked")], false),
        (&[("transfer-encoding", "chunked, chunked")], false),
        (&[("transfer-encoding", "identity")], false),
        (&[("transfer-encoding", "")], false),
    ] {
        assert_eq!(has_supported_framing(&map(fields)), plainly, "{fields:?}");
    }
}

#[test]
fn split_cookies_are_joined() {
    let mut headers = map(&[("cookie", "a=1"), ("cookie", "b=2")]);
    join_cookies(&mut headers);
    assert_eq!(headers.get_all(COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
}

#[test]
fn hop_by_hop_headers_are_removed_from_responses() {
    let mut headers = map(&[
        ("connection", "close, x-mine"),
        ("x-mine", "1"),
        ("keep-alive", "timeout=5"),
        ("upgrade", "h2c"),
        ("server", "theirs"),
        ("content-length", "3"),
    ]);
    clean_response(&mut headers);
    assert_eq!(names(&headers), ["content-length", "server"]);
}

#[test]
fn content_length_is_removed_from_a_response_with_transfer_encoding() {
    let mut headers = map(&[("transfer-encoding", "chunked"), ("content-length", "3"), ("x-kept", "1")]);
    clean_response(&mut headers);
    assert_eq!(names(&headers), ["x-kept"]);
}

#[test]
fn the_host_is_that_of_the_target_or_of_the_one_host_field() {
    let host = |uri: &str, hosts: &[&'static str], version: Version| {
        let mut request = Request::new(());
        *request.uri_mut() = uri.parse().unwrap();
        *request.version_mut() = version;
        for value in hosts {
            request.headers_mut().append(HOST, HeaderValue::from_static(value));
        }
        host_of(&request).map(|value| value.to_str().unwrap().to_owned())
    };
    let v11 = Version::HTTP_11;
    assert_eq!(host("/x", &["a:80"], v11).as_deref(), Some("a:80"));
    assert_eq!(host("http://b/x", &["a"], v11).as_deref(), Some("b"));
    assert_eq!(host("http://user:secret@b/x", &["a"], v11).as_deref(), Some("b"));
    assert_eq!(host("/x", &[], v11), None);
    assert_eq!(host("/x", &[], Version::HTTP_10).as_deref(), Some(""));
    assert_eq!(host("/x", &["a", "a"], v11), None);
    assert_eq!(host("/x", &["a/b"], v11), None);
    assert_eq!(host("/x", &["a b"], v11), None);
    assert_eq!(host("/x", &["a@b"], v11), None);
}
