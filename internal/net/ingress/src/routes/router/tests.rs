use proptest::prelude::*;

use super::Router;
use crate::routes::path::Target;

fn router(rules: &[(&str, &str, bool)]) -> Router<usize> {
    let mut router = Router::default();
    for (position, (domain, path, strip)) in rules.iter().enumerate() {
        router.insert(domain, path, *strip, position);
    }
    router
}

fn found(router: &Router<usize>, host: &str, path: &str) -> Option<(usize, usize)> {
    router.find(host, path).map(|found| (*found.value, found.strip))
}

#[test]
fn a_prefix_matches_itself_and_what_is_below_it() {
    let router = router(&[("a.example", "", false), ("a.example", "/api", true), ("a.example", "/api/v2", false)]);
    for (path, expected) in [
        ("/", (0, 0)),
        ("/api", (1, 4)),
        ("/api/", (1, 4)),
        ("/api/x", (1, 4)),
        ("/apix", (0, 0)),
        ("/api/v2", (2, 0)),
        ("/api/v2/y", (2, 0)),
        ("/api/v22", (1, 4)),
        ("/API", (0, 0)),
        ("*", (0, 0)),
    ] {
        assert_eq!(found(&router, "a.example", path), Some(expected), "{path}");
    }
}

#[test]
fn a_host_matches_in_any_case_with_port_or_trailing_dot() {
    let router = router(&[("a.example", "", false), ("10.0.0.1", "", false)]);
    for (host, expected) in [
        ("a.example", Some((0, 0))),
        ("A.Example", Some((0, 0))),
        ("a.example:8080", Some((0, 0))),
        ("a.example.", Some((0, 0))),
        ("A.EXAMPLE.:80", Some((0, 0))),
        ("10.0.0.1:80", Some((1, 0))),
        ("b.a.example", None),
        ("example", None),
        ("", None),
        (":80", None),
        (".", None),
        ("[::1]:80", None),
        ("a.example:http", None),
    ] {
        assert_eq!(found(&router, host, "/"), expected, "{host}");
    }
}

#[test]
fn without_a_catch_all_other_paths_are_not_found() {
    let router = router(&[("a.example", "/api", false)]);
    assert_eq!(found(&router, "a.example", "/"), None);
    assert_eq!(found(&router, "a.example", "/api/a/very/long/path/indeed"), Some((0, 0)));
    assert_eq!(found(&router, "a.example", "/apiandmore/api"), None);
}

/// Some applications treat `%2F` as a slash, and others as part of a name. Neither interpretation may bypass a route.
#[test]
fn an_escaped_slash_cannot_bypass_a_rule() {
    let router = router(&[
        ("a.example", "", false),
        ("a.example", "/admin", false),
        ("a.example", "/%61pi/", true),
        ("a.example", "/caf\u{e9}", false),
        ("a.example", "/x%2fy", false),
    ]);
    for (sent, rule, strip, forwarded) in [
        ("/a%2fb?q=%2f", 0, 0, "/a%2Fb?q=%2f"),
        ("/admin%2fx", 1, 0, "/admin/x"),
        ("/%2Fadmin", 1, 0, "/admin"),
        ("/.%2fadmin/?q", 1, 0, "/admin/?q"),
        ("/admin/a%2fb", 1, 0, "/admin/a%2Fb"),
        ("//%61dmin/./x", 1, 0, "/admin/x"),
        ("/api//evil.example/", 2, 4, "/api/evil.example/"),
        ("/caf%c3%a9/x", 3, 0, "/caf%C3%A9/x"),
        ("/x%2Fy/z", 4, 0, "/x/y/z"),
        ("*", 0, 0, "*"),
    ] {
        let target = Target::of(&sent.parse().unwrap()).unwrap();
        let (found, path) = router.find_target("a.example", &target).unwrap();
        assert_eq!((*found.value, found.strip, path.as_str()), (rule, strip, forwarded), "{sent}");
    }
}

/// The documented rule in its simplest form: the longest prefix of complete segments wins.
fn naive(prefixes: &[String], path: &str) -> Option<usize> {
    prefixes
        .iter()
        .enumerate()
        .filter(|(_, prefix)| path == prefix.as_str() || path.starts_with(&format!("{prefix}/")))
        .max_by_key(|(_, prefix)| prefix.len())
        .map(|(position, _)| position)
}

proptest! {
    #[test]
    fn the_longest_prefix_wins(
        mut prefixes in proptest::collection::vec("(/[ab]{1,2}){0,4}", 0..8),
        path in "(/[ab]{0,3}){1,6}",
    ) {
        prefixes.sort();
        prefixes.dedup();
        let mut router = Router::default();
        for (position, prefix) in prefixes.iter().enumerate() {
            router.insert("h", prefix, true, position);
        }
        let expected = naive(&prefixes, &path);
        prop_assert_eq!(router.find("h", &path).map(|found| *found.value), expected);
        if let (Some(found), Some(expected)) = (router.find("h", &path), expected) {
            prop_assert_eq!(found.strip, prefixes[expected].len());
        }
    }

    #[test]
    fn nothing_panics(host in ".{0,40}", path in ".{0,60}", prefix in "/.{0,20}") {
        let mut router = Router::default();
        router.insert("h", &prefix, true, 0);
        let _found = router.find(&host, &path);
        let _found = router.find("h", &path);
    }
}
