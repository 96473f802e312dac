//! Checks that only `jaco-identity` configures TLS.

use crate::workspace::{git_grep, members, metadata};

/// Crates for TLS configuration and certificates. Only `jaco-identity` may use them, even in tests, so that every
/// connection verifies its peer.
const TLS: &[&str] = &["rcgen", "rustls", "tokio-rustls", "x509-parser"];
/// Code that only `jaco-identity` may contain: TLS configurations, custom verifiers, and the RPC library's own TLS,
/// which does not support our verification rules.
const TLS_TEXTS: &str = "ServerConfig::builder|ClientConfig::builder|\\.dangerous\\(\\)|CertVerified::assertion|ClientTlsConfig|ServerTlsConfig";

#[test]
fn only_identity_uses_tls_crates() {
    let mut wrong = Vec::new();
    for (name, dependencies) in members(&metadata()) {
        for (dependency, kind) in &dependencies {
            if TLS.contains(&dependency.as_str()) && name != "jaco-identity" {
                wrong
                    .push(format!("{name} has {dependency} as a {kind} dependency: it belongs to jaco-identity alone"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn tls_is_configured_in_one_place() {
    let found = git_grep(&[
        "--untracked",
        "-nE",
        TLS_TEXTS,
        "--",
        "*.rs",
        ":!internal/base/identity/src/tls*",
        ":!tests/tests/policy/tls.rs",
    ]);
    assert!(found.is_empty(), "a TLS configuration outside internal/base/identity/src/tls:\n{found}");
}
