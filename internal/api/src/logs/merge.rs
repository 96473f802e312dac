//! Merges the lines of several containers in the order of their time.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::v1;
use tokio::time::{Instant, timeout_at};

use super::{Answer, Outbox};

/// How long all containers wait for the next line of one, whose node may not answer.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// The lines of one container, in the order of their time.
pub(super) type Lines = BoxStream<'static, Answer>;

/// Sends the lines of all containers, oldest first. Each stream is in order already, so one line of each in memory is enough. The lines of
/// a container that does not answer in time are sent after the others.
pub(super) async fn merge(containers: Vec<Lines>, outbox: &Outbox) {
    let mut late = send_in_order(containers, outbox, Some(MAX_WAIT)).await;
    while !late.is_empty() {
        late = send_in_order(late, outbox, None).await;
    }
}

/// Returns the streams that had no line in time. Without `max_wait` there are none.
async fn send_in_order(containers: Vec<Lines>, outbox: &Outbox, max_wait: Option<Duration>) -> Vec<Lines> {
    // A day stands for no limit: a client gives up long before.
    let end = || Instant::now() + max_wait.unwrap_or(Duration::from_secs(86_400));
    let mut late = Vec::new();
    let mut next: BTreeMap<(u64, usize), (Answer, Lines)> = BTreeMap::new();
    let first = end();
    let mut unread = containers.into_iter().enumerate().map(|(place, lines)| (place, lines, first)).collect::<Vec<_>>();
    loop {
        for (place, mut lines, end) in unread.drain(..) {
            match timeout_at(end, lines.next()).await {
                Ok(Some(answer)) => {
                    next.insert((time(&answer), place), (answer, lines));
                }
                Ok(None) => {}
                Err(_) => late.push(lines),
            }
        }
        let Some(((_, place), (answer, lines))) = next.pop_first() else { return late };
        if !outbox.pass_on(answer).await {
            return Vec::new();
        }
        unread.push((place, lines, end()));
    }
}

/// The time to sort an answer by. Warnings come before all lines.
fn time(answer: &Answer) -> u64 {
    match answer {
        Ok(v1::LogsResponse { event: Some(v1::logs_response::Event::Line(line)) }) => line.ts_ms,
        Ok(_) | Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    fn line(ts_ms: u64, text: &str) -> Answer {
        let line = v1::LogLine { ts_ms, line: text.to_owned(), ..Default::default() };
        Ok(v1::LogsResponse { event: Some(v1::logs_response::Event::Line(line)) })
    }

    async fn merged(containers: Vec<Lines>) -> Vec<String> {
        let (outbox, taken) = Outbox::new(64);
        merge(containers, &outbox).await;
        drop(outbox);
        let text = |answer: Answer| match answer.unwrap().event.unwrap() {
            v1::logs_response::Event::Line(line) => line.line,
            v1::logs_response::Event::Warning(warning) => warning.message,
            v1::logs_response::Event::Lines(lines) => panic!("{lines:?}"),
        };
        taken.map(text).collect().await
    }

    #[tokio::test]
    async fn lines_are_sorted_by_time_and_then_by_container() {
        let first = stream::iter([line(1, "a1"), line(4, "a4"), line(5, "a5")]).boxed();
        let second = stream::iter([line(2, "b2"), line(3, "b3"), line(5, "b5"), line(9, "b9")]).boxed();
        let warning = v1::LogWarning { host: "n3".into(), message: "away".into() };
        let warning = Ok(v1::LogsResponse { event: Some(v1::logs_response::Event::Warning(warning)) });
        let third = stream::iter([warning]).boxed();
        assert_eq!(merged(vec![first, second, third]).await, ["away", "a1", "b2", "b3", "a4", "a5", "b5", "b9"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_delays_the_others_only_briefly_and_loses_no_line() {
        let begin = Instant::now();
        let slow = stream::once(async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            line(1, "late")
        });
        let prompt = || stream::iter([line(2, "b2"), line(3, "b3")]).boxed();
        assert_eq!(merged(vec![slow.boxed(), prompt()]).await, ["b2", "b3", "late"]);
        assert_eq!(begin.elapsed(), Duration::from_secs(20));
        let never = || stream::pending().boxed();
        let (outbox, taken) = Outbox::new(64);
        let merging = async move { merge(vec![never(), never(), never(), prompt()], &outbox).await };
        let begin = Instant::now();
        let lines = async { taken.take(2).count().await };
        tokio::select! {
            () = merging => panic!("two streams never end"),
            count = lines => assert_eq!(count, 2),
        }
        assert_eq!(begin.elapsed(), MAX_WAIT, "all of them are waited for at once");
    }
}
