//! Maps a URL to a dashboard page, and loads and renders that page.

mod alerts;
mod audit;
mod backups;
mod charts;
pub(crate) mod confirmation;
mod deployment;
mod git;
mod images;
pub(crate) mod logs;
mod nodes;
mod overview;
mod problems;
mod replicas;
mod revisions;
mod routes;
mod sandboxes;

use std::time::Duration;

use jaco_proto::v1;
use jaco_types::UserError;
use maud::Markup;

use crate::action::Action;
use crate::layout::Heading;
use crate::request_context::{RequestContext, deadline};
use crate::urls::{Query, no_such_page, number};

pub(crate) enum Page {
    Overview,
    Deployment(String),
    Revision {
        deployment: String,
        number: u64,
    },
    GitRun {
        deployment: String,
        number: u64,
    },
    Logs(logs::Search),
    Charts(charts::Selection),
    Nodes,
    Routes,
    Sandboxes,
    Images,
    Backups,
    Alerts,
    /// The audit log for one event type, or for all types if the string is empty.
    Audit(String),
    Confirmation(Action),
}

impl Page {
    pub(crate) fn parse(path: &str, query: &Query) -> Result<Page, UserError> {
        Ok(match Vec::from_iter(path.split('/').filter(|part| !part.is_empty())).as_slice() {
            [] => Page::Overview,
            ["deployments", name] => Page::Deployment((*name).to_owned()),
            ["deployments", name, "revisions", revision] => {
                Page::Revision { deployment: (*name).to_owned(), number: number("the revision", revision)? }
            }
            ["deployments", name, "runs", run] => {
                Page::GitRun { deployment: (*name).to_owned(), number: number("the run", run)? }
            }
            ["logs"] => Page::Logs(logs::Search::of(query)),
            ["charts"] => Page::Charts(charts::Selection::of(query)),
            ["nodes"] => Page::Nodes,
            ["routes"] => Page::Routes,
            ["sandboxes"] => Page::Sandboxes,
            ["images"] => Page::Images,
            ["backups"] => Page::Backups,
            ["alerts"] => Page::Alerts,
            ["audit"] => Page::Audit(query.text("type")),
            ["actions", _] => Page::Confirmation(Action::parse(path, query)?),
            _ => return Err(no_such_page()),
        })
    }

    pub(crate) fn heading(&self) -> Heading {
        let (title, section) = match self {
            Page::Overview => ("Overview".to_owned(), "/"),
            Page::Deployment(name) => (name.clone(), "/"),
            Page::Revision { deployment, number } => (format!("Revision {number} of {deployment}"), "/"),
            Page::GitRun { deployment, number } => (format!("Run {number} of {deployment}"), "/"),
            Page::Logs(_) => ("Logs".to_owned(), "/logs"),
            Page::Charts(_) => ("Charts".to_owned(), "/charts"),
            Page::Nodes => ("Nodes".to_owned(), "/nodes"),
            Page::Routes => ("Routes".to_owned(), "/routes"),
            Page::Sandboxes => ("Sandboxes".to_owned(), "/sandboxes"),
            Page::Images => ("Images".to_owned(), "/images"),
            Page::Backups => ("Backups".to_owned(), "/backups"),
            Page::Alerts => ("Alerts".to_owned(), "/alerts"),
            Page::Audit(_) => ("Audit log".to_owned(), "/audit"),
            Page::Confirmation(action) => {
                (format!("{} {}", action.verb.label(), action.target), action.verb.section().unwrap_or("/"))
            }
        };
        // A confirmation page must not change while the user reads it, and past logs never change. The Images page
        // queries registries, which rate-limit requests.
        let is_static = matches!(self, Page::Confirmation(_) | Page::Images)
            || matches!(self, Page::Logs(search) if !search.is_followed());
        Heading { title, section, is_live: !is_static }
    }

    /// Returns the request for the status that the page shows, if any.
    pub(crate) fn watched(&self) -> Option<v1::StatusRequest> {
        match self {
            Page::Overview | Page::Nodes | Page::Routes | Page::Backups => Some(v1::StatusRequest::default()),
            Page::Deployment(name) => Some(v1::StatusRequest { deployment: name.clone(), service: String::new() }),
            Page::Revision { .. } | Page::Logs(_) | Page::Charts(_) | Page::Images => None,
            Page::GitRun { .. } | Page::Sandboxes | Page::Alerts | Page::Audit(_) | Page::Confirmation(_) => None,
        }
    }

    /// Returns how long a live page's content is cached.
    pub(crate) fn cache_ttl(&self) -> Duration {
        match self {
            // Loading queries every node, and nodes take a sample only every 10 s.
            Page::Charts(_) => Duration::from_secs(10),
            Page::Revision { .. } | Page::Logs(_) | Page::Images | Page::Confirmation(_) => Duration::from_secs(60),
            Page::Overview | Page::Deployment(_) | Page::Nodes | Page::Routes | Page::Backups => Duration::ZERO,
            Page::GitRun { .. } | Page::Sandboxes | Page::Alerts | Page::Audit(_) => Duration::ZERO,
        }
    }

    /// Loads and renders the page. `watched` is the response to the status request from [`Page::watched`], if the
    /// caller already has it.
    pub(crate) async fn content(
        &self,
        context: &RequestContext,
        watched: Option<&v1::StatusResponse>,
    ) -> Result<Markup, UserError> {
        let fetched = match self.watched() {
            Some(request) if watched.is_none() => context.client.status(request, deadline()).await?,
            Some(_) | None => v1::StatusResponse::default(),
        };
        let status = watched.unwrap_or(&fetched);
        let user = &context.user;
        match self {
            Page::Overview => overview::load(context, status).await,
            Page::Deployment(name) => deployment::load(context, name, status).await,
            Page::Revision { deployment, number } => revisions::load(context, deployment, *number).await,
            Page::GitRun { deployment, number } => git::load(context, deployment, *number).await,
            Page::Logs(search) => search.load(context).await,
            Page::Charts(selection) => charts::load(context, selection).await,
            Page::Nodes => Ok(nodes::render(user, status)),
            Page::Routes => routes::load(context, status).await,
            Page::Sandboxes => sandboxes::load(context).await,
            Page::Images => images::load(context).await,
            Page::Backups => Ok(backups::render(user, status.backups.as_ref())),
            Page::Alerts => alerts::load(context).await,
            Page::Audit(kind) => audit::load(context, kind).await,
            Page::Confirmation(action) => confirmation::load(context, action).await,
        }
    }
}
