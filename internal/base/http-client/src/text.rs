//! Sanitizes text from external servers for use in messages.

use std::error::Error;
use std::io;

/// Returns the root cause of an error. The outer errors only say "connect error" or similar.
pub fn cause(error: &io::Error) -> String {
    let mut innermost: &dyn Error = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    // A certificate error quotes the certificate's names, which the server controls.
    printable(&innermost.to_string())
}

/// Reduces untrusted text to one short line without terminal control characters.
pub fn printable(text: &str) -> String {
    const MAX_CHARACTERS: usize = 200;
    let is_bidi_control = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().filter(|c| !c.is_control() && !is_bidi_control(*c)).take(MAX_CHARACTERS).collect()
}
