//! Tests that the released commands and flags still exist. `tests/released/README.md` explains how they are recorded.

#[path = "../../tests/released/code/command_line.rs"]
mod command_line;
#[path = "../../tests/released/code/record.rs"]
pub(crate) mod record;

use clap::CommandFactory;

#[test]
fn commands_and_flags() {
    command_line::interface(&crate::Arguments::command()).check("jacod-command-line.txt");
}
