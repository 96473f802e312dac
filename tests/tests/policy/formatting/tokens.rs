//! Tokenizes Rust source just enough to distinguish code from comments and literals. Unlike a parser, it keeps every
//! character.

/// Splits valid source into comments, string and character literals, words, and single characters.
pub(super) fn split(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source;
    while !rest.is_empty() {
        let (token, after) = rest.split_at(first_token_length(rest));
        tokens.push(token);
        rest = after;
    }
    tokens
}

/// Whether a token is neither whitespace nor a comment.
pub(super) fn is_code(token: &str) -> bool {
    !token.starts_with(char::is_whitespace) && !token.starts_with("//") && !token.starts_with("/*")
}

pub(super) fn is_word(token: &str) -> bool {
    token.chars().all(is_word_character)
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Returns the length of the first token. All lengths in this module are in bytes.
fn first_token_length(text: &str) -> usize {
    let mut characters = text.chars();
    let first = characters.next().unwrap();
    match (first, characters.next(), characters.next()) {
        ('/', Some('/'), _) => text.find('\n').unwrap_or(text.len()),
        ('/', Some('*'), _) => block_comment_length(text),
        // A lifetime has no closing quote.
        ('"', _, _) | ('\'', Some('\\'), _) | ('\'', _, Some('\'')) => quoted_length(text, first),
        _ if is_word_character(first) => raw_string_length(text)
            .unwrap_or_else(|| text.find(|character| !is_word_character(character)).unwrap_or(text.len())),
        _ => first.len_utf8(),
    }
}

fn block_comment_length(text: &str) -> usize {
    let mut depth = 0;
    let mut length = 0;
    loop {
        match &text.as_bytes()[length..length + 2] {
            b"/*" => depth += 1,
            b"*/" => depth -= 1,
            _ => {
                length += 1;
                continue;
            }
        }
        length += 2;
        if depth == 0 {
            return length;
        }
    }
}

fn quoted_length(text: &str, quote: char) -> usize {
    let mut characters = text.char_indices().skip(1);
    while let Some((position, character)) = characters.next() {
        if character == '\\' {
            characters.next();
        } else if character == quote {
            return position + 1;
        }
    }
    text.len()
}

/// Returns `None` unless the text starts with a raw string.
fn raw_string_length(text: &str) -> Option<usize> {
    let after_prefix = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix))?;
    let after_hashes = after_prefix.trim_start_matches('#');
    let content = after_hashes.strip_prefix('"')?;
    let end = format!("\"{}", "#".repeat(after_prefix.len() - after_hashes.len()));
    Some(text.len() - content.len() + content.find(&end)? + end.len())
}
