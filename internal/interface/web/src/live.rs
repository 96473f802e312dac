//! Updates a page live through server-sent events:
//!
//! | Event | Data |
//! |---|---|
//! | `page` | The entire page content, whenever it changes. |
//! | `lines` | New log lines to append to the list. |
//! | `alive` | None. A heartbeat that lets the browser detect a lost stream. |
//! | `end` | None. The session has ended, so reconnecting would not help. |
//!
//! The next event is rendered only after the browser has consumed the previous one, so a slow browser receives fewer
//! events and uses no extra memory.

use std::future::ready;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use jaco_client::{Client, Events};
use jaco_proto::v1;
use jaco_types::{ErrorCode, UserError};
use maud::Markup;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::layout;
use crate::pages::Page;
use crate::pages::logs::NextStep;
use crate::request_context::{RequestContext, deadline};

/// A page is re-rendered at least this often, because relative times change and some of its data cannot be watched.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Limits the event rate to what a browser can render.
const MIN_EVENT_INTERVAL: Duration = Duration::from_millis(150);
const ALIVE: &str = "event: alive\ndata:\n\n";
const END: &str = "event: end\ndata:\n\n";

pub(crate) fn events(context: RequestContext, page: Page) -> BoxStream<'static, String> {
    let live = LiveStream {
        client: context.client,
        page,
        watch: None,
        status: None,
        next_step: NextStep::Retry,
        lacked_quorum: false,
        page_content: None,
        sent_hash: None,
        next_refresh: Instant::now(),
    };
    let next = |live: Option<LiveStream>| async move {
        let mut live = live?;
        match Box::pin(live.next()).await {
            Ok(event) => Some((event, Some(live))),
            Err(error) => Some((event("page", &layout::error_content(&error)) + END, None)),
        }
    };
    let events = stream::unfold(Some(live), next).map(Some).chain(stream::iter([None]));
    // Heartbeats are sent even while a page waits for a slow call.
    let heartbeats =
        stream::repeat(Some(ALIVE.to_owned())).then(|heartbeat| sleep(REFRESH_INTERVAL).map(|()| heartbeat));
    let all = stream::select(events, heartbeats).take_while(|event| ready(event.is_some()));
    all.filter_map(|event| ready(event.filter(|event| !event.is_empty()))).boxed()
}

/// Formats an event. A raw line break in the data would end the field, and the rest could be parsed as another field.
fn event(name: &str, data: &Markup) -> String {
    format!("event: {name}\ndata: {}\n\n", data.0.replace('\r', "").replace('\n', "\ndata: "))
}

struct LiveStream {
    client: Client,
    page: Page,
    watch: Option<Events<v1::StatusResponse>>,
    /// The latest status from the watch.
    status: Option<v1::StatusResponse>,
    next_step: NextStep,
    /// Whether the node had no quorum at the last log search, which determines whether the log page shows the quorum
    /// notice.
    lacked_quorum: bool,
    /// The cached content of a page that is too expensive to load on every refresh, and its expiry time.
    page_content: Option<(Markup, Instant)>,
    sent_hash: Option<u64>,
    next_refresh: Instant,
}

impl LiveStream {
    /// Returns the next event, or an empty string after a refresh that changed nothing.
    ///
    /// Fails only if the session has ended.
    async fn next(&mut self) -> Result<String, UserError> {
        if let Some(lines) = self.wait().await {
            return Ok(event("lines", &lines));
        }
        let markup = match Box::pin(self.render()).await {
            Ok(markup) => markup,
            Err(error) if matches!(error.code, ErrorCode::TokenInvalid | ErrorCode::TokenRevoked) => return Err(error),
            Err(error) => {
                self.next_step = NextStep::Retry;
                Some(layout::error_content(&error))
            }
        };
        self.next_refresh = Instant::now() + REFRESH_INTERVAL;
        let Some(markup) = markup else { return Ok(String::new()) };
        let mut hasher = DefaultHasher::new();
        markup.0.hash(&mut hasher);
        let is_new = self.sent_hash.replace(hasher.finish()) != self.sent_hash;
        Ok(if is_new { event("page", &markup) } else { String::new() })
    }

    /// Waits for the next refresh, a status change, or new log lines. Returns the log lines, if any.
    async fn wait(&mut self) -> Option<Markup> {
        if self.sent_hash.is_some() {
            sleep(MIN_EVENT_INTERVAL).await;
        }
        if let NextStep::Lines(log_stream) = &mut self.next_step {
            match log_stream.next_lines(self.next_refresh).await {
                Ok(lines) => return lines,
                // The next refresh repeats the search, and shows the error if it persists.
                Err(_) => (self.next_step, self.sent_hash) = (NextStep::Retry, None),
            }
        } else if let Some(watch) = &mut self.watch {
            match timeout_at(self.next_refresh, latest_status(watch)).await {
                Ok(Some(status)) => {
                    self.status = Some(status);
                    return None;
                }
                // A node without a quorum closes its streams, but still responds to calls.
                Ok(None) => (self.watch, self.status) = (None, None),
                Err(_) => {}
            }
        }
        sleep_until(self.next_refresh).await;
        None
    }

    /// Renders the page. Returns `None` for a log page that only needs new lines appended.
    async fn render(&mut self) -> Result<Option<Markup>, UserError> {
        let context = RequestContext::load(self.client.clone()).await?;
        if let Page::Logs(search) = &self.page
            && search.is_followed()
        {
            let lacks_quorum = context.user.no_quorum_for.is_some();
            if !matches!(self.next_step, NextStep::Retry) && lacks_quorum == self.lacked_quorum {
                return Ok(None);
            }
            let (next_step, page_content) = search.follow(&context).await?;
            (self.next_step, self.lacked_quorum) = (next_step, lacks_quorum);
            // Always resend the page, because the browser may have appended lines since the last `page` event.
            if matches!(self.next_step, NextStep::Lines(_)) {
                self.sent_hash = None;
            }
            return Ok(Some(layout::with_notice(&context.user, &page_content)));
        }
        if self.watch.is_none()
            && let Some(request) = self.page.watched()
        {
            self.watch = self.client.watch_status(request, deadline()).await.ok();
            if let Some(watch) = &mut self.watch {
                self.status = watch.next().await.ok().flatten();
            }
        }
        let (page_content, expires_at) =
            match self.page_content.take().filter(|(_, expires_at)| Instant::now() < *expires_at) {
                Some(cached) => cached,
                None => {
                    (self.page.content(&context, self.status.as_ref()).await?, Instant::now() + self.page.cache_ttl())
                }
            };
        let markup = layout::with_notice(&context.user, &page_content);
        self.page_content = Some((page_content, expires_at));
        Ok(Some(markup))
    }
}

/// Waits for a status update, and skips to the latest one that has arrived. Returns `None` when the watch ends.
async fn latest_status(watch: &mut Events<v1::StatusResponse>) -> Option<v1::StatusResponse> {
    let mut status = watch.next().await.ok()??;
    while let Some(later) = watch.next().now_or_never() {
        status = later.ok()??;
    }
    Some(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_break_in_a_page_cannot_inject_an_event() {
        let page = maud::html! { "a\n\nevent: end\rid: 1" };
        assert_eq!(event("page", &page), "event: page\ndata: a\ndata: \ndata: event: endid: 1\n\n");
    }
}
