//! Formats the output of `scale`, `restart`, `stop` and `start`.

use jaco_proto::v1;
use jaco_types::UserError;
use serde::Serialize;

use super::change::{Applied, Outcome};
use crate::printable::Printable;

/// The command that changed the services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Scale,
    Restart,
    Stop,
    Start,
}

/// The result of the change. Its JSON is the same as for `apply`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServicesChanged {
    #[serde(flatten)]
    applied: Applied,
    #[serde(skip)]
    verb: Verb,
    /// The changed services or deployments, such as `shop/web`, or `shop/web to 3` after `scale`.
    #[serde(skip)]
    names: Vec<String>,
}

impl ServicesChanged {
    /// Creates the view from a response. `outcome` is `None` if the command did not wait.
    pub fn new(
        response: v1::ApplyResponse,
        outcome: Option<Outcome>,
        verb: Verb,
        names: Vec<String>,
    ) -> Result<Self, UserError> {
        Ok(ServicesChanged { applied: Applied::new(response, outcome, Vec::new())?, verb, names })
    }
}

impl Printable for ServicesChanged {
    fn table(&self) -> String {
        let is_done = self.applied.result == Outcome::Active;
        let verb = match (self.verb, is_done) {
            (Verb::Scale, true) => "Scaled",
            (Verb::Scale, false) => "Scaling",
            (Verb::Restart, true) => "Restarted",
            (Verb::Restart, false) => "Restarting",
            (Verb::Stop, true) => "Stopped",
            (Verb::Stop, false) => "Stopping",
            (Verb::Start, true) => "Started",
            (Verb::Start, false) => "Starting",
        };
        format!("{verb} {}, as revision {}\n", self.names.join(", "), self.applied.applied_revision)
    }

    fn quiet(&self) -> String {
        self.applied.quiet()
    }
}
