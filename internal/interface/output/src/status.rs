//! Formats the output of `status`.

use jaco_proto::v1;
use jaco_types::{DeploymentStatus, ReplicaState, Urgency, UserError};
use serde::Serialize;

use super::problem::{self, Problem};
use super::remark::{Remark, remarks};
use super::replica::{SCREEN_HEADINGS, screen_row};
use super::repository_status::RepositoryStatus;
use super::rollout::Rollouts;
use super::{certificate, deployment, explain, failover, git, replica, route, upper};
use crate::printable::Printable;
use crate::screen::{Screen, Tone};
use crate::table::{Table, or_dash};
use crate::text::{natural, one_line};

/// The full status, sorted by name. Tables list the items that need attention first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Status {
    pub deployments: Vec<deployment::Summary>,
    pub replicas: Vec<replica::Summary>,
    pub routes: Vec<route::Route>,
    #[serde(skip_serializing_if = "certificate::List::is_empty")]
    pub certs: certificate::List,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub floating_ips: Vec<failover::FloatingIp>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_names: Vec<failover::DnsName>,
    /// The latest run of each deployment that follows a Git branch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub git_runs: Vec<git::GitRun>,
    #[serde(flatten)]
    pub rollouts: Rollouts,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<RepositoryStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The jobs whose last run failed or is waiting.
    #[serde(skip)]
    job_notes: Vec<(bool, String)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
}

impl TryFrom<v1::StatusResponse> for Status {
    type Error = UserError;

    fn try_from(wire: v1::StatusResponse) -> Result<Self, UserError> {
        let deployments = wire.deployments.into_iter().map(TryFrom::try_from);
        let mut deployments = deployments.collect::<Result<Vec<deployment::Summary>, _>>()?;
        deployments.sort_by(|a, b| natural(&a.name, &b.name));
        let replicas = wire.replicas.into_iter().map(TryFrom::try_from);
        let mut replicas = replicas.collect::<Result<Vec<replica::Summary>, _>>()?;
        replicas.sort_by(|a, b| natural(&a.id, &b.id));
        let failover = wire.failover.unwrap_or_default();
        Ok(Status {
            deployments,
            replicas,
            routes: wire.routes.into_iter().map(From::from).collect(),
            certs: wire.certificates.into(),
            floating_ips: failover.floating_ips.into_iter().map(From::from).collect(),
            dns_names: failover.dns_names.into_iter().map(From::from).collect(),
            git_runs: wire.git_runs.into_iter().map(From::from).collect(),
            rollouts: wire.rollouts.into(),
            backups: wire.backups.map(Into::into),
            problems: wire.problems.into_iter().map(Into::into).collect(),
            job_notes: wire.jobs.iter().filter_map(|job| super::job::reason(job, job.runs.last()?)).collect(),
            remarks: remarks(wire.remarks)?,
        })
    }
}

impl Status {
    /// Returns the rows whose name or state contains `text`, ignoring case.
    pub fn matching(&self, text: &str) -> Status {
        let text = text.to_lowercase();
        let matches_any = |words: &[&str]| words.iter().any(|word| word.to_lowercase().contains(&text));
        let mut status = self.clone();
        status.deployments.retain(|row| matches_any(&[&row.name, row.status.as_str()]));
        status.replicas.retain(|row| matches_any(&[&row.id, row.state.as_str(), &row.host, &row.image]));
        status.routes.retain(|row| matches_any(&[&row.domain, &row.path, &row.deployment, &row.service]));
        status.certs.0.retain(|row| matches_any(&[&row.domain, &row.last_result]));
        status.floating_ips.retain(|row| matches_any(&[&row.address, &row.state]));
        status.dns_names.retain(|row| matches_any(&[&row.name, &row.state]));
        status.git_runs.retain(|row| matches_any(&[&row.deployment, &row.branch, &row.result]));
        status.problems.retain(|row| matches_any(&[&row.kind, &row.subject]));
        status
    }

    /// Whether there is nothing to show.
    pub fn is_empty(&self) -> bool {
        self.deployments.is_empty() && self.replicas.is_empty() && self.routes.is_empty()
    }

    fn deployments_by_urgency(&self) -> Vec<&deployment::Summary> {
        let mut rows: Vec<_> = self.deployments.iter().collect();
        rows.sort_by_key(|row| row.status == DeploymentStatus::Active);
        rows
    }

    fn replicas_by_urgency(&self) -> Vec<&replica::Summary> {
        let mut rows: Vec<_> = self.replicas.iter().collect();
        rows.sort_by_key(|row| row.urgency());
        rows
    }

    fn routes(&self) -> Table {
        let mut routes = Table::new(&["DOMAIN", "PATH", "DEPLOYMENT", "SERVICE", "PORT", "TLS", "HOSTS"]);
        for row in &self.routes {
            routes.row(route::status_row(row));
        }
        routes
    }

    fn backups(&self, screen: Option<&Screen>, now_ms: u64) -> Option<String> {
        self.backups.as_ref().map(|backups| backups.volumes(screen, now_ms)).filter(|text| !text.is_empty())
    }

    /// Returns the sections that show where clients are sent.
    fn failover(&self, screen: Option<&Screen>) -> impl Iterator<Item = String> {
        let floating_ips = || ("Floating IPs:", failover::floating_ip_table(&self.floating_ips, screen));
        let dns_names = || ("DNS records:", failover::dns_name_table(&self.dns_names, screen));
        let tables = [(!self.floating_ips.is_empty()).then(floating_ips), (!self.dns_names.is_empty()).then(dns_names)];
        tables.into_iter().flatten().map(move |(heading, table)| match screen {
            Some(screen) => format!("{}\n{table}", screen.paint(Tone::Heading, heading)),
            None => format!("{heading}\n{table}"),
        })
    }

    fn autoscaling(&self, screen: Option<&Screen>) -> Option<String> {
        let mut text = String::new();
        for deployment in &self.deployments {
            for scaled in &deployment.autoscaling {
                let sentence = format!("{}/{} {}", deployment.name, scaled.service, scaled.text());
                text += &explain::hanging_indent(&one_line(&sentence), 2, screen);
            }
        }
        Some(text).filter(|text| !text.is_empty())
    }

    fn previews(&self, screen: Option<&Screen>) -> Option<String> {
        let sentences = self
            .deployments
            .iter()
            .filter_map(|deployment| Some(deployment.preview.as_ref()?.status_line(&deployment.name)));
        let lines = sentences.map(|sentence| explain::hanging_indent(&one_line(&sentence), 2, screen));
        Some(String::from_iter(lines)).filter(|text| !text.is_empty())
    }

    /// Returns a deployment's running and desired replica counts, such as `2/3`.
    fn ready(&self, deployment: &deployment::Summary) -> String {
        let replicas = self.replicas.iter().filter(|row| row.deployment == deployment.name);
        let desired = replicas.filter(|row| row.urgency() != Urgency::Stopping);
        let (running, total) = desired.fold((0, deployment.unplaced_replicas), |(running, total), row| {
            (running + usize::from(matches!(row.state, ReplicaState::Running | ReplicaState::Completed)), total + 1)
        });
        format!("{running}/{total}")
    }

    /// Formats the past failures of replicas that have no current problem.
    fn past_failures(&self, screen: &Screen) -> String {
        let recovered = self.replicas.iter().filter(|row| !row.mishaps.text.is_empty() && row.reason().is_empty());
        recovered
            .map(|row| explain::status_paragraph(false, &format!("{}: {}", row.id, row.mishaps.text), Some(screen)))
            .collect()
    }

    /// Explains deployments whose problem does not show in any replica, such as a missing host.
    fn deployment_explanations(&self, screen: &Screen) -> String {
        let is_explained =
            |name: &str| self.replicas.iter().any(|row| row.deployment == name && row.urgency() < Urgency::Running);
        let unexplained =
            self.deployments.iter().filter(|row| !row.status_details.is_empty() && !is_explained(&row.name));
        unexplained
            .map(|row| {
                let text = format!("{}: {}", row.name, row.all_details());
                explain::status_paragraph(row.status != DeploymentStatus::Active, &text, Some(screen))
            })
            .collect()
    }
}

impl Printable for Status {
    fn table(&self) -> String {
        let mut deployments = Table::new(&["DEPLOYMENT", "REVISION", "PREVIOUS", "STATUS", "DETAILS"]);
        for row in self.deployments_by_urgency() {
            deployments.row([
                row.name.clone(),
                row.applied_revision.to_string(),
                or_dash(row.previous_revision),
                upper(row.status.as_str()),
                row.details(),
            ]);
        }
        let mut replicas = Table::new(&["REPLICA_ID", "STATE", "HOST", "CONTAINER_ID", "LAST_HEALTH_AT", "REASON"]);
        for row in self.replicas_by_urgency() {
            replicas.row(replica::status_row(row));
        }
        let rollouts = self.rollouts.unfinished(None).map(|text| format!("\nRollouts:\n{text}")).unwrap_or_default();
        let certs = if self.certs.is_empty() { String::new() } else { format!("\nCerts:\n{}", self.certs.table()) };
        let backups =
            self.backups(None, crate::text::now_ms()).map(|text| format!("\nBackups:\n{text}")).unwrap_or_default();
        let problems = problem::text(&self.problems, None);
        let problems = if problems.is_empty() { problems } else { format!("\nProblems:\n{problems}") };
        let autoscaling = self.autoscaling(None).map(|text| format!("\nAutoscaling:\n{text}")).unwrap_or_default();
        let previews = self.previews(None).map(|text| format!("\nPreviews:\n{text}")).unwrap_or_default();
        let failover = String::from_iter(self.failover(None).map(|section| format!("\n{section}")));
        let git = (!self.git_runs.is_empty()).then(|| format!("\nGit:\n{}", git::run_table(&self.git_runs).render()));
        let optional =
            [certs, failover, git.unwrap_or_default(), rollouts, backups, autoscaling, previews, problems].concat();
        format!(
            "Deployments:\n{}\nReplicas:\n{}\nRoutes:\n{}{optional}",
            deployments.render(),
            replicas.render(),
            self.routes().render()
        )
    }

    fn on_screen(&self, screen: &Screen) -> String {
        // Print problems last, because the start of a long status scrolls out of view.
        join_sections([self.sections(screen), self.problems(screen)])
    }

    fn quiet(&self) -> String {
        self.deployments.iter().map(|row| format!("{} {}\n", row.name, row.status)).collect()
    }
}

fn join_sections(sections: impl IntoIterator<Item = String>) -> String {
    sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

impl Status {
    /// Formats the status with problems first, because a live view shows only the top of the output.
    pub fn problems_first(&self, screen: &Screen) -> String {
        join_sections([self.problems(screen), self.sections(screen)])
    }

    fn problems(&self, screen: &Screen) -> String {
        if self.problems.is_empty() {
            return String::new();
        }
        format!("{}\n{}", screen.paint(Tone::Heading, "Problems:"), problem::text(&self.problems, Some(screen)))
    }

    fn sections(&self, screen: &Screen) -> String {
        if self.is_empty() {
            let hint = screen.wrap("Nothing is deployed yet. To deploy: jaco apply compose.yml\n");
            return join_sections([hint].into_iter().chain(self.failover(Some(screen))));
        }
        let mut deployments = Table::new(&["DEPLOYMENT", "STATUS", "READY", "REVISION"]);
        for row in self.deployments_by_urgency() {
            let ready = self.ready(row);
            deployments.row([row.name.clone(), upper(row.status.as_str()), ready, row.applied_revision.to_string()]);
        }
        let mut replicas = Table::new(&SCREEN_HEADINGS);
        for row in self.replicas_by_urgency() {
            replicas.row(screen_row(row, screen.now_ms));
        }
        let section = |is_empty: bool, heading: &str, table: &Table| match is_empty {
            true => String::new(),
            false => format!("{}\n{}", screen.paint(Tone::Heading, heading), table.fit(screen)),
        };
        let sections = [
            section(self.deployments.is_empty(), "Deployments:", &deployments),
            self.deployment_explanations(screen),
            section(self.git_runs.is_empty(), "Git:", &git::run_table(&self.git_runs)),
            self.rollouts
                .unfinished(Some(screen))
                .map(|text| format!("{}\n{text}", screen.paint(Tone::Heading, "Rollouts:")))
                .unwrap_or_default(),
            self.autoscaling(Some(screen))
                .map(|text| format!("{}\n{text}", screen.paint(Tone::Heading, "Autoscaling:")))
                .unwrap_or_default(),
            self.previews(Some(screen))
                .map(|text| format!("{}\n{text}", screen.paint(Tone::Heading, "Previews:")))
                .unwrap_or_default(),
            super::simple::notes(&self.job_notes, Some(screen)),
            section(self.replicas.is_empty(), "Replicas:", &replicas),
            explain::explain(&self.replicas, Some(screen)) + &self.past_failures(screen),
            section(self.routes.is_empty(), "Routes:", &self.routes()),
            if self.certs.is_empty() {
                String::new()
            } else {
                format!("{}\n{}", screen.paint(Tone::Heading, "Certs:"), self.certs.on_screen(screen))
            },
            self.backups(Some(screen), screen.now_ms)
                .map(|text| format!("{}\n{text}", screen.paint(Tone::Heading, "Backups:")))
                .unwrap_or_default(),
        ];
        join_sections(sections.into_iter().chain(self.failover(Some(screen))))
    }
}
