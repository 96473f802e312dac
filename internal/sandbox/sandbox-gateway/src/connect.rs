//! Implements the Connect protocol with JSON, which E2B clients use for commands and files.
//!
//! A unary call is plain JSON, and its error has an HTTP status. In a stream, each message is prefixed with a flags
//! byte and a length, and the last message contains the error, if any.

use std::future::ready;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use jaco_sandbox_agent::Reply;
use jaco_sandboxes::{Agent, AgentError, Sandboxes};
use jaco_types::Sandbox;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::address::text;
use crate::answer::{self, Body, JSON, MOST_REQUEST_BYTES, Refusal};

const STREAM: &str = "application/connect+json";
const END_OF_STREAM: u8 = 2;
/// The timeout for one reply from the agent.
const REPLY_LIMIT: Duration = Duration::from_secs(60);
/// An idle stream gets a message this often, so that proxies do not close it.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(20);

/// A handle to one sandbox whose token the caller has presented.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) sandboxes: Sandboxes,
    pub(crate) sandbox: Sandbox,
}

impl Link {
    pub(crate) async fn connect(&self) -> Result<Agent, Refusal> {
        self.sandboxes.connect(&self.sandbox).await.map_err(Refusal::of_sandbox)
    }

    /// Sends a request on a new connection, and returns the connection with the first reply.
    pub(crate) async fn call(&self, request: &jaco_sandbox_agent::Request) -> Result<(Agent, Reply), Refusal> {
        let mut agent = self.connect().await?;
        let reply = self.wait(agent.call(request)).await?;
        Ok((agent, reply))
    }

    /// Waits for one agent operation, with a timeout.
    pub(crate) async fn wait<T>(&self, step: impl Future<Output = Result<T, AgentError>>) -> Result<T, Refusal> {
        match timeout(REPLY_LIMIT, step).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(self.explain(error).await),
            Err(_) => Err(Refusal::new(StatusCode::GATEWAY_TIMEOUT, "the sandbox did not respond within a minute")),
        }
    }

    pub(crate) async fn explain(&self, error: AgentError) -> Refusal {
        if matches!(error, AgentError::Broken(_)) && self.sandboxes.has_ended(&self.sandbox).await {
            // E2B clients match this text.
            let text = format!("{} was not found: the sandbox was killed or reached its end of life", self.sandbox.id);
            return Refusal::new(StatusCode::BAD_GATEWAY, text);
        }
        error.into()
    }
}

/// The request side of a Connect call.
pub(crate) struct Call {
    body: Incoming,
    received: BytesMut,
    is_stream: bool,
    /// The client's timeout for the call.
    pub(crate) time_limit: Option<Duration>,
}

pub(crate) enum Answer {
    One(Value),
    /// An object with one list under this key. The items are streamed, so a long list is not buffered.
    List(&'static str, BoxStream<'static, Result<Value, Refusal>>),
    Stream(BoxStream<'static, Result<Value, Refusal>>),
}

impl Call {
    /// Returns the request's first or only message.
    pub(crate) async fn message<T: DeserializeOwned>(&mut self) -> Result<T, Refusal> {
        self.next().await?.ok_or_else(|| Refusal::invalid("the request contains no message"))
    }

    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Refusal> {
        let parse = |bytes: &[u8]| serde_json::from_slice(bytes).map(Some).map_err(Refusal::invalid);
        loop {
            if self.is_stream
                && let Some(message) = take_message(&mut self.received)?
            {
                return parse(&message);
            }
            if self.received.len() > MOST_REQUEST_BYTES {
                return Err(Refusal::invalid("a message must be at most 4 MiB; split the data into several messages"));
            }
            match self.body.frame().await.transpose().map_err(|_| Refusal::invalid("the request was interrupted"))? {
                Some(frame) => self.received.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None if self.received.is_empty() => return Ok(None),
                None if self.is_stream => return Err(Refusal::invalid("the request ends in the middle of a message")),
                None => return parse(&self.received.split()),
            }
        }
    }
}

/// Removes the first envelope from the buffer if it is complete, and returns its message.
fn take_message(buffer: &mut BytesMut) -> Result<Option<BytesMut>, Refusal> {
    let Some((&[flags, length @ ..], rest)) = buffer.split_first_chunk::<5>() else { return Ok(None) };
    if flags != 0 {
        return Err(Refusal::invalid("compressed messages are not supported"));
    }
    let length = u32::from_be_bytes(length) as usize;
    if rest.len() < length {
        return Ok(None);
    }
    buffer.advance(5);
    Ok(Some(buffer.split_to(length)))
}

pub(crate) async fn answer<F>(request: Request<Incoming>, handle: impl FnOnce(Call) -> F) -> Response<Body>
where
    F: Future<Output = Result<Answer, Refusal>>,
{
    let (head, body) = request.into_parts();
    let kind = text(&head.headers, "content-type").unwrap_or_default().split(';').next().unwrap_or_default().trim();
    if kind != JSON && kind != STREAM {
        return Refusal::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "only the Connect protocol with JSON encoding is supported",
        )
        .into_answer();
    }
    let time_limit =
        text(&head.headers, "connect-timeout-ms").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
    let deadline = time_limit.and_then(|limit| Instant::now().checked_add(limit));
    let is_stream = kind == STREAM;
    match handle(Call { body, received: BytesMut::new(), is_stream, time_limit }).await {
        Ok(Answer::One(message)) if is_stream => stream_of(stream::once(ready(Ok(message))), None),
        Ok(Answer::One(message)) => answer::json(&message),
        Ok(Answer::List(key, items)) => list_of(key, items),
        Ok(Answer::Stream(messages)) => stream_of(messages, deadline),
        Err(refusal) if is_stream => stream_of(stream::once(ready(Err(refusal))), None),
        Err(refusal) => answer::whole(refusal.status, JSON, error_of(&refusal).to_string()),
    }
}

fn error_of(refusal: &Refusal) -> Value {
    let code = match refusal.status {
        StatusCode::BAD_REQUEST => "invalid_argument",
        StatusCode::FORBIDDEN => "permission_denied",
        StatusCode::NOT_FOUND => "not_found",
        StatusCode::CONFLICT => "already_exists",
        StatusCode::TOO_MANY_REQUESTS | StatusCode::INSUFFICIENT_STORAGE => "resource_exhausted",
        StatusCode::NOT_IMPLEMENTED => "unimplemented",
        StatusCode::BAD_GATEWAY => "unavailable",
        StatusCode::GATEWAY_TIMEOUT => "deadline_exceeded",
        _ => "internal",
    };
    json!({ "code": code, "message": refusal.message })
}

fn list_of(key: &'static str, items: BoxStream<'static, Result<Value, Refusal>>) -> Response<Body> {
    let items = items.enumerate().map(|(position, item)| {
        let item = item.map_err(|refusal| std::io::Error::other(refusal.message))?;
        Ok(Bytes::from(format!("{}{item}", if position == 0 { "" } else { "," })))
    });
    let text = |text: String| stream::once(ready(Ok(Bytes::from(text))));
    answer::streamed(JSON, text(format!("{{\"{key}\":[")).chain(items).chain(text("]}".to_owned())))
}

fn stream_of(
    messages: impl Stream<Item = Result<Value, Refusal>> + Send + 'static,
    deadline: Option<Instant>,
) -> Response<Body> {
    let framed = |flags: u8, message: &Value| {
        let text = message.to_string();
        Ok(Bytes::from([&[flags], (text.len() as u32).to_be_bytes().as_slice(), text.as_bytes()].concat()))
    };
    let frames = stream::unfold(Some(messages.boxed()), move |messages| async move {
        let mut messages = messages?;
        let late = || Some(Err(Refusal::new(StatusCode::GATEWAY_TIMEOUT, "the call timed out")));
        let next = match deadline {
            Some(deadline) if deadline <= Instant::now() => late(),
            Some(deadline) => tokio::time::timeout_at(deadline, messages.next()).await.unwrap_or_else(|_| late()),
            None => messages.next().await,
        };
        Some(match next {
            Some(Ok(message)) => (framed(0, &message), Some(messages)),
            Some(Err(refusal)) => (framed(END_OF_STREAM, &json!({ "error": error_of(&refusal) })), None),
            None => (framed(END_OF_STREAM, &json!({})), None),
        })
    });
    answer::streamed(STREAM, frames)
}

/// Sends a request whose replies form a list, and returns the items as converted by `item`. `item` returns `None` for
/// an unexpected reply.
pub(crate) async fn items<T: Send + 'static>(
    link: &Link,
    request: &jaco_sandbox_agent::Request,
    item: fn(Reply) -> Option<T>,
) -> Result<BoxStream<'static, Result<T, Refusal>>, Refusal> {
    let (agent, first) = link.call(request).await?;
    Ok(further_items(link.clone(), agent, Some(first), item))
}

/// Returns the remaining items of a list, up to its `Done`.
pub(crate) fn further_items<T: Send + 'static>(
    link: Link,
    agent: Agent,
    first: Option<Reply>,
    item: fn(Reply) -> Option<T>,
) -> BoxStream<'static, Result<T, Refusal>> {
    let next = move |(link, mut agent, first): (Link, Agent, Option<Reply>)| async move {
        let reply = match first {
            Some(first) => first,
            None => link.wait(agent.reply()).await?,
        };
        if reply == Reply::Done {
            return Ok(None);
        }
        Ok(Some((item(reply).ok_or_else(AgentError::unexpected)?, (link, agent, None))))
    };
    stream::try_unfold((link, agent, first), next).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_connect_envelope() {
        jaco_fuzz::fuzz([b"\0\0\0\0\x02{}\0\0"], |data| {
            let mut rest = BytesMut::from(data);
            let message = take_message(&mut rest).ok().flatten();
            let envelope = message.map(|message| [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
            assert_eq!([envelope.unwrap_or_default(), rest.to_vec()].concat(), data);
            let mut complete = BytesMut::from_iter([&[0][..], &(data.len() as u32).to_be_bytes(), data].concat());
            assert_eq!(take_message(&mut complete).ok().flatten().as_deref(), Some(data));
        });
    }
}
