//! Tests where lines wrap, and what is never broken.

use super::*;

#[track_caller]
fn assert_lines(text: &str, width: usize, expected: &[&str]) {
    assert_eq!(Vec::from_iter(wrap(text, width).split('\n')), expected);
}

#[test]
fn lines_break_between_words_and_those_that_fit_stay_as_they_are() {
    assert_lines("one two three", 7, &["one two", "three"]);
    assert_lines("one two three", 6, &["one", "two", "three"]);
    assert_lines(" a   b \n\none two three\n", 7, &[" a   b ", "", "one two", "three", ""]);
    assert_lines("", 0, &[""]);
}

#[test]
fn wide_characters_take_two_columns_and_accents_and_colors_none() {
    assert_lines("日本語 日本語 ab", 12, &["日本語", "日本語 ab"]);
    assert_lines("cafe\u{301} größer als", 11, &["cafe\u{301} größer", "als"]);
    assert_lines("\x1b[31m✗\x1b[0m \x1b[1mone\x1b[0m two six", 9, &["\x1b[31m✗\x1b[0m \x1b[1mone\x1b[0m two", "  six"]);
}

#[test]
fn messages_and_items_hang_and_plain_text_keeps_its_indent() {
    assert_lines("Error: one two three", 14, &["Error: one two", "  three"]);
    assert_lines("~ one two three", 10, &["~ one two", "  three"]);
    assert_lines("  one two three", 10, &["  one two", "    three"]);
    assert_lines("    one two three", 12, &["    one two", "    three"]);
    assert_lines("A one two three", 10, &["A one two", "three"]);
    assert_eq!(wrap_with_indent("Log level: one two", 11, 15), "Log level: one\n           two");
}

#[test]
fn last_column_wraps_within_itself_if_it_is_wide_enough() {
    let row = "nft   OK   it is there, and its version is new enough";
    assert_lines(row, 35, &["nft   OK   it is there, and its", "           version is new enough"]);
    assert_lines(row, 34, &["nft   OK   it is there, and its", "  version is new enough"]);
}

#[test]
fn a_long_word_is_never_broken() {
    let url = "https://example.org/a-b/c.d?e=f";
    assert_lines(&format!("Note: see {url} for more"), 20, &["Note: see", &format!("  {url}"), "  for more"]);
    assert_lines(&format!("Note: see {url}"), 32, &["Note: see", &format!(" {url}")]);
    assert_lines(&format!("url: {url}"), 20, &[&format!("url: {url}")]);
}

#[test]
fn commands_in_backticks_and_short_quoted_values_are_not_broken() {
    assert_lines("now run (`git  pull -r`), please", 18, &["now run", "(`git  pull -r`),", "please"]);
    assert_lines("use `a` or `b c`/`d e` too", 11, &["use `a` or", "`b c`/`d e`", "too"]);
    assert_lines("the file \"My Shop/a\" lacks", 14, &["the file", "\"My Shop/a\"", "lacks"]);
    assert_lines("a lone ` holds no words", 10, &["a lone `", "holds no", "words"]);
    let sentence = "it says \"no such image is known to this registry at all\"";
    assert_lines(sentence, 30, &["it says \"no such image is", "known to this registry at all\""]);
}

#[test]
fn commands_without_backticks_are_not_broken_until_their_clause_ends() {
    assert_lines("  sudo jaco node join --peer=a:1", 10, &["  sudo jaco node join --peer=a:1"]);
    assert_lines("Do it: systemctl start jaco; then wait", 22, &["Do it:", "systemctl start jaco;", "then wait"]);
    assert_lines("be in it (usermod -aG jaco ann) now", 23, &["be in it", "(usermod -aG jaco ann)", "now"]);
    assert_lines("so look with jaco cluster status", 20, &["so look with", "jaco cluster status"]);
    assert_lines("  jaco status shop   how it is", 20, &["  jaco status shop", "    how it is"]);
    assert_lines("the user jaco is not there", 16, &["the user jaco is", "not there"]);
}

#[test]
fn at_any_width_no_word_is_lost_and_a_second_pass_changes_nothing() {
    let text = "Error: 日本 is down, see `jaco node status n1` or \"a b\"; then: sudo systemctl start jaco\n\
                Reason:   /a/long/path/to/a/file cannot be read";
    for width in 0..100 {
        let wrapped = wrap(text, width);
        assert!(wrapped.split_whitespace().eq(text.split_whitespace()), "{width}: {wrapped}");
        assert_eq!(wrap(&wrapped, width), wrapped, "{width}");
        assert!(width < 25 || wrapped.lines().all(|line| measure_text_width(line) <= width), "{width}: {wrapped}");
    }
}
