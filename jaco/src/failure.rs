//! Turns a command's result into a message on standard error and an exit code.

use std::io;
use std::process::ExitCode;

use jaco_output::report::json_error;
use jaco_types::UserError;

use crate::terminal::{write_stderr, write_stderr_verbatim};
use crate::text::one_line;

/// The ways in which a command can end other than with success.
#[derive(Debug)]
pub enum Failure {
    /// Errors to report. The first one determines the exit code. Never empty.
    Errors(Vec<UserError>),
    /// The result was already printed, so just exit with this code.
    Code(u8),
    /// The reader closed standard output, so there is nothing to report.
    BrokenPipe,
    /// The command received SIGINT.
    Interrupted,
}

impl From<UserError> for Failure {
    fn from(error: UserError) -> Self {
        Failure::Errors(vec![error])
    }
}

/// Only for errors from writing to standard output. All other errors have their own codes.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Failure::BrokenPipe;
        }
        UserError::internal("cannot write to standard output", error).into()
    }
}

/// The exit code of an interrupted command: 128 + SIGINT.
pub const EXIT_CODE_INTERRUPTED: u8 = 130;

/// How errors are reported.
#[derive(Debug, Clone, Copy)]
pub struct Reporting {
    /// Whether to print errors as one JSON object.
    pub json: bool,
    /// Whether `JACO_EXIT_COMPAT=1` is set, so that every failure except an interrupt exits with code 1.
    pub compat: bool,
}

impl Reporting {
    /// Prints the errors and returns the process exit code.
    pub fn exit(self, result: &Result<(), Failure>) -> ExitCode {
        let code = self.exit_code(result);
        if let Err(Failure::Errors(errors)) = result {
            let text = self.render(errors);
            if self.json { write_stderr_verbatim(&text) } else { write_stderr(&text) }
        }
        ExitCode::from(code)
    }

    fn exit_code(self, result: &Result<(), Failure>) -> u8 {
        match result {
            Ok(()) | Err(Failure::BrokenPipe) => 0,
            Err(Failure::Interrupted) => EXIT_CODE_INTERRUPTED,
            Err(Failure::Code(code)) => self.apply_compat(*code),
            Err(Failure::Errors(errors)) => self.apply_compat(errors.first().map_or(1, |error| error.code.exit_code())),
        }
    }

    fn apply_compat(self, code: u8) -> u8 {
        if self.compat && code != 0 { 1 } else { code }
    }

    /// Renders one line per error. JSON output is a single object, whose details include the count if there are several
    /// errors.
    fn render(self, errors: &[UserError]) -> String {
        if !self.json {
            let line = |error: &UserError| format!("Error: {}: {}", error.code, one_line(&error.message));
            return errors.iter().map(line).collect::<Vec<_>>().join("\n");
        }
        let Some(first) = errors.first() else { return String::new() };
        let mut error = first.clone();
        if errors.len() > 1 {
            error = error.with("errors", errors.len());
            error.message = errors.iter().map(|error| error.message.as_str()).collect::<Vec<_>>().join("; ");
        }
        json_error(&error, self.apply_compat(first.code.exit_code()))
    }
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;

    use super::*;

    const TEXT: Reporting = Reporting { json: false, compat: false };
    const JSON: Reporting = Reporting { json: true, compat: false };
    const COMPAT: Reporting = Reporting { json: false, compat: true };

    #[test]
    fn text_is_one_line_per_error() {
        let errors = [UserError::new(ErrorCode::NoLeader, "an election\nis running")];
        assert_eq!(TEXT.render(&errors), "Error: no_leader: an election is running");
    }

    #[test]
    fn json_is_one_object_with_everything() {
        let errors = [UserError::new(ErrorCode::PortConflict, "port 5432 is taken").with("port", 5432)];
        assert_eq!(
            JSON.render(&errors),
            r#"{"error":{"code":"port_conflict","details":{"port":"5432"},"exit_code":7,"message":"port 5432 is taken","retryable":false}}"#
        );
    }

    #[test]
    fn several_errors_are_one_json_object_that_counts_them() {
        let errors =
            [UserError::new(ErrorCode::ValidationFailed, "one"), UserError::new(ErrorCode::UnknownService, "two")];
        let value: serde_json::Value = serde_json::from_str(&JSON.render(&errors)).unwrap();
        assert_eq!(value["error"]["message"], "one; two");
        assert_eq!(value["error"]["details"]["errors"], "2");
        assert_eq!(TEXT.render(&errors).lines().count(), 2);
    }

    #[test]
    fn exit_codes_come_from_the_code_and_fold_to_one_in_compatible_mode() {
        for code in ErrorCode::ALL {
            let result = Err(Failure::from(UserError::new(*code, "m")));
            assert_eq!(TEXT.exit_code(&result), code.exit_code());
            assert_eq!(COMPAT.exit_code(&result), 1);
        }
        assert_eq!(TEXT.exit_code(&Err(Failure::Code(10))), 10);
        assert_eq!(COMPAT.exit_code(&Err(Failure::Code(10))), 1);
        assert_eq!(COMPAT.exit_code(&Err(Failure::Interrupted)), 130);
        assert_eq!(TEXT.exit_code(&Err(Failure::from(io::Error::from(io::ErrorKind::BrokenPipe)))), 0);
        assert_eq!(TEXT.exit_code(&Ok(())), 0);
    }
}
