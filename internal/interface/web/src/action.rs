//! Describes the dashboard's actions: their URLs, their effects, and the equivalent commands. Performs no I/O.

mod calls;

use jaco_types::{ErrorCode, Role, UserError};
use maud::{Markup, html};

use crate::request_context::UserContext;
use crate::urls::{self, Query, no_such_page, number};

pub(crate) const PATH: &str = "/actions/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Scale {
        replicas: u32,
    },
    Restart,
    Stop,
    Start,
    /// Includes the target revision, so that submitting the form twice does not roll back twice.
    Rollback {
        to: u64,
    },
    Pause,
    Resume,
    /// Includes the revision, so that a stale page cannot abort a later rollout.
    Abort {
        revision: u64,
    },
    RunJob,
    Drain,
    Uncordon,
    Silence {
        hours: u32,
    },
    EndSilence,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Action {
    pub(crate) verb: Verb,
    /// The target as the command accepts it: a deployment, `<deployment>/<service>`, a node, or what to silence (as in
    /// `jaco alert silence`).
    pub(crate) target: String,
}

impl Verb {
    pub(crate) fn on(self, target: impl Into<String>) -> Action {
        Action { verb: self, target: target.into() }
    }

    /// Returns the action's URL segment and button label.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Verb::Scale { .. } => ("scale", "Scale"),
            Verb::Restart => ("restart", "Restart"),
            Verb::Stop => ("stop", "Stop"),
            Verb::Start => ("start", "Start"),
            Verb::Rollback { .. } => ("rollback", "Roll back"),
            Verb::Pause => ("pause", "Pause"),
            Verb::Resume => ("resume", "Resume"),
            Verb::Abort { .. } => ("abort", "Abort"),
            Verb::RunJob => ("run", "Run"),
            Verb::Drain => ("drain", "Drain"),
            Verb::Uncordon => ("uncordon", "Uncordon"),
            Verb::Silence { .. } => ("silence", "Silence"),
            Verb::EndSilence => ("end-silence", "End silence"),
        }
    }

    pub(crate) fn label(self) -> &'static str {
        self.names().1
    }

    pub(crate) fn path(self) -> String {
        format!("{PATH}{}", self.names().0)
    }

    /// Returns the page that offers the action, or `None` if it is the deployment's page.
    pub(crate) fn section(self) -> Option<&'static str> {
        match self {
            Verb::Drain | Verb::Uncordon => Some("/nodes"),
            Verb::Silence { .. } | Verb::EndSilence => Some("/alerts"),
            Verb::Scale { .. } | Verb::Restart | Verb::Stop | Verb::Start | Verb::Rollback { .. } => None,
            Verb::Pause | Verb::Resume | Verb::Abort { .. } | Verb::RunJob => None,
        }
    }

    /// Returns whether the button is shown to this user. The API still authorizes the action.
    pub(crate) fn is_offered_to(self, user: &UserContext) -> bool {
        match self.section() {
            Some(_) => user.role.allows(Role::Admin) && !user.is_scoped,
            None => user.role.allows(Role::Deployer),
        }
    }
}

impl Action {
    pub(crate) fn parse(path: &str, fields: &Query) -> Result<Action, UserError> {
        let verb = match path.strip_prefix(PATH).ok_or_else(no_such_page)? {
            "scale" => Verb::Scale { replicas: number("the number of replicas", &fields.text("replicas"))? },
            "restart" => Verb::Restart,
            "stop" => Verb::Stop,
            "start" => Verb::Start,
            "rollback" => Verb::Rollback { to: number("the revision", &fields.text("to"))? },
            "pause" => Verb::Pause,
            "resume" => Verb::Resume,
            "abort" => Verb::Abort { revision: number("the revision", &fields.text("revision"))? },
            "run" => Verb::RunJob,
            "drain" => Verb::Drain,
            "uncordon" => Verb::Uncordon,
            "silence" => Verb::Silence { hours: number("the number of hours", &fields.text("hours"))? },
            "end-silence" => Verb::EndSilence,
            _ => return Err(no_such_page()),
        };
        let target = fields.text("target");
        // The target is shown in the equivalent `jaco` command, so reject a value that could change that command's
        // meaning when it is pasted into a shell.
        if target.is_empty() || target.starts_with('-') || target.contains(char::is_control) {
            return Err(UserError::new(ErrorCode::Usage, format!("invalid target {target:?}")));
        }
        Ok(verb.on(target))
    }

    /// Returns the fields of the action's URL and form.
    pub(crate) fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![("target", self.target.clone())];
        if let Verb::Scale { replicas } = self.verb {
            fields.push(("replicas", replicas.to_string()));
        } else if let Verb::Rollback { to } = self.verb {
            fields.push(("to", to.to_string()));
        } else if let Verb::Abort { revision } = self.verb {
            fields.push(("revision", revision.to_string()));
        } else if let Verb::Silence { hours } = self.verb {
            fields.push(("hours", hours.to_string()));
        }
        fields
    }

    /// Renders a button that links to the confirmation page.
    pub(crate) fn button(&self, user: &UserContext) -> Markup {
        let url = urls::link(&self.verb.path(), &self.fields());
        let label = self.verb.label();
        html! { @if self.verb.is_offered_to(user) { a.button href=(url) aria-label={ (label) " " (self.target) } { (label) } } }
    }

    /// Returns the page to go back to after the action.
    pub(crate) fn return_url(&self) -> String {
        self.verb.section().map_or_else(|| urls::deployment(&self.deployment_and_service().0), str::to_owned)
    }

    pub(crate) fn deployment_and_service(&self) -> (String, String) {
        let (deployment, service) = self.target.split_once('/').unwrap_or((&self.target, ""));
        (deployment.to_owned(), service.to_owned())
    }

    /// Describes what the action will do.
    pub(crate) fn effect(&self) -> String {
        let target = &self.target;
        match self.verb {
            Verb::Scale { replicas } => format!(
                "{target} will be scaled to {}. The next apply resets the replica count to the value in the \
                 project's files.",
                crate::components::pluralize(replicas as usize, "replica")
            ),
            Verb::Restart => {
                format!(
                    "The containers of {target} will be replaced in a rolling restart, using the latest image for \
                     their tag. Stopped containers will be started."
                )
            }
            Verb::Stop => {
                format!("The containers of {target} will be stopped until the next start or apply. Volumes are kept.")
            }
            Verb::Start => format!("The stopped containers of {target} will be started."),
            Verb::Rollback { to } => {
                format!(
                    "{target} will be rolled back to the configuration of revision {to}. Its data is not rolled \
                     back."
                )
            }
            Verb::Pause => {
                format!("The rollout of {target} will be paused. No more replicas are replaced until you resume it.")
            }
            Verb::Resume => format!("The rollout of {target} will resume."),
            Verb::Abort { revision } => format!(
                "Revision {revision} will be aborted. The entire deployment will roll back to the last stable \
                 revision, the newest one whose rollouts all completed."
            ),
            Verb::RunJob => format!("The job {target} will run once, immediately."),
            Verb::Drain => format!(
                "The replicas on {target} will be rescheduled to other nodes, and no new replicas will be scheduled \
                 on it. Stateful replicas stay on the node."
            ),
            Verb::Uncordon => format!("New replicas can be scheduled on {target} again."),
            Verb::Silence { hours } => {
                format!(
                    "Alert notifications for {target} will be silenced for {}.",
                    crate::components::pluralize(hours as usize, "hour")
                )
            }
            Verb::EndSilence => format!("Alert notifications for {target} will be sent again."),
        }
    }

    /// Returns the equivalent `jaco` command.
    pub(crate) fn command(&self) -> String {
        let target = shell_quote(&self.target);
        match self.verb {
            Verb::Scale { replicas } => format!("jaco scale {target}={replicas}"),
            Verb::Restart | Verb::Stop | Verb::Start => format!("jaco {} {target}", self.verb.names().0),
            Verb::Rollback { to } => format!("jaco rollback {target} --to {to}"),
            Verb::Pause | Verb::Resume | Verb::Abort { .. } => format!("jaco rollout {} {target}", self.verb.names().0),
            Verb::RunJob => format!("jaco job run {target} --no-wait"),
            Verb::Drain => format!("jaco node drain {target} --no-wait"),
            Verb::Uncordon => format!("jaco node uncordon {target}"),
            Verb::Silence { hours } => format!("jaco alert silence {target} --for {hours}h"),
            Verb::EndSilence => format!("jaco alert silence {target} --end"),
        }
    }
}

fn shell_quote(word: &str) -> String {
    if word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:".contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_round_trips_through_its_url_and_has_a_command() {
        for (action, command) in [
            (Verb::Scale { replicas: 3 }.on("shop/web"), "scale shop/web=3"),
            (Verb::Restart.on("shop"), "restart shop"),
            (Verb::Stop.on("shop/web"), "stop shop/web"),
            (Verb::Start.on("shop"), "start shop"),
            (Verb::Rollback { to: 2 }.on("shop"), "rollback shop --to 2"),
            (Verb::Pause.on("shop/web"), "rollout pause shop/web"),
            (Verb::Resume.on("shop/web"), "rollout resume shop/web"),
            (Verb::Abort { revision: 2 }.on("shop/web"), "rollout abort shop/web"),
            (Verb::RunJob.on("shop/report"), "job run shop/report --no-wait"),
            (Verb::Drain.on("a"), "node drain a --no-wait"),
            (Verb::Uncordon.on("a"), "node uncordon a"),
            (Verb::Silence { hours: 4 }.on("x/$(a)&'b"), r"alert silence 'x/$(a)&'\''b' --for 4h"),
            (Verb::EndSilence.on("*"), "alert silence '*' --end"),
        ] {
            let url = urls::link(&action.verb.path(), &action.fields());
            let (path, query) = url.split_once('?').unwrap();
            assert_eq!(Action::parse(path, &Query::parse(query.as_bytes())), Ok(action.clone()));
            assert_eq!(action.command(), format!("jaco {command}"));
        }
    }

    #[test]
    fn a_target_that_is_unsafe_in_a_shell_command_is_rejected() {
        for query in ["", "target=--force", "target=a%0Areboot"] {
            let error = Action::parse("/actions/drain", &Query::parse(query.as_bytes())).unwrap_err();
            assert_eq!(error.code, ErrorCode::Usage, "{query}");
        }
    }
}
