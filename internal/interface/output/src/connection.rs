//! Formats the output of `explain connection`.

use jaco_proto::v1::{self, ConnectionResult};
use serde::Serialize;

use crate::printable::Printable;

#[derive(Debug, Serialize)]
pub struct Connection {
    from: ConnectionEnd,
    to: ConnectionEnd,
    allowed: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    network: String,
    rule: String,
    address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<u16>,
    result: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    advice: String,
}

#[derive(Debug, Serialize)]
struct ConnectionEnd {
    replica_id: String,
    host: String,
    networks: Vec<String>,
}

impl Connection {
    pub fn new(wire: v1::ExplainConnectionResponse, port: Option<u16>) -> Self {
        let allowed = !wire.network.is_empty();
        let attempt = wire.result();
        let [from, to] = [wire.from, wire.to].map(|end| {
            let v1::ConnectionEnd { replica_id, host, networks } = end.unwrap_or_default();
            ConnectionEnd { replica_id, host, networks }
        });
        let result = match attempt {
            ConnectionResult::Unspecified => "not_tried",
            ConnectionResult::Answered => "answered",
            ConnectionResult::Refused => "refused",
            ConnectionResult::NoAnswer => "no_answer",
        };
        let advice = match (attempt, allowed) {
            (ConnectionResult::Unspecified, _) => wire.not_tried,
            (ConnectionResult::Answered, true) => String::new(),
            (ConnectionResult::Refused, true) => "The network works, but nothing listens on that port, or only on \
                                                  127.0.0.1.\nContainers connect to the container port: for `ports: \
                                                  [8080:80]`, that is 80."
                .to_owned(),
            (ConnectionResult::NoAnswer, true) => format!("Run `jaco doctor` on {} and on {}.", from.host, to.host),
            (ConnectionResult::NoAnswer, false) => {
                "Attach both services to a common network. Across deployments, use `jaco network create`.".to_owned()
            }
            (ConnectionResult::Answered | ConnectionResult::Refused, false) => {
                format!("Network isolation is not enforced. Run `jaco doctor` on {}.", from.host)
            }
        };
        Connection {
            from,
            to,
            allowed,
            network: wire.network,
            rule: wire.rule,
            address: wire.address,
            port,
            result,
            advice,
        }
    }
}

impl Printable for Connection {
    fn table(&self) -> String {
        let [from, to] = [&self.from, &self.to]
            .map(|end| format!("{} on {}, in {}", end.replica_id, end.host, end.networks.join(", ")));
        let allowed = if self.allowed {
            format!("yes, both are in {}", self.network)
        } else {
            "no, they share no network".to_owned()
        };
        let attempt = match self.port {
            _ if self.address.is_empty() => String::new(),
            Some(port) => format!("TCP to {}:{port}: ", self.address),
            None => format!("ping to {}: ", self.address),
        };
        let rule = &self.rule;
        let result = self.result.replace('_', " ");
        let advice = if self.advice.is_empty() { String::new() } else { format!("\n{}\n", self.advice) };
        format!(
            "From:     {from}\nTo:       {to}\nAllowed:  {allowed}\nRule:     {rule:?} (nft list table inet jaco)\nTried:    {attempt}{result}\n{advice}"
        )
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.result)
    }
}
