//! Reads secrets from files and from standard input.
//!
//! Unlike command-line arguments, these do not appear in the process list or the shell history.

use std::convert::Infallible;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::str::FromStr;

use jaco_types::{ErrorCode, UserError};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// The maximum length of the first line. All JACO secrets are shorter. The limit avoids reading a large file that was
/// passed by mistake.
const MAX_BYTES: u64 = 4096;

/// The maximum size of a key or certificate file.
const MAX_FILE_BYTES: usize = 32 * 1024;

/// Reads an entire key or certificate file. `-` is standard input.
pub fn read_file(path: &Path) -> Result<String, UserError> {
    let read = |input: &mut dyn Read| io::read_to_string(input.take(MAX_FILE_BYTES as u64 + 1));
    let text = if path == Path::new("-") {
        read(&mut io::stdin())
    } else {
        File::open(path).and_then(|mut file| read(&mut file))
    };
    let problem = match text {
        Ok(text) if text.len() <= MAX_FILE_BYTES => return Ok(text),
        Ok(_) => format!("it is larger than {MAX_FILE_BYTES} bytes"),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => "it is not PEM text".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(UserError::new(ErrorCode::Usage, format!("cannot read {}: {problem}", path.display()))
        .with("path", path.display()))
}

/// Reads a value verbatim from a file or a pipe, or prompts for it on the terminal. Errors do not name the file,
/// because users may pass the value itself there by mistake.
pub async fn read_value(file: Option<std::path::PathBuf>, prompt: &'static str) -> Result<Vec<u8>, UserError> {
    let file = file.filter(|file| file != Path::new("-"));
    let is_interactive = file.is_none() && io::IsTerminal::is_terminal(&io::stdin());
    let echo_error = |error| UserError::internal("cannot disable terminal echo", error);
    let _hidden = if is_interactive { Some(HiddenInput::begin(prompt).map_err(echo_error)?) } else { None };
    let read = move || {
        if is_interactive {
            return first_line(io::stdin().lock()).map(String::into_bytes);
        }
        let input: Box<dyn Read> = match file {
            Some(file) => Box::new(File::open(file)?),
            None => Box::new(io::stdin()),
        };
        let mut value = Vec::new();
        input.take(jaco_types::MAX_SECRET_BYTES as u64 + 1).read_to_end(&mut value).map(|_| value)
    };
    match crate::blocking::in_thread(read).await? {
        Ok(value) if value.is_empty() => {
            Err(UserError::new(ErrorCode::Usage, "the value is empty, so nothing was changed"))
        }
        read => read.map_err(|error| {
            UserError::new(
                ErrorCode::Usage,
                format!(
                    "cannot read the value: {error}; provide it in a file, through a pipe or at the prompt, never \
                     as an argument"
                ),
            )
        }),
    }
}

/// Disables terminal echo until it is dropped.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin(prompt: &str) -> io::Result<Self> {
        let original_settings = tcgetattr(io::stdin())?;
        let mut hidden = original_settings.clone();
        hidden.local_modes = (hidden.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
        let guard = HiddenInput(original_settings);
        crate::terminal::prompt(&format!("{prompt}:")).map(|()| guard)
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        tcsetattr(io::stdin(), OptionalActions::Now, &self.0).ok();
    }
}

/// A secret that the user provided. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Reads the first line of a file, blocking until it is available. `-` is standard input.
    ///
    /// Fails with `usage` if the file is unreadable or empty, or if the line is too long to be a secret.
    pub fn read(path: &Path) -> Result<Secret, UserError> {
        let line = if path == Path::new("-") {
            first_line(io::stdin().lock())
        } else {
            File::open(path).and_then(|file| first_line(BufReader::new(file)))
        };
        let name = if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() };
        line.map(Secret).map_err(|error| {
            UserError::new(ErrorCode::Usage, format!("cannot read a token from {name} (--token-file): {error}"))
                .with("path", path.display())
        })
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Secret, Infallible> {
        Ok(Secret(text.to_owned()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

fn first_line(input: impl BufRead) -> io::Result<String> {
    let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason);
    let mut line = Vec::new();
    input.take(MAX_BYTES + 1).read_until(b'\n', &mut line)?;
    if line.len() as u64 > MAX_BYTES {
        return Err(invalid("its first line is too long to be a token"));
    }
    let text = String::from_utf8(line).map_err(|_| invalid("its first line is not valid UTF-8"))?;
    match text.trim() {
        "" => Err(invalid("its first line is empty")),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_trimmed_first_line_is_used() {
        for text in ["sesame", "sesame\n", " sesame \r\nanother\n"] {
            assert_eq!(first_line(text.as_bytes()).unwrap(), "sesame");
        }
        assert_eq!(first_line("s".repeat(4096).as_bytes()).unwrap().len(), 4096);
    }

    #[test]
    fn invalid_secret_is_rejected_without_being_echoed() {
        for wrong in [&b""[..], b"\nsesame", b"\xff\xfe", "sesame".repeat(1000).as_bytes()] {
            let error = first_line(wrong).unwrap_err().to_string();
            assert!(error.contains("first line") && !error.contains("sesame"), "{error}");
        }
        // Without a size limit, this would never return.
        assert_eq!(Secret::read(Path::new("/dev/zero")).unwrap_err().code, ErrorCode::Usage);
        let error = Secret::read(Path::new("/nonexistent/token")).unwrap_err();
        assert!(error.code == ErrorCode::Usage && error.message.contains("/nonexistent/token"), "{error}");
    }

    #[test]
    fn debug_shows_no_secret() {
        let secret: Secret = "sesame".parse().unwrap();
        assert_eq!(format!("{secret:?}"), "Secret(..)");
    }
}
