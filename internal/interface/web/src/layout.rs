//! Renders the layout that all pages share: the head, the navigation and the notices. Performs no I/O.

use jaco_types::{ErrorCode, UserError};
use maud::{DOCTYPE, Markup, html};

use crate::components::formatted_message;
use crate::request_context::UserContext;
use crate::responses::{ICON, SCRIPT, STYLE};

/// The navigation entries and their URLs.
const SECTIONS: [(&str, &str); 10] = [
    ("Overview", "/"),
    ("Logs", "/logs"),
    ("Charts", "/charts"),
    ("Nodes", "/nodes"),
    ("Routes", "/routes"),
    ("Sandboxes", "/sandboxes"),
    ("Images", "/images"),
    ("Backups", "/backups"),
    ("Alerts", "/alerts"),
    ("Audit log", "/audit"),
];

pub(crate) struct Heading {
    pub(crate) title: String,
    /// The URL of the page's navigation section.
    pub(crate) section: &'static str,
    /// Whether the page has an event stream.
    pub(crate) is_live: bool,
}

pub(crate) fn document(user: &UserContext, heading: &Heading, content: &Markup) -> Markup {
    // An unnamed cluster uses its ID as its name. The ID is not shown.
    let cluster = Some(user.cluster.cluster_name.as_str()).filter(|name| *name != user.cluster.cluster_id);
    let is_offered = |(_, url): &(&str, &str)| *url != "/alerts" || !user.is_scoped;
    let body = html! {
        a.skip href="#page" { "Skip to content" }
        header.side {
            a.brand href="/" { img src=(ICON.url()) alt="" width="26" height="26"; span { "JACO" @if let Some(name) = cluster { small title=(name) { (name) } } } }
            nav aria-label="Sections" {
                @for (name, url) in SECTIONS.into_iter().filter(is_offered) {
                    a href=(url) aria-current=[(url == heading.section).then_some("page")] { (name) }
                }
            }
            div.who {
                p { (user.identity) small { (user.role) } }
                @if user.has_session { form method="post" action="/logout" { button { "Log out" } } }
            }
        }
        main {
            div #connection role="status" {}
            div #page tabindex="-1" data-live[heading.is_live] { (with_notice(user, content)) }
        }
    };
    with_head(&format!("{} · {}", heading.title, cluster.unwrap_or("JACO")), &body)
}

/// Renders the part of a page that its event stream replaces.
pub(crate) fn with_notice(user: &UserContext, content: &Markup) -> Markup {
    html! {
        div #majority role="status" {
            @if user.no_quorum_for.is_some() {
                p.notice.bad { strong { "This node cannot reach a quorum." } " The data shown may be stale, and you cannot make changes through this node." }
            }
        }
        (content)
    }
}

/// Renders an error page. Without a user, the page has no navigation.
pub(crate) fn error_page(user: Option<&UserContext>, error: &UserError) -> Markup {
    let heading = Heading { title: title_of(error).to_owned(), section: "", is_live: false };
    match user {
        Some(user) => document(user, &heading, &error_content(error)),
        None => with_head(&heading.title, &html! { main.login { (error_content(error)) } }),
    }
}

pub(crate) fn error_content(error: &UserError) -> Markup {
    html! {
        h1 { (title_of(error)) }
        section.card.padded {
            p { (formatted_message(&error.message)) }
            @if matches!(error.code, ErrorCode::TokenInvalid | ErrorCode::TokenRevoked) {
                p { "Run " code { "jaco ui" } " again with a valid token. If you use the dashboard's domain, run " code { "jaco ui --link" } "." }
            }
            p.faint { "Error code: " code { (error.code) } }
        }
    }
}

fn title_of(error: &UserError) -> &'static str {
    match (error.code, error.code.exit_code()) {
        (ErrorCode::TokenInvalid | ErrorCode::TokenRevoked, _) => "Your session has ended",
        (ErrorCode::OutcomeUnknown, _) => "The outcome of the request is unknown",
        (_, 4) => "Not found",
        (_, 5) => "Permission denied",
        (_, _) => "Request failed",
    }
}

pub(crate) fn with_head(title: &str, body: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="icon" href=(ICON.url());
                link rel="stylesheet" href=(STYLE.url());
                script defer src=(SCRIPT.url()) {}
            }
            body { (body) }
        }
    }
}
