//! Delivers one message to one target.

mod http;
mod mail;
mod mail_connection;

use std::time::Duration;

use jaco_http_client::{Client, Proxies, server_name};
use jaco_state::BoxFuture;

use crate::message::Message;
use crate::target::{Service, Target};

/// Why a delivery failed. Each reason is our own text, and never quotes the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undelivered {
    /// A retry may succeed, but not before the delay that the target requested.
    Later(String, Option<Duration>),
    /// Someone must change something first.
    Refused(String),
    /// The target's service forbids retries.
    Gone(String),
}

impl Undelivered {
    pub(crate) fn reason(&self) -> &str {
        let (Undelivered::Later(reason, _) | Undelivered::Refused(reason) | Undelivered::Gone(reason)) = self;
        reason
    }
}

/// Delivers messages.
pub trait Courier: Send + Sync + 'static {
    /// Makes one attempt, which finishes within a minute.
    fn deliver(&self, target: Target, message: Message) -> BoxFuture<'static, Result<(), Undelivered>>;
}

/// Delivers over HTTP and SMTP.
#[derive(Default)]
pub struct NetworkCourier(pub Proxies);

impl Courier for NetworkCourier {
    fn deliver(&self, target: Target, message: Message) -> BoxFuture<'static, Result<(), Undelivered>> {
        let client = Client::new(self.0.clone());
        Box::pin(async move {
            let url = target.url().map_err(Undelivered::Refused)?;
            // A TLS error contains the hostname, which is secret for some services.
            let unanswered =
                |reason: String| Undelivered::Later(reason.replace(server_name(&url), "the target host"), None);
            if target.service == Service::Mail {
                return mail::send(&target, &url, &message).await.map_err(unanswered)?;
            }
            let request = http::request(&target, url.clone(), &message).map_err(Undelivered::Refused)?;
            let reply = client.send(request, &target.roots).await.map_err(|error| unanswered(error.to_string()))?;
            http::outcome(target.service, &reply)
        })
    }
}
