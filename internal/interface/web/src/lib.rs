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
mod chart;
mod components;
mod form;
mod http_api;
mod layout;
mod live;
pub mod login;
mod pages;
mod request_context;
mod responses;
mod urls;

use http::{Method, Request, Response, header};
use jaco_client::{Body, InProcessServices};
use jaco_proto::DASHBOARD_PREFIX;
use jaco_types::{ErrorCode, UserError};

use action::Action;
use form::read_form;
pub use http_api::HTTP_API_PREFIX;
use pages::Page;
use request_context::RequestContext;
pub use responses::{asset, see_other};
use urls::Query;

/// The path that a browser requests after its event stream is rejected, to find out whether its session has ended.
const SESSION_CHECK_PATH: &str = "/alive";

/// Returns whether a path on the API port belongs to the dashboard or the HTTP API.
pub fn serves(path: &str) -> bool {
    path.starts_with(HTTP_API_PREFIX) || path.strip_prefix(DASHBOARD_PREFIX).is_some_and(|rest| rest.starts_with('/'))
}

/// Handles a request, using `services` for all API calls.
pub async fn handle(request: Request<Body>, services: InProcessServices) -> Response<Body> {
    if request.uri().path().starts_with(HTTP_API_PREFIX) {
        return Box::pin(http_api::response(request, services))
            .await
            .unwrap_or_else(|error| http_api::error_response(&error));
    }
    let path = request.uri().path().strip_prefix(DASHBOARD_PREFIX).unwrap_or_default().to_owned();
    if let Some(asset) = responses::asset(&path) {
        return asset;
    }
    if path == SESSION_CHECK_PATH {
        return responses::page(http::StatusCode::OK, maud::html! {});
    }
    let mut context = match RequestContext::connect(services).await {
        Ok(context) => context,
        Err(error) => return error_response(request.uri().path(), &error),
    };
    context.user.has_session = request.extensions().get::<login::HasSession>().is_some();
    let user = context.user.clone();
    let response = match *request.method() {
        Method::GET => render_page(context, &path, &request).await,
        Method::POST => run_action(&context, &path, request.into_body()).await,
        _ => Err(UserError::new(ErrorCode::Usage, "the dashboard supports only GET and POST requests")
            .with(responses::ALLOWED_METHODS, "GET, POST")),
    };
    response.unwrap_or_else(|error| {
        responses::error_response(&error, responses::HTML, layout::error_page(Some(&user), &error).0)
    })
}

/// Returns an error response for an unauthorized caller: JSON for an HTTP API path, otherwise a page without
/// navigation.
pub fn error_response(path: &str, error: &UserError) -> Response<Body> {
    if path.starts_with(HTTP_API_PREFIX) {
        return http_api::error_response(error);
    }
    responses::error_response(error, responses::HTML, layout::error_page(None, error).0)
}

/// Returns the response to a webhook, which the Git host shows in its list of deliveries.
pub fn webhook_response(result: Result<(), UserError>) -> Response<Body> {
    let accepted = || responses::with_security_headers(http::StatusCode::ACCEPTED, "text/plain", Body::empty());
    result.map_or_else(|error| http_api::error_response(&error), |()| accepted())
}

fn render_page(
    context: RequestContext,
    path: &str,
    request: &Request<Body>,
) -> impl Future<Output = Result<Response<Body>, UserError>> + use<> {
    let page = Page::parse(path, &Query::parse(request.uri().query().unwrap_or_default().as_bytes()));
    let wants_events = request.headers().get(header::ACCEPT).is_some_and(|accepted| accepted == responses::EVENTS);
    async move {
        let page = page?;
        if wants_events {
            return Ok(responses::events(live::events(context, page)));
        }
        let content = Box::pin(page.content(&context, None)).await?;
        Ok(responses::page(http::StatusCode::OK, layout::document(&context.user, &page.heading(), &content)))
    }
}

async fn run_action(context: &RequestContext, path: &str, body: Body) -> Result<Response<Body>, UserError> {
    let fields = Query::parse(&read_form(body).await?);
    let action = Action::parse(path, &fields)?;
    let id = form::read_id(&fields.text(form::ID_FIELD));
    let remarks = Box::pin(action.perform(&context.client, id)).await?;
    if remarks.is_empty() {
        return Ok(responses::see_other(&action.return_url()));
    }
    let content = pages::confirmation::done(&action, &remarks);
    let heading = Page::Confirmation(action).heading();
    Ok(responses::page(http::StatusCode::OK, layout::document(&context.user, &heading, &content)))
}
