//! Formats the output of `cluster rotate-ca`.

use jaco_proto::v1::RotateCaResponse;
use serde::Serialize;

use crate::printable::Printable;

/// The tokens and certificates that become invalid with the old CA.
#[derive(Debug, Clone, Serialize)]
pub struct Invalidated {
    pub join_tokens: u32,
    pub client_certificates: Vec<String>,
}

impl From<&RotateCaResponse> for Invalidated {
    fn from(wire: &RotateCaResponse) -> Self {
        Invalidated { join_tokens: wire.join_tokens, client_certificates: wire.client_certificates.clone() }
    }
}

impl Invalidated {
    /// Returns a one-line summary.
    pub fn text(&self) -> String {
        let operators = match self.client_certificates.as_slice() {
            [] => "no client certificates".to_owned(),
            names => format!("the client certificates of {}", names.join(", ")),
        };
        format!(
            "a CA rotation invalidates {} unused join tokens, {operators}, and every context, CA file and \
             fingerprint that operators have for the old CA",
            self.join_tokens
        )
    }
}

/// The new CA.
#[derive(Debug, Serialize)]
pub struct RotatedCa {
    pub ca_fingerprint: String,
    pub ca_cert: String,
    #[serde(flatten)]
    pub invalidated: Invalidated,
}

impl RotatedCa {
    pub fn new(wire: RotateCaResponse, invalidated: Invalidated) -> Self {
        RotatedCa { ca_fingerprint: wire.ca_fingerprint, ca_cert: wire.ca_certificate, invalidated }
    }
}

impl Printable for RotatedCa {
    fn table(&self) -> String {
        format!(
            "New certificate authority: {}\n{}\nThe nodes switch to it automatically; `jaco cluster status` shows \
             which nodes are still pending.\nNote: {}.\nFor a new client certificate, revoke the operator's token \
             and run `jaco token issue --certificate`. For a new join token, run `jaco node issue-join-token`.\n",
            self.ca_fingerprint,
            self.ca_cert.trim_end(),
            self.invalidated.text()
        )
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.ca_fingerprint)
    }
}
