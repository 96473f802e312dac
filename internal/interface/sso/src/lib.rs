//! Implements single sign-on with OpenID Connect, for people and for CI jobs (docs/adr/0047).
//!
//! A person logs in with the authorization code flow and PKCE. A CI job brings the ID token that its CI system issued.
//! Either way, the leader verifies the ID token, matches its claims against the provider's rules, and issues a token
//! that expires. Later calls never contact the provider.
//!
//! Invariants:
//! - No login succeeds without a matching rule.
//! - An ID token works once: it determines the name of the token that it is exchanged for, and that record is kept
//!   until the ID token is too old to be accepted.
//! - A person's ID token is accepted only from the provider's token endpoint, never from a client.
//! - Beginning a login stores nothing and contacts nobody.

mod commands;
mod flow;
mod id_token;
mod logins;
mod remote;
mod rules;
mod sso;
#[cfg(test)]
mod tests;

pub use flow::{LOGIN_PATH, authorization_url, redirect_uri};
pub use logins::{Browser, LOGIN_TTL};
pub use sso::{Parts, Sso, find_for_people, render};

use jaco_types::{ErrorCode, UserError};

fn invalid(field: &str, text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, text).with("field", field)
}

fn rejected(reason: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::TokenInvalid, format!("the login failed: {reason}"))
}
