//! Rejects code that rustfmt cannot format.
//!
//! When rustfmt finds no layout for a statement, it silently leaves the statement unchanged, so `cargo fmt --check`
//! accepts any layout there. The usual causes are a string that is too long for its line, and a comment in the middle
//! of an expression.
//!
//! The test inserts a marker before every opening bracket and comma in a copy of each file, and formats the copies. The
//! marker is whitespace, so it disappears wherever rustfmt lays out the code. Where it remains, rustfmt gave up, or was
//! told to skip the code.
//!
//! Not checked: attributes, the bodies of macros other than [`FORMATTED_MACROS`], and statements without a bracket or
//! comma.

mod tests;
mod tokens;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::workspace::{rust_files, workspace_root};

/// A form feed, which Rust treats as whitespace and which none of our files contains.
const MARKER: char = '\u{c}';

/// Macros whose arguments are expressions. Other macros may have a custom syntax, which rustfmt correctly leaves alone.
const FORMATTED_MACROS: &[&str] = &[
    "anyhow",
    "assert",
    "assert_eq",
    "assert_ne",
    "bail",
    "ensure",
    "eprintln",
    "format",
    "panic",
    "print",
    "println",
    "vec",
    "write",
    "writeln",
];

#[test]
fn rustfmt_gives_up_on_no_code() {
    if !has_rustfmt() {
        return;
    }
    let files = rust_files();
    assert!(files.contains(&PathBuf::from(file!())), "the files were not found: {files:?}");
    let sources: Vec<String> =
        files.iter().map(|file| fs::read_to_string(workspace_root().join(file)).unwrap()).collect();
    let mut locations = Vec::new();
    for (file, lines) in files.iter().zip(unformatted_lines(&sources)) {
        locations.extend(lines.iter().map(|line| format!("{}:{line}", file.display())));
    }
    assert!(
        locations.is_empty(),
        "rustfmt leaves these statements as they are. Wrap their long strings with `\\`, or move their comments above \
         them; then run `cargo fmt`:\n{}",
        locations.join("\n")
    );
}

/// rustup installs a `rustfmt` proxy even without the component, so the only reliable check is to run it.
#[allow(clippy::print_stdout)] // The test runner counts this line.
fn has_rustfmt() -> bool {
    let works = Command::new("rustfmt").arg("--version").output().is_ok_and(|output| output.status.success());
    if !works {
        println!("SKIPPED {}: rustfmt is not installed", std::thread::current().name().unwrap());
    }
    works
}

/// Returns, for each source, the first line of every block of lines that rustfmt leaves alone. Line numbers refer to
/// the formatted text, and start at 1.
fn unformatted_lines(sources: &[String]) -> Vec<Vec<usize>> {
    let dir = tempfile::tempdir().unwrap();
    let copies: Vec<PathBuf> = (0..sources.len()).map(|number| dir.path().join(format!("{number}.rs"))).collect();
    for (copy, source) in copies.iter().zip(sources) {
        fs::write(copy, marked(source)).unwrap();
    }
    // Use one process for all files, because rustfmt takes longer to start than to format a file.
    let output = Command::new("rustfmt")
        .args(["--edition", "2024", "--config-path", "rustfmt.toml"])
        .args(&copies)
        .current_dir(workspace_root())
        .output()
        .unwrap();
    assert!(output.status.success(), "rustfmt: {}", String::from_utf8_lossy(&output.stderr));
    copies.iter().map(|copy| first_marked_lines(&fs::read_to_string(copy).unwrap())).collect()
}

/// Returns the source with markers inserted. Each `mod name;` becomes `mod name {}`, so that rustfmt does not look for
/// other files.
fn marked(source: &str) -> String {
    let mut marked = String::new();
    // The tokens so far, without whitespace and comments.
    let mut code: Vec<&str> = Vec::new();
    // The number of open brackets within an attribute or macro that gets no markers.
    let mut unmarked_depth = 0;
    for token in tokens::split(source) {
        match token {
            "(" | "[" | "{" if unmarked_depth > 0 || opens_custom_syntax(&code, token) => unmarked_depth += 1,
            ")" | "]" | "}" if unmarked_depth > 0 => unmarked_depth -= 1,
            "(" | "[" | "{" | "," if unmarked_depth == 0 => marked.push(MARKER),
            _ => {}
        }
        let ends_module = token == ";" && matches!(code.as_slice(), [.., "mod", _]);
        marked.push_str(if ends_module { " {}" } else { token });
        if tokens::is_code(token) {
            code.push(token);
        }
    }
    marked
}

/// Whether a bracket after this code opens an attribute, or the body of a macro that rustfmt need not format.
fn opens_custom_syntax(code: &[&str], bracket: &str) -> bool {
    match code {
        [.., "#"] | [.., "#", "!"] | [.., "macro_rules", "!", _] => true,
        // Here `!` is a negation.
        [.., "if" | "while" | "match" | "return", "!"] => false,
        [.., name, "!"] if tokens::is_word(name) => bracket == "{" || !FORMATTED_MACROS.contains(name),
        _ => false,
    }
}

fn first_marked_lines(formatted: &str) -> Vec<usize> {
    let mut first_lines = Vec::new();
    let mut follows_mark = false;
    for (number, line) in (1..).zip(formatted.lines()) {
        let has_mark = line.contains(MARKER);
        if has_mark && !follows_mark {
            first_lines.push(number);
        }
        follows_mark = has_mark;
    }
    first_lines
}
