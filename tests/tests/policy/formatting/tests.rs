//! Checks on small sources that the test finds what rustfmt gives up on, and nothing else.

use super::tokens::split;
use super::unformatted_places;

/// The places in a function with this body, which begins in line 2. `LONG` stands for a text that fits no line.
fn places_in(body: &str) -> Vec<usize> {
    let body = body.replace("LONG", &"word ".repeat(30));
    unformatted_places(&[format!("fn f() {{\n    {body}\n}}\n")]).remove(0)
}

#[test]
fn a_long_string_in_a_chain_is_found() {
    assert_eq!(places_in("first();\n    value.ok_or_else(|| error(\"LONG\"))?;"), [3]);
}

#[test]
fn a_long_string_in_a_chain_within_a_macro_is_found() {
    assert_eq!(places_in("assert!(text.lines().any(|line| line == \"LONG\"));"), [2]);
}

#[test]
fn a_comment_between_operands_is_found() {
    assert_eq!(places_in("let both = first(1)\n        // Why.\n        && second(2);"), [2, 4]);
}

#[test]
fn a_long_string_that_rustfmt_can_place_is_accepted() {
    assert!(places_in("call(\n        1,\n        \"LONG\",\n    );").is_empty());
}

#[test]
fn code_that_rustfmt_need_not_format_is_accepted() {
    let body = r##"
        #[arg(long,   default_value_t = f(1))]
        mod elsewhere;
        macro_rules! twice { ($a:expr) => { ($a,   $a) }; }
        tokio::select! { a = first(1,   2) => {} }
        tracing::warn!(%error,   "failed (again)");
        // A comment (with brackets,   and commas).
        let texts = ("a (b,
            c)", r#"d "(e, f)"#, '(', ',');
    "##;
    assert_eq!(places_in(body), [0; 0]);
}

#[test]
fn literals_and_comments_are_single_tokens() {
    let tokens =
        [r#""a\"(""#, r##"br#"a"(\"#"##, r"'\''", "'\"'", "'ä'", "/* a /* ( */ \" */", "'", "static", "// \"(", "\n"];
    assert_eq!(split(&tokens.concat()), tokens);
}
