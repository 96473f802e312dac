//! Asks the user before a step that replaces data.

use std::io::{self, IsTerminal};

use jaco_types::{ErrorCode, UserError};

use crate::blocking::in_thread;
use crate::terminal::prompt;

/// Errors: `usage` without a terminal, and `conflict` for any answer but yes.
pub async fn confirm(question: &str) -> Result<(), UserError> {
    if !io::stdin().is_terminal() {
        return Err(UserError::new(
            ErrorCode::Usage,
            "nothing was changed: there is no terminal to ask on; pass --yes",
        ));
    }
    let question = format!("{question} [y/N]");
    let ask = move || {
        let mut answer = String::new();
        prompt(&question)?;
        io::stdin().read_line(&mut answer).map(|_| answer)
    };
    match in_thread(ask).await?.unwrap_or_default().trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(UserError::new(ErrorCode::Conflict, "nothing was changed")),
    }
}
