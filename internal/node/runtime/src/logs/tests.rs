use bytes::Bytes;

use super::*;

const T1: &str = "2026-01-02T03:04:05.000000001Z";
const T2: &str = "2026-01-02T03:04:05.000000002Z";
const T1_NS: u64 = 1_767_323_045_000_000_001;

fn chunk(stream: OutputStream, text: String) -> Result<OutputChunk, EngineError> {
    Ok(OutputChunk { stream, bytes: Bytes::from(text) })
}

async fn read(chunks: Vec<Result<OutputChunk, EngineError>>) -> Vec<Result<LogLine, EngineError>> {
    lines(stream::iter(chunks).boxed()).collect().await
}

#[tokio::test]
async fn parts_of_a_line_are_joined_per_stream_up_to_a_short_one() {
    let part = "a".repeat(MAX_LOG_MESSAGE_BYTES);
    for newline in ["\n", ""] {
        let lines = read(vec![
            chunk(OutputStream::Stdout, format!("{T1} {part}")),
            chunk(OutputStream::Stderr, format!("{T1} error\n")),
            chunk(OutputStream::Stdout, format!("{T1} end{newline}")),
            chunk(OutputStream::Stdout, format!("{T2} next\n")),
        ])
        .await;
        let shown = |line: LogLine| (line.stream, line.time_ns, line.text.replace(&part, "long "));
        assert_eq!(
            Vec::from_iter(lines.into_iter().map(Result::unwrap).map(shown)),
            [
                (LogStream::Stderr, T1_NS, "error".into()),
                (LogStream::Stdout, T1_NS, "long end".into()),
                (LogStream::Stdout, T1_NS + 1, "next".into()),
            ]
        );
    }
}

#[tokio::test]
async fn an_overlong_line_is_split_into_lines_with_the_same_timestamp() {
    let part = chunk(OutputStream::Stdout, format!("{T1} {}", "a".repeat(MAX_LOG_MESSAGE_BYTES)));
    let lines = read([vec![part; 128], vec![chunk(OutputStream::Stdout, "end\n".to_owned())]].concat()).await;
    let lines = lines.into_iter().map(Result::unwrap).map(|line| (line.time_ns, line.text.len()));
    assert_eq!(Vec::from_iter(lines), [(T1_NS, MAX_LINE_BYTES), (T1_NS, MAX_LINE_BYTES), (T1_NS, 3)]);
}

#[tokio::test]
async fn an_error_comes_last_and_nothing_is_lost_before_it() {
    let unreachable = EngineError::Unreachable { socket: "s".to_owned(), reason: "gone".to_owned() };
    let half = "a".repeat(MAX_LOG_MESSAGE_BYTES);
    let lines = read(vec![chunk(OutputStream::Stdout, format!("{T1} {half}")), Err(unreachable.clone())]).await;
    assert_eq!(lines.len(), 2);
    assert_eq!(lines[0].as_ref().unwrap().text, half);
    assert_eq!(lines[1], Err(unreachable));
}

#[tokio::test]
async fn text_without_a_timestamp_and_invalid_utf8_are_kept() {
    let odd = Ok(OutputChunk { stream: OutputStream::Stdout, bytes: Bytes::from_static(b"\xff x\n") });
    let lines = read(vec![odd]).await;
    let line = lines.into_iter().next().unwrap().unwrap();
    assert_eq!((line.time_ns, line.text.as_str()), (0, "\u{fffd} x"));
}

#[test]
fn a_timestamp_may_be_in_the_host_time_zone() {
    assert_eq!(split_timestamp(b"2026-01-02T04:04:05.000000001+01:00 text"), (Some(T1_NS), &b"text"[..]));
}
