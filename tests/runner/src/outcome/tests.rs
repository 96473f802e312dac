use super::*;

fn outcome(log: &str, cases: &[&str], allowed_skips: Option<&str>) -> Outcome {
    let cases = Vec::from_iter(cases.iter().map(|&case| case.to_owned()));
    Outcome::of(&(log.to_owned() + &footer(true, 7, "abc")), &cases, allowed_skips)
}

#[test]
fn a_skipped_test_does_not_count_as_passed() {
    let log = "..SKIPPED one: no root\ntest result: ok. 3 passed; 0 failed\ntest result: ok. 2 passed; 0 failed";
    let found = outcome(log, &["unit::all"], None);
    assert_eq!((found.passed, found.skips, found.errors), (4, vec!["one: no root".to_owned()], vec![]));
    let found = outcome("test a::one ... ok (1 s)\nSKIPPED a::two: no S3", &["a::one", "a::two"], None);
    assert_eq!((found.passed, found.skips.len(), found.errors.len()), (1, 1, 0));
}

#[test]
fn a_skip_that_is_not_listed_fails_the_step() {
    let log = "SKIPPED a::one: no netem\nSKIPPED install::s3: the download failed";
    let found = outcome(log, &["a::one"], Some("# install::s3\na::one\ninstall::s3_server\n"));
    assert_eq!(found.errors, ["install::s3 was skipped, and is not in tests/allowed-skips"]);
}

#[test]
fn a_successful_command_is_not_enough() {
    assert_eq!(outcome("test a::one_more ... ok", &["a::one"], None).errors, ["a::one reported no result"]);
    assert_eq!(outcome("test a::one ... FAILED", &["a::one"], None).errors, ["1 of its tests failed"]);
    assert_eq!(outcome("test result: ok. 0 passed; 0 failed", &["unit::all"], None).errors, ["it ran no test"]);
}

#[test]
fn passed_tests_are_not_enough() {
    let log = "test result: ok. 3 passed; 0 failed".to_owned();
    assert_eq!(Outcome::of(&log, &[], None).errors, ["it did not finish"]);
    assert_eq!(Outcome::of(&(log + &footer(false, 1, "abc")), &[], None).errors, ["its command failed"]);
}

#[test]
fn the_output_of_binaries_that_passed_is_left_out() {
    let passed = "running 1 test\nnoise\ntest result: ok. 1 passed; 0 failed;\n";
    let failed = "running 1 test\npanicked\ntest result: FAILED. 0 passed; 1 failed;\n";
    let crashed = "running 2 tests\nSIGSEGV\n";
    let log = [passed, failed, "\n", passed, crashed, passed].concat();
    assert_eq!(without_passed_binaries(&log), Vec::from_iter(failed.lines().chain(crashed.lines())));
}
