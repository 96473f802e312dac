//! Uses small sources to check that the test finds exactly the code that rustfmt cannot format.

use super::tokens::split;
use super::{has_rustfmt, unformatted_lines};

/// Asserts the unformatted lines of a function with this body, which starts on line 2. `LONG` is replaced with text
/// that is too long for any line.
#[track_caller]
fn assert_unformatted(body: &str, expected: &[usize]) {
    let body = body.replace("LONG", &"word ".repeat(30));
    if has_rustfmt() {
        assert_eq!(unformatted_lines(&[format!("fn f() {{\n    {body}\n}}\n")]), [expected]);
    }
}

#[test]
fn a_long_string_in_a_chain_is_found() {
    assert_unformatted("first();\n    value.ok_or_else(|| error(\"LONG\"))?;", &[3]);
}

#[test]
fn a_long_string_in_a_chain_within_a_macro_is_found() {
    assert_unformatted("assert!(text.lines().any(|line| line == \"LONG\"));", &[2]);
}

#[test]
fn a_comment_between_operands_is_found() {
    assert_unformatted("let both = first(1)\n        // Why.\n        && second(2);", &[2, 4]);
}

#[test]
fn a_long_string_that_rustfmt_can_place_is_accepted() {
    assert_unformatted("call(\n        1,\n        \"LONG\",\n    );", &[]);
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
    assert_unformatted(body, &[0; 0]);
}

#[test]
fn literals_and_comments_are_single_tokens() {
    let tokens =
        [r#""a\"(""#, r##"br#"a"(\"#"##, r"'\''", "'\"'", "'ä'", "/* a /* ( */ \" */", "'", "static", "// \"(", "\n"];
    assert_eq!(split(&tokens.concat()), tokens);
}
