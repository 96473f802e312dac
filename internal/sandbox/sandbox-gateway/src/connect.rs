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
use crate::response::{self, Body, HttpError, JSON, MAX_REQUEST_BYTES};

const STREAM: &str = "application/connect+json";
const END_OF_STREAM: u8 = 2;
/// The timeout for one reply from the agent.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// An idle stream gets a message this often, so that proxies do not close it.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// A handle to one sandbox, for a caller that has presented its access token.
#[derive(Clone)]
pub(crate) struct SandboxHandle {
    pub(crate) sandboxes: Sandboxes,
    pub(crate) sandbox: Sandbox,
}

impl SandboxHandle {
    pub(crate) async fn connect(&self) -> Result<Agent, HttpError> {
        self.sandboxes.connect(&self.sandbox).await.map_err(HttpError::from_sandbox_error)
    }

    /// Sends a request on a new connection, and returns the connection with the first reply.
    pub(crate) async fn call(&self, request: &jaco_sandbox_agent::Request) -> Result<(Agent, Reply), HttpError> {
        let mut agent = self.connect().await?;
        let reply = self.wait(agent.call(request)).await?;
        Ok((agent, reply))
    }

    /// Waits for one agent operation, with a timeout.
    pub(crate) async fn wait<T>(&self, step: impl Future<Output = Result<T, AgentError>>) -> Result<T, HttpError> {
        match timeout(REPLY_TIMEOUT, step).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(self.to_http_error(error).await),
            Err(_) => Err(HttpError::new(StatusCode::GATEWAY_TIMEOUT, "the sandbox did not respond within a minute")),
        }
    }

    pub(crate) async fn to_http_error(&self, error: AgentError) -> HttpError {
        if matches!(error, AgentError::Broken(_)) && self.sandboxes.has_terminated(&self.sandbox).await {
            // E2B clients match this text.
            let text = format!("{} was not found: the sandbox was killed or reached its end of life", self.sandbox.id);
            return HttpError::new(StatusCode::BAD_GATEWAY, text);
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
    pub(crate) timeout: Option<Duration>,
}

pub(crate) enum CallResponse {
    One(Value),
    /// An object with one list under this key. The items are streamed, so a long list is not buffered.
    List(&'static str, BoxStream<'static, Result<Value, HttpError>>),
    Stream(BoxStream<'static, Result<Value, HttpError>>),
}

impl Call {
    /// Returns the request's first or only message.
    pub(crate) async fn message<T: DeserializeOwned>(&mut self) -> Result<T, HttpError> {
        self.next().await?.ok_or_else(|| HttpError::invalid("the request contains no message"))
    }

    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, HttpError> {
        let parse = |bytes: &[u8]| serde_json::from_slice(bytes).map(Some).map_err(HttpError::invalid);
        loop {
            if self.is_stream
                && let Some(message) = take_message(&mut self.received)?
            {
                return parse(&message);
            }
            if self.received.len() > MAX_REQUEST_BYTES {
                return Err(HttpError::invalid(
                    "a message must be at most 4 MiB; split the data into several messages",
                ));
            }
            match self.body.frame().await.transpose().map_err(|_| HttpError::invalid("the request was interrupted"))? {
                Some(frame) => self.received.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None if self.received.is_empty() => return Ok(None),
                None if self.is_stream => {
                    return Err(HttpError::invalid("the request ends in the middle of a message"));
                }
                None => return parse(&self.received.split()),
            }
        }
    }
}

/// Removes the first envelope from the buffer if it is complete, and returns its message.
fn take_message(buffer: &mut BytesMut) -> Result<Option<BytesMut>, HttpError> {
    let Some((&[flags, length @ ..], rest)) = buffer.split_first_chunk::<5>() else { return Ok(None) };
    if flags != 0 {
        return Err(HttpError::invalid("compressed messages are not supported"));
    }
    let length = u32::from_be_bytes(length) as usize;
    if rest.len() < length {
        return Ok(None);
    }
    buffer.advance(5);
    Ok(Some(buffer.split_to(length)))
}

pub(crate) async fn serve_call<F>(request: Request<Incoming>, handle: impl FnOnce(Call) -> F) -> Response<Body>
where
    F: Future<Output = Result<CallResponse, HttpError>>,
{
    let (head, body) = request.into_parts();
    let kind = text(&head.headers, "content-type").unwrap_or_default().split(';').next().unwrap_or_default().trim();
    if kind != JSON && kind != STREAM {
        return HttpError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "only the Connect protocol with JSON encoding is supported",
        )
        .into_response();
    }
    let timeout = text(&head.headers, "connect-timeout-ms").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
    let deadline = timeout.and_then(|limit| Instant::now().checked_add(limit));
    let is_stream = kind == STREAM;
    match handle(Call { body, received: BytesMut::new(), is_stream, timeout }).await {
        Ok(CallResponse::One(message)) if is_stream => stream_of(stream::once(ready(Ok(message))), None),
        Ok(CallResponse::One(message)) => response::json(&message),
        Ok(CallResponse::List(key, items)) => list_of(key, items),
        Ok(CallResponse::Stream(messages)) => stream_of(messages, deadline),
        Err(error) if is_stream => stream_of(stream::once(ready(Err(error))), None),
        Err(error) => response::buffered(error.status, JSON, error_of(&error).to_string()),
    }
}

fn error_of(error: &HttpError) -> Value {
    let code = match error.status {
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
    json!({ "code": code, "message": error.message })
}

fn list_of(key: &'static str, items: BoxStream<'static, Result<Value, HttpError>>) -> Response<Body> {
    let items = items.enumerate().map(|(position, item)| {
        let item = item.map_err(|error| std::io::Error::other(error.message))?;
        Ok(Bytes::from(format!("{}{item}", if position == 0 { "" } else { "," })))
    });
    let text = |text: String| stream::once(ready(Ok(Bytes::from(text))));
    response::streamed(JSON, text(format!("{{\"{key}\":[")).chain(items).chain(text("]}".to_owned())))
}

fn stream_of(
    messages: impl Stream<Item = Result<Value, HttpError>> + Send + 'static,
    deadline: Option<Instant>,
) -> Response<Body> {
    let framed = |flags: u8, message: &Value| {
        let text = message.to_string();
        Ok(Bytes::from([&[flags], (text.len() as u32).to_be_bytes().as_slice(), text.as_bytes()].concat()))
    };
    let frames = stream::unfold(Some(messages.boxed()), move |messages| async move {
        let mut messages = messages?;
        let timed_out = || Some(Err(HttpError::new(StatusCode::GATEWAY_TIMEOUT, "the call timed out")));
        let next = match deadline {
            Some(deadline) if deadline <= Instant::now() => timed_out(),
            Some(deadline) => tokio::time::timeout_at(deadline, messages.next()).await.unwrap_or_else(|_| timed_out()),
            None => messages.next().await,
        };
        Some(match next {
            Some(Ok(message)) => (framed(0, &message), Some(messages)),
            Some(Err(error)) => (framed(END_OF_STREAM, &json!({ "error": error_of(&error) })), None),
            None => (framed(END_OF_STREAM, &json!({})), None),
        })
    });
    response::streamed(STREAM, frames)
}

/// Sends a request whose replies form a list, and returns the items as converted by `item`. `item` returns `None` for
/// an unexpected reply.
pub(crate) async fn items<T: Send + 'static>(
    sandbox: &SandboxHandle,
    request: &jaco_sandbox_agent::Request,
    item: fn(Reply) -> Option<T>,
) -> Result<BoxStream<'static, Result<T, HttpError>>, HttpError> {
    let (agent, first) = sandbox.call(request).await?;
    Ok(remaining_items(sandbox.clone(), agent, Some(first), item))
}

/// Returns the remaining items of a list, up to its `Done`.
pub(crate) fn remaining_items<T: Send + 'static>(
    sandbox: SandboxHandle,
    agent: Agent,
    first: Option<Reply>,
    item: fn(Reply) -> Option<T>,
) -> BoxStream<'static, Result<T, HttpError>> {
    let next = move |(sandbox, mut agent, first): (SandboxHandle, Agent, Option<Reply>)| async move {
        let reply = match first {
            Some(first) => first,
            None => sandbox.wait(agent.reply()).await?,
        };
        if reply == Reply::Done {
            return Ok(None);
        }
        Ok(Some((item(reply).ok_or_else(AgentError::unexpected)?, (sandbox, agent, None))))
    };
    stream::try_unfold((sandbox, agent, first), next).boxed()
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
