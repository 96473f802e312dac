use http::Uri;
use proptest::prelude::*;

use super::{BadPath, Target, normalize};

#[test]
fn paths_are_normalized() {
    for (sent, normal) in [
        // Unchanged.
        ("/", Ok("/")),
        ("/a/b.c/", Ok("/a/b.c/")),
        ("/.well-known/x", Ok("/.well-known/x")),
        ("/...", Ok("/...")),
        ("/a;b=c,d/@:+$!*'()&", Ok("/a;b=c,d/@:+$!*'()&")),
        ("*", Ok("*")),
        // An absolute target without a path.
        ("", Ok("/")),
        // Escapes.
        ("/%61dmin", Ok("/admin")),
        ("/%7Euser/%2d%2E%5f", Ok("/~user/-._")),
        ("/a%2fb", Ok("/a%2Fb")),
        ("/%c3%a9%20%3f%23", Ok("/%C3%A9%20%3F%23")),
        ("/é", Ok("/%C3%A9")),
        ("/a\\..\\b", Ok("/a%5C..%5Cb")),
        ("/%2561dmin", Ok("/%2561dmin")),
        // Decoding one escape must not produce another.
        ("/%%361dmin", Ok("/%2561dmin")),
        ("/100%", Ok("/100%25")),
        ("/%4", Ok("/%254")),
        ("/%zz", Ok("/%25zz")),
        // Slashes.
        ("//", Ok("/")),
        ("//admin", Ok("/admin")),
        ("/a///b//", Ok("/a/b/")),
        // Dot segments.
        ("/./admin", Ok("/admin")),
        ("/x/../admin", Ok("/admin")),
        ("/x/%2e%2E/admin", Ok("/admin")),
        ("/x//../admin", Ok("/admin")),
        ("/a/.", Ok("/a/")),
        ("/a/b/..", Ok("/a/")),
        ("/a/..", Ok("/")),
        ("/a/../", Ok("/")),
        ("/..", Err(BadPath)),
        ("/a/../../b", Err(BadPath)),
        ("/%2e%2e/b", Err(BadPath)),
        ("//..", Err(BadPath)),
    ] {
        assert_eq!(normalize(sent).as_deref(), normal.as_ref().copied(), "{sent}");
    }
}

#[test]
fn target_keeps_its_query_and_both_interpretations_of_an_escaped_slash() {
    for (sent, normal, slashes_decoded) in [
        ("/a/b?x=//..%61", "/a/b?x=//..%61", None),
        ("//a?x=//..%61", "/a?x=//..%61", None),
        ("/a/..?x", "/?x", None),
        ("http://a.example//a?", "/a?", None),
        ("http://a.example", "/", None),
        ("http://a.example?x", "/?x", None),
        ("*", "*", None),
        ("/admin%2fx?y=%2f", "/admin%2Fx?y=%2f", Some("/admin/x?y=%2f")),
        ("/%2Fadmin", "/%2Fadmin", Some("/admin")),
    ] {
        let target = Target::of(&sent.parse().unwrap()).unwrap();
        assert_eq!(target.normalized, normal, "{sent}");
        assert_eq!(target.slashes_decoded.as_ref().map(|decoded| decoded.as_str()), slashes_decoded, "{sent}");
    }
    for hidden in ["/..%2f..", "/pub/..%2Fsecret", "/admin/x%2F%2e%2e%2F..%2Fpublic"] {
        assert_eq!(Target::of(&hidden.parse().unwrap()).unwrap_err(), BadPath);
    }
    let grows: Uri = format!("/{}", "{".repeat(60_000)).parse().unwrap();
    assert_eq!(Target::of(&grows).unwrap_err(), BadPath);
}

proptest! {
    #[test]
    fn a_normal_form_is_stable_and_has_no_empty_or_dot_segments(path in "(/|%2[eEfF5]|%6[1fF]|\\.|%|[a-c]|\\\\|é){0,12}") {
        if let Ok(normal) = normalize(&path) {
            prop_assert!(normalize(&normal).is_ok_and(|again| again == normal), "{}", normal);
            prop_assert!(normal.starts_with('/') && !normal.contains("//"), "{}", normal);
            prop_assert!(!normal.split('/').any(|segment| matches!(segment, "." | "..")), "{}", normal);
        }
    }
}
