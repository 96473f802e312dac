//! Serves the HTTP API, which exposes a few `jaco` commands as requests that return the command's JSON output.

mod command;
mod logs;
#[cfg(test)]
mod openapi_tests;
mod options;

use http::{HeaderValue, Request, Response, StatusCode, header};
use jaco_client::{Body, Client, Endpoint, InProcessServices, Staleness};
use jaco_output::change::{Applied, DryRun, RolledBack};
use jaco_output::printable::Marked;
use jaco_output::problem::Problem;
use jaco_output::report::json_error;
use jaco_output::status::Status;
use jaco_proto::v1;
use jaco_types::UserError;
use serde::Serialize;

use crate::form::read_form;
use crate::request_context::deadline;
use crate::responses::{self, with_security_headers};
use command::Command;
use options::Options;

/// The path prefix of all versions of the HTTP API.
pub const HTTP_API_PREFIX: &str = "/api/";

const JSON: &str = "application/json";

#[derive(Serialize)]
struct Problems {
    problems: Vec<Problem>,
}

pub(crate) async fn response(request: Request<Body>, services: InProcessServices) -> Result<Response<Body>, UserError> {
    let (head, body) = request.into_parts();
    let options = Options::read(head.uri.query().unwrap_or_default(), &read_form(body).await?)?;
    let command = Command::read(&head.method, head.uri.path(), options)?;
    let staleness = Staleness::default();
    let client = Client::connect(Endpoint::InProcess(services)).await?.with_staleness(staleness.clone());
    match command {
        Command::Status(request) => json(&status(&client, request).await?, &staleness),
        Command::Problems(request) => {
            json(&Problems { problems: status(&client, request).await?.problems }, &staleness)
        }
        Command::Logs(request) => logs::response(&client, request).await,
        Command::ChangeServices(request) => {
            let response = client.change_services(request, deadline()).await?;
            json(&Applied::new(response, None, Vec::new())?, &staleness)
        }
        Command::Rollback(request) if request.dry_run => {
            json(&DryRun::of_rollback(client.rollback(request, deadline()).await?)?, &staleness)
        }
        Command::Rollback(request) => {
            json(&RolledBack::new(client.rollback(request, deadline()).await?, None)?, &staleness)
        }
    }
}

async fn status(client: &Client, request: v1::StatusRequest) -> Result<Status, UserError> {
    client.status(request, deadline()).await?.try_into()
}

fn json(view: &impl Serialize, staleness: &Staleness) -> Result<Response<Body>, UserError> {
    let text = if staleness.get().is_some() {
        serde_json::to_string_pretty(&Marked { view, stale: true })
    } else {
        serde_json::to_string_pretty(view)
    };
    let text = text.map_err(|error| UserError::internal("cannot serialize the response as JSON", error))?;
    Ok(with_security_headers(StatusCode::OK, JSON, Body::new(text + "\n")))
}

pub(crate) fn error_response(error: &UserError) -> Response<Body> {
    let mut response = responses::error_response(error, JSON, json_error(error, error.code.exit_code()) + "\n");
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}
