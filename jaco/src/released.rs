//! Tests that the interface of each earlier release is still supported. `tests/released/README.md` explains how that
//! interface is recorded.
//!
//! The flags and metrics of `jacod` are tested in its own crate. Everything else is tested here.

#[path = "../../tests/released/code/command_line.rs"]
mod command_line;
mod jaco_yaml;
mod openapi;
mod outputs;
mod protobuf;
#[path = "../../tests/released/code/record.rs"]
mod record;
mod serde_keys;
mod source;

use jaco_types::ErrorCode;

use record::Interface;
use source::Source;

fn source_of_jaco() -> Source {
    Source::read("jaco/src/main.rs").and("internal/interface/output/src/lib.rs")
}

#[test]
fn commands_and_flags() {
    command_line::interface(&crate::cli::definition()).check("jaco-command-line.txt");
}

#[test]
fn environment_variables() {
    let is_variable = |text: &&String| {
        text.starts_with("JACO_") && text.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_')
    };
    let mut interface = Interface::default();
    for program in ["jaco", "jacod"] {
        for variable in Source::read(&format!("{program}/src/main.rs")).texts.iter().filter(is_variable) {
            interface.offer(variable, &format!("known to {program}"));
        }
    }
    for module in ["internal/node/runtime/src/container.rs", "internal/cluster/scheduler/src/previews/confine.rs"] {
        for variable in Source::read(module).texts.iter().filter(is_variable) {
            interface.offer(variable, "set in containers");
        }
    }
    interface.check("environment.txt");
}

#[test]
fn error_and_exit_codes() {
    let mut interface = Interface::default();
    for code in ErrorCode::ALL {
        interface.offer(code.as_str(), &format!("exit code {}", code.exit_code()));
    }
    interface.offer("(differences)", &format!("exit code {}", crate::command::apply::EXIT_CODE_DIFFERENCES));
    interface.offer("(interrupted)", &format!("exit code {}", crate::failure::EXIT_CODE_INTERRUPTED));
    interface.check("errors.txt");
}

#[test]
fn json_keys() {
    outputs::printed(&source_of_jaco()).check("json.txt");
}

#[test]
fn every_command_and_view_is_in_the_table_of_outputs() {
    let source = source_of_jaco().and("internal/data/backup-sets/src/lib.rs");
    let problems = outputs::gaps(&source, &crate::cli::definition());
    assert!(problems.is_empty(), "some output cannot be recorded:\n  {}", problems.join("\n  "));
}

#[test]
fn keys_of_the_clients_files() {
    outputs::files(&source_of_jaco().and("internal/data/backup-sets/src/lib.rs")).check("jaco-files.txt");
}

#[test]
fn keys_of_jaco_yaml() {
    jaco_yaml::interface().check("jaco-yaml.txt");
}

#[test]
fn keys_of_jacod_yaml() {
    let source = Source::read("jacod/src/config.rs");
    let mut keys = serde_keys::Keys::new(&source, serde_keys::Direction::Read);
    keys.add("jacod.yaml", "File");
    keys.interface.check("jacod-yaml.txt");
}

#[test]
fn calls_and_messages() {
    protobuf::interface().check("protobuf.txt");
}
