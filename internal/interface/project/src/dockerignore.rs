//! Applies the rules of a `.dockerignore` file.
//!
//! The rules differ from Git's: a pattern is anchored at the context root, the last matching pattern takes precedence,
//! and an exception can re-include a file in an excluded directory. The reference is Docker's `moby/patternmatcher`.

use regex_automata::meta::Regex;

/// The rules of one file.
#[derive(Default)]
pub(crate) struct DockerIgnore(Vec<Rule>);

struct Rule {
    pattern: String,
    /// Matches the pattern's paths and everything below them.
    regex: Regex,
    is_exception: bool,
}

impl DockerIgnore {
    /// Parses the rules. The error identifies the line with an invalid pattern.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let lines = text.trim_start_matches('\u{feff}').lines().enumerate();
        let lines = lines.filter(|(_, line)| !line.starts_with('#') && !line.trim().is_empty());
        let rule = |(index, line): (usize, &str)| {
            Rule::parse(line.trim()).ok_or_else(|| format!("line {}: {line:?} is not a valid pattern", index + 1))
        };
        lines.map(rule).collect::<Result<_, _>>().map(DockerIgnore)
    }

    /// Returns whether a path, relative to the context, is excluded.
    pub(crate) fn excludes(&self, path: &str) -> bool {
        self.0.iter().rev().find(|rule| rule.regex.is_match(path)).is_some_and(|rule| !rule.is_exception)
    }

    /// Returns whether an exception could re-include something in this excluded directory. If not, the directory does
    /// not need to be readable.
    pub(crate) fn may_include_below(&self, directory: &str) -> bool {
        let prefix = format!("{directory}/");
        self.0.iter().filter(|rule| rule.is_exception).any(|Rule { pattern, .. }| {
            let literal = pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default();
            let is_deeper = pattern.contains("**") || pattern.matches('/').count() >= prefix.matches('/').count();
            is_deeper && (literal.starts_with(&prefix) || prefix.starts_with(literal))
        })
    }
}

impl Rule {
    fn parse(line: &str) -> Option<Rule> {
        let exception = line.strip_prefix('!').map(str::trim);
        let raw_pattern = exception.unwrap_or(line);
        if raw_pattern.is_empty() {
            return None;
        }
        let pattern = normalize_pattern(raw_pattern);
        let regex = Regex::new(&format!("(?s)^{}(?:/|$)", expression(&pattern)?)).ok()?;
        Some(Rule { pattern, regex, is_exception: exception.is_some() })
    }
}

/// Removes `.` and `..` components, and leading and trailing slashes, from a pattern.
fn normalize_pattern(pattern: &str) -> String {
    let path = jaco_manifest::project_paths::normalize(&format!("./{pattern}"));
    path.strip_prefix("./").unwrap_or(&path).to_owned()
}

fn expression(pattern: &str) -> Option<String> {
    let literal = |c: char| format!("\\x{{{:x}}}", u32::from(c));
    // Docker treats `**.log` as a suffix match in any directory.
    if let Some(suffix) = pattern.strip_prefix("**").filter(|rest| !rest.starts_with('/'))
        && !suffix.contains(['*', '?', '[', ']', '\\'])
    {
        return Some(format!(".*{}", String::from_iter(suffix.chars().map(literal))));
    }
    let mut expression = String::new();
    let mut rest = pattern.chars().peekable();
    let mut is_in_class = false;
    while let Some(c) = rest.next() {
        match (c, is_in_class) {
            ('\\', _) => expression += &literal(rest.next()?),
            ('[', false) | (']', true) => {
                is_in_class = !is_in_class;
                expression.push(c);
            }
            ('^' | '-', true) => expression.push(c),
            ('*', false) if rest.next_if_eq(&'*').is_some() => {
                rest.next_if_eq(&'/');
                expression += if rest.peek().is_some() { "(?:.*/)?" } else { ".*" };
            }
            ('*', false) => expression += "[^/]*",
            ('?', false) => expression += "[^/]",
            _ => expression += &literal(c),
        }
    }
    if is_in_class { None } else { Some(expression) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_docker() {
        for (rules, excluded, included) in [
            ("log", "log log/a", "logs a/log"),
            ("/a/./b/../c/", "a/c a/c/d", "a a/b"),
            ("*.md", "a.md .md a.md/b", "a/b.md amd"),
            ("*/temp?", "a/temp1 a/tempb/c", "temp1 a/temp a/b/temp1"),
            ("**/*.go", "a.go a/b/c.go", "a.gox"),
            ("**.log", "a.log a/b.log", "alog"),
            ("a/**/z", "a/z a/b/c/z", "a/bz b/a/z"),
            ("a/**", "a/b a/b/c", "a ab"),
            ("[a-c]x\n[^a]y", "bx by", "dx ay"),
            ("a\\*\na+(b)", "a* a+(b)", "ab aab"),
            ("*\n!src\nsrc/*.tmp", "a .git/b src/a.tmp", "src src/a/b.tmp"),
            ("!a\na", "a", "b"),
            ("\u{feff}a\r\n#b\n  c  \n #d\n.", "a c #d", "#b b"),
        ] {
            let rules_of_file = DockerIgnore::parse(rules).unwrap();
            excluded.split(' ').for_each(|path| assert!(rules_of_file.excludes(path), "{rules:?} keeps {path}"));
            included.split(' ').for_each(|path| assert!(!rules_of_file.excludes(path), "{rules:?} drops {path}"));
        }
    }

    #[test]
    fn an_excluded_directory_is_entered_only_for_an_exception_that_can_match_there() {
        for (exception, is_entered) in
            [("data/keep", true), ("**/keep", true), ("d*/keep", true), ("*.md", false), ("other/keep", false)]
        {
            let rules = DockerIgnore::parse(&format!("data\n!{exception}")).unwrap();
            assert_eq!(rules.may_include_below("data"), is_entered, "{exception}");
        }
    }

    #[test]
    fn an_invalid_pattern_is_rejected_with_its_line_number() {
        for broken in ["[a", "!", "a\\", "[z-a]"] {
            assert!(DockerIgnore::parse(&format!("a\n{broken}")).err().unwrap().starts_with("line 2"), "{broken}");
        }
    }

    /// Walking a context must enter every directory that contains an included file.
    #[test]
    fn fuzz_dockerignore() {
        jaco_fuzz::fuzz(["a\n!a/b", "*\n!**/[b-c]", "/./a/\n!?/\\b"], |data| {
            let Ok(rules) = DockerIgnore::parse(&String::from_utf8_lossy(data)) else { return };
            assert!(rules.excludes("a/b") || !rules.excludes("a") || rules.may_include_below("a"));
        });
    }
}
