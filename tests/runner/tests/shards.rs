//! Tests the runner in a small repository whose cases only record that they ran.

#![allow(clippy::unwrap_used)] // Test helpers may panic.

use std::process::Command;

const SETUP: &str = r#"
mkdir .ci tests target
touch tests/allowed-skips
echo target >.gitignore
echo '#!/bin/sh' | tee .ci/install tests/check-rust >case
echo 'echo $JACO_CASES >>target/ran; [ ! -e target/break-$JACO_CASES ] && echo "test $JACO_CASES ... ok"' >>case
chmod +x .ci/install tests/check-rust case
printf 'suite %s 0\nrun ./case\n%s serial\n' a '1 - a::short' b '1 - b::short' c '- 1 c::long' >tests/catalogue
git init && git config user.name test && git config user.email test@example.org && git add . && git commit -m first
"#;

struct Repository(tempfile::TempDir);

impl Repository {
    fn new() -> Self {
        let repository = Repository(tempfile::tempdir().unwrap());
        repository.expect(SETUP, 0, &[]);
        repository
    }

    /// Runs a script, and checks its exit code and the cases that it ran.
    #[track_caller]
    fn expect(&self, script: &str, code: i32, cases: &[&str]) {
        let path = std::env::var("PATH").unwrap();
        let output = Command::new("sh")
            .args(["-ec", &format!("rm -f target/ran\n{script}")])
            .current_dir(&self.0)
            .env_clear()
            .envs([("PATH", path.as_str()), ("CARGO", "true"), ("RUN", env!("CARGO_BIN_EXE_jaco-runner"))])
            .output()
            .unwrap();
        let ran = std::fs::read_to_string(self.0.path().join("target/ran")).unwrap_or_default();
        let mut ran = Vec::from_iter(ran.lines());
        ran.sort_unstable();
        assert_eq!((output.status.code(), &ran[..]), (Some(code), cases), "{output:?}");
    }
}

#[test]
fn a_resumed_run_repeats_only_the_failed_steps() {
    let repository = Repository::new();
    repository.expect(r#"touch target/break-b::short; "$RUN" full"#, 1, &["a::short", "b::short"]);
    repository.expect(r#"rm target/break-*; "$RUN" full"#, 0, &["b::short"]);
    repository.expect(r#""$RUN" full"#, 0, &[]);
}

#[test]
fn a_release_needs_every_shard_on_its_own_clean_commit() {
    let repository = Repository::new();
    repository.expect(r#""$RUN" full; "$RUN" status"#, 1, &["a::short", "b::short"]);
    repository.expect(r#"touch edit; "$RUN" soak; rm edit; "$RUN" status"#, 1, &["c::long"]);
    repository.expect(r#"JACO_SOAK_FUZZ_SECONDS=1 "$RUN" soak"#, 2, &[]);
    repository.expect(r#""$RUN" soak; "$RUN" status"#, 0, &["c::long"]);
    repository.expect(r#"git commit --allow-empty -m second; "$RUN" soak; "$RUN" status"#, 1, &["c::long"]);
    repository.expect(r#"touch target/break-a::short; "$RUN" full || "$RUN" status"#, 1, &["a::short", "b::short"]);
}

#[test]
fn a_dirty_tree_is_reported_first_and_a_closed_pipe_does_not_end_the_run() {
    let script = r#"touch edit; "$RUN" full | head -n 1 | grep uncommitted"#;
    Repository::new().expect(script, 0, &["a::short", "b::short"]);
}
