//! Renders the login page for the dashboard's domain. Performs no I/O.

use http::{Response, StatusCode, Uri};
use jaco_client::Body;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::components::formatted_message;
use crate::layout::with_head;
use crate::responses::{self, ICON};
use crate::urls::Query;

/// Marks a request from a browser that has a session and can log out.
#[derive(Debug, Clone, Copy)]
pub struct HasSession;

/// The login page.
pub struct Page {
    /// The name of each identity provider, and the URL at which its login begins.
    pub providers: Vec<(String, String)>,
}

impl Page {
    /// Renders the page without an error. `requested` is the page that the browser requested.
    pub fn blank(&self, status: StatusCode, requested: Option<&Uri>) -> Response<Body> {
        // A URL that starts with two slashes would point to another host.
        let requested = requested.and_then(Uri::path_and_query).map(|url| url.as_str().trim_start_matches(['/', '\\']));
        let continue_link = html! {
            // Offer a link to the requested page. A browser omits the session cookie when it follows a link from
            // another site, so the user may already be logged in.
            @if let Some(requested) = requested { p.faint { "Already logged in? " a href={ "/" (requested) } { "Continue" } } }
        };
        responses::page(status, document(&html! {}, &self.providers, &continue_link))
    }

    /// Renders the page with the reason that the user must log in again.
    pub fn with_error(&self, error: &UserError) -> Response<Body> {
        let notice = html! { p.notice.bad role="alert" { (formatted_message(&error.message)) } };
        responses::page(responses::status_of(error), document(&notice, &self.providers, &html! {}))
    }
}

/// Leads a browser from its identity provider to the overview. After a redirect, the request would still count as
/// cross-site, and lack the session cookie.
pub fn continue_page() -> Response<Body> {
    let body = html! { meta http-equiv="refresh" content="0; url=/"; main.login { p { "You are logged in. " a href="/" { "Continue" } } } };
    responses::page(StatusCode::OK, with_head("Logged in", &body))
}

/// Returns the login code from the form, exactly as typed.
pub fn parse_code(form: &[u8]) -> String {
    Query::parse(form).text("code")
}

fn document(above: &Markup, providers: &[(String, String)], below: &Markup) -> Markup {
    let body = html! {
        main.login {
            h1 { img src=(ICON.url()) alt="" width="30" height="30"; "Log in to JACO" }
            (above)
            @for (name, url) in providers { p { a.button.primary href=(url) { "Log in with " (name) } } }
            form.card.padded #login method="post" action="/login" {
                p { "Run " code { "jaco ui --link" } ", and then open the link or enter the code here within one minute." }
                label for="code" { "Login code" }
                input #code name="code" required autofocus[providers.is_empty()] autocomplete="off" autocapitalize="characters" spellcheck="false"
                    placeholder="XXXX-XXXX-XXXX-XXXX";
                button.primary { "Log in" }
            }
            (below)
        }
    };
    with_head("Log in", &body)
}
