//! Tests logins against a provider on loopback whose tokens the tests control.

mod logins;
mod provider;
mod rules;
