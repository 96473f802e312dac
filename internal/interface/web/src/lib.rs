//! Serves the web dashboard and the HTTP API for scripts. Dashboard pages are rendered on the server, updated live
//! through one event stream, and offer actions.
//!
//! The dashboard is an API client that uses the credentials of its user (docs/adr/0033). For each page, a thin function
//! makes the API calls and a pure function renders the responses as HTML.
//!
//! Invariants:
//! - The dashboard enforces no permissions. It only hides a button from a role that the API would reject.
//! - All text is escaped. Pages have no inline scripts, styles or event handlers, which the Content Security Policy
//!   would block anyway.
//! - A GET request changes nothing.
//! - The dashboard runs no tasks and uses no memory while nobody has it open.

mod action;
mod address;
mod answers;
mod chart;
mod form;
mod frame;
mod http_api;
mod live;
pub mod login;
mod pages;
mod parts;
mod visit;

use http::{Method, Request, Response, header};
use jaco_client::{Body, OwnServices};
use jaco_proto::DASHBOARD_PREFIX;
use jaco_types::{ErrorCode, UserError};

use action::Action;
use address::Query;
pub use answers::{asset, see_other};
use form::read_form;
pub use http_api::HTTP_API_PREFIX;
use pages::Page;
use visit::Visit;

/// The path that a browser requests after its event stream is rejected, to find out whether its session has ended.
const ALIVE: &str = "/alive";

/// Returns whether a path on the API port belongs to the dashboard or the HTTP API.
pub fn serves(path: &str) -> bool {
    path.starts_with(HTTP_API_PREFIX) || path.strip_prefix(DASHBOARD_PREFIX).is_some_and(|rest| rest.starts_with('/'))
}

/// Handles a request, using `services` for all API calls.
pub async fn answer(request: Request<Body>, services: OwnServices) -> Response<Body> {
    if request.uri().path().starts_with(HTTP_API_PREFIX) {
        return Box::pin(http_api::answer(request, services)).await.unwrap_or_else(|error| http_api::refusal(&error));
    }
    let path = request.uri().path().strip_prefix(DASHBOARD_PREFIX).unwrap_or_default().to_owned();
    if let Some(asset) = answers::asset(&path) {
        return asset;
    }
    if path == ALIVE {
        return answers::page(http::StatusCode::OK, maud::html! {});
    }
    let mut visit = match Visit::begin(services).await {
        Ok(visit) => visit,
        Err(error) => return refusal(request.uri().path(), &error),
    };
    visit.visitor.has_login = request.extensions().get::<login::HasLogin>().is_some();
    let visitor = visit.visitor.clone();
    let answered = match *request.method() {
        Method::GET => show(visit, &path, &request).await,
        Method::POST => act(&visit, &path, request.into_body()).await,
        _ => Err(UserError::new(ErrorCode::Usage, "the dashboard supports only GET and POST requests")
            .with(answers::ALLOWED_METHODS, "GET, POST")),
    };
    answered.unwrap_or_else(|error| answers::refusal(&error, answers::HTML, frame::failure(Some(&visitor), &error).0))
}

/// Returns the error response at this path for a caller who is not allowed to see anything.
pub fn refusal(path: &str, error: &UserError) -> Response<Body> {
    if path.starts_with(HTTP_API_PREFIX) {
        return http_api::refusal(error);
    }
    answers::refusal(error, answers::HTML, frame::failure(None, error).0)
}

fn show(
    visit: Visit,
    path: &str,
    request: &Request<Body>,
) -> impl Future<Output = Result<Response<Body>, UserError>> + use<> {
    let page = Page::at(path, &Query::parse(request.uri().query().unwrap_or_default().as_bytes()));
    let wants_events = request.headers().get(header::ACCEPT).is_some_and(|accepted| accepted == answers::EVENTS);
    async move {
        let page = page?;
        if wants_events {
            return Ok(answers::events(live::events(visit, page)));
        }
        let content = Box::pin(page.content(&visit, None)).await?;
        Ok(answers::page(http::StatusCode::OK, frame::document(&visit.visitor, &page.heading(), &content)))
    }
}

async fn act(visit: &Visit, path: &str, body: Body) -> Result<Response<Body>, UserError> {
    let fields = Query::parse(&read_form(body).await?);
    let action = Action::at(path, &fields)?;
    let id = form::read_id(&fields.text(form::ID_FIELD));
    let remarks = Box::pin(action.perform(&visit.client, id)).await?;
    if remarks.is_empty() {
        return Ok(answers::see_other(&action.origin()));
    }
    let content = pages::confirmation::done(&action, &remarks);
    let heading = Page::Confirmation(action).heading();
    Ok(answers::page(http::StatusCode::OK, frame::document(&visit.visitor, &heading, &content)))
}
