//! Tests the parsing of URLs, patterns, listings and webhooks.

use http::HeaderMap;

use crate::repository::parse_listing;
use crate::settings::{check_url, default_name, is_branch, matches, relative_path};
use crate::webhook::is_authentic;

#[test]
fn only_urls_of_servers_without_credentials_are_accepted() {
    for (url, is_ssh) in
        [("https://h/a.git", false), ("git@h:acme/a.git", true), ("ssh://git@h:22/a", true), ("h:/a", true)]
    {
        assert_eq!(check_url(url).unwrap(), is_ssh, "{url}");
    }
    let local =
        ["/var/lib/jaco", "./a:b", "file:///etc", "ext::sh", "-oProxyCommand=x:y", "ssh://-oX/a", "HTTPS://h/a", ""];
    let with_secret = ["https://u:hunter2@h/a", "https://hunter2@h/a", "https://h/a?token=hunter2", "u:hunter2@h:a"];
    for url in local.into_iter().chain(with_secret) {
        assert!(!check_url(url).expect_err(url).message.contains("hunter2"));
    }
}

#[test]
fn the_default_name_is_that_of_the_project_directory() {
    assert_eq!(default_name("git@h:Shop.git", ""), "shop");
    assert_eq!(default_name("https://h/acme/my.shop/", ""), "myshop");
    assert_eq!(default_name("https://h/acme/all.git", "apps/blog"), "blog");
}

#[test]
fn branches_and_paths_cannot_become_options_refspecs_or_escapes() {
    assert!(["--upload-pack=x", "a:b", "a*", "", "a b", "a..b"].iter().all(|name| !is_branch(name)));
    assert!(["/etc", "a/../../b", ".git/config", "a/.GIT"].iter().all(|path| relative_path("path", path).is_err()));
    for (pattern, branch, expected) in [
        ("feature/*", "feature/a/b", true),
        ("feature/*", "feature", false),
        ("*", "a", true),
        ("a*b*c", "abc", true),
        ("a*b*c", "ac", false),
        ("ab*ba", "aba", false),
        ("main", "main2", false),
    ] {
        assert_eq!(matches(pattern, branch), expected, "{pattern} {branch}");
    }
}

/// The example in GitHub's documentation, "Validating webhook deliveries".
#[test]
fn a_webhook_needs_the_secret() {
    const SECRET: &str = "It's a Secret to Everybody";
    const SIGNATURE: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    let check = |name: &'static str, value: &str, body: &str| {
        let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
        is_authentic(SECRET, &headers, body.as_bytes())
    };
    for (name, value) in [("x-hub-signature-256", &*format!("sha256={SIGNATURE}")), ("x-gitea-signature", SIGNATURE)] {
        assert!(check(name, value, "Hello, World!") && !check(name, value, "Hello, World"));
        assert!(!check(name, &value[..value.len() - 2], "Hello, World!") && !check(name, "", "Hello, World!"));
    }
    assert!(
        check("x-gitlab-token", SECRET, "") && !check("x-gitlab-token", "It's", "") && !check("x-other", SECRET, "")
    );
}

#[test]
fn fuzz_git_output() {
    let seeds = [format!("{}\trefs/heads/main\n", "a".repeat(40)), "100644 blob ab 12\ta\0".into(), "git@h:a".into()];
    jaco_fuzz::fuzz(seeds, |data| {
        let text = String::from_utf8_lossy(data);
        if let Some(listing) = parse_listing(data) {
            assert!(text.lines().all(|line| listing.keys().any(|branch| line.ends_with(branch))), "a branch was lost");
        }
        crate::tree::Limits::DEFAULT.check(data);
        assert!(check_url(&text).is_err() || !text.starts_with(['-', '/']));
    });
}
