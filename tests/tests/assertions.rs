//! Tests that the assertions in the test scripts fail when they should.

#![allow(clippy::unwrap_used)] // Tests fail by panicking.

use std::process::Command;

fn passes(script: &str) -> bool {
    let script = format!(". projects/common.sh; . rollouts/common.sh; . guides/walk.sh; {script}");
    Command::new("bash")
        .args(["-c", &script])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap()
        .status
        .success()
}

#[test]
fn output_assertions_fail_if_the_command_fails() {
    assert!(passes("prints one echo one; prints_nothing true"));
    for script in
        ["prints '' false", "prints one sh -c 'echo one; false'", "prints_nothing false", "prints_nothing echo one"]
    {
        assert!(!passes(script), "{script}");
    }
}

#[test]
fn an_expected_error_must_match_its_message() {
    assert!(passes("refuses denied sh -c 'echo denied; false'"));
    for script in ["refuses '' no-such-program", "refuses denied false", "refuses denied echo denied"] {
        assert!(!passes(script), "{script}");
    }
}

#[test]
fn a_streaming_command_must_print_and_keep_running() {
    assert!(passes("says line for_a_moment sh -c 'echo line; exec sleep 60'"));
    for script in ["soon_timeout=1 for_a_moment sleep 60", "for_a_moment sh -c 'echo error; false'"] {
        assert!(!passes(script), "{script}");
    }
}
