//! Tests log searches, their cursor, and purges.

use jaco_proto::v1::{LogCursor, LogLine, LogLines, LogsResponse, logs_response};

use crate::fake::{Fake, line};
use crate::run::{eventually, interrupt, jaco_at, read_until, run, start};

/// Returns lines with the same timestamp, and the cursor after them.
fn stored(numbers: &[u64]) -> LogsResponse {
    let line = |number: &u64| LogLine {
        replica_id: "shop-web-0".into(),
        host: "n1".into(),
        ts_ms: 1_700_000_000_000,
        line: format!("line {number}"),
        service: "web".into(),
        revision: 2,
        number: *number,
        ..LogLine::default()
    };
    let cursor = LogCursor { next: [("series".to_owned(), numbers.last().map_or(0, |last| last + 1))].into() };
    let lines = LogLines { lines: numbers.iter().map(line).collect(), cursor: Some(cursor) };
    LogsResponse { event: Some(logs_response::Event::Lines(lines)) }
}

#[test]
fn search_covers_all_stored_logs() {
    let fake = Fake::start();
    *fake.script.logs.lock().unwrap() = vec![stored(&[1])];
    let end = run(&mut jaco_at(&fake.socket(), &["logs", "shop", "--grep", "-x", "-t", "--field", "a.b=c=d"]));
    assert_eq!((end.code, end.stdout.as_str()), (0, "2023-11-14T22:13:20Z [shop-web-0@n1] line 1\n"), "{end:?}");
    let request = fake.script.log_requests.lock().unwrap().pop().unwrap();
    let search = request.search.unwrap();
    assert!(request.since_ms == Some(u64::MAX) && search.includes_removed && search.text == "-x");
    assert_eq!((search.fields[0].path.as_str(), search.fields[0].value.as_str()), ("a.b", "c=d"));
    let line = run(&mut jaco_at(&fake.socket(), &["logs", "shop", "-o", "json"])).json();
    assert_eq!((&line["service"], &line["revision"]), (&"web".into(), &2.into()));
    let end = run(&mut jaco_at(&fake.socket(), &["logs", "shop", "--since", "1h", "--until", "2h"]));
    assert!(end.code == 2 && end.stderr.contains("--until must be later"), "{end:?}");
    *fake.script.logs.lock().unwrap() = vec![stored(&[])];
    for (flag, value, hint) in
        [("--grep", "a|b", "--regex"), ("--field", "status=502", "--source ingress"), ("-A", "5", "--until")]
    {
        let end = run(&mut jaco_at(&fake.socket(), &["logs", "shop", flag, value]));
        assert!(end.stderr.contains(hint), "{end:?}");
    }
}

#[test]
fn response_of_a_daemon_that_ignores_the_search_is_not_printed() {
    let fake = Fake::start();
    for responses in [vec![line("unsearched")], Vec::new()] {
        *fake.script.logs.lock().unwrap() = responses;
        let end = run(&mut jaco_at(&fake.socket(), &["logs", "shop", "--revision", "1"]));
        assert!(end.code != 0 && end.stdout.is_empty() && end.stderr.contains("version_incompatible"), "{end:?}");
    }
}

#[test]
fn follow_resumes_at_the_cursor_and_keeps_lines_with_the_same_timestamp() {
    let mut fake = Fake::start();
    *fake.script.logs.lock().unwrap() = vec![stored(&[1])];
    let mut child = start(&mut jaco_at(&fake.socket(), &["logs", "shop", "-f"]));
    let after = |fake: &Fake| {
        let requests = fake.script.log_requests.lock().unwrap();
        requests.last().and_then(|request| request.search.as_ref()?.after.as_ref()?.next.get("series").copied())
    };
    // The fake daemon ignores the cursor and sends the line again.
    read_until(&mut child, "line 1\n[shop-web-0@n1] line 1\n");
    eventually("the client follows", || after(&fake) == Some(2));
    fake.stop();
    *fake.script.logs.lock().unwrap() = vec![stored(&[2])];
    fake.start_again();
    read_until(&mut child, "line 2\n");
    interrupt(&child);
    assert_eq!(child.wait().unwrap().code(), Some(130));
}

#[test]
fn a_purge_takes_its_text_from_a_file_and_fails_if_a_node_has_missed_it() {
    let (fake, file) = (Fake::start(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "first secret\r\n\nsecond secret\n}\n").unwrap();
    let purge =
        |name| run(&mut jaco_at(&fake.socket(), &["logs", "purge", name, "--file", file.path().to_str().unwrap()]));
    assert_eq!(purge("shop/web").stdout, "Purged the text from 2 log lines of shop/web.\n");
    let end = purge("blog");
    assert!(end.code != 0 && end.stdout.is_empty() && end.stderr.contains("the purge failed on n2"), "{end:?}");
}

#[test]
fn a_deployment_may_be_named_purge() {
    let fake = Fake::start();
    for arguments in [&["logs", "purge"][..], &["logs", "purge", "--tail", "3"], &["logs", "-t", "purge"]] {
        run(&mut jaco_at(&fake.socket(), arguments));
        assert_eq!(fake.script.log_requests.lock().unwrap().pop().unwrap().deployment, "purge", "{arguments:?}");
    }
}

#[test]
fn flags_of_earlier_releases_do_not_include_deleted_deployments() {
    let fake = Fake::start();
    run(&mut jaco_at(&fake.socket(), &["logs", "shop", "--since", "1h", "--tail", "3"]));
    assert!(!fake.script.log_requests.lock().unwrap().pop().unwrap().search.unwrap().includes_removed);
}
