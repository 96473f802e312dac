//! Checks that only `jaco-identity` configures TLS.

use crate::workspace::{git_grep, members, metadata};

/// Crates for TLS configuration and certificates. Only `jaco-identity` may use them, even in tests, so that every
/// connection verifies its peer.
const TLS_CRATES: &[&str] = &["rcgen", "rustls", "tokio-rustls", "x509-parser"];
/// Code that only `jaco-identity` may contain: TLS configurations, custom verifiers, and the RPC library's own TLS,
/// which does not support our verification rules.
const TLS_PATTERNS: &str = "ServerConfig::builder|ClientConfig::builder|\\.dangerous\\(\\)|CertVerified::assertion|ClientTlsConfig|ServerTlsConfig";

#[test]
fn only_identity_uses_tls_crates() {
    let mut violations = Vec::new();
    for (name, dependencies) in members(&metadata()) {
        for (dependency, kind) in &dependencies {
            if TLS_CRATES.contains(&dependency.as_str()) && name != "jaco-identity" {
                violations
                    .push(format!("{name} has {dependency} as a {kind} dependency: it belongs to jaco-identity alone"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn tls_is_configured_in_one_place() {
    let found = git_grep(&[
        "--untracked",
        "-nE",
        TLS_PATTERNS,
        "--",
        "*.rs",
        ":!internal/base/identity/src/tls*",
        ":!tests/tests/policy/tls.rs",
    ]);
    assert!(found.is_empty(), "a TLS configuration outside internal/base/identity/src/tls:\n{found}");
}
