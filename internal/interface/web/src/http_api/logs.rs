//! Streams logs as newline-delimited JSON.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use jaco_client::{Body, Client, Events};
use jaco_output::log::Line;
use jaco_output::report::{json_error, json_warning};
use jaco_proto::v1::{self, logs_response::Event};
use jaco_types::UserError;

use crate::request_context::deadline;
use crate::responses::with_security_headers;

pub(super) async fn response(client: &Client, request: v1::LogsRequest) -> Result<Response<Body>, UserError> {
    let responses = client.logs(request, deadline()).await?;
    let texts = stream::unfold(Some(responses), |responses: Option<Events<v1::LogsResponse>>| async move {
        let mut responses = responses?;
        match responses.next().await {
            Ok(response) => Some((lines_of(response?), Some(responses))),
            // The HTTP status has already been sent, so the error can only be reported in a final line.
            Err(error) => Some((json_error(&error, error.code.exit_code()) + "\n", None)),
        }
    });
    let texts = texts.filter(|text| std::future::ready(!text.is_empty()));
    let frames = texts.map(|text| Ok::<_, std::convert::Infallible>(Frame::data(Bytes::from(text))));
    Ok(with_security_headers(StatusCode::OK, "application/x-ndjson", Body::new(StreamBody::new(frames))))
}

fn lines_of(response: v1::LogsResponse) -> String {
    let json = |line: v1::LogLine| serde_json::to_string(&Line::from(line)).unwrap_or_default() + "\n";
    match response.event {
        Some(Event::Line(line)) => json(line),
        Some(Event::Lines(batch)) => batch.lines.into_iter().map(json).collect(),
        Some(Event::Warning(warning)) => json_warning(None, &format!("{}: {}", warning.host, warning.message)) + "\n",
        None => String::new(),
    }
}
