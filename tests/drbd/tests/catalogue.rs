//! Checks that every case is scheduled.

use std::process::Command;

#[test]
fn the_catalogue_has_every_case() {
    let output = Command::new(env!("CARGO_BIN_EXE_jaco-drbd-lab")).arg("list").output().unwrap();
    let listed = include_str!("../../catalogue").split_whitespace().filter(|word| word.starts_with("drbd::"));
    assert_eq!(Vec::from_iter(String::from_utf8(output.stdout).unwrap().lines()), Vec::from_iter(listed));
}
