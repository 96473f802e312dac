//! Delivers one message to one target.

mod http;
mod mail;
mod mail_connection;

use std::time::Duration;

use jaco_http_client::{Client, Proxies, server_name};
use jaco_state::BoxFuture;

use crate::message::Message;
use crate::target::{Service, Target};

/// Why a delivery failed. The reason never quotes the target's response or URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeliveryError {
    /// A retry may succeed, but not before the delay that the target requested.
    Retryable(String, Option<Duration>),
    /// The target rejected the message. A retry cannot succeed until an operator fixes the cause.
    Rejected(String),
    /// The target's service forbids retries, as Discord does for a deleted webhook.
    Gone(String),
}

impl DeliveryError {
    pub(crate) fn reason(&self) -> &str {
        let (DeliveryError::Retryable(reason, _) | DeliveryError::Rejected(reason) | DeliveryError::Gone(reason)) =
            self;
        reason
    }
}

/// Delivers messages.
pub trait Notifier: Send + Sync + 'static {
    /// Makes one attempt, which finishes within a minute.
    fn deliver(&self, target: Target, message: Message) -> BoxFuture<'static, Result<(), DeliveryError>>;
}

/// Delivers over HTTP and SMTP.
#[derive(Default)]
pub struct NetworkNotifier(pub Proxies);

impl Notifier for NetworkNotifier {
    fn deliver(&self, target: Target, message: Message) -> BoxFuture<'static, Result<(), DeliveryError>> {
        let client = Client::new(self.0.clone());
        Box::pin(async move {
            let url = target.url().map_err(DeliveryError::Rejected)?;
            // Remove the hostname from errors. A TLS error contains it, and it is secret for some services.
            let hide_host = |text: String| text.replace(server_name(&url), "the target host");
            let no_response = |reason: String| DeliveryError::Retryable(hide_host(reason), None);
            if target.service == Service::Mail {
                return mail::send(&target, &url, &message).await.map_err(no_response)?;
            }
            let request = http::request(&target, url.clone(), &message).map_err(DeliveryError::Rejected)?;
            let mut reply =
                client.send(request, &target.roots).await.map_err(|error| no_response(error.to_string()))?;
            reply.forward_proxy = reply.forward_proxy.map(hide_host);
            http::outcome(target.service, &reply)
        })
    }
}
